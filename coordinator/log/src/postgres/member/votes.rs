//! The statements of a server that is one of several (`majority.rs`). A row is a vote here.
//!
//! They lock the same rows as a batch of decisions, in the same order, for the same reasons (`writer.rs`): so raising the
//! floor and putting an owner in doubt wait for them, and they see it if they waited.

use std::collections::BTreeMap;

use pactum_core::id::{Gid, Incarnation, TransactionId};
use pactum_core::majority::Answer;
use sqlx::postgres::PgRow;
use uuid::Uuid;

use super::healing::identity;
use crate::codec::{self, DecisionColumns, FORMAT};
use crate::postgres::connections::answer::SessionError;
use crate::postgres::connections::locks::Exclusive;
use crate::postgres::connections::session::Session;
use crate::postgres::rows::get;
use crate::postgres::writer::PostgresWriter;
use crate::row::Row;
use crate::{DecisionLogError, Proposal};

/// What one server says about a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Vote {
    pub(crate) answer: Answer<Proposal>,
    /// Whether it did what it was asked to: insert, promise or accept.
    pub(crate) done: bool,
    /// The highest ballot that it has promised.
    pub(crate) promised: u64,
    /// Whether it accepts commits of this owner.
    pub(crate) live: bool,
    /// If it has promised something.
    pub(crate) promiser: Option<Promiser>,
}

/// A server that has promised something.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Promiser {
    pub(crate) identity: String,
    /// The servers that it votes with on this owner; empty if with any.
    pub(crate) voters: Vec<String>,
}

/// What servers are asked to accept.
#[derive(Clone, Debug)]
pub(crate) struct Chosen {
    pub(crate) proposal: Proposal,
    pub(crate) ballot: u64,
    /// The servers that have promised the ballot, separated by blanks. A server that has bound its vote must know them.
    pub(crate) promisers: String,
}

impl Vote {
    /// That of an empty database.
    pub(crate) const NONE: Self = Self {
        answer: Answer { holds: None, votes: false, forgotten: false },
        done: false,
        promised: 0,
        live: false,
        promiser: None,
    };

    /// That of a server which has just inserted its owner's commit.
    pub(crate) fn inserted(commit: &Proposal) -> Self {
        let answer = Answer { holds: Some((0, commit.clone())), ..Answer::NOTHING };
        Self { answer, done: true, promised: 0, live: true, promiser: None }
    }

    /// The answer without a record below the floor, which may be deleted at any time.
    pub(crate) fn above_floor(&self) -> Answer<Proposal> {
        let mut answer = self.answer.clone();
        answer.holds = answer.holds.filter(|_| !answer.forgotten);
        answer
    }
}

/// The votes in the order asked. `None` if a record cannot be read, which is logged (B10).
pub(crate) type Votes = Vec<Option<Vote>>;

/// Whether a server votes on the transactions of an owner: the owner's start has reached it, and it did not go back in time
/// since. `absent_doubted` is always set here. `$1` and `$2` name the owner's row and the log's.
macro_rules! votes {
    ($owner:literal, $state:literal) => {
        concat!("NOT coalesce(", $owner, ".doubted, ", $state, ".absent_doubted)")
    };
}

macro_rules! record {
    () => {
        "d.gid, d.incarnation, d.number, d.decision, d.reason_kind, d.reason_message, d.branches, d.details, d.format,
       coalesce(d.ballot, 0) AS ballot, coalesce(d.promised, 0) AS promised"
    };
}

/// `$1` gids, `$2` their owners, `$3` the session's mark. If an owner is not known (NULL), every server counts as voting. A
/// missing record then proves even less than usual. One row for each gid, in the
/// same order.
const READ: &str = concat!(
    "SELECT coalesce(current_setting('pactum.session', true) = $3, false) AS own_session,
       w.gid <= s.floor AS forgotten, w.owner IS NULL OR ",
    votes!("i", "s"),
    " AS votes,
       i.id IS NOT NULL AND i.ended_at IS NULL AS live, ",
    record!(),
    "
FROM unnest($1::uuid[], $2::uuid[]) WITH ORDINALITY AS w (gid, owner, place)
CROSS JOIN pactum.log_state s
LEFT JOIN pactum.incarnations i ON i.id = w.owner
LEFT JOIN LATERAL (SELECT * FROM pactum.decisions r WHERE r.gid = w.gid OFFSET 0) d ON true
ORDER BY w.place"
);

