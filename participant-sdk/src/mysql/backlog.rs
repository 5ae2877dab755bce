//! Lists the prepared branches of a MySQL database, so that a program that [catches up](crate::catch_up) can wait for
//! them.

use std::sync::Arc;

use futures::future::BoxFuture;
use pactum_core::id::{PreparedName, ResourceName};

use super::state::MysqlDatabase;
use super::{MysqlResource, sessions};
use crate::participant::health::availability::Availability;
use crate::participant::hook_error::HookError;
use crate::sql::backlog::{AsListing, Backlog, Listing};
use crate::sql::database::SqlDatabase as _;
use crate::sql::limits::prompt;

impl Listing for MysqlDatabase {
    fn resource(&self) -> &ResourceName {
        &self.name
    }

    fn backlog(&self) -> &Backlog {
        &self.backlog
    }

    fn reachability(&self) -> Arc<Availability> {
        self.availability()
    }

    fn prepared(&self) -> BoxFuture<'_, Result<Vec<PreparedName>, HookError>> {
        Box::pin(async {
            let server = self.server().await?;
            let mut control = self.monitoring().or(self.phase_two()).acquire().await?;
            let found = prompt(sessions::prepared(control.session(), &server)).await;
            Ok(control.conclude(found, "listing the prepared branches")?)
        })
    }
}

impl AsListing for MysqlResource {
    fn listing(&self) -> &dyn Listing {
        &*self.inner
    }
}
