//! The tests of the kit itself.

#![allow(clippy::unwrap_used, reason = "a helper of tests may panic like the test itself")]

mod proxy;
mod wait;
