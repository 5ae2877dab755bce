//! The gauntlet with gateways in front of the banks in PostgreSQL, whose branches are open, yet prepared (C12).

use pactum_tests::gauntlet::Outcome;

#[test]
fn nothing_is_lost_through_gateways() {
    Outcome::of(env!("CARGO_BIN_EXE_gauntlet"), &["gateway", "--seed", "7"]);
}
