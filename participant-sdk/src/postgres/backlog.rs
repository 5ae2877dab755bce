//! Lists the prepared branches of a PostgreSQL database, so that a program that [catches up](crate::catch_up) can wait
//! for them.

use std::sync::Arc;

use futures::future::BoxFuture;
use pactum_core::id::{PreparedName, ResourceName};

use super::PostgresResource;
use super::driver::Driver;
use super::state::PostgresDatabase;
use crate::participant::health::availability::Availability;
use crate::participant::hook_error::HookError;
use crate::sql::backlog::{AsListing, Backlog, Listing};
use crate::sql::database::SqlDatabase as _;
use crate::sql::limits::prompt;

/// Lists the names of the prepared transactions in the current database. Most transactions run this query, so it avoids
/// the view `pg_prepared_xacts`, which is slower because it also joins the table of roles.
const PREPARED: &str = "SELECT gid FROM pg_catalog.pg_prepared_xact() \
    WHERE dbid = (SELECT oid FROM pg_catalog.pg_database WHERE datname = current_database())";

/// An SQL condition that tells whether any branch is prepared in a database. The caller appends the database's OID and
/// a closing parenthesis. The condition reads no table, because the prepared transaction would keep that table's lock.
macro_rules! any_prepared {
    () => {
        "EXISTS (SELECT FROM pg_catalog.pg_prepared_xact() WHERE starts_with(gid, 'pactum:') AND dbid = "
    };
}
pub(crate) use any_prepared;

impl Listing for PostgresDatabase {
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
            let mut control = self.monitoring().or(&self.phase_two().connections).acquire().await?;
            let found = prompt(sqlx::query_scalar(PREPARED).fetch_all(control.session())).await;
            let names: Vec<String> = control.conclude(found, "listing the prepared branches")?;
            Ok(names.iter().filter_map(|name| name.parse().ok()).collect())
        })
    }
}

impl<D: Driver> AsListing for PostgresResource<D> {
    fn listing(&self) -> &dyn Listing {
        &*self.inner
    }
}