/// The rows that both statements lock. `$1` gids, `$2` their owners, `$3` the owners without duplicates, `$4` the value
/// for `synchronous_commit`, `$5` the session's mark, `$6` ballots.
macro_rules! locks {
    () => {
        concat!(
            "WITH owners AS MATERIALIZED (
    SELECT id, doubted, ended_at, voters FROM pactum.incarnations WHERE id = ANY ($3::uuid[]) ORDER BY id FOR SHARE
), state AS MATERIALIZED (
    SELECT floor, absent_doubted, ",
            identity!(),
            " AS identity, set_config('synchronous_commit', $4, true),
           set_config('client_min_messages', 'notice', true)
    FROM pactum.log_state s WHERE current_setting('pactum.session', true) = $5 FOR SHARE
)"
        )
    };
}

/// Promises to accept nothing below a ballot. Returns what was accepted before, for each gid that was promised.
const PROMISE: &str = concat!(
    locks!(),
    "
INSERT INTO pactum.decisions AS d (gid, incarnation, number, decision, reason_kind, reason_message, promised)
SELECT p.gid, p.owner, 0, 'abort', 'promise', '', p.ballot
FROM state CROSS JOIN unnest($1::uuid[], $2::uuid[], $6::int8[]) AS p (gid, owner, ballot)
LEFT JOIN owners o ON o.id = p.owner
WHERE p.gid > state.floor AND ",
    votes!("o", "state"),
    "
ORDER BY p.gid
ON CONFLICT (gid) DO UPDATE SET promised = excluded.promised WHERE coalesce(d.promised, 0) < excluded.promised
RETURNING ",
    record!(),
    ", (SELECT identity FROM state) AS identity,
       coalesce((SELECT o.voters FROM owners o WHERE o.id = d.incarnation), '{}') AS voters"
);

/// `$7` to `$12` the columns, `$13` the format, `$14` who has promised. Accepts a record, unless a higher ballot was
/// promised. An accepted commit of an owner that has ended is listed as a straggler, so that a recovery finds it even below
/// the finish mark. A living owner finishes it by itself.
const ACCEPT: &str = concat!(
    locks!(),
    ", accepted AS (
INSERT INTO pactum.decisions AS d (gid, incarnation, number, decision, reason_kind, reason_message, branches, details,
                                   format, ballot, promised)
SELECT p.gid, p.owner, p.number, p.decision, p.kind, p.message, p.branches, p.details, $13::int2, p.ballot, p.ballot
FROM state CROSS JOIN unnest($1::uuid[], $2::uuid[], $6::int8[], $7::int8[], $8::text[], $9::text[], $10::text[],
                             $11::text[], $12::text[], $14::text[])
    AS p (gid, owner, ballot, number, decision, kind, message, branches, details, promisers)
LEFT JOIN owners o ON o.id = p.owner
WHERE p.gid > state.floor AND ",
    votes!("o", "state"),
    "
  AND (coalesce(cardinality(o.voters), 0) = 0 OR string_to_array(p.promisers, ' ') <@ o.voters)
ORDER BY p.gid
ON CONFLICT (gid) DO UPDATE SET incarnation = excluded.incarnation, number = excluded.number,
    decision = excluded.decision, reason_kind = excluded.reason_kind, reason_message = excluded.reason_message,
    branches = excluded.branches, details = excluded.details, format = excluded.format, ballot = excluded.ballot,
    promised = excluded.promised
    WHERE coalesce(d.promised, 0) <= excluded.promised
RETURNING d.gid, d.incarnation, d.number
), listed AS (
INSERT INTO pactum.stragglers (gid, incarnation)
SELECT a.gid, a.incarnation FROM accepted a JOIN owners o ON o.id = a.incarnation
WHERE a.number > 0 AND o.ended_at IS NOT NULL ON CONFLICT (gid) DO NOTHING
)
SELECT gid FROM accepted"
);

/// `$1` incarnation. Where its start is missing it gets a row, which never becomes live.
const END: &str = "\
INSERT INTO pactum.incarnations AS i (id, address, ended_at, doubted)
SELECT $1, '', now(), s.absent_doubted FROM pactum.log_state s
ON CONFLICT (id) DO UPDATE SET ended_at = coalesce(i.ended_at, excluded.ended_at)";

/// A transaction and, if known, its owner.
pub(crate) type Asked = (Gid, Option<Incarnation>);

