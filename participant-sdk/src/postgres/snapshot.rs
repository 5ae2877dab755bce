//! This database's part of a snapshot.

use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use futures::future::BoxFuture;
use pactum_core::id::ResourceName;

use super::PostgresResource;
use super::driver::{Driver, Session};
use super::rolled_back::RolledBack;
use crate::error::BoxError;
use crate::snapshot::precedence::Precedence;
use crate::snapshot::source::{AnyView, Source, Viewer, next_view};
use crate::snapshot::{Databases, SnapshotError};

/// The server lists a branch until its rows are visible. The list does not depend on the session's snapshot.
const LIST: &str = "\
SELECT pg_catalog.pg_is_in_recovery()::text, pg_catalog.string_agg(gid, ' ') FROM pg_catalog.pg_prepared_xacts
WHERE database = pg_catalog.current_database() AND pg_catalog.starts_with(gid, 'pactum:')";

const BEGIN: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY";

/// The first query of a transaction takes its snapshot.
const TAKE: &str = "ROLLBACK AND CHAIN; SELECT 1";

/// See [`Viewer::list`].
#[doc(hidden)]
pub fn list_prepared(session: &mut dyn Session) -> BoxFuture<'_, Result<Vec<String>, BoxError>> {
    Box::pin(async {
        let row = session.query(LIST, &[]).await?.pop().ok_or(sqlx::Error::RowNotFound)?;
        if row.get(0)? {
            return Err("it is a standby, which may lack commits: connect to its primary".into());
        }
        Ok(row.optional::<String>(1)?.unwrap_or_default().split_whitespace().map(str::to_owned).collect())
    })
}

/// A read-only transaction of a [snapshot](crate::snapshot). It derefs to the driver's connection, and ends when it is dropped.
pub struct PostgresView<D = sqlx::PgPool> {
    reading: ViewTransaction,
    driver: std::marker::PhantomData<fn() -> D>,
}

struct ViewTransaction {
    resource: ResourceName,
    transaction: RolledBack,
}

impl Viewer for ViewTransaction {
    fn resource(&self) -> &ResourceName {
        &self.resource
    }

    fn list(&mut self) -> BoxFuture<'_, Result<Vec<String>, BoxError>> {
        list_prepared(self.transaction.session())
    }

    fn take(&mut self) -> BoxFuture<'_, Result<(), BoxError>> {
        Box::pin(async { Ok(self.transaction.session().execute(TAKE).await?) })
    }
}

impl<D: Driver> Source for PostgresResource<D> {
    fn address(&self) -> usize {
        Arc::as_ptr(&self.inner).addr()
    }

    fn grant(&self, precedence: &Precedence) {
        self.inner.ages.grant(precedence);
    }

    fn open(&self) -> BoxFuture<'_, Result<AnyView, SnapshotError>> {
        let (resource, pool) = (&self.inner.name, &self.inner.pool);
        Box::pin(async move {
            let connection = pool.acquire().await.map_err(|error| SnapshotError::of(resource, error))?;
            let transaction = RolledBack::begin(connection, BEGIN).await.map_err(|error| {
                // After a restart of the server, the others are dead too.
                pool.drop_idle();
                SnapshotError::of(resource, error)
            })?;
            let reading = ViewTransaction { resource: resource.clone(), transaction };
            Ok(AnyView(Box::new(PostgresView::<D> { reading, driver: std::marker::PhantomData })))
        })
    }
}

impl<D: Driver> Databases for PostgresResource<D> {
    type Views = PostgresView<D>;

    fn sources(&self) -> Vec<&dyn Source> {
        vec![self]
    }

    fn views(&self, opened: &mut dyn Iterator<Item = AnyView>) -> Self::Views {
        next_view(opened)
    }

    fn viewers(view: &mut PostgresView<D>) -> Vec<&mut dyn Viewer> {
        vec![&mut view.reading]
    }
}

impl<D: Driver> Deref for PostgresView<D> {
    type Target = <D::Pooled as Deref>::Target;

    fn deref(&self) -> &Self::Target {
        D::shared_connection(self.reading.transaction.session_ref())
    }
}

impl<D: Driver> DerefMut for PostgresView<D> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        D::connection(self.reading.transaction.session())
    }
}

impl<D> fmt::Debug for PostgresView<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PostgresView").field(&self.reading.resource).finish()
    }
}
