//! Branches on sessions that belong to the clients of a gateway. `proxy.rs` has the rules that all databases share.
//! None of this is part of the SDK's interface.
//!
//! ```text
//! XA START …; SAVEPOINT pactum_guard; SET <time limits>; SELECT GET_LOCK(…)
//! … the client's work …
//! RELEASE SAVEPOINT pactum_guard; INSERT marker; XA END …; XA PREPARE …; SET <the session's limits>
//! ```
//! Each line is one message, and the server stops at its first error. The savepoint is a guard: if the server has rolled the
//! work back, the marker must not commit alone. The SDK's own guard would tell JDBC drivers that the session is read-only.
//! Results are binary, since the client chooses the session's character set.
//!
//! The session goes back to its client at once, so MariaDB must let go of the prepared branch, as MySQL does. It does that for
//! a session that replays a binary log, which `pseudo_slave_mode` pretends.

use std::fmt;
use std::sync::Arc;
use std::time::Instant;

use futures::future::BoxFuture;
use pactum_core::id::PreparedName;
use pactum_core::vote::AbortReason;
use pactum_timers::sdk::ROLLBACK_TIME_MAX;
use sqlx::MySqlPool;

use super::{AnyProxied, Enlistment, JoinError, Named, ProxyTarget};
use crate::context::Context;
use crate::mysql::begin::{limit, restore_limits, save_limits};
use crate::mysql::marker::{self, Anchor, evidence};
use crate::mysql::names::{Xid, session_of, take_name};
use crate::mysql::server::{MysqlServer, ServerKind};
use crate::mysql::sql::{
    IN_TRANSACTION, Sql, TABLE_DENIED, abort_reason, is_lost, number, prepare_and_detach,
};
use crate::mysql::state::MysqlDatabase;
use crate::mysql::write_counts::{WRITE_COUNTERS, WRITES};
use crate::mysql::{MysqlResource, guards, locks, prepare, restart, waits};
use crate::participant::resource::Prepared;
use crate::sql::backlog::Listing as _;
use crate::sql::early_votes::EarlyVotes;
use crate::sql::ending;
use crate::sql::errors::{BranchError, local_failure};
use crate::sql::limits::{bounded, limited};
use crate::sql::lock_waits::SessionName;
use crate::sql::options::BeginOptions;

/// The server refuses this while the session has a branch. Otherwise it only ends the effect of a `SET TRANSACTION`.
const END_TRANSACTION: &str = "ROLLBACK AND NO CHAIN NO RELEASE; ";

const NO_RIGHT: &str =
    "a login that takes part needs INSERT on pactum_marker, and SELECT on pactum_marker_floor";

/// The session of a client.
pub trait ClientSession: Send {
    /// Sends statements as one message. An error of the server is a [`ServerError`](crate::mysql::sql::ServerError).
    fn send<'a>(&'a mut self, sql: &'a str) -> BoxFuture<'a, Result<Answer, sqlx::Error>>;

    /// Closes the connection to the server, whose state is in doubt.
    fn abandon(&mut self);
}

/// What the server has answered to one message.
#[derive(Debug, Default)]
pub struct Answer {
    /// The rows of all results. NULL is an empty text.
    pub rows: Vec<Vec<String>>,
    /// Whether the session's transaction is READ ONLY.
    pub is_read_only: bool,
}

/// What the lender knows of a branch's finished work.
#[derive(Clone, Copy, Debug)]
pub struct Work {
    /// Whether its transaction has no other branch.
    pub is_sole: bool,
    /// Whether one of its statements [takes a shared lock](crate::mysql::locks::takes_shared_lock).
    pub has_shared_lock: bool,
}

impl ProxyTarget for MysqlDatabase {
    fn early(&self) -> &EarlyVotes {
        &self.early
    }
}

#[doc(hidden)]
impl MysqlResource {
    /// Makes its branches run on lent sessions. Its transactions then never commit in one phase.
    pub fn lent(&self) -> AnyProxied {
        self.inner.settings().is_lent = true;
        AnyProxied(Arc::<MysqlDatabase>::clone(&self.inner))
    }