impl Session {
    /// What this server holds. Durable on return.
    pub(crate) async fn votes(&mut self, asked: &[Asked]) -> Result<Votes, DecisionLogError> {
        let gids: Vec<Uuid> = asked.iter().map(|(gid, _)| *gid.as_uuid()).collect();
        let owners: Vec<Option<Uuid>> =
            asked.iter().map(|(_, owner)| owner.map(|owner| *owner.as_uuid())).collect();
        let found = self.rows(sqlx::query(READ).bind(gids).bind(owners).bind(&self.mark)).await?;
        if found.len() != asked.len() {
            return Err(SessionError::Incomplete.into());
        }
        for row in &found {
            if !get::<bool>(row, "own_session")? {
                return Err(SessionError::Replaced.into());
            }
        }
        let votes = found.iter().map(vote).collect::<Result<Votes, _>>()?;
        if votes.iter().any(|vote| !matches!(vote, Some(Vote { answer: Answer { holds: None, .. }, .. }))) {
            self.make_known_durable().await?;
        }
        Ok(votes)
    }

    /// Promises a ballot for each transaction. The gids are distinct.
    pub(crate) async fn promise(
        &mut self,
        asked: &[(TransactionId, u64)],
    ) -> Result<Votes, DecisionLogError> {
        let ids = || asked.iter().map(|(id, _)| *id);
        let statement = sqlx::query(PROMISE)
            .bind(ids().map(|id| *id.gid.as_uuid()).collect::<Vec<Uuid>>())
            .bind(ids().map(|id| *id.incarnation.as_uuid()).collect::<Vec<Uuid>>())
            .bind(distinct(ids()))
            .bind(self.forced)
            .bind(&self.mark)
            .bind(asked.iter().map(|(_, ballot)| ballot.cast_signed()).collect::<Vec<i64>>());
        let promised = self.rows(statement).await?;
        let mut done = BTreeMap::new();
        for row in &promised {
            done.insert(get::<Uuid>(row, "gid")?, row);
        }
        self.with_refusals(ids(), |id| {
            let Some(row) = done.get(id.gid.as_uuid()) else { return Ok(None) };
            let Some(holds) = holds(row)? else { return Ok(Some(None)) };
            let answer = Answer { holds, ..Answer::NOTHING };
            let promised = get::<i64>(row, "promised")?.unsigned_abs();
            let by = Promiser { identity: get(row, "identity")?, voters: get(row, "voters")? };
            Ok(Some(Some(Vote { answer, done: true, promised, live: false, promiser: Some(by) })))
        })
        .await
    }

    /// Accepts a record for each transaction at its ballot. The gids are distinct.
    pub(crate) async fn accept(&mut self, records: &[Chosen]) -> Result<Votes, DecisionLogError> {
        let ids = || records.iter().map(|chosen| chosen.proposal.record.id);
        let broken = |problem: &str| DecisionLogError::Database(problem.into());
        let columns =
            records.iter().map(|chosen| DecisionColumns::of(&chosen.proposal)).collect::<Result<Vec<_>, _>>();
        let columns = columns.map_err(broken)?;
        let texts = |of: fn(&DecisionColumns) -> Option<&str>| -> Vec<Option<&str>> {
            columns.iter().map(of).collect()
        };
        let statement = sqlx::query(ACCEPT)
            .bind(ids().map(|id| *id.gid.as_uuid()).collect::<Vec<Uuid>>())
            .bind(ids().map(|id| *id.incarnation.as_uuid()).collect::<Vec<Uuid>>())
            .bind(distinct(ids()))
            .bind(self.forced)
            .bind(&self.mark)
            .bind(records.iter().map(|chosen| chosen.ballot.cast_signed()).collect::<Vec<i64>>())
            .bind(columns.iter().map(|c| c.number).collect::<Vec<i64>>())
            .bind(texts(|c| Some(&c.decision)))
            .bind(texts(|c| c.reason_kind.as_deref()))
            .bind(texts(|c| c.reason_message.as_deref()))
            .bind(texts(|c| c.branches.as_deref()))
            .bind(texts(|c| Some(&c.details)))
            .bind(FORMAT)
            .bind(records.iter().map(|chosen| &*chosen.promisers).collect::<Vec<&str>>());
        let mut accepted = self.values::<Uuid>(statement).await?;
        accepted.sort_unstable();
        let done: BTreeMap<_, _> =
            records.iter().map(|chosen| (chosen.proposal.record.id.gid, chosen)).collect();
        self.with_refusals(ids(), |id| {
            let Some(Chosen { proposal, ballot, .. }) =
                done.get(&id.gid).filter(|_| accepted.binary_search(id.gid.as_uuid()).is_ok())
            else {
                return Ok(None);
            };
            let answer = Answer { holds: Some((*ballot, proposal.clone())), ..Answer::NOTHING };
            Ok(Some(Some(Vote { answer, done: true, promised: *ballot, live: false, promiser: None })))
        })
        .await
    }

