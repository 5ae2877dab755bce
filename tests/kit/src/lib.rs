//! What the tests of all crates share. The kit knows neither the SDK nor the coordinator, so their tests can use it.
//!
//! | To | Use |
//! |---|---|
//! | wait for a condition | [`wait`] |
//! | start a server, get a new database, or look at its sessions | [`postgres`], [`mysql`] |
//! | run a statement or read a value | the methods of [`Sql`], or of [`Psql`] without a runtime |
//! | cut, delay or inspect connections | [`Proxy`] |
//! | write to two databases and check what has committed | [`Shop`] |
//!
//! A function of the kit panics when it fails, and so fails its test.

#![allow(clippy::missing_panics_doc, reason = "every failure is a panic, as the crate's comment says")]

pub mod mysql;
pub mod postgres;
pub mod proxy;
mod shop;
mod sql;
pub mod wait;

pub use postgres::Database;
pub use proxy::{Cut, Proxy};
pub use shop::Shop;
pub use sql::{Psql, Sql};

/// Chooses between the size of a test in CI and its size in `tests/full`.
pub fn scale<T>(ordinary: T, full: T) -> T {
    if std::env::var("PACTUM_SCALE").is_ok_and(|scale| scale == "full") { full } else { ordinary }
}
