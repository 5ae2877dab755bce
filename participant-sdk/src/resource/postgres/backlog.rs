//! This database's part when a program [catches up](crate::catch_up).

use std::sync::Arc;

use futures::future::BoxFuture;
use pactum_core::id::{PreparedName, ResourceName};

use super::driver::Driver;
use super::recovery::listing::still_prepared;
use super::state::Inner;
use super::{LentResource, PostgresResource};
use crate::resource::backlog::{Backlog, Listing};
use crate::resource::database::Database as _;
use crate::resource::limits::prompt;
use crate::session::availability::Availability;
use crate::session::resource::HookError;

const PREPARED: &str = "SELECT gid FROM pg_catalog.pg_prepared_xacts WHERE database = current_database()";

/// Those that this statement's snapshot takes for running.
const HIDDEN: &str = "\
SELECT gid FROM pg_catalog.pg_prepared_xacts WHERE database = current_database()
AND (age(transaction) <= (SELECT age(pg_snapshot_xmax(pg_current_snapshot())::xid))
     OR transaction IN (SELECT running::xid FROM pg_snapshot_xip(pg_current_snapshot()) AS running))";

type Listed<'a> = BoxFuture<'a, Result<Vec<PreparedName>, HookError>>;

fn prepared(inner: &Inner) -> Listed<'_> {
    Box::pin(async {
        let mut control = inner.looking().or(&inner.ending().connections).acquire().await?;
        let found = prompt(sqlx::query_scalar(PREPARED).fetch_all(control.session())).await;
        Ok(of_pactum(control.conclude(found, "listing the prepared branches")?))
    })
}

fn hidden(inner: &Inner) -> Listed<'_> {
    Box::pin(async {
        let mut control = inner.looking().or(&inner.ending().connections).acquire_unless_down().await?;
        let found = prompt(async {
            let rows = sqlx::query(HIDDEN).fetch_all(control.session()).await?;
            still_prepared(control.session(), &rows).await
        });
        let found = found.await;
        Ok(of_pactum(control.conclude(found, "listing the prepared branches")?))
    })
}

fn of_pactum(names: impl IntoIterator<Item = String>) -> Vec<PreparedName> {
    names.into_iter().filter_map(|name| name.parse().ok()).collect()
}

macro_rules! listing {
    () => {
        fn resource(&self) -> &ResourceName {
            &self.inner.name
        }

        fn backlog(&self) -> &Backlog {
            &self.inner.backlog
        }

        fn availability(&self) -> Arc<Availability> {
            self.inner.availability()
        }

        fn prepared(&self) -> Listed<'_> {
            prepared(&self.inner)
        }

        fn hidden(&self) -> Listed<'_> {
            hidden(&self.inner)
        }
    };
}

impl<D: Driver> Listing for PostgresResource<D> {
    listing!();
}

impl Listing for LentResource {
    listing!();
}
