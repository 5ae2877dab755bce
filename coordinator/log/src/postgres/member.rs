//! A server that is one of several: what the log needs of each (`majority.rs`).

pub(crate) mod copies;
pub(crate) mod healing;
pub(crate) mod seat;
pub(crate) mod votes;

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::TryStreamExt as _;
use pactum_core::id::{Cluster, Gid, Incarnation, TransactionId};

use self::votes::{Asked, Chosen, Votes};
pub(crate) use super::connections::answer::{NO_SCHEMA, OUTDATED};
use super::connections::answer::{SessionError, watch};
use super::connections::locks::Exclusive;
use super::connections::session::Commits;
use super::history::ledger::Era;
pub(crate) use super::history::ledger::REPLACED;
use super::rows::{self, get};
use super::writer::PostgresWriter;
use super::{PostgresLog, sql, uuids};
use crate::{DecisionLog, DecisionLogError, NumberedCommit};

/// Whether a write certainly had no effect, because the server has no room or no right for it. Any other error, such as that
/// of a connection which the server has closed, may have come after the commit.
pub(crate) fn was_refused(error: &DecisionLogError) -> bool {
    is_full(error) || has_code(error, "25006")
}

/// Whether a write failed for lack of disk space.
pub(crate) fn is_full(error: &DecisionLogError) -> bool {
    has_code(error, "53100")
}

pub(super) fn has_code(error: &DecisionLogError, code: &str) -> bool {
    let DecisionLogError::Database(error) = error else { return false };
    let Some(SessionError::Database(error)) = error.downcast_ref() else { return false };
    error.as_database_error().and_then(sqlx::error::DatabaseError::code).is_some_and(|found| found == code)
}

/// Who a server belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Membership {
    pub(crate) cluster: Cluster,
    /// How many servers the log has. `None` if this one was not admitted yet.
    pub(crate) servers: Option<usize>,
    /// Whether a coordinator was ever started on it. The end of one may arrive without its start.
    pub(crate) is_used: bool,
}

const MEMBERSHIP: &str = "\
SELECT s.cluster, s.servers, EXISTS (SELECT FROM pactum.progress) AS is_used FROM pactum.log_state s";

/// `$1` name, `$2` servers, `$3` the number before the first of its audit, `$4` whether the log existed before, so that
/// this server lacks something. In any case it has no vote on owners whose start has not reached it.
const ADMIT: &str = "\
UPDATE pactum.log_state SET cluster = $1, servers = $2, audit_from = $3, absent_doubted = true, token = gen_random_uuid(),
    switches = CASE WHEN $4 THEN greatest(switches, 1) ELSE switches END
WHERE servers IS NULL";

/// The tables that are copied to another server, in an order in which references are valid.
const COPIED: [&str; 6] = ["incarnations", "progress", "decisions", "stragglers", "undecided", "heuristics"];

/// `$1` incarnation, `$2` address. Does nothing if the incarnation was ended before its start arrived. Returns whether this
/// server belongs to the log; if it does not yet, nothing happens either.
const START: &str = "\
WITH member AS (SELECT FROM pactum.log_state WHERE servers IS NOT NULL), fence AS (
    INSERT INTO pactum.incarnations (id, address, voters) SELECT $1, $2, '{}' FROM member ON CONFLICT (id) DO NOTHING RETURNING id
), begun AS (INSERT INTO pactum.progress (incarnation, is_vote, binds_votes) SELECT id, true, true FROM fence)
SELECT EXISTS (SELECT FROM member)";

/// `$1` incarnation. Whether it has ended here, and whether this server votes on it.
const STANDING: &str =
    "SELECT ended_at IS NOT NULL AS ended, NOT doubted AS votes FROM pactum.incarnations WHERE id = $1";

/// `$1` gids.
const STRAGGLERS: &str = "SELECT gid FROM pactum.stragglers WHERE gid = ANY ($1)";

/// What a server has of an incarnation's unfinished commits.
#[derive(Debug)]
pub(crate) struct Left {
    pub(crate) commits: Vec<NumberedCommit>,
    /// Those of them that are listed as stragglers, and not only above the finish mark.
    pub(crate) stragglers: BTreeSet<Gid>,
    /// Whether the incarnation has ended here, so that no commit follows.
    pub(crate) ended: bool,
    pub(crate) votes: bool,
}

