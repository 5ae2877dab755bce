//! The tests of the wire protocol, as one program: each more would take seconds to compile and link.

#![allow(clippy::unwrap_used, reason = "a helper of tests may panic like the test itself")]

mod released;
