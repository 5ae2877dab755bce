//! A gateway that speaks the protocols of PostgreSQL and MySQL, so that a service in any language takes part in transactions without an
//! SDK. `pactum gateway` runs it, and `docs/gateway/gateway.md` is its manual.
//!
//! ```text
//!  client ── one connection ──▶ gateway ── one connection ──▶ database
//!                                  │ the SDK: application and participant
//!                                  ▼
//!                             coordinator
//! ```
//! All messages pass unchanged, except for a few calls such as `SELECT pactum.begin()`, and the COMMIT of a transaction
//! that has made one. What is sent to prepare a branch, and how it ends, is up to the SDK
//! ([`ProxiedResource`](pactum::__private::ProxiedResource), and `proxy/mysql.rs` there).
//!
//! * `protocol`: one session as a pure state machine. It takes bytes, and returns bytes and events.
//! * `link`: its two sockets. `session`: what is done at each event. `refusals`: the errors that clients get.
//! * `login`: the start of a connection. `database` and `tls`: connections to a server.
//! * `outcome`: questions about a transaction. `neighbours`: the coordinators of other gateways on this machine.
//! * `catch_up`: the wait for branches that are decided. `cancellable`: how a client ends such a wait.
//! * `snapshot`: one view of several databases. `exporter`: the sessions that keep it for the clients.
//! * `members`: how databases start, come and go.
//! * `gateway`: listening and draining. `metrics`, `monitor` and `watch`: what operators see.

#![allow(clippy::wildcard_enum_match_arm, reason = "most types of messages are only passed on")]

mod cancellable;
mod catch_up;
mod database;
mod escapes;
mod exporter;
mod gateway;
mod link;
mod login;
mod members;
mod metrics;
mod monitor;
mod neighbours;
mod outcome;
#[doc(hidden)]
pub mod protocol;
mod refusals;
mod session;
mod shared;
mod snapshot;
mod socket;
mod stalled_locks;
mod tls;
mod vanished;
mod watch;

pub use self::database::{Database, DatabaseError};
pub use self::gateway::{Gateway, Listener};
pub use self::login::ClientTls;
pub use self::shared::Options;
