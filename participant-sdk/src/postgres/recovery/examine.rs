//! What operators see of branches: which are prepared and for how long, their locks, the sessions that they
//! block, and how the others ended.
//!
//! The queries run on their own connections, and the server cancels them after two seconds, so that they
//! never delay the end of a branch. They only read, and never return the text of a query. If the role may not
//! see something, a note says so.
//!
//! A prepared transaction has no session. Its locks are found by the lock on its own xid, which belongs to
//! the same virtual transaction.

use std::collections::HashMap;
use std::time::Duration;

use pactum_core::id::PreparedName;
use pactum_core::vote::Evidence;
use sqlx::postgres::PgRow;
use sqlx::{PgConnection, Row as _};

use super::evidence;
use super::listing;
use crate::participant::examine::{
    BLOCKED_SESSIONS_MAX, BlockedSession, BranchFinding, BranchPresence, BranchQuestion, OTHER_CLUSTERS_MAX,
    OtherCluster, PreparedFindings,
};
use crate::participant::hook_error::HookError;
use crate::postgres::branch::finish::{self, ObservedOutcome};
use crate::postgres::branch::marker;
use crate::postgres::sessions::connections::Control;
use crate::postgres::sessions::sql::{Sql, code, conflicts, is_lost};
use crate::postgres::state::PostgresDatabase;
use crate::sql::ending::EvidenceOutcome;
use crate::sql::errors::describe;
use crate::sql::limits::bounded;
use crate::sql::lock_waits::SessionName;

/// The most waiting sessions that one question reads, for all its branches together.
const WAITING_MAX: i64 = 4096;

/// Reads the prepared transactions.
const PREPARED: &str = "SELECT gid, transaction::text, (SELECT pg_snapshot_xmax(pg_current_snapshot())::text), \
        (SELECT system_identifier::text FROM pg_control_system()), \
        substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8), \
        pg_current_wal_flush_lsn()::text, \
        greatest(extract(epoch FROM clock_timestamp() - prepared), 0)::float8, \
        age(transaction)::int8 \
   FROM pg_catalog.pg_prepared_xacts \
  WHERE database = current_database() AND ";

/// Whether this statement's snapshot takes a prepared transaction for running. The server lists one for a moment after its rows
/// have become visible, and a program that catches up would then stop waiting too soon.
const IS_HIDDEN: &str = "(age(transaction) <= (SELECT age(pg_snapshot_xmax(pg_current_snapshot())::xid)) \
    OR transaction IN (SELECT running::xid FROM pg_snapshot_xip(pg_current_snapshot()) AS running))";

/// Counts the prepared transactions of other clusters than the one with the prefix `$2`. Considers only names that
/// Pactum writes.
const OTHERS: &str = "SELECT split_part(gid, ':', 2), count(*), \
        max(greatest(extract(epoch FROM clock_timestamp() - prepared), 0))::float8 AS oldest \
   FROM pg_catalog.pg_prepared_xacts \
  WHERE database = current_database() AND starts_with(gid, $1) AND NOT starts_with(gid, $2) \
    AND gid ~ '^[^:]+:[^:]+:[0-9a-f]{32}:[0-9a-f]{32}:[0-9a-f]{16}$' \
  GROUP BY 1 ORDER BY oldest DESC LIMIT $3";

/// The locks of the prepared transactions, and those that sessions wait for.
const HELD: &str = concat!(
    "WITH ",
    pactum_guards::prepared_locks!(),
    ", waits AS MATERIALIZED (SELECT * FROM locks WHERE NOT granted AND pid IS NOT NULL) "
);

/// Names the tables among some locks that were changed, or have locked rows. Reading the catalog waits for none of them.
macro_rules! tables {
    () => {
        "string_agg(DISTINCT (SELECT oid::regclass::text FROM pg_catalog.pg_class \
             WHERE oid = relation AND relkind IN ('r', 'p', 'm') AND mode NOT IN ('AccessShareLock', 'SIReadLock')), ', ')"
    };
}

/// Counts the locks of each, and names its tables.
const COUNTED: &str =
    concat!("SELECT xid, count(*), ", tables!(), " FROM held WHERE mode <> 'SIReadLock' GROUP BY xid");

/// The note about an open branch, whose session has the name `$1`.
const OPEN: &str = concat!(
    "SELECT concat('pid ', pid, ' of ', usename, '; tables: ' || ",
    tables!(),
    ") FROM pg_catalog.pg_stat_activity JOIN pg_catalog.pg_locks USING (pid) \
     WHERE datname = current_database() AND granted AND ",
    pactum_guards::is_session_of!("$1"),
    " GROUP BY pid, usename"
);

/// The locks of a prepared branch.
struct PreparedLocks {
    count: u32,
    tables: Option<String>,
}

