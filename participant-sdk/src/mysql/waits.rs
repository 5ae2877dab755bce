//! Who waits for whose row locks, and how to end such a wait.
//!
//! The server shows which sessions wait for each other, but not the names of their transactions. So each session of a
//! branch takes a user lock (`GET_LOCK`) with the branch's name, which costs about a microsecond. The server tells which
//! session has the lock of a given name. The names of other processes' branches are not known here. MySQL lists them, and at
//! MariaDB the other process tells them (`holders.rs`).
//!
//! At MySQL, prepared branches have no session. They are recognised by their rows in the marker table: a locking read that
//! skips the row makes the server list the row's lock. At MariaDB those of lent sessions have none either (`probes.rs`).

use std::collections::HashMap;

use pactum_core::deadlock::LockWait;
use pactum_core::id::PreparedName;
use sqlx::MySqlConnection;
use sqlx::mysql::MySqlRow;
use tokio::time::sleep;

use super::marker::{self, MarkerKey};
use super::names::session_of;
use super::server::{MysqlServer, ServerKind};
use super::sessions::{MARKERS_MAX, RENEWED_AFTER, after_renewal, is_denied, list};
use super::sql::{Sql, column, count, send};
use super::state::MysqlDatabase;
use super::{examine, holders};
use crate::participant::hook_error::HookError;
use crate::sql::full_pool::report;
use crate::sql::limits::prompt;
use crate::sql::lock_waits::{Edge, Named, SessionName, by_branch};
use crate::sql::pool::PoolSource as _;

/// How many branches of this process one query looks for, oldest first.
const OWN_MAX: usize = 1000;

/// InnoDB renews its list of transactions only if it was not read for 100 ms, and ending a branch can depend on that. So the
/// list is read only if there are waits, and at random intervals.
const ANY_WAITS: &str = "SHOW GLOBAL STATUS LIKE 'Innodb_row_lock_current_waits'";

/// The sessions that have the locks named after branches.
const OTHERS: &str = "SELECT threads.processlist_id, locks.object_name FROM performance_schema.metadata_locks AS locks \
     JOIN performance_schema.threads AS threads ON threads.thread_id = locks.owner_thread_id \
     WHERE locks.object_type = 'USER LEVEL LOCK' AND locks.lock_status = 'GRANTED' AND locks.object_name LIKE 'pactum %'";

/// The hook `lock_waits`.
pub(super) async fn lock_waits(inner: &MysqlDatabase) -> Result<Vec<LockWait>, HookError> {
    let Some(look) = inner.ages.look(inner.pool.status().max) else { return Ok(Vec::new()) };
    let own = &look.open[..look.open.len().min(OWN_MAX)];
    let server = inner.server().await?;
    let mut control = inner.monitoring().acquire().await?;
    let edges = match prompt(edges(inner, control.session(), &server, own)).await {
        // Without the right to see waits, there are none.
        Err(error) if is_denied(&error) => Ok(Vec::new()),
        edges => edges,
    };
    let waits = by_branch(&control.conclude(edges, "looking for lock waits")?);
    drop(control);
    for name in look.to_cancel(&waits) {
        cancel(inner, &SessionName(name)).await;
    }
    Ok(report(look.pool.as_slice(), waits))
}

/// The hook `stop_waiting`.
pub(crate) async fn stop_waiting(inner: &MysqlDatabase, name: &PreparedName) {
    inner.ages.abort(name);
    cancel(inner, &SessionName::new(name)).await;
}

async fn cancel(inner: &MysqlDatabase, name: &SessionName) {
    let Ok(mut control) = inner.monitoring().acquire().await else { return };
    let _cancelling = inner.cancelling.begin().await;
    let session = control.session();
    let cancel = async {
        // Not every user may see who waits. So whatever the branch does is cancelled, but not its end.
        let busy = "SELECT COALESCE(state, '') IN ('Writing to net', 'Sending to client') \
            FROM information_schema.processlist WHERE info NOT LIKE 'XA %' AND id = ";
        if let Some(row) = send(session, session_of(Sql::default().text(busy), name)).await?.first() {
            // A statement that waits for its client to read notices only the end of its connection.
            let kill = if count(row, 0)? > 0 { "KILL CONNECTION " } else { "KILL QUERY " };
            send(session, session_of(Sql::default().text(kill), name)).await?;
        }
        Ok(())
    };
    let cancelled = prompt(cancel).await;
    // Its lock timeout ends the wait later.
    if let Err(error) = control.conclude(cancelled, "cancelling a statement").map_err(HookError::from) {
        tracing::debug!(branch = %name, %error, "an aborted branch may still wait for a lock");
    }
}

/// A transaction that waits for another one.
struct MysqlLockWait {
    session: u64,
    /// 0 if it is prepared and has none.
    holder_session: u64,
    /// InnoDB's number of the holder.
    holder_id: u64,
    holder_user: String,
}

impl MysqlLockWait {
    fn read(row: &MySqlRow) -> Result<Self, sqlx::Error> {
        Ok(Self {
            session: count(row, 0)?,
            holder_session: count(row, 1)?,
            holder_id: count(row, 2)?,
            holder_user: column(row, 3)?.unwrap_or_default(),
        })
    }
}

