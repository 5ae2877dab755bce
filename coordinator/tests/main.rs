//! The tests of the coordinator, as one program: each more would take seconds to compile and link.

#![allow(clippy::unwrap_used, reason = "a helper of tests may panic like the test itself")]
#![allow(clippy::wildcard_enum_match_arm, reason = "a test fails at whatever it does not expect")]

mod absent;
mod acknowledgements;
mod acts;
mod admin;
mod branches;
mod common;
mod console;
mod decision_log_majority;
mod decision_log_memory;
mod decision_log_postgres;
mod decision_log_sqlite;
mod decision_log_writer;
mod examine;
mod faults;
mod http;
mod identities;
mod lifecycle;
mod lists;
mod log_in_part;
mod members;
mod metrics;
mod overload;
mod several;
mod streams;
mod takeover;
mod traces;
mod transactions;
mod two_databases;
mod unusual_messages;
mod waiting;
