//! Checks a local transaction whose work is done, and gets it ready for PREPARE or COMMIT.
//!
//! One statement, planned once for each session, reads all that is needed. Rare cases, such as a changed role
//! or setting, cost extra only when they occur.

use std::time::Duration;

use pactum_core::id::PreparedName;
use pactum_core::vote::{AbortKind, AbortReason};
use pactum_guards::{knows_insert, may_insert_record};

use super::begin::LocalTransaction;
use super::driver::{Answer, Session};
use super::notices::{saw, waits_for_standby};
use super::place;
use super::settings::{SESSION_SETTINGS, session_settings};
use super::sql::{Sql, guarded_reason, one_row, synchronous};
use super::state::Inner;
use crate::resource::database::Local as _;
use crate::resource::limits::limited;

/// The state of a local transaction whose work is done.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they do not depend on each other")]
pub(super) struct Probe {
    /// The 64-bit xid; `None` if the branch may vote read-only.
    pub(super) xid: Option<u64>,
    pub(super) is_read_only: bool,
    /// The server process behind the session.
    pub(super) pid: i32,
    /// The server's system identifier and timeline. They cannot change while a session can write. `None` on a
    /// standby.
    pub(super) server: Option<(String, String)>,
    /// Whether it runs as another role than the one that ends branches. See [`as_owner`].
    pub(super) other_role: bool,
    /// Whether the session's settings have changed, for this transaction or for good.
    pub(super) settings_changed: bool,
    /// Its [place](pactum_guards::place), if it could insert a commit record there.
    pub(super) may_be_last_in: Option<String>,
    /// See [`pactum_guards::knows_insert`].
    pub(super) knows_insert: bool,
}

/// What is known of a local transaction from its begin.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they do not depend on each other")]
pub(super) struct Work<'a> {
    pub(super) name: &'a PreparedName,
    pub(super) is_read_only: bool,
    /// The hash of the session's settings.
    pub(super) settings: i64,
    /// How long a statement can take.
    pub(super) time_max: Duration,
    /// Whether its session could wait for the decision.
    pub(super) may_be_last: bool,
    /// Whether it could wait for the outcome after a read-only vote.
    pub(super) may_stay_open: bool,
    /// Whether another branch was used between its begin and its first statement.
    pub(super) was_begun_early: bool,
}

