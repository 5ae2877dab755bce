//! A hold is the EXCLUSIVE lock on the table `log_state`. Each write of a decision locks that table in ROW SHARE mode, in all
//! versions and in last branches too.
//!
//! ```text
//!  BEGIN, advisory lock ── SAVEPOINT, LOCK ── ROLLBACK TO ── COMMIT
//!  the turn                commits wait       the proof      the next holder's turn
//! ```
//!
//! The session is idle while commits wait. So the server's timeout for idle transactions ends a hold whose process stands still.
//!
//! The turn only gives commits their rest between holds.

use std::sync::Arc;

use async_trait::async_trait;
use futures::future::{join_all, try_join_all};
use pactum_core::id::TransactionId;
use pactum_core::majority::majority;
use pactum_core::snapshot::Standing;
use sqlx::AssertSqlSafe;
use sqlx::postgres::PgRow;
use tokio::time::Instant;
use uuid::Uuid;

use super::connections::answer::{SessionError, watch};
use super::connections::control::Control;
use super::connections::locks::Exclusive;
use super::connections::session::Session;
use super::rows::{get, no_state};
use super::sql::LOCK_STATE;
use super::{PostgresLog, uuids};
use crate::hold::{REST, in_doubt};
use crate::{DecisionLogError, HOLD_MAX, Hold};

/// `$1` gids, `$2` their owners. Whether each has a commit; NULL if a missing one proves nothing.
const STANDINGS: &str = "\
SELECT CASE WHEN (SELECT d.decision FROM pactum.decisions d WHERE d.gid = w.gid) = 'commit' THEN true
            WHEN w.gid > s.floor AND NOT (SELECT i.doubted FROM pactum.incarnations i WHERE i.id = w.owner) THEN false END
FROM unnest($1::uuid[], $2::uuid[]) WITH ORDINALITY AS w (gid, owner, place) CROSS JOIN pactum.log_state s
ORDER BY w.place";

/// No other process holds this server.
pub(crate) struct Turn {
    session: Session,
    /// Where the session came from.
    home: Arc<Control>,
    reading: Arc<Control>,
    /// The incarnations that this server has in doubt.
    doubted: Vec<Uuid>,
}

impl PostgresLog {
    pub(crate) async fn turn(&self) -> Result<Turn, DecisionLogError> {
        let mut turn = Turn {
            session: self.listings.take().await?,
            home: Arc::clone(&self.listings),
            reading: Arc::clone(&self.lazy),
            doubted: Vec::new(),
        };
        turn.session.outwait_maintenance(Exclusive::State).await?;
        let idle = (HOLD_MAX * (REST + 1)).as_millis();
        let sql = format!(
            "BEGIN; SET LOCAL idle_in_transaction_session_timeout = {idle}; \
             SELECT ARRAY (SELECT id FROM pactum.incarnations WHERE doubted) AS doubted \
             FROM pg_advisory_xact_lock(hashtextextended('pactum-hold', 0))"
        );
        turn.doubted = get(&turn.run(sql).await?, "doubted")?;
        if self.server.ledger.unrecorded().is_some() {
            turn.end().await;
            return Err(in_doubt());
        }
        Ok(turn)
    }
}

impl Turn {
    async fn run(&mut self, sql: String) -> Result<PgRow, DecisionLogError> {
        let statement = sqlx::raw_sql(AssertSqlSafe(sql)).fetch_all(&mut self.session.connection);
        watch(self.session.limit, statement).await?.pop().ok_or_else(no_state)
    }

    /// Commits also wait while this waits for the lock, so that time counts.
    async fn lock(&mut self) -> Result<(), DecisionLogError> {
        let limit = HOLD_MAX.as_millis();
        let sql = format!(
            "SAVEPOINT held; SET LOCAL lock_timeout = {limit}; {LOCK_STATE}; \
             SELECT set_config('idle_in_transaction_session_timeout', \
                 greatest({limit} - 1000 * extract(epoch FROM clock_timestamp() - statement_timestamp()), 1)::int::text, true)"
        );
        self.run(sql).await.map(drop)
    }

