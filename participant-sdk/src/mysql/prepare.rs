//! Phase 1: prepares a branch, so that it can promise to commit.
//!
//! ```text
//! SELECT <settings, database>; INSERT marker; XA END …; XA PREPARE …; SET …
//! ```
//! This is one message, and the server stops at its first error.
//!
//! At MySQL the session then goes back to the pool. At MariaDB it stays with the branch until the decision, since only this
//! session can surely end it: an `XA COMMIT` from elsewhere may be answered with OK and commit nothing (`finish.rs`). If
//! the decision takes longer than [`HELD_TIME_MAX`], the session is closed, and others may end the branch.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use pactum_core::coordinator::RegisterAnswer;
use pactum_core::id::PreparedName;
use pactum_core::vote::{AbortKind, AbortReason, Evidence};
use parking_lot::{Mutex, MutexGuard};
use sqlx::MySql;
use sqlx::pool::PoolConnection;

use super::begin::{let_go, restore, settings_kept};
use super::marker::{self, Anchor, evidence};
use super::names::Xid;
use super::server::ServerKind;
use super::sql::{Sql, abort_reason, is_lost, is_on, send};
use super::state::{MysqlDatabase, Open};
use super::{guards, locks};
use crate::participant::hook_error::HookError;
use crate::participant::resource::{BranchContext, Prepared};
use crate::sql::ages::Age;
use crate::sql::database::Local as _;
use crate::sql::ending::{self, Verb};
use crate::sql::limits::bounded;
use crate::sql::lock_waits::Cancelling;
use crate::sql::pool::Doubtful;
use crate::sql::register::Register as _;

/// How long the session of a prepared branch may wait for the decision. Longer, and an outage of the coordinators would
/// use up the service's pool. A session whose process has vanished without a word, as after a power cut, keeps others from
/// ending its branch for this long.
pub(super) const HELD_TIME_MAX: Duration = Duration::from_secs(30);

/// What the session is set to while it waits. The time limits of the work must not stop the commit.
const HOLD: &str = "; SET SESSION wait_timeout = 30, lock_wait_timeout = 25, max_statement_time = 0";

/// Branches that this process has prepared at MariaDB, with their sessions.
#[derive(Debug, Default)]
pub(super) struct HeldBranches(Arc<Mutex<HeldBranchesState>>);

#[derive(Debug, Default)]
struct HeldBranchesState {
    held: BTreeMap<PreparedName, HeldBranch>,
    /// Whether a task is closing sessions that have waited for too long.
    tidied: bool,
}

/// A prepared branch and its session. The branch stays prepared when this is dropped.
#[derive(Debug)]
pub(super) struct HeldBranch {
    connection: Doubtful<PoolConnection<MySql>>,
    since: Instant,
    xid: Xid,
    evidence: Evidence,
    /// Whether the branch left the session's settings as they were.
    reusable: bool,
    _age: Age,
}

impl HeldBranches {
    pub(super) fn take(&self, name: &PreparedName) -> Option<HeldBranch> {
        self.lock().held.remove(name)
    }

    /// The execution that is prepared under this name, if its session is here.
    pub(super) fn evidence(&self, name: &PreparedName) -> Option<Evidence> {
        self.lock().held.get(name).map(|held| held.evidence.clone())
    }

    fn keep(&self, name: &PreparedName, held: HeldBranch) {
        let mut all = self.lock();
        all.held.insert(name.clone(), held);
        if !std::mem::replace(&mut all.tidied, true) {
            tokio::spawn(tidy(Arc::downgrade(&self.0)));
        }
    }

    fn lock(&self) -> MutexGuard<'_, HeldBranchesState> {
        self.0.lock()
    }
}

/// Closes sessions that have waited for too long, until none is left.
async fn tidy(all: Weak<Mutex<HeldBranchesState>>) {
    loop {
        tokio::time::sleep(HELD_TIME_MAX / 10).await;
        let Some(all) = all.upgrade() else { return };
        let mut all = all.lock();
        all.held.retain(|_, held| held.since.elapsed() < HELD_TIME_MAX);
        all.tidied = !all.held.is_empty();
        if !all.tidied {
            return;
        }
    }
}

