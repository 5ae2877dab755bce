//! This database's part when a program [catches up](crate::catch_up).

use std::sync::Arc;

use futures::future::BoxFuture;
use pactum_core::id::{PreparedName, ResourceName};

use super::{MysqlResource, sessions};
use crate::resource::backlog::{Backlog, Listing};
use crate::resource::database::Database as _;
use crate::resource::limits::prompt;
use crate::session::availability::Availability;
use crate::session::resource::HookError;

impl Listing for MysqlResource {
    fn resource(&self) -> &ResourceName {
        &self.inner.name
    }

    fn backlog(&self) -> &Backlog {
        &self.inner.backlog
    }

    fn availability(&self) -> Arc<Availability> {
        self.inner.availability()
    }

    fn prepared(&self) -> BoxFuture<'_, Result<Vec<PreparedName>, HookError>> {
        Box::pin(async {
            let server = self.inner.server().await?;
            let mut control = self.inner.looking().or(self.inner.ending()).acquire().await?;
            let found = prompt(sessions::prepared(control.session(), &server)).await;
            Ok(control.conclude(found, "listing the prepared branches")?)
        })
    }

    /// The server does not tell whether a listed branch has just become visible.
    fn hidden(&self) -> BoxFuture<'_, Result<Vec<PreparedName>, HookError>> {
        Box::pin(async { Ok(Vec::new()) })
    }
}
