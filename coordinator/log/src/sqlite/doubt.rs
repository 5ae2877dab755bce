//! Doubts about a log file that went back in time, and how they are lifted.

use std::collections::{BTreeMap, BTreeSet};

use pactum_core::id::{Cluster, Incarnation, TransactionId};
use sqlx::sqlite::SqliteConnection;
use sqlx::{Connection as _, Sqlite, Transaction};

use super::rows::{self, at};
use super::values::{database, json, now};
use super::{heartbeat, sql};
use crate::history::{Event, Stored};
use crate::row::{self, Row};
use crate::status::EVENTS_MAX;
use crate::{DecisionLogError, LogEventKind, LogStatus, Release, codec, heartbeats};

pub(super) async fn note(
    tx: &mut Transaction<'_, Sqlite>,
    kind: LogEventKind,
    incarnation: Option<Incarnation>,
    detail: &str,
) -> Result<(), DecisionLogError> {
    let statement = sqlx::query(sql::NOTE)
        .bind(now())
        .bind(kind.name())
        .bind(incarnation.map(|incarnation| incarnation.to_string()))
        .bind(detail.replace('\0', ""));
    statement.execute(&mut **tx).await.map_err(database).map(drop)
}

/// Ends every live incarnation and puts it in doubt. Durable on return.
pub(super) async fn doubt_all(
    connection: &mut SqliteConnection,
    detail: String,
) -> Result<(), DecisionLogError> {
    let mut tx = connection.begin_with("BEGIN IMMEDIATE").await.map_err(database)?;
    note(&mut tx, LogEventKind::Doubted, None, &detail).await?;
    let doubted = sqlx::query(sql::DOUBT).execute(&mut *tx).await.map_err(database)?;
    sqlx::query(sql::SWITCH).execute(&mut *tx).await.map_err(database)?;
    tx.commit().await.map_err(database)?;
    tracing::error!(
        incarnations = doubted.rows_affected(),
        detail,
        "the log went back in time: transactions without a record are in doubt until an operator releases them"
    );
    Ok(())
}

/// Lifts the doubt: this process has held the file since the incarnation began, so no record is missing.
pub(super) async fn vouch(
    connection: &mut SqliteConnection,
    incarnation: Incarnation,
) -> Result<(), DecisionLogError> {
    let mut tx = connection.begin_with("BEGIN IMMEDIATE").await.map_err(database)?;
    let statement = sqlx::query(sql::VOUCH).bind(incarnation.to_string());
    if statement.execute(&mut *tx).await.map_err(database)?.rows_affected() > 0 {
        note(&mut tx, LogEventKind::Vouched, Some(incarnation), "all acknowledged decisions are in the log")
            .await?;
    }
    tx.commit().await.map_err(database)
}

pub(super) async fn release(
    connection: &mut SqliteConnection,
    which: Release,
    reason: String,
) -> Result<u64, DecisionLogError> {
    let mut tx = connection.begin_with("BEGIN IMMEDIATE").await.map_err(database)?;
    let (release, of) = match which {
        Release::One(incarnation) => {
            (sqlx::query(sql::RELEASE_ONE).bind(incarnation.to_string()), Some(incarnation))
        }
        Release::All => {
            sqlx::query(sql::RELEASE_ABSENT).execute(&mut *tx).await.map_err(database)?;
            (sqlx::query(sql::RELEASE_ALL), None)
        }
    };
    let released = release.execute(&mut *tx).await.map_err(database)?.rows_affected();
    note(&mut tx, LogEventKind::Released, of, &reason).await?;
    tx.commit().await.map_err(database)?;
    tracing::warn!(released, reason, "an operator lifted doubts");
    Ok(released)
}

pub(super) async fn stored(
    connection: &mut SqliteConnection,
    asked: BTreeSet<Incarnation>,
) -> Result<(Vec<Stored>, Vec<Event>), DecisionLogError> {
    let asked = json(&asked.iter().map(Incarnation::to_string).collect::<Vec<_>>());
    let parse = |id: String| id.parse::<Incarnation>().map_err(rows::unreadable);
    let beats = heartbeat::read(connection, &asked).await?;
    let statement = sqlx::query_as::<_, (String, bool, bool, Option<i64>)>(sql::STORED).bind(asked);
    let stored = statement.fetch_all(&mut *connection).await.map_err(database)?;
    let (statement, mut events) =
        (sqlx::query_as::<_, (String, Option<String>, i64)>(sql::ALL_EVENTS), Vec::new());
    for (kind, of, millis) in statement.fetch_all(connection).await.map_err(database)? {
        events.push((codec::read_event_kind(&kind)?, of.map(parse).transpose()?, at(millis)));
    }
    let stored = stored.into_iter().map(|(id, has_row, is_doubted, ended)| {
        let id = parse(id)?;
        let heartbeat = beats.get(&id).copied().unwrap_or(0);
        Ok(Stored { id, has_row, is_doubted, heartbeat, ended_at: ended.map(at) })
    });
    Ok((stored.collect::<Result<_, DecisionLogError>>()?, events))
}

pub(super) async fn lost_heartbeats(
    connection: &mut SqliteConnection,
    ids: Vec<TransactionId>,
) -> Result<BTreeSet<TransactionId>, DecisionLogError> {
    let (stored, events) = stored(connection, ids.iter().map(|id| id.incarnation).collect()).await?;
    Ok(heartbeats::lost(&ids, &stored, &events))
}

/// The only live incarnation is that of this process, which has lost nothing. So it goes on.
pub(super) async fn doubt_lost_heartbeats(
    connection: &mut SqliteConnection,
    ids: Vec<TransactionId>,
) -> Result<(), DecisionLogError> {
    let lost = lost_heartbeats(connection, ids).await?;
    let Some(why) = lost.first().copied().map(heartbeats::loss) else { return Ok(()) };
    let mut tx = connection.begin_with("BEGIN IMMEDIATE").await.map_err(database)?;
    note(&mut tx, LogEventKind::Doubted, None, &why).await?;
    sqlx::query(sql::SWITCH).execute(&mut *tx).await.map_err(database)?;
    for (owner, id) in lost.iter().map(|id| (id.incarnation, *id)).collect::<BTreeMap<_, _>>() {
        let doubt = sqlx::query(sql::DOUBT_OWNER).bind(owner.to_string()).bind(now());
        doubt.execute(&mut *tx).await.map_err(database)?;
        note(&mut tx, LogEventKind::Lost, Some(owner), &heartbeats::loss(id)).await?;
    }
    tx.commit().await.map_err(database)?;
    tracing::error!(
        why,
        "the log went back in time: transactions without a record are in doubt until an operator releases them"
    );
    Ok(())
}

pub(super) async fn status(
    connection: &mut SqliteConnection,
    cluster: Cluster,
) -> Result<LogStatus, DecisionLogError> {
    let found = sqlx::query(sql::STATUS).fetch_all(&mut *connection).await.map_err(database)?;
    let first = found.first().ok_or_else(rows::no_state)?;
    let statement = sqlx::query(sql::EVENTS).bind(i64::from(EVENTS_MAX));
    let events = statement.fetch_all(connection).await.map_err(database)?;
    let events = events.iter().map(Row::event).collect::<Result<_, _>>()?;
    Ok(LogStatus { events, ..row::status("sqlite", cluster, first, &found)? })
}
