//! After a restart of its server, a prepared branch has only the locks of the rows that it has changed. Two rules keep its
//! transaction from committing while another one takes the rows that it had only locked:
//!
//! * No new branch begins until the undecided transactions from before the restart are aborted, and the decided ones have ended.
//!   `proto/core/checks/tests/catch_up/restart.rs` has the model.
//! * A branch that was prepared before its vote, as at a gateway, votes no. That also guards against programs without Pactum.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use pactum_core::id::PreparedName;
use pactum_core::vote::AbortReason;
use parking_lot::Mutex;

use super::sessions::list;
use super::sql::{OUT_OF_RANGE, Sql, count, number, send};
use super::state::MysqlDatabase;
use crate::participant::hook_error::HookError;
use crate::sql::database::SqlDatabase as _;
use crate::sql::limits::prompt;
use crate::sql::waiting::CatchUpWait;

/// A number that tells the runs of a server apart. It counts up, and begins again at each start, with the second of that start
/// in its bits 24 to 55.
pub(crate) const RUN: &str = "UUID_SHORT()";

/// A larger step of [`RUN`] is half of what the next second of a start would add.
const STEP_MAX: u64 = 1 << 23;

/// No server stops, starts and recovers in less time. So the usual vote needs no question.
const RESTART_TIME_MIN: Duration = Duration::from_millis(100);

fn is_same_run(then: u64, now: u64) -> bool {
    now.checked_sub(then).is_some_and(|step| step <= STEP_MAX)
}

#[derive(Debug, Default)]
pub(crate) struct Restarts {
    /// A [`RUN`] in which new branches may begin, or 0 before the first [`settle`].
    settled: AtomicU64,
    settling: tokio::sync::Mutex<()>,
    /// The branches that are prepared before their vote, with the time and the [`RUN`] of their PREPARE.
    unvoted: Mutex<BTreeMap<PreparedName, (Instant, u64)>>,
}

impl Restarts {
    /// The first statement of a branch. In a run that is not settled it fails, with an error for which [`is_unsettled`] holds.
    pub(crate) fn guard(&self) -> Sql {
        let settled = self.settled.load(Ordering::Relaxed);
        let sql = Sql::default().text("SET @pactum_guard = 18446744073709551615 + (").text(RUN);
        sql.text(" NOT BETWEEN ")
            .splice(&settled)
            .text(" AND ")
            .splice(&settled.saturating_add(STEP_MAX))
            .text("); ")
    }

    pub(crate) fn add_unvoted(&self, name: &PreparedName, run: u64) {
        self.unvoted.lock().insert(name.clone(), (Instant::now(), run));
    }

    pub(super) fn take_unvoted(&self, name: &PreparedName) -> Option<(Instant, u64)> {
        self.unvoted.lock().remove(name)
    }
}

pub(crate) fn is_unsettled(error: &sqlx::Error) -> bool {
    number(error) == Some(OUT_OF_RANGE)
}

/// Lets new branches begin in the server's present run.
pub(crate) async fn settle(inner: &MysqlDatabase) -> Result<(), HookError> {
    let _alone = inner.restarts.settling.lock().await;
    let (settled, (run, uptime)) = (inner.restarts.settled.load(Ordering::Relaxed), ask(inner).await?);
    if is_same_run(settled, run) {
        return Ok(());
    }

    if let Some(enlister) = inner.enlister() {
        let (server, mut control) = (inner.server().await?, inner.control().await?);
        let prepared = prompt(list(control.session(), &server, |_| true)).await;
        let prepared = control.conclude(prepared, "looking for branches from before a restart")?;
        drop(control);
        // Both times are whole seconds. A process that has seen no restart spares the branches of the server's first second.
        let age_min = uptime + Duration::from_secs(u64::from(settled == 0));
        let older = prepared.into_iter().filter(|(_, listed)| listed.prepared_for >= age_min);
        let older: Vec<_> = older.map(|(name, _)| name).collect();
        if !older.is_empty() {
            enlister.report_lost_locks(&inner.name, &older).await;
            // A branch that is still left after this waits for an operator, and must not stop all work.
            CatchUpWait { coordinators: &enlister, database: inner, used: None }.run().await.ok();
        }
    }
    inner.restarts.settled.store(run, Ordering::Relaxed);
    Ok(())
}

/// Fails if the server has restarted since the PREPARE of a branch that is about to vote.
pub(super) async fn check_before_vote(inner: &MysqlDatabase, name: &PreparedName) -> Result<(), AbortReason> {
    let Some((_, then)) =
        inner.restarts.take_unvoted(name).filter(|(at, _)| at.elapsed() >= RESTART_TIME_MIN)
    else {
        return Ok(());
    };
    match ask(inner).await {
        Ok((now, _)) if is_same_run(then, now) => Ok(()),
        Ok(_) => Err(AbortReason::lost_locks(&inner.name, "has restarted or was replaced")),
        Err(error) => Err(AbortReason::lost_locks(&inner.name, &format!("may have restarted ({error})"))),
    }
}

/// Returns the server's [`RUN`], and how long ago it has started.
async fn ask(inner: &MysqlDatabase) -> Result<(u64, Duration), HookError> {
    let once = || async {
        let mut control = inner.control().await?;
        let sql = Sql::default().text("SELECT ").text(RUN).text(", UNIX_TIMESTAMP()");
        let answer = prompt(send(control.session(), sql)).await.and_then(|rows| {
            let row = rows.first().ok_or(sqlx::Error::RowNotFound)?;
            let (run, now) = (count(row, 0)?, count(row, 1)?);
            Ok((run, Duration::from_secs(now.saturating_sub((run >> 24) & 0xffff_ffff))))
        });
        Ok(control.conclude(answer, "asking when the server has started")?)
    };
    // The first connection may be one from before a restart or a failover.
    match once().await {
        Err(_) => once().await,
        answer => answer,
    }
}
