//! Read several databases at one moment: each transaction of Pactum is whole or absent.
//!
//! ```no_run
//! # use pactum::{BoxError, Pactum, PostgresResource};
//! # async fn report(pactum: Pactum, orders: PostgresResource, stock: PostgresResource) -> Result<(), BoxError> {
//! let (mut orders, mut stock) = pactum.snapshot((&orders, &stock)).await?;
//! let sold: i64 = sqlx::query_scalar("SELECT count(*) FROM orders").fetch_one(&mut *orders).await?;
//! let left: i64 = sqlx::query_scalar("SELECT sum(pieces) FROM items").fetch_one(&mut *stock).await?;
//! assert_eq!(sold + left, 1000);
//! # Ok(())
//! # }
//! ```
//!
//! Each *view* is a read-only transaction on a connection of the resource's pool. It ends when it is dropped. Commits wait for
//! a moment while the views are taken, and not while they are open. `docs/guides/snapshots.md` has the limits.

pub(crate) mod gather;
pub(crate) mod precedence;
pub(crate) mod source;

use std::fmt;

use pactum_core::id::ResourceName;

use self::source::{AnyView, Source, Viewer};
use crate::error::Unreachable;

/// Why there is no consistent view. Nothing has changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SnapshotError {
    /// The coordinator cannot prove that the views agree.
    #[error("there is no consistent view: {problem}")]
    Refused {
        /// The cause, for people.
        problem: String,
        /// Whether a later attempt may succeed without an operator.
        is_temporary: bool,
    },
    /// The application's identity lacks the right.
    #[error("{0}")]
    Denied(String),
    /// A database has failed, or is no primary.
    #[error("there is no view of {resource}: {problem}")]
    Database {
        /// Its name.
        resource: ResourceName,
        /// The cause, for people.
        problem: String,
    },
    /// Not each pool had a connection at the same time.
    #[error("there is no view: a database cannot be reached, or its pool has no free connection")]
    NoConnection,
    /// No coordinator has answered.
    #[error(transparent)]
    Unreachable(#[from] Unreachable),
}

impl SnapshotError {
    pub(crate) fn of(resource: &ResourceName, problem: impl fmt::Display) -> Self {
        Self::Database { resource: resource.clone(), problem: problem.to_string() }
    }
}

/// What a snapshot can be taken of: references to resources for PostgreSQL and MySQL, in a tuple, an array or a `Vec`.
pub trait Databases: Send + Sync {
    /// A view for each, in the same shape.
    type Views: Send;

    #[doc(hidden)]
    fn sources(&self) -> Vec<&dyn Source>;

    /// Gives the views of the sources their shape.
    #[doc(hidden)]
    fn views(&self, opened: &mut dyn Iterator<Item = AnyView>) -> Self::Views;

    #[doc(hidden)]
    fn viewers(views: &mut Self::Views) -> Vec<&mut dyn Viewer>;
}

impl<T: Databases> Databases for &T {
    type Views = T::Views;

    fn sources(&self) -> Vec<&dyn Source> {
        T::sources(self)
    }

    fn views(&self, opened: &mut dyn Iterator<Item = AnyView>) -> Self::Views {
        T::views(self, opened)
    }

    fn viewers(views: &mut T::Views) -> Vec<&mut dyn Viewer> {
        T::viewers(views)
    }
}

impl<T: Databases> Databases for Vec<T> {
    type Views = Vec<T::Views>;

    fn sources(&self) -> Vec<&dyn Source> {
        self.iter().flat_map(T::sources).collect()
    }

    fn views(&self, opened: &mut dyn Iterator<Item = AnyView>) -> Self::Views {
        self.iter().map(|each| T::views(each, opened)).collect()
    }

    fn viewers(views: &mut Self::Views) -> Vec<&mut dyn Viewer> {
        views.iter_mut().flat_map(T::viewers).collect()
    }
}

impl<T: Databases, const N: usize> Databases for [T; N] {
    type Views = [T::Views; N];

    fn sources(&self) -> Vec<&dyn Source> {
        self.iter().flat_map(T::sources).collect()
    }

    fn views(&self, opened: &mut dyn Iterator<Item = AnyView>) -> Self::Views {
        self.each_ref().map(|each| T::views(each, opened))
    }

    fn viewers(views: &mut Self::Views) -> Vec<&mut dyn Viewer> {
        views.iter_mut().flat_map(T::viewers).collect()
    }
}

macro_rules! tuple {
    ($($kind:ident $place:tt),+) => {
        impl<$($kind: Databases),+> Databases for ($($kind,)+) {
            type Views = ($($kind::Views,)+);

            fn sources(&self) -> Vec<&dyn Source> {
                [$(self.$place.sources()),+].concat()
            }

            fn views(&self, opened: &mut dyn Iterator<Item = AnyView>) -> Self::Views {
                ($(self.$place.views(opened),)+)
            }

            fn viewers(views: &mut Self::Views) -> Vec<&mut dyn Viewer> {
                [$($kind::viewers(&mut views.$place)),+].into_iter().flatten().collect()
            }
        }
    };
}

tuple!(A 0, B 1);
tuple!(A 0, B 1, C 2);
tuple!(A 0, B 1, C 2, D 3);
