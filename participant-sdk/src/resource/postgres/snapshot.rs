//! This database's part of a snapshot.

use std::fmt;
use std::ops::{Deref, DerefMut};

use futures::future::BoxFuture;
use pactum_core::id::ResourceName;

use super::PostgresResource;
use super::branch::handle::{connection, shared_connection};
use super::driver::{Driver, Pooled, Session};
use crate::error::BoxError;
use crate::resource::limits::prompt;
use crate::snapshot::{Databases, SnapshotError, Viewer};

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
    reading: Reading,
    driver: std::marker::PhantomData<fn() -> D>,
}

struct Reading {
    resource: ResourceName,
    session: Unsettled,
}

/// A connection that may be in a transaction. Dropping this closes it.
struct Unsettled(Option<Box<dyn Pooled>>);

const HELD: &str = "it is taken only at the end";

impl Unsettled {
    fn get(&mut self) -> &mut dyn Pooled {
        self.0.as_deref_mut().expect(HELD)
    }

    async fn roll_back(mut self) {
        if prompt(async { Ok(self.get().roll_back().await?) }).await.is_ok() {
            self.0 = None;
        }
    }
}

impl Drop for Unsettled {
    fn drop(&mut self) {
        if let Some(session) = self.0.take() {
            session.close();
        }
    }
}

impl Drop for Reading {
    fn drop(&mut self) {
        if self.session.get().is_interrupted() {
            return;
        }
        if self.session.get().queue_roll_back() {
            self.session.0 = None;
        } else if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(Unsettled(self.session.0.take()).roll_back());
        }
    }
}

impl Viewer for Reading {
    fn resource(&self) -> &ResourceName {
        &self.resource
    }

    fn list(&mut self) -> BoxFuture<'_, Result<Vec<String>, BoxError>> {
        list_prepared(self.session.get())
    }

    fn take(&mut self) -> BoxFuture<'_, Result<(), BoxError>> {
        Box::pin(async { Ok(self.session.get().execute(TAKE).await?) })
    }
}

impl<D: Driver> Databases for PostgresResource<D> {
    type Views = PostgresView<D>;

    fn open(&self) -> BoxFuture<'_, Result<PostgresView<D>, SnapshotError>> {
        let (resource, pool) = (&self.inner.name, &self.inner.pool);
        Box::pin(async {
            let mut session =
                Unsettled(Some(pool.acquire().await.map_err(|error| SnapshotError::of(resource, error))?));
            if let Err(error) = session.get().begin(BEGIN).await {
                // After a restart of the server, the others are dead too.
                pool.drop_idle();
                return Err(SnapshotError::of(resource, error));
            }
            Ok(PostgresView {
                reading: Reading { resource: resource.clone(), session },
                driver: std::marker::PhantomData,
            })
        })
    }

    fn viewers(view: &mut PostgresView<D>) -> Vec<&mut dyn Viewer> {
        vec![&mut view.reading]
    }
}

impl<D: Driver> Deref for PostgresView<D> {
    type Target = <D::Pooled as Deref>::Target;

    fn deref(&self) -> &Self::Target {
        shared_connection::<D>(self.reading.session.0.as_deref().expect(HELD))
    }
}

impl<D: Driver> DerefMut for PostgresView<D> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        connection::<D>(self.reading.session.get())
    }
}

impl<D> fmt::Debug for PostgresView<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PostgresView").field(&self.reading.resource).finish()
    }
}