/// Why a branch must vote no.
#[derive(Debug)]
pub(super) struct Unfit {
    pub(super) reason: AbortReason,
    /// Its session leads to another server than the connections that end branches.
    is_elsewhere: bool,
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
macro_rules! probe {
    () => {
        concat!(
            "\
SELECT (1/(current_setting('pactum.branch', true) IS NOT DISTINCT FROM $1)::int)::text, \
       (current_user::text IS DISTINCT FROM $2)::text, ",
            session_settings!(),
            ", \
       pg_current_xact_id_if_assigned()::text, \
       current_setting('transaction_read_only')::bool::text, \
       pg_backend_pid()::text, \
       CASE WHEN NOT pg_is_in_recovery() THEN coalesce( \
           nullif(current_setting('pactum.server', true), ''), \
           set_config('pactum.server', (pg_control_system()).system_identifier::text || ' ' || \
               substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8), false)) END, ",
            pactum_guards::place!(),
            ", set_config('statement_timeout', '0', true), \
       set_config('client_min_messages', 'warning', true), ",
            synchronous!(),
            ", (current_setting('transaction_isolation') = 'repeatable read')::text"
        )
    };
}

const PROBE: &str = probe!();

/// The same in the log's database.
const PROBE_BESIDE_LOG: &str = concat!(
    probe!(),
    ", ",
    may_insert_record!(),
    "::text, ",
    knows_insert!(),
    "::text, ",
    waits_for_standby!()
);

/// Assigns an xid if `$1`; or if `$2`, and the database has foreign servers; or if the branch has more locks than a query takes.
const XID_IF_NEEDED: &str = "\
SELECT CASE WHEN $1::text::bool OR $2::text::bool AND EXISTS (SELECT FROM pg_catalog.pg_foreign_server) \
    OR EXISTS (SELECT FROM pg_catalog.pg_lock_status() WHERE pid = pg_backend_pid() \
        AND locktype IN ('relation', 'advisory') AND mode NOT IN ('AccessShareLock', 'SIReadLock')) \
    THEN pg_current_xact_id()::text END";

/// Whether the branch has a lock that keeps writers out of a table.
const HAS_TABLE_LOCK: &str = "\
SELECT EXISTS (SELECT FROM pg_catalog.pg_lock_status() WHERE pid = pg_backend_pid() AND locktype = 'relation' \
    AND mode IN ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock'))::text";

/// The guard against COMMIT takes the snapshot (`guard.rs`).
const SNAPSHOT_BEFORE_LOCK: &str = "under REPEATABLE READ, a branch takes its snapshot at its begin, so no later lock guards \
    it: begin it after the work in other databases and use no table lock, or choose another level";

/// Checks a local transaction whose work is done, and finds its xid. If it cannot be prepared, this fails
/// now, and not only at Prepare.
///
/// A branch without an xid votes read-only. It gets one here, and so is prepared, if it
/// * has an advisory or a table lock, which must last until its turn in the commit order;
/// * may have written through `postgres_fdw`, which assigns no xid (`docs/failures.md`, C9, H7, seen);
/// * may have sent a NOTIFY, and would have to commit before the decision.
pub(super) async fn check(inner: &Inner, session: &mut dyn Session, work: Work<'_>) -> Result<Probe, Unfit> {
    let unfit = |reason| Unfit { reason, is_elsewhere: false };
    let owner = inner.ending().connections.role().await.map_err(|error| {
        let message =
            format!("the branch cannot be prepared: as which role it could be ended is not known: {error}");
        unfit(AbortReason::new(AbortKind::LocalFailure, &message))
    })?;
    let name = work.name.to_string();
    let is_beside_log = work.may_be_last && inner.last_branches().is_some();
    let looked = async {
        let query = if is_beside_log { PROBE_BESIDE_LOG } else { PROBE };
        let row = one_row(session, query, &[Some(&name), Some(owner.name())]).await?;
        let (mut xid, still_read_only) = (row.optional(3)?, row.get::<bool>(4)?);
        let server: Option<String> = row.optional(6)?;
        let may_have_written = !(work.is_read_only && still_read_only);
        // A standby assigns none. It is asked only so that a write through a foreign server fails.
        if xid.is_none() && (server.is_some() || may_have_written) {
            let [always, if_foreign] = [!work.may_stay_open && !still_read_only, may_have_written]
                .map(|flag| Some(if flag { "t" } else { "f" }));
            xid = one_row(session, XID_IF_NEEDED, &[always, if_foreign]).await?.optional(0)?;
        }
        let is_stale = row.get(11)?
            && !work.is_read_only
            && inner.is_strict()
            && (work.was_begun_early || one_row(session, HAS_TABLE_LOCK, &[]).await?.get(0)?);
        let place: String = row.get(7)?;
        // With a standby, a commit is certain only on a connection that shows warnings.
        let may_be_last = is_beside_log
            && row.optional(12)? == Some(true)
            && (!saw(&row.get::<String>(14)?) || inner.own_is_like_pool);
        let probe = Probe {
            may_be_last_in: may_be_last.then(|| place.clone()),
            knows_insert: may_be_last && row.get(13)?,
            xid,
            is_read_only: still_read_only,
            pid: row.get(5)?,
            server: server.and_then(|server| {
                server.split_once(' ').map(|(system, timeline)| (system.to_owned(), timeline.to_owned()))
            }),
            other_role: row.get(1)?,
            settings_changed: row.get::<i64>(2)? != work.settings,
        };
        Ok((probe, place, is_stale))
    };
    let looked = limited(work.time_max, looked).await;
    let (probe, place, is_stale) =
        looked.map_err(|error| unfit(guarded_reason("the branch cannot be prepared", &error)))?;
    if is_stale {
        return Err(unfit(AbortReason::new(AbortKind::LocalFailure, SNAPSHOT_BEFORE_LOCK)));
    }
    if probe.xid.is_some()
        && let Err(error) = place::check(inner.ending(), &place).await
    {
        let reason =
            AbortReason::new(AbortKind::LocalFailure, &format!("the branch cannot be prepared: {error}"));
        return Err(Unfit { reason, is_elsewhere: true });
    }
    Ok(probe)
}

/// The same for a connection of the service's pool.
pub(super) async fn probe(inner: &Inner, local: &mut LocalTransaction) -> Result<Probe, AbortReason> {
    local.end_part().await?;
    let name = &local.name.clone();
    let work = Work {
        name,
        is_read_only: local.is_read_only(),
        settings: local.settings,
        time_max: local.statement_time_max(),
        may_be_last: true,
        may_stay_open: local.application().is_some(),
        was_begun_early: local.user().as_ref().is_some_and(|user| user.was_begun_early(name.branch)),
    };
    check(inner, local.session(), work).await.map_err(|unfit| {
        if unfit.is_elsewhere {
            local.spoil_session();
        }
        unfit.reason
    })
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

/// Adds the session's settings to the last query of a message, which runs after the transaction has ended. Those that
/// were set only for the transaction are restored by then.
pub(super) fn settings_left(sql: Sql, probe: &Probe) -> Sql {
    sql.text(if probe.settings_changed { SESSION_SETTINGS } else { "NULL::text" })
}

/// The same as a query of its own, if it is needed.
pub(super) fn ask_settings_left(sql: Sql, probe: &Probe) -> Sql {
    if probe.settings_changed { settings_left(sql.text("; ").ask("SELECT "), probe) } else { sql }
}

/// Reads the answer to [`settings_left`], which is the first column.
pub(super) fn read_settings(probe: &Probe, answer: &Answer) -> Result<Option<i64>, sqlx::Error> {
    probe.settings_changed.then(|| answer.last_row()?.get(0)).transpose()
}
