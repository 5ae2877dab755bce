//! One heartbeat: stores the time, advances the log's generation now and then, and reads the state of the log.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Instant, SystemTime};

use pactum_core::id::{Gid, Incarnation};
use pactum_timers::log::GENERATION_PERIOD;
use sqlx::sqlite::SqliteConnection;

use super::values::{database, now};
use super::{Inner, doubt, generation, rows, sql};
use crate::row::Row;
use crate::{DecisionLogError, IncarnationView, LogView};

const TABLE: &str = crate::schema::migration!("sqlite/heartbeats.sql");

const HAS_TABLE: &str = "SELECT EXISTS (SELECT 1 FROM sqlite_schema WHERE name = 'heartbeats')";

pub(super) async fn create(connection: &mut SqliteConnection) -> Result<(), DecisionLogError> {
    sqlx::raw_sql(TABLE).execute(connection).await.map(drop).map_err(database)
}

/// The last heartbeats of the incarnations that are live or `asked` for. A file of an older version that is opened read-only has none.
pub(super) async fn read(
    connection: &mut SqliteConnection,
    asked: &str,
) -> Result<BTreeMap<Incarnation, u64>, DecisionLogError> {
    const READ: &str = "SELECT incarnation, at FROM heartbeats WHERE incarnation IN (
        SELECT value FROM json_each(?1) UNION SELECT id FROM incarnations WHERE ended_at IS NULL)";
    if !sqlx::query_scalar(HAS_TABLE).fetch_one(&mut *connection).await.map_err(database)? {
        return Ok(BTreeMap::new());
    }
    let found =
        sqlx::query_as::<_, (String, u64)>(READ).bind(asked).fetch_all(connection).await.map_err(database)?;
    found.into_iter().map(|(id, at)| Ok((id.parse().map_err(rows::unreadable)?, at))).collect()
}

/// See [`DecisionLog::heartbeat`](super::DecisionLog::heartbeat).
pub(super) async fn beat(
    connection: &mut SqliteConnection,
    log: Arc<Inner>,
    incarnation: Incarnation,
) -> Result<LogView, DecisionLogError> {
    if log.generation_is_due() {
        generation::advance(connection, &log.path).await?;
    }
    if log.own.lock().contains(&incarnation) {
        doubt::vouch(connection, incarnation).await?;
        let beat = sqlx::query(sql::BEAT).bind(incarnation.to_string()).bind(now());
        beat.execute(&mut *connection).await.map_err(database)?;
    }
    let found = sqlx::query(sql::VIEW).fetch_all(&mut *connection).await.map_err(database)?;
    let beats = read(connection, "[]").await?;
    let mut view = LogView {
        live: false,
        incarnations: Vec::new(),
        floor: Gid::NIL,
        doubted: 0,
        replication: None,
        clock: SystemTime::now(),
        heartbeat: beats.get(&incarnation).copied(),
    };
    for row in &found {
        view.floor = row.gid("floor")?;
        view.doubted = row.value::<i64>("doubted")?.unsigned_abs();
        let Some(id) = row.optional("id", Row::incarnation)? else { continue };
        view.live |= id == incarnation;
        let (beats, address) = (beats.get(&id).copied().unwrap_or(0), row.value("address")?);
        view.incarnations.push(IncarnationView { incarnation: id, beats, address });
    }
    Ok(view)
}

impl Inner {
    /// Whether to advance the generation now. Says so once in each period.
    fn generation_is_due(&self) -> bool {
        let mut advanced = self.generation_advanced.lock();
        let is_due = advanced.elapsed() >= GENERATION_PERIOD.get();
        if is_due {
            *advanced = Instant::now();
        }
        is_due
    }
}
