//! One heartbeat: advances the log's generation from time to time, and reads the state of the log.

use std::sync::{Arc, PoisonError};
use std::time::{Instant, SystemTime};

use pactum_core::id::{Gid, Incarnation};
use pactum_timers::log::GENERATION_PERIOD;
use sqlx::sqlite::SqliteConnection;

use super::values::database;
use super::{Inner, doubt, generation, sql};
use crate::row::Row;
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
        let mut advanced = self.generation_advanced.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due = advanced.elapsed() >= GENERATION_PERIOD.get();
        if is_due {
            *advanced = Instant::now();
        }
        is_due
    }
}
