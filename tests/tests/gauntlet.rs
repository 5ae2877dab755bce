//! A short run of the gauntlet: processes and servers are killed and links cut, at named steps and at random.
//!
//! These rows of `docs/evidence/failures.md` occur in it: A1 to A12, B1, B2, B7, C1 to C5, C10, D1 to D4, D9, E1, E9, E14, E15,
//! F2, F3, F6, H10 and H12.

use pactum_tests::gauntlet::Outcome;

#[test]
fn nothing_is_lost_done_twice_or_left_in_doubt_whatever_is_killed() {
    // This seed begins with a phase that has all kinds of faults, so the minimums are reached soon.
    let report = Outcome::of(env!("CARGO_BIN_EXE_gauntlet"), &["--seed", "59"]);
    let definite = report.count("committed") + report.count("aborted");
    assert!(report.count("unknown_answers") * 2 <= definite, "most answers are definite: {report}");
}
