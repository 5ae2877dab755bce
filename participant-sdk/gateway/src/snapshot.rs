//! `pactum.snapshot`: exports a snapshot of each database. Clients import them with SET TRANSACTION SNAPSHOT, so the server
//! itself refuses one that is late or of another database.
//!
//! So a client's connections may also be at different gateways.

use std::sync::Arc;

use futures::future::BoxFuture;
use pactum::__private::{AnyView, Source, Viewer, list_prepared, next_view};
use pactum::snapshot::{Databases, SnapshotError};
use pactum::{BoxError, Resource as _, ResourceName};
use pactum_proto::limits::BRANCHES_MAX;

use crate::exporter::Exporter;
use crate::protocol::Report;
use crate::refusals;
use crate::shared::{Served, Shared};

/// `$1` a login. It is asked on the gateway's own session, where the client can change nothing. `pg_has_role` would keep its
/// answer until the end of that session's transaction.
const MAY_HOLD: &str = "\
WITH RECURSIVE own (oid) AS (
    SELECT oid FROM pg_catalog.pg_roles WHERE rolname = $1
    UNION SELECT roleid FROM pg_catalog.pg_auth_members m JOIN own ON m.member = own.oid
)
SELECT EXISTS (SELECT FROM pg_catalog.pg_roles JOIN own USING (oid) WHERE rolname = 'pactum_snapshots' OR rolname = $1 AND rolsuper)";

/// Returns the ids of the snapshots, in the order of the names. The client has logged in to `home` as `login`.
pub(crate) async fn snapshot(
    shared: &Shared,
    home: &Served,
    login: &str,
    names: Option<&str>,
) -> Result<String, Report> {
    let Some(names) = names.filter(|names| !names.is_empty() && names.split(',').count() <= BRANCHES_MAX)
    else {
        let problem = format!("pactum.snapshot needs 1 to {BRANCHES_MAX} databases");
        return Err(refusals::invalid(&problem, "Give their names in one text, as in 'orders,stock'."));
    };
    let databases = names.split(',').map(|name| shared.database(name.trim().as_bytes()));
    let databases = databases.collect::<Result<Vec<_>, _>>()?;
    let databases: Vec<&Served> = databases.iter().map(Arc::as_ref).collect();
    databases.iter().chain([&home]).try_for_each(|served| served.postgres().map(drop))?;
    let (home, login) =
        (export(home).await.map_err(|error| refusals::no_snapshot(&error))?, login.to_owned());
    let may_hold = home.exporter.run(|session| {
        Box::pin(async { Ok(sqlx::query_scalar::<_, bool>(MAY_HOLD).bind(login).fetch_one(session).await?) })
    });
    if !may_hold.await.map_err(|error| refusals::unavailable(&error.to_string()))? {
        return Err(refusals::may_not_hold());
    }
    let exports = shared.pactum.snapshot(databases).await.map_err(|error| refusals::no_snapshot(&error))?;
    let mut ids = Vec::new();
    for Export { exporter, id, .. } in exports {
        tokio::spawn(exporter.keep());
        ids.push(id);
    }
    Ok(ids.join(","))
}

pub(crate) struct Export {
    resource: ResourceName,
    exporter: Arc<Exporter>,
    id: String,
}

async fn export(served: &Served) -> Result<Export, SnapshotError> {
    let resource = served.database.resource().name().clone();
    let Some(database) = served.database.postgres() else {
        return Err(SnapshotError::Database { resource, problem: String::from("it is not PostgreSQL") });
    };
    match served.exporters.get(database.options()).await {
        Ok(exporter) => Ok(Export { resource, exporter, id: String::new() }),
        Err(error) => Err(SnapshotError::Database { resource, problem: error.to_string() }),
    }
}

impl Source for Served {
    fn address(&self) -> usize {
        std::ptr::from_ref(self).addr()
    }

    fn open(&self) -> BoxFuture<'_, Result<AnyView, SnapshotError>> {
        Box::pin(async { Ok(AnyView(Box::new(export(self).await?))) })
    }
}

impl Databases for Served {
    type Views = Export;

    fn sources(&self) -> Vec<&dyn Source> {
        vec![self]
    }

    fn views(&self, opened: &mut dyn Iterator<Item = AnyView>) -> Export {
        next_view(opened)
    }

    fn viewers(export: &mut Export) -> Vec<&mut dyn Viewer> {
        vec![export]
    }
}

impl Viewer for Export {
    fn resource(&self) -> &ResourceName {
        &self.resource
    }

    fn list(&mut self) -> BoxFuture<'_, Result<Vec<String>, BoxError>> {
        self.exporter.run(|session| list_prepared(session))
    }

    fn take(&mut self) -> BoxFuture<'_, Result<(), BoxError>> {
        let exported = self.exporter.run(|session| {
            Box::pin(async {
                Ok(sqlx::query_scalar("SELECT pg_catalog.pg_export_snapshot()").fetch_one(session).await?)
            })
        });
        Box::pin(async { exported.await.map(|id| self.id = id) })
    }
}
