//! One heartbeat: stores the log's time for the coordinator, and reads the state of the log and of the other coordinators.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, UNIX_EPOCH};

use pactum_core::id::{Gid, Incarnation};
use sqlx::postgres::PgRow;
use uuid::Uuid;

use super::connections::answer::SessionError;
use super::connections::session::{Session, SharedState};
use super::history::doubt;
use super::rows::{self, get};
use super::sql;
use crate::{DecisionLogError, IncarnationView, LogView};

/// See [`DecisionLog::heartbeat`](super::DecisionLog::heartbeat). Also returns the log's [place](pactum_guards::place).
pub(super) async fn beat(
    session: &mut Session,
    server: Arc<SharedState>,
    incarnation: Incarnation,
) -> Result<(LogView, String), DecisionLogError> {
    let mut found = read_beat(session, incarnation).await?;
    let first = found.first().ok_or_else(rows::no_state)?;
    let switches = get::<i64>(first, "switches")?.unsigned_abs();
    let is_restored = get::<Option<bool>>(first, "own_objects")? != Some(true);
    if is_restored || session.era.is_none_or(|era| era.switches != switches) {
        // The tables were created anew, or another process adopted the log. The data just read belong to another era
        // than this connection.
        session.identify(&server.ledger).await?;
        found = read_beat(session, incarnation).await?;
    }
    let first = found.first().ok_or_else(rows::no_state)?;
    let replication = doubt::replication(first)?;
    if let Some(era) = session.era {
        server.ledger.reached(era, get::<i64>(first, "position")?.unsigned_abs());
        server.ledger.saw_standbys(era, replication.required);
    }
    let is_short = replication.required < server.standbys_min;
    if server.is_short.swap(is_short, Ordering::Relaxed) != is_short {
        let (required, asked_for) = (replication.required, server.standbys_min);
        if is_short {
            tracing::error!(
                required,
                asked_for,
                "the log waits for too few standbys: no decision is written"
            );
        } else {
            tracing::info!(required, asked_for, "the log waits for enough standbys again");
        }
    }
    let mut view = LogView {
        live: false,
        incarnations: Vec::new(),
        floor: Gid::from_uuid(get(first, "floor")?),
        doubted: get::<i64>(first, "doubted")?.unsigned_abs(),
        replication: Some(replication),
        clock: UNIX_EPOCH + Duration::from_millis(get::<i64>(first, "clock_millis")?.unsigned_abs()),
        heartbeat: get::<Option<i64>>(first, "heartbeat")?.map(i64::unsigned_abs),
    };
    for row in &found {
        let Some(id) = get::<Option<Uuid>>(row, "id")? else { continue };
        view.incarnations.push(IncarnationView {
            incarnation: Incarnation::from_uuid(id),
            beats: get::<i64>(row, "beats")?.unsigned_abs(),
            address: get(row, "address")?,
        });
    }
    view.live = view.incarnations.iter().any(|seen| seen.incarnation == incarnation);
    // One of several servers cannot tell what the others have decided, so nobody vouches for what it lost.
    if get::<bool>(first, "own_doubted")? && !session.is_member {
        session.vouch(&server.ledger, incarnation).await?;
        let found = read_beat(session, incarnation).await?;
        let first = found.first().ok_or_else(rows::no_state)?;
        view.doubted = get::<i64>(first, "doubted")?.unsigned_abs();
    } else if !view.live {
        server.ledger.done(incarnation);
    }
    Ok((view, get(first, "place")?))
}

async fn read_beat(session: &mut Session, incarnation: Incarnation) -> Result<Vec<PgRow>, DecisionLogError> {
    let sql = if session.reads_only { sql::VIEW } else { sql::HEARTBEAT };
    let found = session.rows(sqlx::query(sql).bind(*incarnation.as_uuid()).bind(&session.mark)).await?;
    if !get::<bool>(found.first().ok_or_else(rows::no_state)?, "own_session")? {
        return Err(SessionError::Replaced.into());
    }
    Ok(found)
}