impl PostgresLog {
    pub(crate) async fn membership(&self) -> Result<Membership, DecisionLogError> {
        self.forced
            .run(|session| {
                Box::pin(async move {
                    let statement = sqlx::query(MEMBERSHIP).fetch_optional(&mut session.connection);
                    let row = watch(session.limit, statement).await?.ok_or_else(rows::no_state)?;
                    Ok(Membership {
                        cluster: Cluster::new(&get::<String>(&row, "cluster")?).map_err(|error| {
                            DecisionLogError::SchemaNotReady { problem: error.to_string() }
                        })?,
                        servers: get::<Option<i16>>(&row, "servers")?.map(|n| n.unsigned_abs().into()),
                        is_used: get(&row, "is_used")?,
                    })
                })
            })
            .await
    }

    /// Makes this server one of a log's, unless it is that already. Durable on return.
    pub(crate) async fn admit(
        &self,
        cluster: &Cluster,
        servers: usize,
        audit_from: u64,
        is_old: bool,
    ) -> Result<(), DecisionLogError> {
        let (cluster, servers) = (cluster.to_string(), i16::try_from(servers).unwrap_or(i16::MAX));
        let ledger = Arc::clone(&self.server);
        self.forced
            .run(move |session| {
                Box::pin(async move {
                    session.begin_exclusive(Exclusive::History).await?;
                    let statement = sqlx::query(ADMIT)
                        .bind(cluster)
                        .bind(servers)
                        .bind(audit_from.cast_signed())
                        .bind(is_old);
                    session.run(statement).await?;
                    session.execute("COMMIT").await?;
                    session.identify(&ledger.ledger).await?;
                    Ok(())
                })
            })
            .await
    }

    /// Starts this incarnation, which must not have been sent to this server before. Returns `false` if the server was not
    /// admitted yet. Then nothing was done, and it may be sent again.
    pub(crate) async fn start(
        &self,
        incarnation: Incarnation,
        address: &str,
    ) -> Result<bool, DecisionLogError> {
        let address = address.replace('\0', "");
        let server = Arc::clone(&self.server);
        self.forced
            .run(move |session| {
                Box::pin(async move {
                    let era: Era = session.era.ok_or(SessionError::Outdated)?;
                    session.begin_forced().await?;
                    let statement = sqlx::query(START).bind(*incarnation.as_uuid()).bind(address);
                    let is_member = session.value::<bool>(statement).await?;
                    session.execute("COMMIT").await?;
                    if is_member && !server.ledger.started(incarnation, era) {
                        return Err(SessionError::Outdated.into());
                    }
                    Ok(is_member)
                })
            })
            .await
    }

    pub(crate) async fn end_for_ever(&self, incarnation: Incarnation) -> Result<(), DecisionLogError> {
        self.forced.run(move |session| Box::pin(session.end_for_ever(incarnation))).await
    }

    pub(crate) async fn votes(&self, asked: Vec<Asked>) -> Result<Votes, DecisionLogError> {
        self.forced.run(move |session| Box::pin(async move { session.votes(&asked).await })).await
    }

    pub(crate) async fn promise(&self, asked: Vec<(TransactionId, u64)>) -> Result<Votes, DecisionLogError> {
        self.forced.run(move |session| Box::pin(async move { session.promise(&asked).await })).await
    }

    pub(crate) async fn accept(&self, records: Vec<Chosen>) -> Result<Votes, DecisionLogError> {
        self.forced.run(move |session| Box::pin(async move { session.accept(&records).await })).await
    }

    /// Whether an unfinished commit keeps the floor from being raised to `to`.
    pub(crate) async fn bars_floor(&self, to: Gid) -> Result<bool, DecisionLogError> {
        self.forced
            .run(move |session| {
                Box::pin(async move {
                    for sql in [sql::HAS_UNOWNED_COMMIT, sql::HAS_UNFINISHED_COMMIT] {
                        if session.value::<bool>(sqlx::query(sql).bind(*to.as_uuid())).await? {
                            return Ok(true);
                        }
                    }
                    Ok(false)
                })
            })
            .await
    }