/// Sessions that wait for one of these locks: for the same object, in a conflicting mode.
const WAITING: &str = concat!(
    "SELECT held.xid, waits.pid, max(activity.usename::text), max(activity.application_name), \
        max(greatest(extract(epoch FROM clock_timestamp() - waits.waitstart), 0))::float8 AS seconds \
   FROM held JOIN waits \
     ON held.mode <> 'SIReadLock' AND waits.locktype = held.locktype \
    AND (waits.database, waits.relation, waits.page, waits.tuple, waits.transactionid, waits.classid, waits.objid, waits.objsubid) \
        IS NOT DISTINCT FROM \
        (held.database, held.relation, held.page, held.tuple, held.transactionid, held.classid, held.objid, held.objsubid) \
    AND ",
    conflicts!(),
    "
   LEFT JOIN pg_catalog.pg_stat_activity AS activity ON activity.pid = waits.pid \
  GROUP BY held.xid, waits.pid \
  ORDER BY seconds DESC NULLS LAST LIMIT $2"
);

/// The hook `examine`.
pub(crate) async fn these(
    inner: &PostgresDatabase,
    questions: &[BranchQuestion],
) -> Result<Vec<BranchFinding>, HookError> {
    let mut control = inner.monitoring().acquire().await?;
    let look = async {
        let session = control.session();
        let names: Vec<String> = questions.iter().map(|question| question.name.to_string()).collect();
        let sql = Sql::default().text(PREPARED).text("gid = ANY($1) AND ").text(IS_HIDDEN);
        let rows = sqlx::query(sql.trusted()).bind(names).fetch_all(&mut *session).await?;
        let prepared = held(session, &rows).await?;
        let mut found = findings(session, prepared).await?;
        for question in questions {
            match found.iter_mut().find(|finding| finding.name == question.name) {
                Some(prepared) => mind_other(inner, session, question, prepared).await?,
                None => found.push(gone(inner, session, question).await?),
            }
        }
        Ok(found)
    };
    let found = bounded(look).await;
    conclude(&mut control, found)
}

/// The hook `examine_all`: one cluster's prepared branches, and how many the other clusters have.
pub(crate) async fn all(
    inner: &PostgresDatabase,
    prefix: &str,
    limit: usize,
) -> Result<PreparedFindings, HookError> {
    let mut control = inner.monitoring().acquire_unless_down().await?;
    let look = async {
        let session = control.session();
        let sql = Sql::default().text(PREPARED).text("starts_with(gid, $1) ORDER BY prepared, gid LIMIT $2");
        let one_more = i64::try_from(limit).unwrap_or(i64::MAX).saturating_add(1);
        let rows = sqlx::query(sql.trusted()).bind(prefix).bind(one_more).fetch_all(&mut *session).await?;
        let more = rows.len() > limit;
        let mut prepared = held(session, &rows).await?;
        prepared.truncate(limit);
        let mut found = PreparedFindings::first(limit, findings(session, prepared).await?);
        found.more = more;
        found.others = others(session, prefix).await?;
        if limit > 0 {
            found.problems =
                crate::postgres::sessions::problems::find(&inner.name, &inner.own.connect_options(), session)
                    .await?;
        }
        Ok(found)
    };
    let found = bounded(look).await;
    conclude(&mut control, found)
}

async fn others(session: &mut PgConnection, prefix: &str) -> Result<Vec<OtherCluster>, sqlx::Error> {
    let most = i64::try_from(OTHER_CLUSTERS_MAX).unwrap_or(i64::MAX);
    let query = sqlx::query(OTHERS).bind(PreparedName::PREFIX).bind(prefix).bind(most);
    let mut others = Vec::new();
    for row in query.fetch_all(session).await? {
        // A name that Pactum did not write may contain anything.
        if let Ok(cluster) = row.try_get::<String, _>(0)?.parse() {
            let count = u64::try_from(row.try_get::<i64, _>(1)?).unwrap_or(0);
            others.push(OtherCluster::new(cluster, count, seconds(row.try_get(2)?)));
        }
    }
    Ok(others)
}

fn conclude<T>(control: &mut Control, found: Result<T, sqlx::Error>) -> Result<T, HookError> {
    control.conclude(found, "looking at branches for an operator").map_err(HookError::from)
}

/// A prepared branch.
struct PreparedRow {
    name: PreparedName,
    xid: u64,
    evidence: Evidence,
    prepared_for: Duration,
    pinned: u64,
}

impl PreparedRow {
    /// The lower half of the xid, as lock tables show it.
    fn low_xid(&self) -> String {
        (self.xid & 0xffff_ffff).to_string()
    }
}

