//! The tests of the gateway, on real servers. `tests/src/ways` and the command's tests have more.

#![allow(clippy::unwrap_used, reason = "a helper of tests may panic like the test itself")]

mod aborts;
mod bad_input;
mod catch_up;
mod client;
mod commits;
mod drivers;
mod forwarding;
mod helpers;
mod last_branch;
mod local;
mod logins;
mod managed;
mod mysql;
mod outages;
mod reports;
mod round_trips;
mod savepoints;
mod scanner;
mod separate;
mod several;
mod stand;
mod stopping;
mod strict;
mod surroundings;
mod with_root;

/// As many as this scale has, from `PACTUM_SEED_BASE` on.
fn seeds(ordinary: u64, full: u64) -> std::ops::Range<u64> {
    let first = std::env::var("PACTUM_SEED_BASE").map_or(0, |base| base.parse().unwrap());
    first..first + pactum_test_kit::scale(ordinary, full)
}
