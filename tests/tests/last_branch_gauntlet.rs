//! The gauntlet with the log in the first bank's database, where branches commit together with the decision (B19).

use pactum_tests::gauntlet::Outcome;

#[test]
#[ignore = "tests/full last_branch_gauntlet.short"]
fn nothing_is_lost_while_branches_commit_with_the_decision() {
    // This seed begins with a phase that has all kinds of faults, so the minimums are reached soon.
    Outcome::of(env!("CARGO_BIN_EXE_gauntlet"), &["last-branch", "--seed", "85"]);
}
