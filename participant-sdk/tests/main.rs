//! The tests of the SDK, as one program: each more would take seconds to compile and link.

#![allow(clippy::unwrap_used, reason = "a helper of tests may panic like the test itself")]

mod application;
mod application_coordinators;
mod application_submit;
#[cfg(feature = "embedded-lean")]
mod boxed;
mod closures;
mod common;
mod context_layer;
#[cfg(feature = "all-tests")]
mod handle;
#[cfg(all(feature = "embedded-lean", feature = "journal"))]
mod journal;
#[cfg(any(feature = "embedded", feature = "all-tests"))]
mod logged;
#[cfg(feature = "all-tests")]
mod mysql_resource;
mod network;
mod participant;
mod postgres_resource;
mod script;
#[cfg(feature = "embedded")]
mod split;
#[cfg(feature = "embedded")]
mod store;
mod unwind_safety;
#[cfg(feature = "all-tests")]
mod waiting;
