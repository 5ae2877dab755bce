//! A directory of published files as a [`Resource`](pactum::Resource): how to write one for something that
//! has no transactions of its own.
//!
//! [`Store`] does the work on disk. Its steps are durable, atomic and repeatable, which is most of what the
//! hooks need. [`FileResource`] is the thin part that Pactum calls.

mod resource;
mod store;

pub use self::resource::{FileResource, PublishError};
pub use self::store::{End, Freeze, Publication, StageError, Staged, Store};
