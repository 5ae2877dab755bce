//! The gauntlet with the log on three servers, of which one at a time is killed, paused, cut off, or replaced by an empty
//! one. Meanwhile one coordinator reaches another of them at two addresses (B16).

use pactum_tests::gauntlet::Outcome;

#[test]
fn nothing_is_lost_or_blocked_while_one_server_of_the_log_fails_at_a_time() {
    // The longest pause is only printed, because it depends on the machine.
    Outcome::of(env!("CARGO_BIN_EXE_gauntlet"), &["majority", "--seed", "5"]);
}
