//! Checks a local transaction whose work is done, and gets it ready for PREPARE or COMMIT.
//!
//! One statement, planned once for each session, reads all that is needed. Rare cases, such as a changed role
//! or setting, cost extra only when they occur.
//!
//! On a borrowed connection it is not sent together with the PREPARE, as it is in `owned/vote.rs`. Drivers do not tell which
//! statements a session has prepared, so the server would have to plan it each time.

use std::time::{Duration, Instant};

use pactum_core::id::PreparedName;
use pactum_core::vote::{AbortKind, AbortReason, Evidence};
use pactum_guards::{knows_insert, may_insert_record, work_fits_record};

use super::begin::LocalTransaction;
use super::deciders::{Decider, parsed_at};
use super::same_database;
use super::settings::{milliseconds, rounded};
use crate::postgres::driver::Session;
use crate::postgres::sessions::backend::{Backend, kept_backend};
use crate::postgres::sessions::hex::{Hex, to_hex};
use crate::postgres::sessions::notices::{saw, waits_for_standby};
use crate::postgres::sessions::sql::{Sql, guarded_reason, one_row};
use crate::postgres::state::PostgresDatabase;
use crate::sql::database::Local as _;
use crate::sql::limits::limited;

/// A list of calls that make the PREPARE or COMMIT which follows durable. Its wait for a standby must have no time limit: a
/// cancelled one returns success with a warning, which the service's settings may hide. The locks that its deferred triggers wait
/// for get the limit in the expression `$lock`, unless the program has its own.
macro_rules! durable_end {
    ($lock:literal) => {
        concat!(
            "set_config('statement_timeout', '0', true), \
             CASE current_setting('lock_timeout') WHEN '0' THEN set_config('lock_timeout', ",
            $lock,
            ", true) END, \
             CASE current_setting('client_min_messages') WHEN 'error' THEN set_config('client_min_messages', 'warning', true) END, ",
            $crate::postgres::sessions::sql::synchronous!()
        )
    };
}
pub(crate) use durable_end;

/// That limit for a branch with this deadline.
pub(crate) fn lock_millis(deadline: Instant) -> u32 {
    rounded(milliseconds(deadline.saturating_duration_since(Instant::now())))
}

/// The state of a local transaction whose work is done.
#[derive(Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they do not depend on each other")]
pub(crate) struct Probe {
    /// The 64-bit xid; `None` if the branch may vote read-only.
    pub(crate) xid: Option<u64>,
    /// Whether its own work is known to have needed no xid.
    pub(crate) has_only_read: bool,
    pub(crate) is_read_only: bool,
    /// The server process behind the session.
    pub(crate) pid: i32,
    /// The server's system identifier and timeline. They cannot change while a session can write. `None` on a
    /// standby.
    pub(crate) server: Option<(String, String)>,
    /// Whether it runs as another role than the one that ends branches. See `role.rs`.
    pub(crate) other_role: bool,
    /// Whether the session's settings are such that its end needs [`durable_end`].
    pub(crate) needs_durable_end: bool,
    /// Its [place](pactum_guards::place), if it could insert a commit record there.
    pub(crate) may_be_last_in: Option<String>,
    /// See [`pactum_guards::knows_insert`].
    pub(crate) knows_insert: bool,
    /// Set if its session can be recognised. Unless that is lent, its rights and `knows_insert` were not read. See `deciders.rs`.
    pub(crate) decider: Option<Decider>,
    /// Whether a last branch may have constraints that are not checked yet.
    pub(crate) may_have_deferred: bool,
    /// Whether this check could have been [sent with the PREPARE](crate::postgres::owned::vote).
    pub(crate) is_usual: bool,
}

impl Probe {
    /// Appends what must precede the PREPARE or COMMIT of a branch with this deadline.
    pub(crate) fn before_the_end(&self, sql: Sql, deadline: Instant) -> Sql {
        let lock = lock_millis(deadline);
        if !self.needs_durable_end {
            return sql.text("SET LOCAL lock_timeout = ").splice(&lock).text("; ");
        }
        let sql =
            sql.text(concat!("SELECT WHERE (SELECT concat(", durable_end!("millis"), ") FROM (SELECT '"));
        sql.splice(&lock).text("'::text AS millis) given) IS NULL; ")
    }

    /// Tells coordinators of a branch that has only read, so that its commit does not hide that all writes fail.
    pub(crate) fn mark(&self, evidence: Evidence) -> Evidence {
        if self.has_only_read { evidence.without_writes() } else { evidence }
    }
}

/// What is known of a local transaction from its begin.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they do not depend on each other")]
pub(crate) struct ProbeInput<'a> {
    pub(crate) name: &'a PreparedName,
    pub(crate) is_read_only: bool,
    /// The session's server process, if that need not be read.
    pub(crate) backend: Option<&'a Backend>,
    /// How long a statement can take.
    pub(crate) time_max: Duration,
    /// Whether its session could wait for the decision.
    pub(crate) may_be_last: bool,
    /// Whether it could wait for the outcome after a read-only vote.
    pub(crate) may_stay_open: bool,
    /// Whether it is its transaction's only branch, so that its locks guard no other database.
    pub(crate) is_alone: bool,
    /// Whether the guard cursor has taken its snapshot.
    pub(crate) is_cursor_first: bool,
    /// Whether another branch may have been used between its snapshot and its first statement.
    pub(crate) was_begun_early: bool,
}