    /// The pool whose options the resource's own connections have.
    pub fn own_pool(&self) -> &MySqlPool {
        &self.inner.pool
    }

    /// Begins the transaction's only branch in this database, on a session that has no transaction.
    ///
    /// # Errors
    /// See [`JoinError`]. The session has no branch, or was abandoned.
    pub fn join<'a>(
        &'a self,
        context: &'a Context,
        session: &'a mut dyn ClientSession,
    ) -> BoxFuture<'a, Result<(Enlistment, XaSession), JoinError>> {
        Box::pin(join(&self.inner, context, session))
    }
}

/// The branch is enlisted first. If that fails, the session can try again, and its `SET TRANSACTION` is not used up.
async fn join(
    inner: &Arc<MysqlDatabase>,
    context: &Context,
    session: &mut dyn ClientSession,
) -> Result<(Enlistment, XaSession), JoinError> {
    let server = inner.server().await.map_err(|error| BranchError::no_connection(&error))?;
    let named = Named::new(&**inner, context, false).await?;
    let (name, age) = (named.branch.name.clone(), inner.ages.begin(&named.branch.name));
    let enlistment = named.enlist(AnyProxied(Arc::<MysqlDatabase>::clone(inner)), age, context).await?;

    let xid = Xid::new(&name, &server);
    let mut xa = XaSession {
        inner: Arc::clone(inner),
        server,
        name,
        xid,
        id: 0,
        is_read_only: false,
        writes_at_begin: None,
    };
    let Err(error) = xa.begin(session, context).await else { return Ok((enlistment, xa)) };
    if !matches!(error, JoinError::HasBegun) {
        xa.roll_back(session).await;
    }
    enlistment.withdraw().await;
    Err(error)
}

/// A lent session with an XA transaction. It outlasts the [`Enlistment`] of a branch that aborts, until it is rolled back.
pub struct XaSession {
    inner: Arc<MysqlDatabase>,
    server: Arc<MysqlServer>,
    name: PreparedName,
    xid: Xid,
    /// The server's number of the session. Some versions of MariaDB say 0 for `CONNECTION_ID()` after its first branch.
    id: u64,
    /// Whether it is READ ONLY, or has turned out to need no PREPARE.
    is_read_only: bool,
    /// The sum of [`WRITES`] at the begin, if it was wanted then.
    writes_at_begin: Option<u64>,
}

async fn writes(session: &mut dyn ClientSession) -> Option<u64> {
    sum_of_writes(&bounded(session.send(WRITES)).await.ok()?.rows)
}

/// `None` if the rows cannot be read, as in the character set UTF-16, or under a `sql_select_limit` of 0.
fn sum_of_writes(rows: &[Vec<String>]) -> Option<u64> {
    let counts: Option<Vec<u64>> = rows.iter().map(|row| row.get(1)?.parse().ok()).collect();
    counts.filter(|counts| counts.len() == WRITE_COUNTERS).map(|counts| counts.iter().sum())
}

