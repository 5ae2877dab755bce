//! Writes a batch of decisions in one statement: the critical path. A single commit has a cheaper statement.
//!
//! Each part of these statements prevents a known failure (`docs/evidence/failures.md`, H1 and H8) and has a test on a real
//! server:
//! * The fence row is read `FOR SHARE`. So ending an incarnation waits for batches that saw it live, and a batch that
//!   waited for the end sees it. `FOR KEY SHARE` and advisory locks would not do this.
//! * The floor row is read in the same way: an insert that waited while the floor was raised writes nothing.
//! * `ORDER BY gid`: batches with several common gids lock them in the same order and never deadlock.
//! * Existing records are read by a *second* statement, whose snapshot is taken after the wait. A UNION in the first
//!   one would see neither the new nor the old row.
//! * An abort locks its owner's row `FOR SHARE`. So putting an owner in doubt waits for aborts that saw no doubt, and
//!   an abort that waited sees the doubt (`history/adoption.rs`). This concerns new records only.
//! * Existing records are returned after a barrier, a forced write that follows the reading (B6).
//! * There is one statement and no BEGIN, so no transaction can stay open, and one force serves the batch.
//! * The statement itself sets `synchronous_commit`, enables the warning for a cancelled wait for a standby, and
//!   compares the session's mark. Behind a pooler the session's settings may belong to another client (`connections/session.rs`).

use std::borrow::Borrow;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use async_trait::async_trait;
use pactum_core::id::{Gid, Incarnation};
use pactum_core::outcome::{Decision, ProposalResult};
use pactum_timers::log::TRY_WRITE_PERIOD;
use uuid::Uuid;

use super::connections::answer::{SessionError, watch};
use super::connections::session::{Commits, Session, SharedState};
use super::history::ledger::{Era, Written};
use super::rows::{self, get};
use super::sql;
use crate::batch::{Found, rounds};
use crate::codec::{DecisionColumns, FORMAT};
use crate::row::{self, Row as _};
use crate::{DecisionLogError, DecisionWriter, Proposal, WriterProblem};

/// `$1` this incarnation, `$2` to `$9` the columns, `$10` the format, `$11` the owners of the aborts, without
/// duplicates, `$12` the number of rows, `$13` the value for `synchronous_commit`, `$14` the session's mark. A commit
/// needs its own incarnation's fence row, which is read only if there is a commit: aborts do not wait for it. Owners
/// are locked in order, as gids are.
///
/// Returns one row: how many were inserted, and their gids unless all were. A row for each would cost too much.
const INSERT: &str = "\
WITH fence AS MATERIALIZED (
    SELECT id FROM pactum.incarnations WHERE id = $1 AND ended_at IS NULL FOR SHARE
), owners AS MATERIALIZED (
    SELECT id, doubted FROM pactum.incarnations WHERE id = ANY ($11::uuid[]) ORDER BY id FOR SHARE
), state AS MATERIALIZED (
    SELECT floor, absent_doubted, set_config('synchronous_commit', $13, true),
           set_config('client_min_messages', 'notice', true)
    FROM pactum.log_state
    WHERE current_setting('pactum.session', true) = $14 FOR SHARE
), written AS (
INSERT INTO pactum.decisions
    (gid, incarnation, number, decision, reason_kind, reason_message, branches, details, format)
SELECT p.gid, p.incarnation, p.number, p.decision, p.reason_kind, p.reason_message, p.branches,
       p.details, $10::int2
FROM state CROSS JOIN unnest($2::uuid[], $3::uuid[], $4::int8[], $5::text[], $6::text[], $7::text[],
                             $8::text[], $9::text[])
    AS p (gid, incarnation, number, decision, reason_kind, reason_message, branches, details)
LEFT JOIN owners o ON o.id = p.incarnation AND p.number = 0
WHERE p.gid > state.floor
  AND CASE p.number WHEN 0 THEN NOT coalesce(o.doubted, state.absent_doubted)
                    ELSE p.incarnation = (SELECT id FROM fence) END
ORDER BY p.gid
ON CONFLICT (gid) DO NOTHING
RETURNING gid
)
SELECT count(*), CASE WHEN count(*) < $12 THEN coalesce(array_agg(gid), '{}') END FROM written";