async fn edges(
    inner: &MysqlDatabase,
    session: &mut MySqlConnection,
    server: &MysqlServer,
    own: &[Named],
) -> Result<Vec<Edge<u64>>, sqlx::Error> {
    let waiting = send(session, Sql::default().text(ANY_WAITS)).await?;
    if waiting.first().map_or(Ok(0), |row| count(row, 1))? == 0 {
        return Ok(Vec::new());
    }
    sleep(RENEWED_AFTER.mul_f32(rand::random_range(0.7..1.4))).await;
    let sql = after_renewal()
        .text("SELECT waits.trx_mysql_thread_id, holds.trx_mysql_thread_id, holds.trx_id, session.user");
    let sql = examine::pairs(sql, server.kind).text("holds.trx_mysql_thread_id LIMIT 2000");
    let waits = send(session, sql).await?;
    let waits: Vec<MysqlLockWait> = waits.iter().map(MysqlLockWait::read).collect::<Result<_, _>>()?;
    if waits.is_empty() {
        return Ok(Vec::new());
    }
    // Each process reports the waits of its own branches.
    let own = own_branches(session, own).await?;
    let mut branches = own.clone();
    let mut prepared = HashMap::new();
    match server.kind {
        ServerKind::MariaDb => {
            let blocks_others = |wait: &&MysqlLockWait| !own.contains_key(&wait.session);
            let holder = |wait: &MysqlLockWait| Some((wait.holder_session, *own.get(&wait.holder_session)?));
            holders::tell(inner, &waits.iter().filter(blocks_others).filter_map(holder).collect());
            if waits.iter().any(|wait| !own.contains_key(&wait.holder_session)) {
                branches.extend(holders::told(session).await?);
            }
            if waits.iter().any(|wait| wait.holder_session == 0) {
                prepared = inner.identified.update(session, server, inner.phase_two()).await?;
            }
        }
        ServerKind::Mysql => {
            branches.extend(other_branches(session).await?);
            if waits.iter().any(|wait| wait.holder_session == 0) {
                prepared = prepared_branches(session, server).await?;
            }
        }
    }
    let edge = |wait: MysqlLockWait| {
        let holder_session = (wait.holder_session != 0).then_some(wait.holder_session);
        let holder = match holder_session {
            Some(session) => branches.get(&session),
            None => prepared.get(&wait.holder_id),
        };
        Edge {
            session: wait.session,
            branch: own.get(&wait.session).copied(),
            holder_session,
            holder: holder.copied(),
            holder_text: format!("connection {} of user {}", wait.holder_session, wait.holder_user),
        }
    };
    Ok(waits.into_iter().map(edge).collect())
}

/// The sessions of these branches.
async fn own_branches(
    session: &mut MySqlConnection,
    own: &[Named],
) -> Result<HashMap<u64, Named>, sqlx::Error> {
    let mut sql = Sql::default().text("SELECT 0");
    for name in own {
        sql = session_of(sql.text(", "), &SessionName(*name));
    }
    let rows = send(session, sql).await?;
    let row = rows.first().ok_or(sqlx::Error::RowNotFound)?;
    let mut found = HashMap::new();
    for (index, name) in own.iter().enumerate() {
        // 0 if the service has released the lock.
        let session = count(row, index + 1)?;
        if session != 0 {
            found.insert(session, *name);
        }
    }
    Ok(found)
}

/// The sessions of all branches. Only MySQL lists them.
async fn other_branches(session: &mut MySqlConnection) -> Result<Vec<(u64, Named)>, sqlx::Error> {
    let mut found = Vec::new();
    for row in send(session, Sql::default().text(OTHERS)).await? {
        let name = column(&row, 1)?.unwrap_or_default();
        if let Some(named) = name.strip_prefix("pactum ").and_then(SessionName::read) {
            found.push((count(&row, 0)?, named));
        }
    }
    Ok(found)
}

/// The prepared branches of this database, by InnoDB's numbers of their transactions. For MySQL.
async fn prepared_branches(
    session: &mut MySqlConnection,
    server: &MysqlServer,
) -> Result<HashMap<u64, Named>, sqlx::Error> {
    let listed = list(session, server, |_| true).await?;
    let sql = Sql::default().text("SELECT 1 FROM ");
    let mut sql = marker::table(sql, server).text(" WHERE false");
    for (name, _) in listed.iter().take(MARKERS_MAX) {
        sql = MarkerKey::from(name).condition(sql.text(" OR "));
    }
    send(session, sql.text(" FOR SHARE SKIP LOCKED")).await?;
    let locks = "SELECT engine_transaction_id, lock_data FROM performance_schema.data_locks \
         WHERE object_schema = DATABASE() AND object_name = 'pactum_marker' AND lock_type = 'RECORD' \
           AND lock_status = 'GRANTED'";
    let mut found = HashMap::new();
    for row in send(session, Sql::default().text(locks)).await? {
        // The primary key: 0x…, 0x…, 0x…
        let key = column(&row, 1)?.unwrap_or_default();
        let of_row = listed.iter().find(|(name, _)| MarkerKey::from(name).is_lock_data(&key));
        if let Some((name, _)) = of_row {
            found.insert(count(&row, 0)?, SessionName::new(name).0);
        }
    }
    Ok(found)
}