/// Why a branch must vote no.
#[derive(Debug)]
pub(crate) struct ProbeFailure {
    pub(crate) reason: AbortReason,
    /// Its session leads to another server than the connections that end branches.
    is_elsewhere: bool,
}

/// A condition: whether the running transaction is that of the branch `$1`.
macro_rules! is_own_transaction {
    () => {
        "(current_setting('pactum.branch', true) IS NOT DISTINCT FROM $1)"
    };
}
pub(crate) use is_own_transaction;

/// Always the same text, so that the server plans it once for each session. Each function and cast still costs time in each run. It
/// names no table, since a table's lock would become part of the prepared transaction. It changes no setting, since more work
/// may follow.
macro_rules! probe {
    () => {
        concat!(
            "SELECT (current_setting('statement_timeout') <> '0' OR current_setting('lock_timeout') <> '0' \
                 OR current_setting('client_min_messages') = 'error' \
                 OR current_setting('synchronous_commit') NOT IN ('on', 'remote_apply'))::text, (1/",
            is_own_transaction!(),
            "::int)::text, ",
            to_hex!("current_user::text"),
            ", pg_current_xact_id_if_assigned()::text, current_setting('transaction_read_only'), \
             current_setting('transaction_isolation'), ",
            kept_backend!()
        )
    };
}

const PROBE: &str = probe!();

/// The same in the log's database. `$2` is how long the session may wait for the decision. A database with many triggers counts as
/// one with deferrable constraints, since reading them all would cost more than a message.
macro_rules! probe_beside_log {
    ($fits:expr, $of_session:expr) => {
        concat!(
            probe!(),
            ", (",
            $fits,
            ")::text, ",
            $of_session,
            "::text, ",
            waits_for_standby!(),
            ", EXISTS (SELECT FROM pg_catalog.pg_trigger WHERE tgdeferrable OR ctid > '(8,0)')::text, \
             set_config('idle_in_transaction_session_timeout', $2, true)"
        )
    };
}

const PROBE_BESIDE_LOG: &str = probe_beside_log!(work_fits_record!(), parsed_at!());

/// Only sqlx is known to keep the statement prepared. With other drivers a session is not recognised, so all is asked at once.
const PROBE_ALL_BESIDE_LOG: &str = probe_beside_log!(may_insert_record!(), knows_insert!());

/// A last branch closes all cursors. The program of a lent session may still need some.
const PROBE_PROXIED_BESIDE_LOG: &str = concat!(
    probe_beside_log!(
        concat!(
            may_insert_record!(),
            " AND NOT EXISTS (SELECT FROM pg_catalog.pg_cursor() WHERE is_holdable)"
        ),
        knows_insert!()
    ),
    ", ",
    parsed_at!()
);

/// A query that assigns an xid if one of the conditions holds. With parameters to choose them, the server would plan it each time.
macro_rules! xid_if {
    ($($condition:expr),+) => {
        concat!("SELECT CASE WHEN false", $(" OR ", $condition,)+ " THEN pg_current_xact_id()::text END")
    };
}

macro_rules! has_foreign_server {
    () => {
        "EXISTS (SELECT FROM pg_catalog.pg_foreign_server)"
    };
}

macro_rules! has_more_locks_than_a_query {
    () => {
        concat!(
            "EXISTS (SELECT FROM pg_catalog.pg_lock_status() WHERE pid = pg_backend_pid() \
             AND locktype IN ('relation', 'advisory') AND mode NOT IN ('AccessShareLock', 'SIReadLock') AND NOT ",
            pactum_guards::is_mark!(),
            ")"
        )
    };
}