/// Reads the prepared branches in the order of the rows. Leaves out those that have ended meanwhile.
async fn held(session: &mut PgConnection, rows: &[PgRow]) -> Result<Vec<PreparedRow>, sqlx::Error> {
    let mut all = Vec::with_capacity(rows.len());
    for (branch, xid, row) in listing::read_prepared(session, rows).await? {
        all.push(PreparedRow {
            name: branch.name,
            xid,
            evidence: branch.evidence,
            prepared_for: seconds(row.try_get(6)?),
            // Negative only if the server believes that the xid is in the future.
            pinned: u64::try_from(row.try_get::<i64, _>(7)?).unwrap_or(0),
        });
    }
    Ok(all)
}

/// The prepared branches with their locks.
async fn findings(
    session: &mut PgConnection,
    prepared: Vec<PreparedRow>,
) -> Result<Vec<BranchFinding>, sqlx::Error> {
    if prepared.is_empty() {
        return Ok(Vec::new());
    }
    let xids: Vec<String> = prepared.iter().map(PreparedRow::low_xid).collect();
    let counted = seen(counted(session, &xids).await)?;
    let waiting = seen(waiting(session, &xids).await)?;
    let finding = |held: PreparedRow| {
        let xid = held.low_xid();
        let mut finding = BranchFinding::prepared(held.name, held.evidence);
        finding.prepared_for = Some(held.prepared_for);
        finding.pinned_transactions = held.pinned;
        match &counted {
            Ok(counted) => finding.locks = counted.get(&xid).map_or(0, |locks| locks.count),
            Err(why) => finding = finding.with_note(format!("its locks could not be counted: {why}")),
        }
        match &waiting {
            Ok(waiting) => finding.blocked = waiting.get(&xid).cloned().unwrap_or_default(),
            Err(why) => {
                finding = finding
                    .with_note(format!("the sessions that wait for its locks could not be read: {why}"));
            }
        }
        match counted.as_ref().ok().and_then(|counted| counted.get(&xid)?.tables.as_ref()) {
            Some(tables) => finding.with_note(format!("tables: {tables}")),
            None => finding,
        }
    };
    Ok(prepared.into_iter().map(finding).collect())
}

/// Turns a missing right or a timeout into a note, so that the other facts are still reported.
fn seen<T>(read: Result<T, sqlx::Error>) -> Result<Result<T, String>, sqlx::Error> {
    match read {
        Ok(read) => Ok(Ok(read)),
        Err(error) if is_lost(&error) => Err(error),
        Err(error) => {
            let hint = match code(&error).as_deref() {
                Some("42501") => {
                    "; grant pg_read_all_stats, or SELECT on pg_locks and pg_stat_activity, to its role"
                }
                _ => "",
            };
            Ok(Err(format!("{}{hint}", describe(&error))))
        }
    }
}

async fn counted(
    session: &mut PgConnection,
    xids: &[String],
) -> Result<HashMap<String, PreparedLocks>, sqlx::Error> {
    let sql = Sql::default().text(HELD).text(COUNTED);
    let rows = sqlx::query(sql.trusted()).bind(xids).fetch_all(session).await?;
    let count = |row: &PgRow| {
        let count: i64 = row.try_get(1)?;
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        Ok((row.try_get(0)?, PreparedLocks { count, tables: row.try_get(2)? }))
    };
    rows.iter().map(count).collect()
}

async fn waiting(
    session: &mut PgConnection,
    xids: &[String],
) -> Result<HashMap<String, Vec<BlockedSession>>, sqlx::Error> {
    let sql = Sql::default().text(HELD).text(WAITING);
    let rows = sqlx::query(sql.trusted()).bind(xids).bind(WAITING_MAX).fetch_all(session).await?;
    let mut waiting: HashMap<String, Vec<BlockedSession>> = HashMap::new();
    for row in rows {
        let of = waiting.entry(row.try_get(0)?).or_default();
        if of.len() == BLOCKED_SESSIONS_MAX {
            continue;
        }
        let text = |column| row.try_get::<Option<String>, _>(column).map(Option::unwrap_or_default);
        // Null in the first moment of a wait.
        let waits = row.try_get::<Option<f64>, _>(4)?.unwrap_or(0.0);
        of.push(BlockedSession::new(row.try_get(1)?, text(2)?, text(3)?, seconds(waits)));
    }
    Ok(waiting)
}

fn seconds(seconds: f64) -> Duration {
    Duration::try_from_secs_f64(seconds).unwrap_or_default()
}

