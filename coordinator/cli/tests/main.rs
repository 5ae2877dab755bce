//! The tests of the command, as one program: each more would take seconds to compile and link.

#![allow(clippy::unwrap_used, reason = "a helper of tests may panic like the test itself")]

mod acts;
mod agreement;
mod backup;
#[cfg(feature = "bench")]
mod bench_transfer;
mod branch;
mod certificates;
#[path = "../../tests/common/mod.rs"]
mod common;
#[cfg(feature = "conformance")]
mod conformance;
mod database_tls;
mod database_urls;
#[cfg(feature = "demo")]
mod demo;
mod deployment;
mod django;
mod doctor;
mod exit_codes;
mod gateway;
mod identities;
mod log;
mod log_move;
mod log_servers;
mod managed;
mod operations;
#[cfg(feature = "otlp-test")]
mod otlp;
mod plain_http;
#[cfg(feature = "relay")]
mod pooler;
mod problems;
#[cfg(feature = "relay")]
mod publications;
mod records;
#[cfg(feature = "relay")]
mod relay;
mod released_logs;
#[cfg(feature = "relay")]
mod restore;
#[cfg(feature = "relay")]
mod runbooks;
mod serving;
mod settings;
mod several_hosts;
mod shapes;
mod signals;
mod support;
mod tutorial;
