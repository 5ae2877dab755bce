//! What operators see of branches: which are prepared and for how long, their locks, the sessions that they
//! block, and how the others ended.
//!
//! The queries run on their own connections with a short time limit, so that they never delay the end of a branch.
//!
//! InnoDB does not show the name of a transaction. At MariaDB, the transaction of a prepared branch is found by its session
//! while that is connected. After that, and always at MySQL, its locks can be told apart only if there is no other such
//! branch.

use std::collections::BTreeMap;
use std::time::Duration;

use pactum_core::id::{Cluster, PreparedName};
use pactum_proto::v1;
use sqlx::MySqlConnection;

use super::finish::read_outcome;
use super::marker::{self, Anchor, MarkerKey, evidence, is_locked};
use super::server::{MysqlServer, ServerKind};
use super::sessions::{OPEN, RecoveredBranch, after_renewal, anchor, is_denied, list};
use super::sql::{Sql, column, count, send};
use super::state::MysqlDatabase;
use crate::participant::examine::{
    BLOCKED_SESSIONS_MAX, BlockedSession, BranchFinding, BranchPresence, BranchQuestion, OTHER_CLUSTERS_MAX,
    OtherCluster, PreparedFindings,
};
use crate::participant::health::reports::of_database;
use crate::participant::hook_error::HookError;
use crate::sql::ending::{EvidenceOutcome, Phase2 as _};
use crate::sql::limits::bounded;

/// Who waits for whom: the connection that holds the lock, the one that waits, its user, for how many seconds.
const WAITS: &str = "SELECT holds.trx_mysql_thread_id, waits.trx_mysql_thread_id, session.user, \
     TIMESTAMPDIFF(SECOND, waits.trx_wait_started, CONVERT_TZ(NOW(), @@SESSION.time_zone, 'SYSTEM')) AS seconds";
const WAITS_END: &str = "waits.trx_mysql_thread_id ORDER BY seconds DESC LIMIT 4096";

/// The transactions that wait (`waits`) for others (`holds`), and one session of each pair. Its number must follow.
pub(super) fn pairs(sql: Sql, kind: ServerKind) -> Sql {
    sql.text(" FROM information_schema.innodb_trx AS waits JOIN (SELECT DISTINCT ")
        .text(match kind {
            ServerKind::MariaDb => {
                "requesting_trx_id AS waiting, blocking_trx_id AS holding FROM information_schema.innodb_lock_waits"
            }
            ServerKind::Mysql => {
                "requesting_engine_transaction_id AS waiting, blocking_engine_transaction_id AS holding \
                 FROM performance_schema.data_lock_waits"
            }
        })
        .text(
            ") AS pairs ON pairs.waiting = waits.trx_id \
             JOIN information_schema.innodb_trx AS holds ON holds.trx_id = pairs.holding \
             LEFT JOIN information_schema.processlist AS session ON session.id = ",
        )
}

/// The hook `examine`.
pub(super) async fn these(
    inner: &MysqlDatabase,
    questions: &[BranchQuestion],
) -> Result<Vec<BranchFinding>, HookError> {
    let server = inner.server().await?;
    let mut control = inner.monitoring().acquire_unless_down().await?;
    let look = async {
        let session = control.session();
        let here = anchor(session, &server).await?;
        let asked = |name: &PreparedName| questions.iter().any(|question| question.name == *name);
        let mut prepared = Vec::new();
        for (name, listed) in list(session, &server, asked).await? {
            if !is_visible(session, &server, &name).await? {
                prepared.push((name, listed));
            }
        }
        let mut found = findings(session, &server, &here, prepared).await?;
        for question in questions {
            if let Some(prepared) = found.iter_mut().find(|finding| finding.name == question.name) {
                if let (Some(asked), Some(other)) = (&question.evidence, &prepared.evidence)
                    && !asked.same_execution(other)
                {
                    let note = "another execution is prepared, not the one that voted";
                    *prepared = prepared.clone().with_note(note);
                }
            } else {
                found.push(gone(inner, session, &server, question).await?);
            }
        }
        Ok(found)
    };
    let found = bounded(look).await;
    control.conclude(found, "looking at branches for an operator").map_err(HookError::from)
}

/// Whether a listed branch's marker can be read. The server lists a branch for a moment after its rows have become visible, and a
/// program that catches up would then stop waiting too soon.
async fn is_visible(
    session: &mut MySqlConnection,
    server: &MysqlServer,
    name: &PreparedName,
) -> Result<bool, sqlx::Error> {
    let sql = Sql::default().text("SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SELECT 1 FROM ");
    let sql = MarkerKey::from(name).condition(marker::table(sql, server).text(" WHERE "));
    Ok(!send(session, sql).await?.is_empty())
}

