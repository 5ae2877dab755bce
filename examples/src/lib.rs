//! Examples that show how to use Pactum:
//!
//! * `cargo run -p pactum-examples --bin shop`: one service with two databases and an embedded coordinator
//! * `cargo run -p pactum-examples --bin shop_mariadb`: the same service with one database in MariaDB
//! * `cargo run -p pactum-examples --bin audit`: adds up the money of two databases while transfers run
//! * `cargo run -p pactum-examples --bin job`: a job that must not run twice, and whose process is paused
//! * `cargo run -p pactum-examples --bin transfer`: an application orders goods from two tonic services, which change two
//!   databases and a directory of files. Each service and the coordinator is killed in the middle of a commit
//! * `cargo run -p pactum-examples --bin custom_resource`: four hooks let a folder of files take part
//! * `cargo run -p pactum-examples --bin full_resource`: the same with the full trait, which keeps evidence ([`full_resource`])
//! * `messages` and `payments`, each with the feature of its name: an order with a message to NATS, and one with a hold at a
//!   payment service
//! * `bank`: a bank account as an HTTP service, in Rust and in Python, for an application that uses curl (see
//!   `docs/reference/http.md`)
//! * `publisher`: a participant and an application with mutual TLS, each a process of its own (see
//!   `docs/operations/security.md`)
//! * `tutorial`, with the feature of its name: the four programs of `docs/start/tutorial.md`
//!
//! This library has the hooks of `full_resource`, `publisher` and `transfer`.

pub mod full_resource;

/// Compiles the program in the README.
#[cfg(doctest)]
#[doc = include_str!("../../README.md")]
struct Readme;

/// Compiles the program on the page about MySQL and MariaDB.
#[cfg(doctest)]
#[doc = include_str!("../../docs/rust/mysql.md")]
struct Mysql;

/// Compiles the program on the page about failover.
#[cfg(doctest)]
#[doc = include_str!("../../docs/databases/failover.md")]
struct Failover;

/// Compiles the programs on the page about locks.
#[cfg(doctest)]
#[doc = include_str!("../../docs/guides/locks.md")]
struct Locks;

/// Compiles the program on the page about snapshots.
#[cfg(doctest)]
#[doc = include_str!("../../docs/guides/snapshots.md")]
struct Snapshots;