/// Adds a note if another execution is prepared than was asked about, and says how that one ended.
async fn mind_other(
    inner: &PostgresDatabase,
    session: &mut PgConnection,
    question: &BranchQuestion,
    prepared: &mut BranchFinding,
) -> Result<(), sqlx::Error> {
    let (Some(asked), Some(found)) = (&question.evidence, &prepared.evidence) else { return Ok(()) };
    if asked.same_execution(found) {
        return Ok(());
    }
    let of_asked = by_evidence(inner, session, question, asked).await?;
    let became = match of_asked.presence {
        BranchPresence::Committed => "was committed",
        BranchPresence::Aborted => "was rolled back",
        BranchPresence::Open | BranchPresence::Prepared | BranchPresence::Unknown => "has an unknown outcome",
    };
    let note = format!(
        "another execution ({}) is prepared, not the one that voted ({}), which {became}",
        found.execution, asked.execution
    );
    // It comes first, since a long list of tables is cut.
    let rest = std::mem::replace(&mut prepared.note, note);
    if !rest.is_empty() {
        *prepared = prepared.clone().with_note(rest);
    }
    Ok(())
}

/// How a branch that is not prepared has ended.
async fn gone(
    inner: &PostgresDatabase,
    session: &mut PgConnection,
    question: &BranchQuestion,
) -> Result<BranchFinding, sqlx::Error> {
    let found = |presence| BranchFinding::new(question.name.clone(), presence);
    if inner.begun.contains(question.name.id, question.name.branch) || inner.early.contains(&question.name) {
        let query = sqlx::query_scalar::<_, String>(OPEN).bind(SessionName::new(&question.name).to_string());
        let note = seen(query.fetch_optional(session).await)?.ok().flatten();
        return Ok(found(BranchPresence::Open).with_note(note.unwrap_or_default()));
    }
    if let Some(evidence) = &question.evidence {
        return by_evidence(inner, session, question, evidence).await;
    }
    let unknown = found(BranchPresence::Unknown);
    if question.marker || inner.keeps_witness() {
        return Ok(match seen(marker::stands(session, &question.name).await)? {
            Ok(Some(true)) => found(BranchPresence::Committed).with_note("its marker row says so"),
            // Only branches with a marker can have a row that says *aborted*.
            Ok(Some(false)) => found(BranchPresence::Aborted).with_note("its marker row says so"),
            Ok(None) => unknown.with_note("it is not prepared, and has no marker row"),
            Err(why) => unknown.with_note(format!("its marker row could not be read: {why}")),
        });
    }
    Ok(unknown.with_note(
        "it is not prepared, and without the evidence of its vote its outcome cannot be found out",
    ))
}

/// How an execution that is not prepared has ended, if its xid proves anything.
async fn by_evidence(
    inner: &PostgresDatabase,
    session: &mut PgConnection,
    question: &BranchQuestion,
    evidence: &Evidence,
) -> Result<BranchFinding, sqlx::Error> {
    let found = |presence| BranchFinding::new(question.name.clone(), presence);
    let unknown = found(BranchPresence::Unknown);
    let Some((xid, anchor)) = evidence::read(evidence) else {
        return Ok(unknown.with_note("its evidence was not written by this version for PostgreSQL"));
    };
    let execution_outcome =
        match seen(finish::read_outcome(inner, session, &question.name, xid, &anchor).await)? {
            Ok(execution_outcome) => execution_outcome,
            Err(why) => {
                return Ok(unknown.with_note(format!("its transaction could not be looked up: {why}")));
            }
        };
    Ok(match execution_outcome {
        ObservedOutcome { execution_outcome: EvidenceOutcome::Committed, .. } => found(BranchPresence::Committed),
        ObservedOutcome { execution_outcome: EvidenceOutcome::Aborted, .. } => found(BranchPresence::Aborted),
        ObservedOutcome { execution_outcome: EvidenceOutcome::InProgress, .. } if evidence.is_of_last_branch() => found(BranchPresence::Open)
            .with_note("it is in the log's database, and commits together with the decision"),
        ObservedOutcome { execution_outcome: EvidenceOutcome::InProgress, .. } => unknown.with_note(format!(
            "its transaction {xid} has not ended and is not prepared in this database: it is ending \
             now, or is prepared in another database of this server"
        )),
        ObservedOutcome { execution_outcome: EvidenceOutcome::Elsewhere, .. } => unknown.with_note(format!(
            "it was prepared on another server (system identifier {}, timeline {}): this database was restored or \
             replaced since the vote, or is another one, so its transaction's number proves nothing here",
            anchor.system, anchor.timeline
        )),
        ObservedOutcome { execution_outcome: EvidenceOutcome::Unprovable, holds: false } => unknown.with_note(
            "the database was restored, failed over or replaced since the vote, so its transaction's number \
             no longer proves anything",
        ),
        ObservedOutcome { execution_outcome: EvidenceOutcome::Unprovable, holds: true } => {
            unknown.with_note(format!("its transaction {xid} ended too long ago to be looked up"))
        }
    })
}