/// The hook `examine_all`: one cluster's prepared branches, and how many the other clusters have.
pub(super) async fn all(
    inner: &MysqlDatabase,
    cluster: &Cluster,
    limit: usize,
) -> Result<PreparedFindings, HookError> {
    let (ours, others): (Vec<_>, Vec<_>) =
        every(inner).await?.into_iter().partition(|finding| finding.name.cluster == *cluster);
    let mut found = PreparedFindings::first(limit, ours);
    found.others = counted(others);
    if limit > 0 {
        found.problems.extend(tables_without_keys(inner).await?);
    }
    Ok(found)
}

/// A replica scans such a table for each changed row, and then waits for ever for the rows of a prepared branch. It is only a warning,
/// because tools such as Liquibase have such a table, which no branch changes.
async fn tables_without_keys(inner: &MysqlDatabase) -> Result<Option<v1::Waiting>, HookError> {
    const REPLICAS: &str =
        "SELECT 1 FROM information_schema.processlist WHERE command LIKE 'Binlog Dump%' LIMIT 1";
    const TABLES: &str = "SELECT table_name FROM information_schema.tables WHERE table_schema = DATABASE() \
         AND table_type = 'BASE TABLE' AND BINARY table_name NOT IN (SELECT BINARY table_name FROM information_schema.columns \
         WHERE table_schema = DATABASE() AND column_key = 'PRI') ORDER BY table_name LIMIT 10";

    let mut control = inner.monitoring().acquire_unless_down().await?;
    let look = async {
        if send(control.session(), Sql::default().text(REPLICAS)).await?.is_empty() {
            return Ok(Vec::new());
        }
        let rows = send(control.session(), Sql::default().text(TABLES)).await?;
        rows.iter().filter_map(|row| column(row, 0).transpose()).collect::<Result<Vec<_>, _>>()
    };
    let tables = bounded(look).await;
    let tables = control.conclude(tables, "looking for tables without a key")?;
    let text = format!(
        "{} has replicas, which stop for good if branches update or delete rows of a table without a key: {}",
        inner.name,
        tables.join(", ")
    );
    let problem = of_database(&inner.name, text, "give each of these tables a primary key");
    Ok((!tables.is_empty()).then(|| v1::Waiting { concern: v1::Concern::Warning.into(), ..problem }))
}

/// The prepared branches of all clusters, oldest first.
pub(super) async fn every(inner: &MysqlDatabase) -> Result<Vec<BranchFinding>, HookError> {
    let server = inner.server().await?;
    let mut control = inner.monitoring().acquire_unless_down().await?;
    let look = async {
        let session = control.session();
        let here = anchor(session, &server).await?;
        let mut prepared = list(session, &server, |_| true).await?;
        prepared.sort_by_key(|(_, listed)| std::cmp::Reverse(listed.prepared_for));
        findings(session, &server, &here, prepared).await
    };
    let found = bounded(look).await;
    control.conclude(found, "looking at branches for an operator").map_err(HookError::from)
}

fn counted(branches: Vec<BranchFinding>) -> Vec<OtherCluster> {
    let mut clusters: BTreeMap<Cluster, (u64, Duration)> = BTreeMap::new();
    for finding in branches {
        let (count, oldest) = clusters.entry(finding.name.cluster).or_default();
        *count += 1;
        *oldest = (*oldest).max(finding.prepared_for.unwrap_or_default());
    }
    let other = |(cluster, (count, oldest))| OtherCluster::new(cluster, count, oldest);
    let mut others: Vec<OtherCluster> = clusters.into_iter().map(other).collect();
    others.sort_by_key(|other| std::cmp::Reverse(other.oldest));
    others.truncate(OTHER_CLUSTERS_MAX);
    others
}