    /// Replaces everything here by a copy of another server's log, in one transaction. The audit and the events are left out.
    pub(crate) async fn copy_from(&self, other: &Self) -> Result<(), DecisionLogError> {
        let mut from = other.server.session(Commits::Forced).await?.connection;
        let mut to = self.server.session(Commits::Forced).await?.connection;
        let copying = async {
            // Large tables take longer than any statement of a coordinator.
            for connection in [&mut from, &mut to] {
                let unlimited = "SET statement_timeout = 0; SET idle_in_transaction_session_timeout = 0";
                sqlx::raw_sql(unlimited).execute(connection).await?;
            }
            // One snapshot for all tables.
            sqlx::raw_sql("BEGIN ISOLATION LEVEL REPEATABLE READ").execute(&mut from).await?;
            sqlx::raw_sql("BEGIN").execute(&mut to).await?;
            for table in COPIED {
                let clear = format!("DELETE FROM pactum.{table}");
                sqlx::raw_sql(sqlx::AssertSqlSafe(clear)).execute(&mut to).await?;
                let read = format!("COPY pactum.{table} TO STDOUT (FORMAT binary)");
                let mut rows = from.copy_out_raw(&read).await?;
                let mut copy =
                    to.copy_in_raw(&format!("COPY pactum.{table} FROM STDIN (FORMAT binary)")).await?;
                while let Some(rows) = rows.try_next().await? {
                    copy.send(rows).await?;
                }
                copy.finish().await?;
            }
            let floor = "SELECT cluster, floor FROM pactum.log_state";
            let (cluster, floor) =
                sqlx::query_as::<_, (String, uuid::Uuid)>(floor).fetch_one(&mut from).await?;
            let set = "UPDATE pactum.log_state SET cluster = $1, floor = $2";
            sqlx::query(set).bind(cluster).bind(floor).execute(&mut to).await?;
            sqlx::raw_sql("COMMIT").execute(&mut to).await?;
            Ok::<_, sqlx::Error>(())
        };
        Ok(copying.await.map_err(SessionError::from)?)
    }

    /// Unfinished commits of an ended incarnation, as [`DecisionLog::unfinished_commits`] returns them.
    pub(crate) async fn left_by(
        &self,
        incarnation: Incarnation,
        after: Option<u64>,
        limit: u32,
    ) -> Result<Left, DecisionLogError> {
        // First, since nothing is added after the end.
        let standing = sqlx::query(STANDING).bind(*incarnation.as_uuid());
        let mut standing =
            self.forced.read(standing, |row| Ok((get(row, "ended")?, get(row, "votes")?))).await?;
        let (ended, votes) = standing.pop().unwrap_or_default();
        let commits = self.unfinished_commits(incarnation, after, limit).await?;
        let gids: Vec<Gid> = commits.iter().map(|commit| commit.record.id.gid).collect();
        let stragglers = if gids.is_empty() { BTreeSet::new() } else { self.stragglers_of(gids).await? };
        Ok(Left { commits, stragglers, ended, votes })
    }

    /// Which of these are listed as stragglers.
    async fn stragglers_of(&self, gids: Vec<Gid>) -> Result<BTreeSet<Gid>, DecisionLogError> {
        let found = self.forced.values(sqlx::query(STRAGGLERS).bind(uuids(&gids))).await?;
        Ok(found.into_iter().map(Gid::from_uuid).collect())
    }

    /// Opens a connection that inserts commits.
    pub(crate) async fn open_voter(&self) -> Result<PostgresWriter, DecisionLogError> {
        PostgresWriter::open(Arc::clone(&self.server)).await
    }

    /// Creates the schema again after the server was replaced by an empty one. What this process knows of the old one
    /// is kept, so that it is refused if it comes back.
    pub(crate) async fn prepare_again(&self) -> Result<(), DecisionLogError> {
        self.server.ledger.bind(None);
        self.server.prepare().await
    }

    /// From now on refuses another server at the same address.
    pub(crate) fn bind(&self) {
        self.server.ledger.bind(self.server.ledger.position().map(|(era, _)| era.server.system));
    }
}

impl super::connections::session::SharedState {
    async fn prepare(&self) -> Result<(), DecisionLogError> {
        let connect = async |options: sqlx::postgres::PgConnectOptions| {
            let mut session =
                super::connections::session::Session::connect(&options, Commits::Forced, self.limit).await?;
            self.ledger.check(session.server().await?)?;
            Ok((session, options))
        };
        let (mut session, options) = self.hosts.first(connect).await?;
        super::migration::prepare(&mut session, options, crate::Access::Serve, true).await?;
        session.is_member = true;
        session.identify(&self.ledger).await?;
        Ok(())
    }
}
