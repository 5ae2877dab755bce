//! The tests of the outbox, the relay and the sinks, as one program.

#![allow(clippy::unwrap_used, reason = "a helper of tests may panic like the test itself")]

mod bad_days;
#[cfg(feature = "all-tests")]
mod brokers;
mod idempotency;
mod keyed_work;
mod publishing;
mod rejected;
mod stand;
mod waiting;
#[cfg(feature = "webhook")]
mod webhook;