/// The same for a single commit, the usual case while commits come one at a time. It has no lists and no owners to
/// check, and costs the server a quarter less than a batch of one. `$1` this incarnation, `$2` to `$5` the columns,
/// `$6` the format, `$7` the value for `synchronous_commit`, `$8` the session's mark. Returns a row if the commit was
/// inserted.
const INSERT_COMMIT: &str = "\
WITH fence AS MATERIALIZED (
    SELECT id FROM pactum.incarnations WHERE id = $1 AND ended_at IS NULL FOR SHARE
), state AS MATERIALIZED (
    SELECT floor, set_config('synchronous_commit', $7, true), set_config('client_min_messages', 'notice', true)
    FROM pactum.log_state
    WHERE current_setting('pactum.session', true) = $8 FOR SHARE
)
INSERT INTO pactum.decisions (gid, incarnation, number, decision, branches, details, format)
SELECT p.gid, p.incarnation, $3::int8, 'commit', $4::text, $5::text, $6::int2
FROM state CROSS JOIN (SELECT $2::uuid, $1::uuid) AS p (gid, incarnation)
WHERE p.gid > state.floor AND p.incarnation = (SELECT id FROM fence)
ON CONFLICT (gid) DO NOTHING
RETURNING gid";

/// `$1` gids, `$2` this incarnation, `$3` owners, `$4` the session's mark. Returns at least one row, with the floor,
/// the fence and the owners in doubt, and a row for each gid that has a record.
const READ: &str = "\
SELECT s.floor, coalesce(current_setting('pactum.session', true) = $4, false) AS own_session,
       ARRAY(SELECT w.id FROM unnest($3::uuid[]) AS w (id) LEFT JOIN pactum.incarnations k ON k.id = w.id
             WHERE coalesce(k.doubted, s.absent_doubted)) AS doubted,
       EXISTS (SELECT FROM pactum.incarnations i WHERE i.id = $2 AND i.ended_at IS NULL) AS live,
       d.gid, d.incarnation, d.number, d.decision, d.reason_kind, d.reason_message, d.branches,
       d.details, d.format
FROM pactum.log_state s LEFT JOIN pactum.decisions d ON d.gid = ANY ($1)";

/// The writer of one lane.
#[derive(Debug)]
pub(crate) struct PostgresWriter {
    server: Arc<SharedState>,
    pub(super) session: Session,
    era: Era,
    problem: Option<WriterProblem>,
    /// A statement was not answered, so the connection must not be used again.
    spent: bool,
    /// When a forced write last succeeded.
    written: Instant,
}

/// What a writer keeps while it has no connection (`borrowing.rs`).
#[derive(Debug)]
pub(super) struct Detached {
    server: Arc<SharedState>,
    era: Era,
    written: Instant,
}

impl Detached {
    /// Goes on with a forced connection. After a new era has begun, a new writer must be opened.
    pub(super) fn attach(self, session: Session) -> Result<PostgresWriter, DecisionLogError> {
        let Self { server, era, written } = self;
        if session.era != Some(era) {
            return Err(SessionError::Outdated.into());
        }
        server.check_standbys(&session)?;
        Ok(PostgresWriter { server, session, era, problem: None, spent: false, written })
    }
}

/// The results of one round, and whether the connection is spent.
struct Answers {
    results: Vec<ProposalResult>,
    spent: bool,
}

impl PostgresWriter {
    /// Opens a connection and tries a write on it.
    pub(super) async fn open(server: Arc<SharedState>) -> Result<Self, DecisionLogError> {
        let session = server.session(Commits::Forced).await?;
        Self::on(server, session).await
    }

