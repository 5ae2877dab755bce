//! The gauntlet with gateways in front of the banks in PostgreSQL and MariaDB, whose branches are open, yet prepared (C12).

use pactum_tests::gauntlet::Outcome;

#[test]
#[ignore = "tests/full gateway_gauntlet.short"]
fn nothing_is_lost_through_gateways() {
    // This seed begins with a phase that has all kinds of faults, so the minimums are reached soon.
    Outcome::of(env!("CARGO_BIN_EXE_gauntlet"), &["gateway", "--seed", "44"]);
}