/// The prepared branches with their locks.
async fn findings(
    session: &mut MySqlConnection,
    server: &MysqlServer,
    here: &Anchor,
    prepared: Vec<(PreparedName, RecoveredBranch)>,
) -> Result<Vec<BranchFinding>, sqlx::Error> {
    if prepared.is_empty() {
        return Ok(Vec::new());
    }
    let locks = match locks(session, server.kind).await {
        Ok(locks) => Ok(locks),
        Err(error) if is_denied(&error) => Err(match server.kind {
            ServerKind::MariaDb => "its locks cannot be seen: GRANT PROCESS ON *.* to its user",
            ServerKind::Mysql => {
                "its locks cannot be seen: GRANT PROCESS ON *.*, and SELECT ON performance_schema.*, to its user"
            }
        }),
        Err(error) => return Err(error),
    };
    let finding = |(name, listed): (PreparedName, RecoveredBranch)| {
        let mut finding = BranchFinding::prepared(name, evidence(listed.execution, here));
        finding.prepared_for = Some(listed.prepared_for);
        let locks = match &locks {
            Ok(locks) => locks,
            Err(why) => return finding.with_note(why),
        };
        // Without a session, a branch is known by its locks only if there is no other.
        let is_connected = server.kind == ServerKind::MariaDb
            && locks
                .rows
                .iter()
                .any(|(connection, age, _)| *connection == listed.owner && listed.has_age(*age));
        let connection = if is_connected { listed.owner } else { 0 };
        let mut held = locks.rows.iter().filter(|(holder, ..)| *holder == connection);
        let (first, more) = (held.next(), held.next());
        if let (Some((.., rows)), None) = (first, more) {
            finding.locks = u32::try_from(*rows).unwrap_or(u32::MAX);
            let blocked = locks.waits.iter().filter(|(holder, _)| *holder == connection);
            finding.blocked =
                blocked.take(BLOCKED_SESSIONS_MAX).map(|(_, blocked)| blocked.clone()).collect();
            return finding;
        }
        let waiting = locks.waits.iter().filter(|(holder, _)| *holder == connection).count();
        finding.with_note(format!(
            "several branches have no session any more, and the server does not tell their locks apart: {waiting} \
             sessions wait for one of them"
        ))
    };
    Ok(prepared.into_iter().map(finding).collect())
}

/// Locked rows and waiting sessions, each by the connection that holds the lock.
struct MysqlLocks {
    /// As [`OPEN`] has them.
    rows: Vec<(u64, u64, u64)>,
    waits: Vec<(u64, BlockedSession)>,
}

async fn locks(session: &mut MySqlConnection, kind: ServerKind) -> Result<MysqlLocks, sqlx::Error> {
    let rows = send(session, after_renewal().text(OPEN)).await?;
    let rows = rows.iter().map(|row| Ok((count(row, 0)?, count(row, 1)?, count(row, 2)?)));
    let rows = rows.collect::<Result<_, sqlx::Error>>()?;
    let waits = send(session, pairs(Sql::default().text(WAITS), kind).text(WAITS_END)).await?;
    let waits = waits.iter().map(|row| {
        let pid = i32::try_from(count(row, 1)?).unwrap_or(i32::MAX);
        let seconds = column(row, 3)?.and_then(|text| text.parse().ok()).unwrap_or(0);
        let user = column(row, 2)?.unwrap_or_default();
        Ok((count(row, 0)?, BlockedSession::new(pid, user, "", Duration::from_secs(seconds))))
    });
    Ok(MysqlLocks { rows, waits: waits.collect::<Result<_, sqlx::Error>>()? })
}

/// How a branch that is not prepared has ended.
async fn gone(
    inner: &MysqlDatabase,
    session: &mut MySqlConnection,
    server: &MysqlServer,
    question: &BranchQuestion,
) -> Result<BranchFinding, sqlx::Error> {
    let found = |presence| BranchFinding::new(question.name.clone(), presence);
    if inner.begun.contains(question.name.id, question.name.branch) || inner.early.contains(&question.name) {
        return Ok(found(BranchPresence::Open));
    }
    let unknown = found(BranchPresence::Unknown);
    let locked = "its rows are locked: it is open, or another session is ending it";
    let Some((execution, anchor)) = question.evidence.as_ref().and_then(MysqlDatabase::read) else {
        return Ok(match marker::stands(session, server, &question.name).await {
            Err(error) if is_locked(&error) => unknown.with_note(locked),
            Err(error) => return Err(error),
            Ok(Some(marker)) if marker.committed => {
                found(BranchPresence::Committed).with_note("its marker row says so")
            }
            Ok(Some(_)) => found(BranchPresence::Aborted).with_note("its marker row says so"),
            Ok(None) => unknown.with_note("it is not prepared, and has no marker row"),
        });
    };
    Ok(match read_outcome(inner, session, server, &question.name, execution, &anchor).await? {
        EvidenceOutcome::Committed => found(BranchPresence::Committed),
        EvidenceOutcome::Aborted => found(BranchPresence::Aborted),
        EvidenceOutcome::InProgress => unknown.with_note(locked),
        EvidenceOutcome::Unprovable => unknown.with_note("markers of that age were deleted"),
        EvidenceOutcome::Elsewhere => {
            unknown.with_note(format!("it was prepared in another database or on another server ({anchor})"))
        }
    })
}
