//! Runs the examples with a named lock and with a lease, and checks their output.

use crate::output_of;

#[test]
fn a_reader_of_two_databases_sees_half_of_a_transfer_only_without_the_lock() {
    let shown = "without the lock: soon a wrong total\nwith the lock: the right total, 100 times\n";
    assert_eq!(output_of(env!("CARGO_BIN_EXE_audit")), shown);
}

#[test]
fn a_process_that_was_paused_cannot_commit_after_its_successor() {
    let output = output_of(env!("CARGO_BIN_EXE_job"));
    let lines: Vec<&str> = output.lines().collect();
    let [taken, paid, refused, balance] = lines[..] else { panic!("{output}") };
    assert_eq!([taken, paid], ["first process: has the lease", "second process: paid"]);
    assert!(refused.starts_with("first process: ") && refused.contains("the lease is lost"), "{refused}");
    assert_eq!(balance, "balance: 1010");
}
