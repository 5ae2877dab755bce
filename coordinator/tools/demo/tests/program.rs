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

#[test]
fn the_readme_shows_what_its_command_prints() {
    let mut blocks = include_str!("../../../../README.md").split("```").skip(1).step_by(2);
    let (commands, shown) = (blocks.next().unwrap(), blocks.next().unwrap());
    let options =
        commands.lines().find_map(|line| line.strip_prefix("$ cargo run -p pactum-demo -- ")).unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_pactum-demo")).args(options.split(' ')).output().unwrap();
    let printed = String::from_utf8(output.stdout).unwrap();

    let shown: Vec<_> = shown.lines().skip(1).filter(|line| !line.is_empty()).map(without_time).collect();
    assert!(output.status.success() && shown.contains(&"coordinator  KILLED"), "{shown:?}: {printed}");
    for line in shown {
        assert!(printed.lines().any(|it| without_time(it) == line), "{line:?} is missing in:\n{printed}");
    }
}

fn without_time(line: &str) -> &str {
    line.split_once(" ms ").map_or(line, |(_, step)| step).trim()
}