    async fn release(&mut self) -> Result<(), DecisionLogError> {
        self.session.execute("ROLLBACK TO held").await?;
        // A former primary can still be locked, but its synchronous standbys have left it.
        if self.session.required > 0 {
            self.home.run(|session| Box::pin(async { Ok(session.barrier().await?) })).await?;
        }
        if self.home.is_current(&self.session) { Ok(()) } else { Err(SessionError::Outdated.into()) }
    }

    async fn end(mut self) {
        if self.session.execute("ROLLBACK").await.is_ok() {
            self.home.keep(self.session);
        }
    }
}

/// Holds a log of `servers`. The turns must be those of a majority.
pub(crate) async fn on(servers: usize, mut turns: Vec<Turn>) -> Result<Box<dyn Hold>, DecisionLogError> {
    if let Err(error) = check_votes(servers, &turns) {
        join_all(turns.into_iter().map(Turn::end)).await;
        return Err(error);
    }
    let began = Instant::now();
    try_join_all(turns.iter_mut().map(Turn::lock).collect::<Vec<_>>()).await?;
    Ok(Box::new(Locked { servers, turns, began }))
}

/// A server has no vote on the owners that it doubts. The others must be a majority, without those that do not answer.
fn check_votes(servers: usize, turns: &[Turn]) -> Result<(), DecisionLogError> {
    let doubts = |owner| turns.iter().filter(|turn| turn.doubted.contains(owner)).count();
    let doubting = turns.iter().flat_map(|turn| &turn.doubted).map(doubts).max().unwrap_or(0);
    if servers - doubting < majority(servers) {
        Err(in_doubt())
    } else if turns.len() - doubting < majority(servers) {
        Err(DecisionLogError::Database("one of its servers is in doubt, and another does not answer".into()))
    } else {
        Ok(())
    }
}

struct Locked {
    servers: usize,
    turns: Vec<Turn>,
    began: Instant,
}

#[async_trait]
impl Hold for Locked {
    fn began(&self) -> Instant {
        self.began
    }

    async fn standings(&self, ids: &[TransactionId]) -> Result<Vec<Standing>, DecisionLogError> {
        let asked: Vec<_> = self.turns.iter().map(|turn| standings(&turn.reading, ids)).collect();
        Ok(merged(self.servers, ids, &try_join_all(asked).await?))
    }

    async fn release(&mut self) -> Result<(), DecisionLogError> {
        join_all(self.turns.iter_mut().map(Turn::release).collect::<Vec<_>>()).await.into_iter().collect()
    }

    async fn end(self: Box<Self>) {
        join_all(self.turns.into_iter().map(Turn::end)).await;
    }
}

/// The standings in a log of `servers`, from a list for each of some.
pub(crate) fn merged(servers: usize, ids: &[TransactionId], lists: &[Vec<Standing>]) -> Vec<Standing> {
    let at = |place: usize| lists.iter().filter_map(|list| list.get(place).copied()).collect::<Vec<_>>();
    (0..ids.len()).map(|place| Standing::of_servers(servers, &at(place))).collect()
}

pub(super) async fn standings(
    control: &Arc<Control>,
    ids: &[TransactionId],
) -> Result<Vec<Standing>, DecisionLogError> {
    let gids = uuids(ids.iter().map(|id| &id.gid));
    let owners: Vec<_> = ids.iter().map(|id| *id.incarnation.as_uuid()).collect();
    let found = control.values(sqlx::query(STANDINGS).bind(gids).bind(owners));
    let standing = |has_commit: Option<bool>| match has_commit {
        Some(true) => Standing::Committed,
        Some(false) => Standing::NotCommitted,
        None => Standing::Unclear,
    };
    Ok(found.await?.into_iter().map(standing).collect())
}
