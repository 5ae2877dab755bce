//! Tests of Pactum with real PostgreSQL servers, gRPC connections and processes.
//!
//! [`cluster`] runs a coordinator and banks inside the test. [`process`] runs them as processes that can be killed or
//! stopped at a named step; [`role`] is what runs inside them. [`history`] compares the answers to applications with the
//! banks' books, by the properties in [`invariants`]. [`majority`] starts three servers for one log. [`ways`] is the suite
//! that all ways of taking part share.
//!
//! Tests do not sleep for a fixed time. They wait for a condition, with a limit that only a wrong program reaches. The
//! waits, the servers and the proxy for faults are those of `pactum-test-kit`.
//!
//! `docs/evidence/failures.md` lists what can fail, and which tests show it. Comments cite its rows, as in "(D8)".

pub mod authority;
pub mod bank;
pub mod cluster;
mod dice;
pub mod effects;
pub mod evidence;
pub mod gateway;
pub mod gauntlet;
pub mod history;
mod http_bank;
pub mod invariants;
pub mod majority;
pub mod process;
pub mod python;
pub mod rewrite;
pub mod role;
pub mod traffic;
pub mod ways;