    /// Tries a write on a forced connection.
    pub(super) async fn on(server: Arc<SharedState>, mut session: Session) -> Result<Self, DecisionLogError> {
        server.is_pooled.store(false, Ordering::Relaxed);
        server.check_standbys(&session)?;
        server.is_short.store(false, Ordering::Relaxed);
        session.try_write().await?;
        let era = session.era.ok_or(SessionError::Outdated)?;
        Ok(Self { server, session, era, problem: None, spent: false, written: Instant::now() })
    }

    pub(super) fn is_spent(&self) -> bool {
        self.spent
    }

    /// Gives up the connection of a writer that is not spent.
    pub(super) fn detach(self) -> (Detached, Session) {
        (Detached { server: self.server, era: self.era, written: self.written }, self.session)
    }

    /// Fails if a newer era has begun, since the answers on this connection then count as lost.
    pub(super) fn still_current(&self) -> Result<(), SessionError> {
        if self.server.ledger.is_current(self.era) { Ok(()) } else { Err(SessionError::Outdated) }
    }

    /// Stores why this writer is spent.
    fn failed(&mut self, error: &SessionError) {
        if matches!(error, SessionError::Replaced) {
            self.server.is_pooled.store(true, Ordering::Relaxed);
        }
        let text = error.to_string();
        self.problem = Some(WriterProblem { text, refuses_writes: error.refuses_writes() });
    }

    /// Fails if too few standbys are configured.
    fn check_standbys(&mut self) -> Result<(), SessionError> {
        if !self.server.is_short.load(Ordering::Relaxed) {
            return Ok(());
        }
        let text = "fewer synchronous standbys are configured than log_standbys_min asks for".to_owned();
        self.problem = Some(WriterProblem { text, refuses_writes: true });
        Err(SessionError::Outdated)
    }

