//! Three coordinators on one log are killed in turn under load. Applications get aborts that they can retry, and
//! nothing worse (A5, A6, A11, A12).

use pactum_tests::gauntlet::Outcome;

#[test]
fn killing_each_coordinator_in_turn_leads_to_retries_at_most() {
    let arguments = ["rolling-kill", "--seed", "3"];
    let report = Outcome::of(env!("CARGO_BIN_EXE_gauntlet"), &arguments);
    assert!(report.count("kills").is_multiple_of(3), "{report}");
    // Every answer was a definite outcome.
    let vague = ["unknown_answers", "refused", "unheard"].map(|name| report.count(name));
    assert_eq!(vague, [0, 0, 0], "{report}");
}
