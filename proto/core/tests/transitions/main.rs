//! The transitions of both roles, through the core's public interface.

#![allow(clippy::unwrap_used, reason = "a helper of tests may panic like the test itself")]

mod coordinator;
mod participant;