    /// Writes proposals, sorted by gid and without duplicate gids.
    async fn write_distinct(
        &mut self,
        incarnation: Incarnation,
        rows: &[Row<'_>],
    ) -> Result<Answers, SessionError> {
        let Some(mut won) = self.insert(incarnation, rows).await? else {
            return Ok(Answers { results: vec![ProposalResult::Won; rows.len()], spent: false });
        };
        won.sort_unstable();
        let is_won = |gid: &Gid| won.binary_search(gid.as_uuid()).is_ok();
        let gids = rows.iter().map(|(proposal, _)| proposal.record.id.gid);
        let open: Vec<Uuid> = gids.filter(|gid| !is_won(gid)).map(|gid| *gid.as_uuid()).collect();
        // If this fails, the inserted rows are durable anyway.
        let found = self.read_and_force(incarnation, &open, owners(rows)).await;
        if let Err(error) = &found {
            tracing::warn!(%error, rows = open.len(), "existing records of the decision log could not be read");
        }
        let result = |proposal: &Proposal| match &found {
            _ if is_won(&proposal.record.id.gid) => ProposalResult::Won,
            Ok(found) => found.result(proposal),
            Err(_) => ProposalResult::Unknown,
        };
        Ok(Answers {
            results: rows.iter().map(|(proposal, _)| result(proposal)).collect(),
            spent: found.is_err(),
        })
    }

    /// Inserts the rows. Returns the gids that were inserted, or `None` if all were.
    pub(super) async fn insert<C: Borrow<DecisionColumns>>(
        &mut self,
        incarnation: Incarnation,
        rows: &[(&Proposal, C)],
    ) -> Result<Option<Vec<Uuid>>, SessionError> {
        if let [(proposal, columns)] = rows
            && proposal.record.decision == Decision::Commit
        {
            return self.insert_commit(incarnation, proposal.record.id.gid, columns.borrow()).await;
        }
        let ids = || rows.iter().map(|(proposal, _)| proposal.record.id);
        let columns = || rows.iter().map(|(_, columns)| columns.borrow());
        let gids: Vec<Uuid> = ids().map(|id| *id.gid.as_uuid()).collect();
        let incarnations: Vec<Uuid> = ids().map(|id| *id.incarnation.as_uuid()).collect();
        let numbers: Vec<i64> = columns().map(|c| c.number).collect();
        let decisions: Vec<&str> = columns().map(|c| &*c.decision).collect();
        let kinds: Vec<Option<&str>> = columns().map(|c| c.reason_kind.as_deref()).collect();
        let messages: Vec<Option<&str>> = columns().map(|c| c.reason_message.as_deref()).collect();
        let branches: Vec<Option<&str>> = columns().map(|c| c.branches.as_deref()).collect();
        let details: Vec<&str> = columns().map(|c| c.details.as_str()).collect();
        let all = i64::try_from(rows.len()).unwrap_or(i64::MAX);
        let statement = sqlx::query_as::<_, (i64, Option<Vec<Uuid>>)>(INSERT)
            .bind(*incarnation.as_uuid())
            .bind(gids)
            .bind(incarnations)
            .bind(numbers)
            .bind(decisions)
            .bind(kinds)
            .bind(messages)
            .bind(branches)
            .bind(details)
            .bind(FORMAT)
            .bind(owners(rows))
            .bind(all)
            .bind(self.session.forced)
            .bind(&self.session.mark)
            // Reads to the end of the statement. The server sends the first row before the commit, and only the end of
            // the statement shows that the rows are durable (law 2).
            .fetch_all(&mut self.session.connection);
        let mut answer = watch(self.session.limit, statement).await?;
        match (answer.pop(), answer.is_empty()) {
            (Some((count, None)), true) if count == all => Ok(None),
            (Some((_, Some(won))), true) => Ok(Some(won)),
            // The count and the list contradict each other, so the result is unknown.
            (Some((_, None)) | None, true) | (_, false) => Err(SessionError::Incomplete),
        }
    }

    /// Inserts one commit. The result is that of [`insert`](Self::insert).
    async fn insert_commit(
        &mut self,
        incarnation: Incarnation,
        gid: Gid,
        columns: &DecisionColumns,
    ) -> Result<Option<Vec<Uuid>>, SessionError> {
        let statement = sqlx::query_scalar::<_, Uuid>(INSERT_COMMIT)
            .bind(*incarnation.as_uuid())
            .bind(*gid.as_uuid())
            .bind(columns.number)
            .bind(columns.branches.as_deref())
            .bind(columns.details.as_str())
            .bind(FORMAT)
            .bind(self.session.forced)
            .bind(&self.session.mark)
            // To the end of the statement, as for a batch.
            .fetch_all(&mut self.session.connection);
        match *watch(self.session.limit, statement).await? {
            [] => Ok(Some(Vec::new())),
            [inserted] if inserted == *gid.as_uuid() => Ok(None),
            _ => Err(SessionError::Incomplete),
        }
    }

    /// Reads existing records, then makes a forced write.
    async fn read_and_force(
        &mut self,
        incarnation: Incarnation,
        gids: &[Uuid],
        owners: Vec<Uuid>,
    ) -> Result<Found, DecisionLogError> {
        let statement =
            sqlx::query(READ).bind(gids).bind(*incarnation.as_uuid()).bind(owners).bind(&self.session.mark);
        let rows = self.session.rows(statement).await?;
        let Some(first) = rows.first() else {
            return Err(rows::no_state());
        };
        if !get::<bool>(first, "own_session")? {
            self.failed(&SessionError::Replaced);
            return Err(SessionError::Replaced.into());
        }
        self.session.make_known_durable().await?;
        Ok(Found {
            floor: first.gid("floor")?,
            live: get(first, "live")?,
            doubted: get::<Vec<Uuid>>(first, "doubted")?.into_iter().map(Incarnation::from_uuid).collect(),
            records: row::records(&rows)?,
        })
    }
}

/// A proposal with its columns.
type Row<'a> = (&'a Proposal, DecisionColumns);

