//! One heartbeat: advances the log's generation from time to time, and reads the state of the log.

use std::sync::{Arc, PoisonError};
use std::time::{Instant, SystemTime};

use pactum_core::id::{Gid, Incarnation};
use pactum_timers::log::GENERATION_PERIOD;
use sqlx::sqlite::SqliteConnection;

use super::rows::get;
use super::values::database;
use super::{Inner, doubt, generation, rows, sql};
use crate::{DecisionLogError, IncarnationView, LogView};

/// See [`DecisionLog::heartbeat`](super::DecisionLog::heartbeat).
pub(super) async fn beat(
    connection: &mut SqliteConnection,
    log: Arc<Inner>,
    incarnation: Incarnation,
) -> Result<LogView, DecisionLogError> {
    if log.generation_is_due() {
        generation::advance(connection, &log.path).await?;
    }
    if log.own.lock().unwrap_or_else(PoisonError::into_inner).contains(&incarnation) {
        doubt::vouch(connection, incarnation).await?;
    }
    let found = sqlx::query(sql::HEARTBEAT).fetch_all(connection).await.map_err(database)?;
    let mut beats = log.beats.lock().unwrap_or_else(PoisonError::into_inner);
    *beats.entry(incarnation).or_default() += 1;
    let mut view = LogView {
        live: false,
        incarnations: Vec::new(),
        floor: Gid::NIL,
        doubted: 0,
        replication: None,
        clock: SystemTime::now(),
    };
    for row in &found {
        view.floor = rows::gid(row, "floor")?;
        view.doubted = get::<i64>(row, "doubted")?.unsigned_abs();
        let Some(id) = get::<Option<String>>(row, "id")? else { continue };
        let id: Incarnation = id.parse().map_err(rows::unreadable)?;
        view.live |= id == incarnation;
        let (beats, address) = (beats.get(&id).copied().unwrap_or(0), get(row, "address")?);
        view.incarnations.push(IncarnationView { incarnation: id, beats, address });
    }
    Ok(view)
}

impl Inner {
    /// Whether to advance the generation now. Says so once in each period.
    fn generation_is_due(&self) -> bool {
        let mut advanced = self.generation_advanced.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due = advanced.elapsed() >= GENERATION_PERIOD.get();
        if is_due {
            *advanced = Instant::now();
        }
        is_due
    }
}