impl XaSession {
    /// It reads no table, because the first read takes the snapshot of REPEATABLE READ.
    async fn begin(&mut self, session: &mut dyn ClientSession, context: &Context) -> Result<(), JoinError> {
        let (kind, left) = (self.server.kind, context.deadline().saturating_duration_since(Instant::now()));
        let sql = Sql::default().text("XA START ").splice(&self.xid).text("; SAVEPOINT pactum_guard; SET ");
        let sql = take_name(save_limits(sql, kind).text(", @pactum_named = "), &self.name);
        let sql = limit(sql.text("; SET SESSION "), kind, BeginOptions::new(), left);
        // A root may stay the only branch, and then needs no PREPARE unless it writes.
        let is_counted = context.is_own() || self.inner.write_counts.are_wanted();
        let sql = if is_counted { sql.text("; ").text(WRITES) } else { sql };
        let sql = session_of(sql.text("; SELECT CAST("), &SessionName::new(&self.name));
        let sql = self.sole_lock(sql.text(" AS BINARY), CAST(GET_LOCK(")).text(", 0) AS BINARY) LIMIT 1");

        let not_begun = |reason| JoinError::from(BranchError::NotBegun(reason));
        let guarded = || [self.inner.restarts.guard().as_str(), sql.as_str()].concat();
        let mut answer = bounded(session.send(&guarded())).await;
        if answer.as_ref().is_err_and(restart::is_unsettled) {
            Box::pin(restart::settle(&self.inner))
                .await
                .map_err(|error| BranchError::no_connection(&error))?;
            answer = bounded(session.send(&guarded())).await;
        }
        let answer = answer.map_err(|error| match number(&error) {
            Some(IN_TRANSACTION) => JoinError::HasBegun,
            _ => not_begun(local_failure(&error)),
        })?;
        let Some((Ok(id), is_sole)) = answer
            .rows
            .last()
            .and_then(|row| row.split_first())
            .map(|(id, rest)| (id.parse(), rest == ["1"]))
        else {
            return Err(BranchError::not_begun("its answer cannot be read").into());
        };
        (self.id, self.is_read_only) = (id, answer.is_read_only);
        self.writes_at_begin = answer.rows.split_last().and_then(|(_, counts)| sum_of_writes(counts));

        let may_be_several = self.name.id.gid.has_separate_branches();
        if may_be_several || is_sole && (context.is_own() || !self.has_prepared_sibling().await?) {
            Ok(())
        } else {
            Err(JoinError::SecondBranch)
        }
    }

    /// The name of the lock that keeps a second branch of the transaction out of this database.
    fn sole_lock(&self, sql: Sql) -> Sql {
        let sql = sql.text("'pactum-branch:").splice(&self.name.id.gid.as_uuid().simple());
        sql.text(":").splice(&self.server.tag).text("'")
    }

    /// That lock ends with the PREPARE. So a branch that has got it also looks for an earlier one.
    async fn has_prepared_sibling(&self) -> Result<bool, BranchError> {
        let look = async |ids: Vec<_>| {
            let prepared = self.inner.prepared().await?;
            Ok(ids.iter().map(|id| prepared.iter().any(|name| name.id == *id)).collect())
        };
        self.inner.siblings.ask(&self.name.id, look).await.map_err(|error| BranchError::no_connection(&error))
    }

    /// The end of each message that ends the branch. The client's own user locks stay.
    fn restore(&self, sql: Sql) -> Sql {
        let sql = restore_limits(sql.text(END_TRANSACTION), self.server.kind);
        let sql = sql.text("; DO RELEASE_LOCK('").splice(&SessionName::new(&self.name));
        self.sole_lock(sql.text("'), RELEASE_LOCK(")).text(")")
    }

