//! Tests of the shared test helpers in `pactum_test_kit`: the proxy that injects faults, and the functions that wait.

#![allow(clippy::unwrap_used, reason = "a helper of tests may panic like the test itself")]

mod proxy;
mod wait;
