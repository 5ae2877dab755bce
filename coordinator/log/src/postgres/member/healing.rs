//! The statements by which a server that is one of several gets its vote on a coordinator of the past
//! (`majority/healing.rs`).
//!
//! Each names the server that it is meant for. Another one may have taken its place since, or it may have lost something.

use std::collections::{BTreeMap, BTreeSet};

use pactum_core::id::{Gid, Incarnation};
use sqlx::postgres::PgRow;
use uuid::Uuid;

use crate::codec::DecisionColumns;
use crate::postgres::connections::answer::SessionError;
use crate::postgres::connections::session::{Session, Statement};
use crate::postgres::rows::{self, get};
use crate::postgres::{PostgresLog, incarnation_uuids, uuids};
use crate::row::Row as _;
use crate::{DecisionLogError, LogEventKind};

/// Who a server is, by the row `s` of `log_state`. It is another one after it went back in time, or was replaced. A log
/// that is only read may not have the column `token` yet.
macro_rules! identity {
    () => {
        "concat_ws('/', system_identifier, timeline, objects, switches, to_jsonb(s) ->> 'token')"
    };
}
pub(crate) use identity;

/// At least one row, with the server's identity and floor. A log that is only read may not have the column `voters` yet.
const HISTORY: &str = concat!(
    "SELECT ",
    identity!(),
    " AS identity, s.floor, i.id, i.ended_at IS NULL AS live, i.recovered_at IS NOT NULL AS recovered,
       NOT i.doubted AS votes, (to_jsonb(i) ->> 'voters') IS NOT NULL AS knows_voters,
       ARRAY(SELECT jsonb_array_elements_text(nullif(to_jsonb(i) -> 'voters', 'null'))) AS voters
FROM pactum.log_state s LEFT JOIN pactum.incarnations i ON true"
);

/// Whoever locks both tables begins with this one.
const LOCK_IN_ORDER: &str = "LOCK TABLE pactum.incarnations IN ROW EXCLUSIVE MODE";

/// `$1` identity. Keeps the floor where it is until the transaction ends.
const IS_MEANT: &str = concat!("SELECT FROM pactum.log_state s WHERE ", identity!(), " = $1 FOR SHARE");

/// `$1` incarnations, which have ended and are recovered. Where one is missing, its start can no longer make it live.
const END_ALL: &str = "\
INSERT INTO pactum.incarnations AS i (id, address, ended_at, recovered_at, doubted)
SELECT w.id, '', now(), now(), true FROM unnest($1::uuid[]) AS w (id) ORDER BY w.id
ON CONFLICT (id) DO UPDATE SET ended_at = coalesce(i.ended_at, now()), recovered_at = coalesce(i.recovered_at, now())
WHERE i.ended_at IS NULL OR i.recovered_at IS NULL";

/// `$1` incarnations, `$2` the servers that vote on them now, `$3` all servers of the log. If a vote is bound already, then
/// only to servers that include all of the former.
const BIND: &str = "\
WITH these AS MATERIALIZED (SELECT id FROM pactum.incarnations WHERE id = ANY ($1::uuid[]) ORDER BY id FOR UPDATE)
UPDATE pactum.incarnations i SET voters = $3::text[] FROM these
WHERE i.id = these.id AND ended_at IS NOT NULL AND NOT doubted
  AND (coalesce(cardinality(voters), 0) = 0 OR $2::text[] <@ voters)";

/// `$1` incarnation, `$2` all servers of the log. Waits for what is being accepted.
const BIND_ANEW: &str = "UPDATE pactum.incarnations SET voters = $2::text[] WHERE id = $1";

/// `$1` incarnations, `$2` all servers of the log.
const VOTE: &str = "\
WITH these AS MATERIALIZED (SELECT id FROM pactum.incarnations WHERE id = ANY ($1::uuid[]) ORDER BY id FOR UPDATE)
UPDATE pactum.incarnations i SET doubted = false, voters = $2::text[] FROM these
WHERE i.id = these.id AND ended_at IS NOT NULL";

/// `$1` incarnation, `$2` after this number, `$3` limit.
const COMMITS: &str = "\
SELECT d.gid, d.number, d.decision, d.reason_kind, d.reason_message, d.branches, d.details, d.format,
       coalesce(d.ballot, 0) AS ballot, (extract(epoch FROM d.decided_at) * 1000000)::int8 AS decided_micros,
       EXISTS (SELECT FROM pactum.stragglers t WHERE t.gid = d.gid) AS is_straggler,
       d.number <= coalesce((SELECT p.finished_through FROM pactum.progress p WHERE p.incarnation = $1), 0) AS is_marked
