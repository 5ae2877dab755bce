//! The Pactum coordinator as a library: it decides each global transaction once, durably, and brings every branch to
//! that decision.
//!
//! ```text
//!  applications ─▶ service/ ─▶ shard ─▶ core (pactum-core) ─▶ shard ─▶ session ─▶ participants
//!  operators ────▶ service/      │                              │
//!                                └── events ◀── decision_log ◀──┘ proposals
//! ```
//!
//! * [`serve()`] runs one coordinator until it is asked to stop; [`Coordinator`] does the same inside another process (a
//!   test, the demo, a service).
//! * [`config`] holds the settings, which are checked once.
//! * [`decision_log`] stores the decisions; [`open_log`] opens one by its URL.
//! * [`trace`] passes on the spans of traced transactions.
//! * [`observe`] names every step that a crash could split.
//!
//! This crate is a *shell*: it carries out the orders of `pactum_core::coordinator` and reports facts back to it. It
//! makes no decisions about votes or outcomes itself.
//!
//! # Features
//! All are on by default.
//!
//! * `console`: the web pages of the admin address. Without them it still serves gRPC, metrics and health.
//! * `reflection`: gRPC reflection on both addresses, for tools such as grpcurl.
//! * `sqlite`: a decision log in a file.

pub mod certificate;
pub mod config;
pub mod given_id;
pub mod observe;
pub mod trace;

mod access;
mod admin;
mod error;
mod examiner;
mod lifecycle;
mod log_clock;
mod metrics;
mod open;
mod outages;
mod rate_limit;
mod recovery;
mod registry;
mod send_queue;
mod serve;
mod service;
mod shard;
mod stalls;
mod status;
mod tasks;
mod wire;

pub use pactum_access::{identities, operator, own_token};
pub use pactum_log as decision_log;

pub use crate::serve::connection::Listener;
pub use admin::health::expectations::Expectations;
pub use config::Config;
pub use open::{
    OpenLogError, open_log, open_log_for, open_log_with, open_log_with_credentials, read_log_with_credentials,
};
#[cfg(feature = "bench")]
#[doc(hidden)]
pub use serve::bench;
pub use serve::{Coordinator, InProcess, Listeners, ServeError, follow_certificate, serve};
