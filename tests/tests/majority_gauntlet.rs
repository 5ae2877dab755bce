//! The gauntlet with the log on three servers, of which one at a time is killed, paused, cut off, or replaced by an empty
//! one. Meanwhile one coordinator reaches another of them at two addresses (B16).

use pactum_tests::gauntlet::Outcome;

#[test]
#[ignore = "tests/full majority_gauntlet.short"]
fn nothing_is_lost_or_blocked_while_one_server_of_the_log_fails_at_a_time() {
    // With this seed the empty server comes early. Once coordinators are killed, it takes much longer to get its votes.
    // The longest pause is only printed, because it depends on the machine.
    Outcome::of(env!("CARGO_BIN_EXE_gauntlet"), &["majority", "--seed", "11"]);
}
