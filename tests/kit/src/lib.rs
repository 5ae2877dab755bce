//! Helpers that the tests of all crates share. This crate depends on neither the SDK nor the coordinator, so that their
//! tests can use it without a dependency cycle.
//!
//! | To | Use |
//! |---|---|
//! | wait for a condition | [`wait`] |
//! | start a server, get a new database, or look at its sessions | [`postgres`], [`mysql`] |
//! | run a statement or read a value | the methods of [`Sql`], or of [`Psql`] in a synchronous test |
//! | cut, delay or inspect connections | [`Proxy`] |
//! | write to two databases and check what has committed | [`Shop`] |
//!
//! These helpers panic when they fail, which fails the calling test.

#![allow(clippy::missing_panics_doc, reason = "every failure is a panic, as the crate's comment says")]

pub mod mysql;
pub mod postgres;
pub mod proxy;
pub mod ran;
mod shop;
mod sql;
pub mod wait;

pub use postgres::Database;
pub use proxy::{Cut, Proxy};
pub use shop::Shop;
pub use sql::{Psql, Sql};

/// Chooses the size of a test. Returns `full` if the environment has `PACTUM_SCALE=full`, as in the long runs of
/// `tests/full`, and otherwise `ordinary`.
pub fn scale<T>(ordinary: T, full: T) -> T {
    if std::env::var("PACTUM_SCALE").is_ok_and(|scale| scale == "full") { full } else { ordinary }
}

/// Checks that a result is an error whose message contains these words.
#[track_caller]
pub fn assert_fails<T, E: std::fmt::Display>(result: Result<T, E>, words: &str) {
    let Err(error) = result else { panic!("expected an error with {words:?}, but the call succeeded") };
    assert!(error.to_string().contains(words), "expected {words:?} in: {error}");
}
