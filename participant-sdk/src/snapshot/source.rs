//! What a database implements so that a snapshot can be taken of it.

use std::any::Any;

use futures::future::BoxFuture;
use pactum_core::id::ResourceName;

use super::SnapshotError;
use super::precedence::Precedence;
use crate::error::BoxError;

/// A session on one database, as [`Pactum::snapshot`](crate::client::Pactum::snapshot) uses it. Both steps may come several times.
pub trait Viewer: Send {
    /// The database's name.
    fn resource(&self) -> &ResourceName;

    /// The names of the prepared branches. A standby must fail.
    fn list(&mut self) -> BoxFuture<'_, Result<Vec<String>, BoxError>>;

    /// Takes a snapshot, in the place of an earlier one.
    fn take(&mut self) -> BoxFuture<'_, Result<(), BoxError>>;
}

/// The view of a [`Source`], whatever its type is.
#[derive(Debug)]
pub struct AnyView(pub Box<dyn Any + Send>);

/// One database with its pool.
pub trait Source: Sync {
    /// The same for all clones of a resource.
    fn address(&self) -> usize;

    /// Gets a session. The future may be dropped.
    fn open(&self) -> BoxFuture<'_, Result<AnyView, SnapshotError>>;

    /// Holds back the writers that share its pool, if there are any.
    fn grant(&self, _precedence: &Precedence) {}
}

/// `Databases::views` of a single database.
///
/// # Panics
/// The next view is missing, or has another type.
pub fn next_view<V: Any>(opened: &mut dyn Iterator<Item = AnyView>) -> V {
    *opened.next().and_then(|view| view.0.downcast::<V>().ok()).expect("each source has opened its own view")
}