/// The owners of the transactions to abort, without duplicates.
fn owners<C>(rows: &[(&Proposal, C)]) -> Vec<Uuid> {
    let aborts = rows.iter().filter(|(proposal, _)| proposal.record.decision == Decision::Abort);
    let owners: BTreeSet<Uuid> =
        aborts.map(|(proposal, _)| *proposal.record.id.incarnation.as_uuid()).collect();
    owners.into_iter().collect()
}

/// What the ledger needs to know about an answered batch.
pub(super) fn written(rows: &[Row<'_>], results: &[ProposalResult]) -> Written {
    let mut written = Written::default();
    for ((proposal, _), result) in rows.iter().zip(results) {
        let gid = proposal.record.id.gid;
        match result {
            ProposalResult::Won => written.won = Some(gid),
            ProposalResult::Lost(_) => written.found.push(gid),
            ProposalResult::Unknown if proposal.record.decision == Decision::Commit => {
                written.unknown.push(gid);
            }
            // An unanswered abort was not reported. If it is lost, its owner is ended.
            ProposalResult::Unknown
            | ProposalResult::Fenced
            | ProposalResult::Forgotten
            | ProposalResult::Doubted => {}
        }
        // `Doubted` does not tell the result of an earlier attempt.
        if !matches!(result, ProposalResult::Unknown | ProposalResult::Doubted) {
            written.settled.push(gid);
        }
    }
    written
}

#[async_trait]
impl DecisionWriter for PostgresWriter {
    async fn write(&mut self, incarnation: Incarnation, proposals: &[Proposal]) -> Vec<ProposalResult> {
        let mut results = vec![ProposalResult::Unknown; proposals.len()];
        if self.spent {
            return results;
        }
        // Set while statements run, so that a cancelled write leaves the writer spent.
        self.spent = true;
        if self.check_standbys().is_err() {
            return results;
        }
        for round in rounds(incarnation, proposals) {
            let (places, rows): (Vec<usize>, Vec<Row<'_>>) = round.into_iter().unzip();
            let commits = rows.iter().filter(|(proposal, _)| proposal.record.decision == Decision::Commit);
            let commits = commits.map(|(proposal, _)| proposal.record.id.gid).collect();
            let Some(ticket) = self.server.ledger.begin(self.era, commits) else {
                self.failed(&SessionError::Outdated);
                return results;
            };
            let answers = match self.write_distinct(incarnation, &rows).await {
                Ok(answers) => answers,
                Err(error) => {
                    let count = rows.len();
                    tracing::warn!(%error, rows = count, "the decision log's answer to a batch is unknown");
                    self.failed(&error);
                    Answers { results: vec![ProposalResult::Unknown; count], spent: true }
                }
            };
            if !self.server.ledger.end(ticket, written(&rows, &answers.results)) {
                tracing::warn!(
                    "the log was replaced before this answer arrived, so the answer counts as lost"
                );
                self.failed(&SessionError::Outdated);
                return results;
            }
            for (place, result) in places.into_iter().zip(answers.results) {
                results[place] = result;
            }
            if answers.spent {
                return results;
            }
        }
        (self.spent, self.written) = (false, Instant::now());
        results
    }

    async fn check(&mut self) -> Result<(), DecisionLogError> {
        // Set while statements run, as in `write`.
        let was_spent = std::mem::replace(&mut self.spent, true);
        let is_current = self.server.ledger.is_current(self.era);
        let is_due = self.written.elapsed() >= TRY_WRITE_PERIOD.get();
        let checked = match self.check_standbys() {
            Ok(()) if is_current && is_due => self.session.try_write().await,
            Ok(()) if is_current => self.session.execute(sql::CHECK).await,
            Ok(()) => Err(SessionError::Outdated),
            Err(short) => Err(short),
        };
        if let Err(error) = checked {
            if self.problem.is_none() {
                self.failed(&error);
            }
            return Err(error.into());
        }
        if is_due {
            self.written = Instant::now();
        }
        self.spent = was_spent;
        Ok(())
    }

    fn problem(&self) -> Option<WriterProblem> {
        self.problem.clone()
    }
}
