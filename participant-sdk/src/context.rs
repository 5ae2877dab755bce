//! The transaction that a piece of work belongs to, and how it is passed along with calls.
//!
//! ```text
//!  application            ── request:  pactum-context, traceparent ──▶   service
//!  .with(&tx): task-local    ContextLayer::client()   ContextLayer::server()   Context::current(),
//!  set of branches  ◀── response: pactum-enlisted ──                       request extensions
//! ```
//!
//! A [`Context`] holds the transaction's id, the time left, and the branches that have enlisted so far.
//! Services pass the id on unchanged (law 10). Commit must name all branches (law 9), so every response
//! brings them back, also an error response.
//!
//! A call without an answer may have enlisted branches that are not known here. The context remembers that.
//! Commit then lets the coordinator compare the branches, which aborts if one is missing.
//!
//! A spawned task does not inherit the context. Wrap its work in [`WithTransaction::with`] again.

// `state` has the context itself, and lists its parts. Each part has a file, which alone can touch the part's fields.
pub(crate) mod access;
pub(crate) mod at_commit;
pub(crate) mod borrows;
pub(crate) mod branches;
pub(crate) mod calls;
mod end;
mod failure;
mod handles;
pub(crate) mod layer;
pub(crate) mod lessons;
pub(crate) mod savepoint;
pub(crate) mod state;
pub(crate) mod tasks;
pub(crate) mod victims;
pub(crate) mod visibility;
pub(crate) mod with;

pub use pactum_proto::headers::{BRANCHES_MAX, CONTEXT_HEADER, ENLISTED_HEADER, HeaderError, TIME_LEFT_MAX};

pub use self::layer::{Client, ClientFuture, ClientService, Server, ServerFuture, ServerService};
pub(crate) use self::state::{Context, usual_lock_time};
pub use self::with::InTransaction;
pub(crate) use self::with::WithTransaction;

#[cfg(test)]
mod tests;
