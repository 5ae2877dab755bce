//! The tests of the gateway, on real servers. `tests/src/ways` and the command's tests have more.

#![allow(clippy::unwrap_used, reason = "a helper of tests may panic like the test itself")]

mod aborts;
mod bad_input;
mod client;
mod commits;
mod logins;
mod relaying;
mod scanner;
mod stand;
mod stopping;