FROM pactum.decisions d WHERE d.incarnation = $1 AND d.number > 0 AND d.number > $2 ORDER BY d.number LIMIT $3";

/// `$1` after this gid. Aborts have no index, so they are searched in parts of the table. This is the end of the next one.
const PART_END: &str = "SELECT gid FROM pactum.decisions WHERE gid > $1 ORDER BY gid OFFSET 10000 LIMIT 1";

/// `$1` incarnations, `$2` after this gid, `$3` up to this one.
const ABORTS: &str = "\
SELECT gid, incarnation, number, decision, reason_kind, reason_message, branches, details, format,
       coalesce(ballot, 0) AS ballot, (extract(epoch FROM decided_at) * 1000000)::int8 AS decided_micros,
       false AS is_straggler, false AS is_marked
FROM pactum.decisions
WHERE gid > $2 AND gid <= $3 AND incarnation = ANY ($1::uuid[]) AND number = 0 AND reason_kind <> 'promise'";

/// `$1` incarnation, `$2` gids, `$3` numbers, `$4` branches, `$5` details, `$6` formats, `$7` ballots, `$8` times, `$9`
/// decisions, `$10` and `$11` reasons. The records stand, so it does not matter what was promised.
const COPY: &str = "\
INSERT INTO pactum.decisions AS d
    (gid, incarnation, number, decision, branches, details, format, ballot, promised, decided_at, reason_kind, reason_message)
SELECT c.gid, $1, c.number, c.decision, c.branches, c.details, c.format, nullif(c.ballot, 0), nullif(c.ballot, 0),
       'epoch'::timestamptz + c.decided * '1 microsecond'::interval, c.kind, c.message
FROM unnest($2::uuid[], $3::int8[], $4::text[], $5::text[], $6::int2[], $7::int8[], $8::int8[],
            $9::text[], $10::text[], $11::text[])
    AS c (gid, number, branches, details, format, ballot, decided, decision, kind, message)
ORDER BY c.gid
ON CONFLICT (gid) DO UPDATE SET incarnation = excluded.incarnation, number = excluded.number,
    decision = excluded.decision, reason_kind = excluded.reason_kind, reason_message = excluded.reason_message,
    branches = excluded.branches, details = excluded.details, format = excluded.format, ballot = excluded.ballot,
    promised = nullif(greatest(coalesce(d.promised, 0), coalesce(excluded.ballot, 0)), 0), decided_at = excluded.decided_at
WHERE d.reason_kind = 'promise' OR coalesce(d.ballot, 0) < coalesce(excluded.ballot, 0)";

/// `$1` incarnation, `$2` gids.
const LIST: &str = "\
INSERT INTO pactum.stragglers (gid, incarnation) SELECT w.gid, $1 FROM unnest($2::uuid[]) AS w (gid)
ON CONFLICT (gid) DO NOTHING";

/// `$1` incarnation.
const STRAGGLERS_OF: &str = "SELECT gid FROM pactum.stragglers WHERE incarnation = $1";

/// Whether a server that votes with these also votes with `other`. An empty list means any.
pub(crate) fn includes(voters: &[String], other: &String) -> bool {
    voters.is_empty() || voters.contains(other)
}

/// What one server knows of a coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they do not depend on each other")]
pub(crate) struct KnownCoordinator {
    pub(crate) live: bool,
    pub(crate) recovered: bool,
    pub(crate) votes: bool,
    /// Whether its own version binds votes.
    pub(crate) knows_voters: bool,
    /// The servers that it votes with; empty if with any.
    pub(crate) voters: Vec<String>,
}

/// What one server knows of all coordinators.
#[derive(Clone, Debug)]
pub(crate) struct History {
    pub(crate) identity: String,
    pub(crate) floor: Gid,
    pub(crate) coordinators: BTreeMap<Incarnation, KnownCoordinator>,
}

/// A commit as a server has it. A release copies aborts in the same form.
#[derive(Clone, Debug)]
pub(crate) struct StoredCommit {
    pub(crate) gid: Gid,
    pub(crate) ballot: i64,
    pub(crate) columns: DecisionColumns,
    pub(crate) decided_micros: i64,
    /// Whether it is listed as unfinished.
    pub(crate) is_straggler: bool,
    /// Whether its coordinator had finished it, or listed it.
    pub(crate) is_marked: bool,
}

