//! Notices that the database has lost branches whose commits were acknowledged (D19), as in a failover to a lagging replica.
//!
//! Each branch that the log has committed was prepared with a marker. So at its start, and at each new server, the resource looks for
//! the markers of the log's latest commits.

use std::collections::BTreeMap;

use pactum_core::id::PreparedName;
use pactum_core::outcome::HeuristicOutcome;
use sqlx::MySqlConnection;

use super::marker::{self, Anchor, MarkerKey};
use super::server::MysqlServer;
use super::sessions::{MARKERS_MAX, anchor};
use super::sql::{Sql, column, send};
use super::state::MysqlDatabase;
use crate::participant::hook_error::HookError;
use crate::sql::database::SqlDatabase as _;
use crate::sql::limits::bounded;

/// Call this in each scan. If it fails, the next one tries again.
pub(super) async fn look(inner: &MysqlDatabase) {
    if let Err(error) = find(inner).await {
        tracing::warn!(resource = %inner.name, %error, "it is not known yet whether the database has lost commits");
    }
    inner.losses.report(&inner.name, inner.enlister()).await;
}

async fn find(inner: &MysqlDatabase) -> Result<(), HookError> {
    let compared_at = || inner.compared_at.lock();
    let (server, mut control) = (inner.server().await?, inner.control().await?);
    let now = bounded(anchor(control.session(), &server)).await;
    let now = control.conclude(now, "looking for lost commits")?;
    let Some(enlister) = inner.enlister().filter(|_| compared_at().as_ref() != Some(&now)) else {
        return Ok(());
    };
    let Some(mut commits) = enlister.latest_commits(&inner.name).await else { return Ok(()) };

    // Marker tables with another identity have never had these branches.
    commits.retain(|(_, evidence)| {
        Anchor::parse(&evidence.anchor).is_some_and(|then| then.identity == now.identity)
    });
    let names = commits.into_iter().map(|(name, _)| name).collect();
    let lost = bounded(without_marker(control.session(), &server, names)).await;
    let lost = control.conclude(lost, "looking for lost commits")?;
    inner.losses.add(&inner.name, lost.into_iter().map(|name| (name, HeuristicOutcome::Aborted)).collect());
    *compared_at() = Some(now);
    Ok(())
}

/// Whether a branch that was prepared has no marker, although none of its age was deleted.
pub(super) async fn lacks_marker(inner: &MysqlDatabase, name: &PreparedName) -> Result<bool, HookError> {
    let (server, mut control) = (inner.server().await?, inner.control().await?);
    let missing = bounded(without_marker(control.session(), &server, vec![name.clone()])).await;
    Ok(!control.conclude(missing, "looking for a marker")?.is_empty())
}

async fn without_marker(
    session: &mut MySqlConnection,
    server: &MysqlServer,
    names: Vec<PreparedName>,
) -> Result<Vec<PreparedName>, sqlx::Error> {
    let mut missing: BTreeMap<MarkerKey, PreparedName> =
        names.into_iter().map(|name| (MarkerKey::from(&name), name)).collect();
    for keys in missing.keys().copied().collect::<Vec<_>>().chunks(MARKERS_MAX) {
        for row in send(session, marker::select_uncommitted(server, keys)).await? {
            missing.remove(&MarkerKey::read(&row)?);
        }
    }

    // The floor is read last, since it is raised before markers are deleted.
    let rows =
        send(session, marker::floor_table(Sql::default().text("SELECT LOWER(HEX(floor)) FROM "), server))
            .await?;
    let floor = column(rows.first().ok_or(sqlx::Error::RowNotFound)?, 0)?.unwrap_or_default();
    Ok(missing.into_values().filter(|name| name.id.gid.as_uuid().simple().to_string() > floor).collect())
}