/// The query that gives a branch without changes an xid, if it must be prepared anyway. [`check`] lists the reasons.
fn xid_if_needed(work: &ProbeInput<'_>, is_read_only: bool, may_have_written: bool) -> &'static str {
    if work.is_alone {
        xid_if!(has_foreign_server!(), "EXISTS (SELECT FROM pg_catalog.pg_cursor() WHERE is_holdable)")
    } else if !(work.may_stay_open || is_read_only) {
        xid_if!("true")
    } else if may_have_written {
        xid_if!(has_foreign_server!(), has_more_locks_than_a_query!())
    } else {
        xid_if!(has_more_locks_than_a_query!())
    }
}

/// Whether the branch has a lock that keeps writers out of a table.
const HAS_TABLE_LOCK: &str = "\
SELECT EXISTS (SELECT FROM pg_catalog.pg_lock_status() WHERE pid = pg_backend_pid() AND locktype = 'relation' \
    AND mode IN ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock'))::text";

/// The guard cursor takes the snapshot at a branch's first use (`guard.rs`).
const SNAPSHOT_BEFORE_LOCK: &str = "under REPEATABLE READ, the branch may have taken its snapshot before a lock that should \
    guard it: take the lock before you first use the branch, or use a handle, which also allows a table lock";

/// Checks a local transaction whose work is done, and finds its xid. If it cannot be prepared, this fails
/// now, and not only at Prepare.
///
/// A branch without an xid votes read-only. It gets one here, and so is prepared, if it
/// * has an advisory or a table lock, which must last until other branches have committed;
/// * may have written through `postgres_fdw`, which assigns no xid (`docs/evidence/failures.md`, C9, H7, seen);
/// * may have sent a NOTIFY, and would have to commit before the decision about other branches;
/// * is alone and has a cursor WITH HOLD, whose query would run in the COMMIT, and may write there.
pub(crate) async fn check(
    inner: &PostgresDatabase,
    session: &mut dyn Session,
    work: ProbeInput<'_>,
) -> Result<Probe, ProbeFailure> {
    let unfit = |reason| ProbeFailure { reason, is_elsewhere: false };
    let owner = inner.phase_two().connections.role().await.map_err(|error| {
        let message =
            format!("the branch cannot be prepared: as which role it could be ended is not known: {error}");
        unfit(AbortReason::new(AbortKind::LocalFailure, &message))
    })?;
    let name = work.name.to_string();
    let is_beside_log = work.may_be_last && inner.last_branches().is_some();
    let looked = async {
        let is_lent = inner.settings().is_lent;
        let is_recognised = inner.own_is_like_pool && !is_lent;
        let row = if is_beside_log {
            let query = if is_recognised {
                PROBE_BESIDE_LOG
            } else if is_lent {
                PROBE_PROXIED_BESIDE_LOG
            } else {
                PROBE_ALL_BESIDE_LOG
            };
            one_row(session, query, &[Some(&name), Some(&milliseconds(work.time_max).to_string())]).await?
        } else {
            one_row(session, PROBE, &[Some(&name)]).await?
        };
        let (mut xid, still_read_only) = (row.optional(3)?, row.is(4, "on"));
        let (has_written, is_repeatable_read) = (xid.is_some(), row.is(5, "repeatable read"));
        let Backend { pid, server, place } = match work.backend {
            Some(backend) => backend.clone(),
            None => Backend::of(session, row.optional(6)?).await?,
        };
        let may_have_written = !(work.is_read_only && still_read_only);
        // Lent work fits the record only without foreign servers and cursors WITH HOLD.
        let fits_record = is_beside_log && row.is(7, "true");
        // A standby assigns none. It is asked only so that a write through a foreign server fails.
        if xid.is_none() && (server.is_some() || may_have_written) && !(work.is_alone && fits_record) {
            let query = xid_if_needed(&work, still_read_only, may_have_written);
            xid = one_row(session, query, &[]).await?.optional(0)?;
        }
        let is_stale = is_repeatable_read
            && work.is_cursor_first
            && (work.was_begun_early || one_row(session, HAS_TABLE_LOCK, &[]).await?.get(0)?);
        // With a standby, a commit is certain only on a connection that shows warnings.
        let may_be_last = fits_record && (!saw(&row.get::<String>(9)?) || inner.own_is_like_pool || is_lent);
        let Hex(role) = row.get(2)?;
        let other_role = role != owner.name();
        let decider = if may_be_last && (is_recognised || is_lent) {
            Some(Decider { pid, role, parsed_at: row.get(if is_lent { 12 } else { 8 })? })
        } else {
            None
        };
        let probe = Probe {
            may_be_last_in: may_be_last.then(|| place.clone()),
            knows_insert: may_be_last && row.is(8, "true"),
            decider,
            may_have_deferred: may_be_last && row.get(10)?,
            is_usual: has_written && !other_role,
            xid,
            has_only_read: !has_written,
            is_read_only: still_read_only,
            pid,
            server,
            other_role,
            needs_durable_end: row.get(0)?,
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
        && let Err(error) = same_database::check(inner.phase_two(), &place).await
    {
        let reason =
            AbortReason::new(AbortKind::LocalFailure, &format!("the branch cannot be prepared: {error}"));
        return Err(ProbeFailure { reason, is_elsewhere: true });
    }
    Ok(probe)
}

/// The same for a connection of the service's pool.
pub(crate) async fn probe(
    inner: &PostgresDatabase,
    local: &mut LocalTransaction,
) -> Result<Probe, AbortReason> {
    local.end_part().await?;
    let (name, facts) = (&local.name.clone(), local.owned_session().cloned());
    let work = ProbeInput {
        name,
        is_read_only: local.is_read_only(),
        backend: facts.as_ref().and_then(|facts| facts.backend.as_ref()),
        time_max: local.statement_time_max(),
        may_be_last: true,
        may_stay_open: local.application().is_some(),
        is_alone: false,
        is_cursor_first: local.is_cursor_first(),
        was_begun_early: local.user().as_ref().is_some_and(|user| user.was_begun_early(name.branch)),
    };
    check(inner, local.session(), work).await.map_err(|unfit| {
        if unfit.is_elsewhere {
            local.spoil_session();
        }
        unfit.reason
    })
}