impl StoredCommit {
    /// Whether it is the same vote.
    pub(crate) fn equals(&self, other: &Self) -> bool {
        (self.gid, self.ballot, &self.columns) == (other.gid, other.ballot, &other.columns)
    }

    fn read(row: &PgRow) -> Result<Self, DecisionLogError> {
        Ok(Self {
            gid: Gid::from_uuid(get(row, "gid")?),
            ballot: get(row, "ballot")?,
            columns: row.decision_columns()?,
            decided_micros: get(row, "decided_micros")?,
            is_straggler: get(row, "is_straggler")?,
            is_marked: get(row, "is_marked")?,
        })
    }
}

impl PostgresLog {
    pub(crate) async fn history(&self) -> Result<History, DecisionLogError> {
        self.forced.run(move |session| Box::pin(session.history())).await
    }

    /// Ends coordinators here that others have ended and recovered.
    pub(crate) async fn end_all(
        &self,
        server: String,
        which: Vec<Incarnation>,
    ) -> Result<(), DecisionLogError> {
        self.change_by(server, sqlx::query(END_ALL).bind(incarnation_uuids(&which))).await.map(drop)
    }

    /// Binds this server's vote to all servers of the log. Returns whether it has one on each coordinator, and knows the
    /// others that vote.
    pub(crate) async fn bind_votes(
        &self,
        server: String,
        which: Vec<Incarnation>,
        voters: Vec<String>,
        all: Vec<String>,
    ) -> Result<bool, DecisionLogError> {
        let statement = sqlx::query(BIND).bind(incarnation_uuids(&which)).bind(voters).bind(all);
        Ok(self.change_by(server, statement).await? == which.len() as u64)
    }

    /// From now on this server votes on these coordinators.
    pub(crate) async fn vote_again(
        &self,
        server: String,
        which: Vec<Incarnation>,
        all: Vec<String>,
    ) -> Result<(), DecisionLogError> {
        self.change_by(server, sqlx::query(VOTE).bind(incarnation_uuids(&which)).bind(all)).await.map(drop)
    }

    /// Binds this server's vote on a coordinator in doubt to all servers of the log, whatever it was bound to before.
    pub(crate) async fn bind_anew(
        &self,
        server: String,
        which: Incarnation,
        all: Vec<String>,
    ) -> Result<(), DecisionLogError> {
        self.change_by(server, sqlx::query(BIND_ANEW).bind(*which.as_uuid()).bind(all)).await.map(drop)
    }

    /// As [`vote_again`](Self::vote_again), because an operator says so.
    pub(crate) async fn release_vote(
        &self,
        server: String,
        which: Incarnation,
        all: Vec<String>,
        reason: String,
    ) -> Result<(), DecisionLogError> {
        self.change(server, move |session| {
            Box::pin(async move {
                session.run(sqlx::query(VOTE).bind(incarnation_uuids(&[which])).bind(all)).await?;
                Ok(session.note(LogEventKind::Released, Some(which), &reason).await?)
            })
        })
        .await
    }

    /// The next commits of a coordinator, finished or not.
    pub(crate) async fn commits_of(
        &self,
        incarnation: Incarnation,
        after: i64,
        limit: u32,
    ) -> Result<Vec<StoredCommit>, DecisionLogError> {
        let statement = sqlx::query(COMMITS).bind(*incarnation.as_uuid()).bind(after).bind(i64::from(limit));
        self.listings.read(statement, StoredCommit::read).await
    }

    /// The aborts of these coordinators in the next part of the log, and the end of that part unless it is the last.
    pub(crate) async fn aborts_of(
        &self,
        which: Vec<Incarnation>,
        after: Gid,
    ) -> Result<(BTreeMap<Incarnation, Vec<StoredCommit>>, Option<Gid>), DecisionLogError> {
        self.listings
            .run(move |session| {
                Box::pin(async move {
                    let end =
                        session.values::<Uuid>(sqlx::query(PART_END).bind(*after.as_uuid())).await?.pop();
                    let statement =
                        sqlx::query(ABORTS).bind(incarnation_uuids(&which)).bind(*after.as_uuid());
                    let mut aborts: BTreeMap<Incarnation, Vec<StoredCommit>> = BTreeMap::new();
                    for row in &session.rows(statement.bind(end.unwrap_or(Uuid::max()))).await? {
                        let owner = Incarnation::from_uuid(get(row, "incarnation")?);
                        aborts.entry(owner).or_default().push(StoredCommit::read(row)?);
                    }
                    Ok((aborts, end.map(Gid::from_uuid)))
                })
            })
            .await
    }