impl HeldBranch {
    /// Ends the branch in its own session.
    ///
    /// # Errors
    /// The session is closed, and the branch may have ended.
    pub(super) async fn end(mut self, verb: Verb, cancelling: &Cancelling) -> Result<(), sqlx::Error> {
        // It fails if a pooler has reset the session. MariaDB would then answer OK and commit nothing.
        let sql = Sql::default().text("SELECT 18446744073709551615 + (@pactum_settings IS NULL); ");
        let sql = verb_text(guards::on_primary(sql), verb, &self.xid).text("; ");
        bounded(send(self.connection.session(), restore(sql, ServerKind::MariaDb)))
            .await
            .map_err(guards::explain)?;
        cancelling.over().await;
        if self.reusable
            && let Some(connection) = self.connection.answered()
        {
            let_go(connection);
        }
        Ok(())
    }
}

/// The order to end a prepared branch.
pub(super) fn verb_text(sql: Sql, verb: Verb, xid: &Xid) -> Sql {
    sql.text(match verb {
        Verb::Commit => "XA COMMIT ",
        Verb::RollBack => "XA ROLLBACK ",
    })
    .splice(xid)
}

/// Not 0, which stands for no execution.
pub(crate) fn new_execution() -> u64 {
    rand::random_range(1..=u64::MAX)
}

/// Prepares a branch whose work is finished.
pub(super) async fn prepare(
    inner: &MysqlDatabase,
    branch: &BranchContext,
    open: Open,
) -> Result<Prepared, AbortReason> {
    let mut local = open.local;
    if local.is_read_only() {
        // MariaDB forgets a prepared branch without changes at a crash.
        match local.application() {
            // It may have shared locks.
            Some(application) => application.keep_reader(Box::pin(local.roll_back())),
            None => local.roll_back().await,
        }
        return Ok(Prepared::ReadOnly);
    }
    if local.has_fleeting_lock {
        local.roll_back().await;
        return Err(locks::shared_lock_refusal());
    }
    let (name, server) = (&branch.name, Arc::clone(&local.server));
    let (execution, counts) = (new_execution(), local.write_counts().await);
    let sql = settings_kept(guards::before_prepare(Sql::default()).text("SELECT "), server.kind)
        .text(", @pactum_database; ");
    let sql = marker::insert(sql, &server, name, execution).text("; XA END ").splice(&local.xid);
    let sql = sql.text("; XA PREPARE ").splice(&local.xid);
    let sql = match server.kind {
        ServerKind::MariaDb => sql.text(HOLD),
        ServerKind::Mysql => restore(sql.text("; "), server.kind),
    };
    let answer =
        bounded(send(local.connection(), sql)).await.map_err(guards::explain_prepare).and_then(|rows| {
            let row = rows.last().ok_or(sqlx::Error::RowNotFound)?;
            Ok((is_on(row, 0)?, Anchor::read(row, 1)?))
        });
    match answer {
        Ok((reusable, anchor)) => {
            let (evidence, xid) =
                (inner.write_counts.mark(evidence(execution, &anchor), counts), local.xid.clone());
            if server.kind == ServerKind::MariaDb {
                let (connection, age) = local.into_held();
                let held = HeldBranch {
                    connection: Doubtful::new(connection),
                    since: Instant::now(),
                    xid,
                    evidence: evidence.clone(),
                    reusable,
                    _age: age,
                };
                inner.held.keep(name, held);
            } else if reusable {
                inner.cancelling.over().await;
                let_go(local.into_connection());
            } else {
                local.close();
            }
            Ok(Prepared::Yes(evidence))
        }
        Err(error) => {
            let reason = match marker::taken(&error) {
                Some(taken) => AbortReason::new(AbortKind::LocalFailure, taken),
                None => abort_reason("the branch cannot be prepared", &error),
            };
            // The statements after the PREPARE may have failed, too.
            let is_over = if is_lost(&error) {
                local.close();
                false
            } else {
                // A PREPARE that gave up waiting has rolled back. While a backup holds that lock, nothing else can be done.
                local.try_roll_back().await || marker::is_locked(&error)
            };
            if !is_over {
                Box::pin(ending::undo_lost_prepare(branch, || undo(inner, branch))).await;
            }
            Err(reason)
        }
    }
}

/// Rolls back a branch whose PREPARE may have succeeded, or may still be under way. The marker shows when that is over: it
/// is locked while the server works on the branch, or has it prepared. Once *aborted* stands in its place, a late PREPARE
/// fails.
pub(crate) async fn undo(inner: &MysqlDatabase, branch: &BranchContext) -> Result<bool, HookError> {
    ending::abort(inner, branch, None).await?;
    Ok(matches!(inner.settle(&branch.name).await, RegisterAnswer::Aborted(_) | RegisterAnswer::Forgotten))
}
