//! This database's part of a snapshot.

use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use futures::future::BoxFuture;
use pactum_core::id::ResourceName;
use sqlx::{MySql, MySqlConnection, Transaction};

use super::server::MysqlServer;
use super::sql::{Sql, is_on, send};
use super::{MysqlResource, sessions};
use crate::error::BoxError;
use crate::snapshot::precedence::Precedence;
use crate::snapshot::source::{AnyView, Source, Viewer, next_view};
use crate::snapshot::{Databases, SnapshotError};

/// At any other isolation level the server would take no snapshot.
const TAKE: &str = "ROLLBACK AND NO CHAIN NO RELEASE; SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; \
                    START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY";

/// A read-only transaction of a [snapshot](crate::snapshot). It derefs to a connection, and ends when it is dropped.
pub struct MysqlView {
    resource: ResourceName,
    server: Arc<MysqlServer>,
    transaction: Transaction<'static, MySql>,
}

impl Source for MysqlResource {
    fn address(&self) -> usize {
        Arc::as_ptr(&self.inner).addr()
    }

    fn grant(&self, precedence: &Precedence) {
        self.inner.ages.grant(precedence);
    }

    fn open(&self) -> BoxFuture<'_, Result<AnyView, SnapshotError>> {
        let opening = async {
            let server = self.inner.server().await?;
            let connection = self.inner.pool.acquire().await?;
            // In a task, since sqlx would not roll back a BEGIN that is cancelled.
            let mut transaction = tokio::spawn(Transaction::begin(connection, None)).await??;
            let rows = send(&mut transaction, Sql::default().text("SELECT @@GLOBAL.read_only")).await?;
            if is_on(rows.first().ok_or(sqlx::Error::RowNotFound)?, 0)? {
                return Err(BoxError::from(
                    "it is read-only, and a replica may lack commits: connect to its primary",
                ));
            }
            Ok(AnyView(Box::new(MysqlView { resource: self.inner.name.clone(), server, transaction })))
        };
        Box::pin(async { opening.await.map_err(|error| SnapshotError::of(&self.inner.name, error)) })
    }
}

impl Databases for MysqlResource {
    type Views = MysqlView;

    fn sources(&self) -> Vec<&dyn Source> {
        vec![self]
    }

    fn views(&self, opened: &mut dyn Iterator<Item = AnyView>) -> Self::Views {
        next_view(opened)
    }

    fn viewers(view: &mut MysqlView) -> Vec<&mut dyn Viewer> {
        vec![view]
    }
}

impl Viewer for MysqlView {
    fn resource(&self) -> &ResourceName {
        &self.resource
    }

    fn list(&mut self) -> BoxFuture<'_, Result<Vec<String>, BoxError>> {
        Box::pin(async {
            Ok(sessions::prepared(&mut self.transaction, &self.server)
                .await?
                .iter()
                .map(ToString::to_string)
                .collect())
        })
    }

    fn take(&mut self) -> BoxFuture<'_, Result<(), BoxError>> {
        Box::pin(async { Ok(send(&mut self.transaction, Sql::default().text(TAKE)).await.map(drop)?) })
    }
}

impl Deref for MysqlView {
    type Target = MySqlConnection;

    fn deref(&self) -> &MySqlConnection {
        &self.transaction
    }
}

impl DerefMut for MysqlView {
    fn deref_mut(&mut self) -> &mut MySqlConnection {
        &mut self.transaction
    }
}

impl fmt::Debug for MysqlView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("MysqlView").field(&self.resource).finish()
    }
}