    /// Ends the statement that the session is running.
    pub fn cancel(&self) -> BoxFuture<'_, ()> {
        Box::pin(waits::stop_waiting(&self.inner, &self.name))
    }

    /// Prepares the finished work, or commits a branch that needs no PREPARE. Do not drop the future: an abort would not wait for
    /// the PREPARE then, and the branch would keep its locks until the next scan.
    ///
    /// # Errors
    /// The branch votes no. It is rolled back, or its session was abandoned.
    pub fn prepare(
        mut self,
        mut enlistment: Enlistment,
        work: Work,
        session: &mut dyn ClientSession,
    ) -> BoxFuture<'_, Result<(), AbortReason>> {
        Box::pin(async move {
            let counts = self.count_writes(work, session).await;
            // A branch with others must keep its locks until they have committed.
            self.is_read_only |= work.is_sole && counts.is_some_and(|(before, after)| before == after);
            if work.has_shared_lock && self.server.kind == ServerKind::MariaDb && !self.is_read_only {
                enlistment.note_failure(&locks::shared_lock_refusal());
                enlistment.fail(locks::shared_lock_refusal()).await;
                self.roll_back(session).await;
                return Err(locks::shared_lock_refusal());
            }

            let vote = match enlistment.begin_vote().await {
                Ok(vote) => vote,
                Err(reason) => {
                    self.roll_back(session).await;
                    return Err(reason);
                }
            };
            let voted = bounded(self.vote(session, counts)).await;
            match &voted {
                Ok(_) => self.inner.cancelling.over().await,
                Err(error) if !self.roll_back(session).await && self.may_be_prepared(error).await => {
                    let branch = &enlistment.branch;
                    ending::undo_lost_prepare(branch, || prepare::undo(&self.inner, branch)).await;
                }
                Err(_) => {}
            }
            let voted = voted.map_err(|error| match number(&error) {
                Some(TABLE_DENIED) => abort_reason(NO_RIGHT, &error),
                _ => abort_reason("the branch cannot be prepared", &error),
            });
            enlistment.end_vote(vote, voted.as_ref());
            voted.map(drop)
        })
    }

    /// After a vote that has failed. If the server has answered it, no PREPARE is still on its way.
    async fn may_be_prepared(&self, error: &sqlx::Error) -> bool {
        !self.is_read_only && (is_lost(error) || !matches!(self.inner.listed(&self.name).await, Ok(None)))
    }

    /// The sums of [`WRITES`] around the work, if they matter.
    async fn count_writes(&self, work: Work, session: &mut dyn ClientSession) -> Option<(u64, u64)> {
        let matters = !self.is_read_only && (work.is_sole || self.inner.write_counts.are_wanted());
        Some((self.writes_at_begin.filter(|_| matters)?, writes(session).await?))
    }

    async fn vote(
        &self,
        session: &mut dyn ClientSession,
        counts: Option<(u64, u64)>,
    ) -> Result<Prepared, sqlx::Error> {
        let (server, xid) = (&*self.server, &self.xid);
        let sql = Sql::default().text("RELEASE SAVEPOINT pactum_guard; ");
        if self.is_read_only {
            let sql = sql.text("XA END ").splice(xid).text("; XA COMMIT ").splice(xid).text(" ONE PHASE; ");
            return session.send(self.restore(sql).as_str()).await.map(|_| Prepared::ReadOnly);
        }

        let execution = prepare::new_execution();
        let sql = marker::anchor(guards::before_prepare(sql).text("SELECT CAST("), server)
            .text(" AS BINARY), CAST(")
            .text(restart::RUN)
            .text(" AS BINARY) LIMIT 1; ");
        let sql = marker::insert_for(sql, server, &self.name, execution, &self.id);
        let sql = prepare_and_detach(sql.text("; XA END ").splice(xid).text("; "), server.kind).splice(xid);
        let answer =
            session.send(self.restore(sql.text("; ")).as_str()).await.map_err(guards::explain_prepare)?;
        let anchor = Anchor::required(answer.rows.last().and_then(|row| row.first()).map(String::as_str))?;
        let run = answer.rows.last().and_then(|row| row.get(1)?.parse().ok());
        self.inner.restarts.add_unvoted(&self.name, run.unwrap_or_default());
        self.inner.detached.add(&self.name, server.kind);
        Ok(Prepared::Yes(self.inner.write_counts.mark(evidence(execution, &anchor), counts)))
    }

    /// Rolls the branch back, also after its PREPARE. Returns whether the server has said so. If the session may still have the
    /// branch, it is abandoned.
    pub fn roll_back<'a>(&'a self, session: &'a mut dyn ClientSession) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            self.inner.write_counts.rolled_back();
            let rolling_back = async {
                // XA END fails after a deadlock or a PREPARE, and XA ROLLBACK if the server has forgotten the branch.
                let mut is_rolled_back = false;
                for verb in ["XA END ", "XA ROLLBACK "] {
                    match session.send(Sql::default().text(verb).splice(&self.xid).as_str()).await {
                        Err(error) if is_lost(&error) => return Err(error),
                        answer => is_rolled_back = answer.is_ok(),
                    }
                }
                session.send(self.restore(Sql::default()).as_str()).await.map(|_| is_rolled_back)
            };
            let rolled_back = limited(ROLLBACK_TIME_MAX.get(), rolling_back).await;
            self.inner.cancelling.over().await;
            rolled_back.inspect_err(|_| session.abandon()).unwrap_or(false)
        })
    }
}

impl fmt::Debug for XaSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("XaSession").field("name", &self.name).finish_non_exhaustive()
    }
}
