//! The README's first command.

use std::process::Command;

#[test]
fn the_program_transfers_money_also_through_a_crash_and_refuses_what_it_lacks() {
    let cases: [(&[&str], _, _); 3] = [
        (&[], 0, "committed"),
        (&["--transfers", "20", "--crash", "coordinator@decided"], 0, "coordinator  KILLED"),
        (&["--secure"], 2, "needs the whole command"),
    ];
    for (options, code, words) in cases {
        let output = Command::new(env!("CARGO_BIN_EXE_pactum-demo")).args(options).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.code() == Some(code) && text.contains(words), "{options:?}: {text}");
    }
}
