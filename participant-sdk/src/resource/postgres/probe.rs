//! Checks a local transaction whose work is done, and gets it ready for PREPARE or COMMIT.
//!
//! One statement, planned once for each session, reads all that is needed. Rare cases, such as a changed role
//! or setting, cost extra only when they occur.

use pactum_core::vote::{AbortKind, AbortReason};
use sqlx::Row as _;
use sqlx::postgres::PgRow;

use super::Inner;
use super::begin::LocalTransaction;
use super::settings::{SESSION_SETTINGS, session_settings};
use super::sql::{Sql, abort_reason, synchronous};
use crate::resource::database::Local as _;
use crate::resource::limits::limited;

/// The state of a local transaction whose work is done.
#[derive(Clone, Debug)]
pub(super) struct Probe {
    /// The 64-bit xid; `None` if the branch may vote read-only.
    pub(super) xid: Option<u64>,
    /// The server process behind the session.
    pub(super) pid: i32,
    /// The server's system identifier and timeline. They cannot change while a session can write. `None` on a
    /// standby.
    pub(super) server: Option<(String, String)>,
    /// Whether it runs as another role than the one that ends branches. See [`as_owner`].
    pub(super) other_role: bool,
    /// Whether the session's settings have changed, for this transaction or for good.
    pub(super) settings_changed: bool,
}

/// Always the same text, so that the server plans it once for each session. The guard comes first, and the rest
/// is not evaluated if it fails. It names no table, since a table's lock would become part of the prepared
/// transaction.
///
/// Reading the server's identity from its control file is expensive, so it is kept in a session setting. It
/// cannot change while the session can write. The timeline comes from the WAL file's name, since
/// `pg_control_checkpoint` shows that of the last checkpoint.
///
/// Only PREPARE or COMMIT follows in this transaction. Its wait for a standby must have no time limit: a
/// cancelled one returns success with a warning, which the service's settings may hide.
const PROBE: &str = concat!(
    "\
SELECT 1/(current_setting('pactum.branch', true) IS NOT DISTINCT FROM $1)::int, \
       current_user::text IS DISTINCT FROM $2, ",
    session_settings!(),
    ", \
       pg_current_xact_id_if_assigned()::text, \
       current_setting('transaction_read_only')::bool, \
       pg_backend_pid(), \
       CASE WHEN NOT pg_is_in_recovery() THEN coalesce( \
           nullif(current_setting('pactum.server', true), ''), \
           set_config('pactum.server', (pg_control_system()).system_identifier::text || ' ' || \
               substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8), false)) END, \
       set_config('statement_timeout', '0', true), \
       set_config('client_min_messages', 'warning', true), ",
    synchronous!()
);

/// Assigns an xid if a write through a foreign server may have left none.
const XID_IF_FOREIGN: &str = "\
SELECT CASE WHEN EXISTS (SELECT FROM pg_catalog.pg_foreign_server) THEN pg_current_xact_id()::text END";

/// Checks a local transaction whose work is done, and finds its xid. If it cannot be prepared, this fails
/// now, and not only at Prepare.
///
/// The branch may vote read-only if it has no xid, and either is still READ ONLY or the database has no
/// foreign servers. A write through `postgres_fdw` assigns no xid (`docs/failures.md`, C9, H7, seen). In all
/// other cases an xid is assigned here, so that the result of a PREPARE can be looked up if its answer is
/// lost.
pub(super) async fn probe(inner: &Inner, local: &mut LocalTransaction) -> Result<Probe, AbortReason> {
    local.end_part().await?;
    let owner = inner.ending().connections.role().await.map_err(|error| {
        let message =
            format!("the branch cannot be prepared: as which role it could be ended is not known: {error}");
        AbortReason::new(AbortKind::LocalFailure, &message)
    })?;
    let (name, begun_read_only) = (local.name.to_string(), local.is_read_only());
    let time_max = local.statement_time_max();
    let looked = async {
        let row = sqlx::query(PROBE).bind(name).bind(owner.name()).fetch_one(local.connection()).await?;
        let (mut xid, still_read_only): (Option<String>, bool) = (row.try_get(3)?, row.try_get(4)?);
        if xid.is_none() && !(begun_read_only && still_read_only) {
            xid = sqlx::query_scalar(XID_IF_FOREIGN).fetch_one(local.connection()).await?;
        }
        let server: Option<String> = row.try_get(6)?;
        Ok(Probe {
            xid: xid.as_deref().map(number).transpose()?,
            pid: row.try_get(5)?,
            server: server.and_then(|server| {
                server.split_once(' ').map(|(system, timeline)| (system.to_owned(), timeline.to_owned()))
            }),
            other_role: row.try_get(1)?,
            settings_changed: local.is_changed(row.try_get(2)?),
        })
    };
    match limited(time_max, looked).await {
        Ok(probe) => Ok(probe),
        Err(error) => Err(abort_reason("the branch cannot be prepared", &error)),
    }
}

/// Runs the rest of the transaction as the role that ends branches. Only a superuser or the role that
/// prepares a branch may end it.
///
/// Deferred constraints are checked before that, as the role that did the work, because triggers and row
/// policies may depend on it. The role ends with the transaction.
///
/// `other_role`: whether the transaction now runs as another one.
pub(super) fn as_owner(sql: Sql, inner: &Inner, other_role: bool) -> Sql {
    match inner.ending().connections.known_role() {
        Some(owner) if other_role => sql
            .text("SET CONSTRAINTS ALL IMMEDIATE; SET LOCAL SESSION AUTHORIZATION DEFAULT; SET LOCAL ROLE ")
            .splice(owner)
            .text("; "),
        Some(_) | None => sql,
    }
}

/// Asks for the session's settings after the transaction has ended. Those that were set only for the transaction
/// are restored by then.
pub(super) fn settings_left(sql: Sql, probe: &Probe) -> Sql {
    if probe.settings_changed { sql.text("; SELECT ").text(SESSION_SETTINGS) } else { sql }
}

/// Reads the answer to [`settings_left`].
pub(super) fn read_settings(probe: &Probe, rows: &[PgRow]) -> Result<Option<i64>, sqlx::Error> {
    if !probe.settings_changed {
        return Ok(None);
    }
    rows.last().ok_or(sqlx::Error::RowNotFound)?.try_get(0).map(Some)
}

fn number<N>(text: &str) -> Result<N, sqlx::Error>
where
    N: std::str::FromStr<Err = std::num::ParseIntError>,
{
    text.parse().map_err(|error| sqlx::Error::Protocol(format!("{text:?}: {error}")))
}