    /// Stores records unless a higher ballot is here, and lists some of them as stragglers.
    pub(crate) async fn copy_commits(
        &self,
        server: String,
        incarnation: Incarnation,
        commits: Vec<StoredCommit>,
        stragglers: Vec<Gid>,
    ) -> Result<(), DecisionLogError> {
        self.change(server, move |session| {
            Box::pin(async move {
                let of = || commits.iter().map(|commit| &commit.columns);
                let statement = sqlx::query(COPY)
                    .bind(*incarnation.as_uuid())
                    .bind(uuids(commits.iter().map(|commit| &commit.gid)))
                    .bind(of().map(|columns| columns.number).collect::<Vec<_>>())
                    .bind(of().map(|columns| columns.branches.as_deref()).collect::<Vec<_>>())
                    .bind(of().map(|columns| &*columns.details).collect::<Vec<_>>())
                    .bind(of().map(|columns| columns.format).collect::<Vec<_>>())
                    .bind(commits.iter().map(|commit| commit.ballot).collect::<Vec<_>>())
                    .bind(commits.iter().map(|commit| commit.decided_micros).collect::<Vec<_>>())
                    .bind(of().map(|columns| &*columns.decision).collect::<Vec<_>>())
                    .bind(of().map(|columns| columns.reason_kind.as_deref()).collect::<Vec<_>>())
                    .bind(of().map(|columns| columns.reason_message.as_deref()).collect::<Vec<_>>());
                session.run(statement).await?;
                let statement = sqlx::query(LIST).bind(*incarnation.as_uuid()).bind(uuids(&stragglers));
                Ok(session.run(statement).await.map(drop)?)
            })
        })
        .await
    }

    /// The unfinished commits of a coordinator that was recovered.
    pub(crate) async fn stragglers_left(
        &self,
        incarnation: Incarnation,
    ) -> Result<BTreeSet<Gid>, DecisionLogError> {
        let found = self.forced.values(sqlx::query(STRAGGLERS_OF).bind(*incarnation.as_uuid())).await?;
        Ok(found.into_iter().map(Gid::from_uuid).collect())
    }

    /// Makes a [`change`](Self::change) of one statement. Returns how many rows the statement has changed.
    async fn change_by(&self, server: String, statement: Statement) -> Result<u64, DecisionLogError> {
        self.change(server, move |session| Box::pin(async move { Ok(session.run(statement).await?) })).await
    }

    /// Changes something on this server, if it still is the one that was meant. Durable on return. The rows of coordinators
    /// that have ended are hardly used any more, so no table has to be locked against others.
    async fn change<T: Send + 'static>(
        &self,
        server: String,
        change: impl for<'a> FnOnce(
            &'a mut Session,
        ) -> futures::future::BoxFuture<'a, Result<T, DecisionLogError>>
        + Send
        + 'static,
    ) -> Result<T, DecisionLogError> {
        self.forced
            .run(move |session| {
                Box::pin(async move {
                    session.begin_forced().await?;
                    session.execute(LOCK_IN_ORDER).await?;
                    if session.run(sqlx::query(IS_MEANT).bind(server)).await? == 0 {
                        return Err(SessionError::Outdated.into());
                    }
                    let done = change(session).await?;
                    session.execute("COMMIT").await?;
                    Ok(done)
                })
            })
            .await
    }
}

impl Session {
    async fn history(&mut self) -> Result<History, DecisionLogError> {
        let found = self.rows(sqlx::query(HISTORY)).await?;
        let first = found.first().ok_or_else(rows::no_state)?;
        let mut history = History {
            identity: get(first, "identity")?,
            floor: Gid::from_uuid(get(first, "floor")?),
            coordinators: BTreeMap::new(),
        };
        for row in &found {
            let Some(id) = get::<Option<Uuid>>(row, "id")? else { continue };
            let known = KnownCoordinator {
                live: get(row, "live")?,
                recovered: get(row, "recovered")?,
                votes: get(row, "votes")?,
                knows_voters: get(row, "knows_voters")?,
                voters: get(row, "voters")?,
            };
            history.coordinators.insert(Incarnation::from_uuid(id), known);
        }
        Ok(history)
    }
}