    /// Adds what the server holds of the transactions for which it did not do what it was asked to.
    async fn with_refusals(
        &mut self,
        ids: impl Iterator<Item = TransactionId> + Clone,
        done: impl Fn(TransactionId) -> Result<Option<Option<Vote>>, DecisionLogError>,
    ) -> Result<Votes, DecisionLogError> {
        let votes = ids.clone().map(&done).collect::<Result<Vec<_>, _>>()?;
        let refused = ids.zip(&votes).filter(|(_, vote)| vote.is_none());
        let refused: Vec<Asked> = refused.map(|(id, _)| (id.gid, Some(id.incarnation))).collect();
        if refused.is_empty() {
            return Ok(votes.into_iter().flatten().collect());
        }
        let mut refused = self.votes(&refused).await?.into_iter();
        Ok(votes.into_iter().map(|vote| vote.or_else(|| refused.next()).flatten()).collect())
    }

    /// Ends an incarnation, even if its start has not reached this server.
    pub(crate) async fn end_for_ever(&mut self, incarnation: Incarnation) -> Result<(), DecisionLogError> {
        self.begin_exclusive(Exclusive::Incarnations).await?;
        self.run(sqlx::query(END).bind(*incarnation.as_uuid())).await?;
        Ok(self.execute("COMMIT").await?)
    }
}

/// What a server holds after commits were sent to it.
#[derive(Debug)]
pub(crate) enum Inserted {
    /// It has inserted all of them.
    All,
    Part(Votes),
}

impl PostgresWriter {
    /// Inserts commits of `incarnation` at ballot 0. They are valid, and sorted by their distinct gids.
    ///
    /// # Errors
    /// The answer was lost. The writer must not be used again.
    pub(crate) async fn vote(
        &mut self,
        incarnation: Incarnation,
        commits: &[(Proposal, DecisionColumns)],
    ) -> Result<Inserted, DecisionLogError> {
        let rows: Vec<_> = commits.iter().map(|(proposal, columns)| (proposal, columns)).collect();
        let Some(mut won) = self.insert(incarnation, &rows).await? else {
            self.still_current()?;
            return Ok(Inserted::All);
        };
        won.sort_unstable();
        let is_won = |gid: Gid| won.binary_search(gid.as_uuid()).is_ok();
        let gids = commits.iter().map(|(proposal, _)| proposal.record.id.gid);
        let others: Vec<Asked> =
            gids.filter(|gid| !is_won(*gid)).map(|gid| (gid, Some(incarnation))).collect();
        let mut others = self.session.votes(&others).await?.into_iter();
        self.still_current()?;
        let vote = |(proposal, _): &(Proposal, DecisionColumns)| {
            if is_won(proposal.record.id.gid) {
                Some(Vote::inserted(proposal))
            } else {
                others.next().flatten()
            }
        };
        Ok(Inserted::Part(commits.iter().map(vote).collect()))
    }
}

fn distinct(ids: impl Iterator<Item = TransactionId>) -> Vec<Uuid> {
    let mut owners: Vec<Uuid> = ids.map(|id| *id.incarnation.as_uuid()).collect();
    owners.sort_unstable();
    owners.dedup();
    owners
}

/// A row of [`READ`]. `None` if its record cannot be read.
fn vote(row: &PgRow) -> Result<Option<Vote>, DecisionLogError> {
    let Some(holds) = holds(row)? else { return Ok(None) };
    let answer = Answer { holds, votes: get(row, "votes")?, forgotten: get(row, "forgotten")? };
    let promised = get::<i64>(row, "promised")?.unsigned_abs();
    Ok(Some(Vote { answer, done: false, promised, live: get(row, "live")?, promiser: None }))
}

/// The ballot and the record of a row, if it has one. The outer `None` stands for a record that cannot be read.
#[expect(clippy::option_option, reason = "a record that cannot be read is not a missing one")]
fn holds(row: &PgRow) -> Result<Option<Option<(u64, Proposal)>>, DecisionLogError> {
    let Some(gid) = row.optional("gid", Row::gid)? else { return Ok(Some(None)) };
    if get::<Option<String>>(row, "reason_kind")?.as_deref() == Some("promise") {
        return Ok(Some(None));
    }
    let Some(record) = codec::or_unknown(gid, row.decision()) else { return Ok(None) };
    let number = get::<i64>(row, "number")?.unsigned_abs();
    Ok(Some(Some((get::<i64>(row, "ballot")?.unsigned_abs(), Proposal { record, number }))))
}
