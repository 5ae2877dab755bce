//! Doubts about a log file that went back in time, and how they are lifted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

use pactum_core::id::{Cluster, Incarnation};
use pactum_core::proof::History;
use sqlx::sqlite::SqliteConnection;
use sqlx::{Connection as _, Sqlite, Transaction};

use super::rows::{self, get};
use super::sql;
use super::values::{database, now};
use crate::history::Stored;
use crate::status::EVENTS_MAX;
use crate::{DecisionLogError, IncarnationStatus, LogEvent, LogEventKind, LogStatus, Release, codec};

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
    let (released, of) = match which {
        Release::One(incarnation) => {
            let statement = sqlx::query(sql::RELEASE_ONE).bind(incarnation.to_string());
            (statement.execute(&mut *tx).await.map_err(database)?, Some(incarnation))
        }
        Release::All => {
            sqlx::query(sql::RELEASE_ABSENT).execute(&mut *tx).await.map_err(database)?;
            (sqlx::query(sql::RELEASE_ALL).execute(&mut *tx).await.map_err(database)?, None)
        }
    };
    note(&mut tx, LogEventKind::Released, of, &reason).await?;
    tx.commit().await.map_err(database)?;
    let released = released.rows_affected();
    tracing::warn!(released, reason, "an operator lifted doubts");
    Ok(released)
}

/// Which of these incarnations are in doubt. Those without a row are if `absent_doubted` is set.
pub(super) async fn doubted_of(
    connection: &mut SqliteConnection,
    asked: String,
) -> Result<BTreeSet<Incarnation>, DecisionLogError> {
    let statement = sqlx::query_scalar::<_, String>(sql::DOUBTED_OF).bind(asked);
    let found = statement.fetch_all(connection).await.map_err(database)?;
    found.iter().map(|id| id.parse().map_err(rows::unreadable)).collect()
}

pub(super) async fn histories(
    connection: &mut SqliteConnection,
    asked: String,
) -> Result<BTreeMap<Incarnation, History>, DecisionLogError> {
    let parse = |id: String| id.parse::<Incarnation>().map_err(rows::unreadable);
    let statement = sqlx::query_as::<_, (String, bool, bool, Option<i64>)>(sql::STORED).bind(asked);
    let stored = statement.fetch_all(&mut *connection).await.map_err(database)?;
    let (statement, mut events) =
        (sqlx::query_as::<_, (String, Option<String>, i64)>(sql::ALL_EVENTS), Vec::new());
    for (kind, of, millis) in statement.fetch_all(connection).await.map_err(database)? {
        events.push((codec::read_event_kind(&kind)?, of.map(parse).transpose()?, at(millis)));
    }
    let histories = stored.into_iter().map(|(id, has_row, is_doubted, ended)| {
        Ok(Stored { id: parse(id)?, has_row, is_doubted, ended_at: ended.map(at) }.history(&events))
    });
    histories.collect()
}

pub(super) async fn status(
    connection: &mut SqliteConnection,
    cluster: Cluster,
) -> Result<LogStatus, DecisionLogError> {
    let found = sqlx::query(sql::STATUS).fetch_all(&mut *connection).await.map_err(database)?;
    let first = found.first().ok_or_else(rows::no_state)?;
    let mut status = LogStatus {
        kind: "sqlite",
        cluster,
        floor: rows::gid(first, "floor")?,
        server: None,
        switches: get::<i64>(first, "switches")?.unsigned_abs(),
        absent_doubted: get(first, "absent_doubted")?,
        replication: None,
        incarnations: Vec::new(),
        events: Vec::new(),
    };
    for row in &found {
        let Some(id) = get::<Option<String>>(row, "id")? else { continue };
        status.incarnations.push(IncarnationStatus {
            incarnation: id.parse().map_err(rows::unreadable)?,
            address: get(row, "address")?,
            started_at: at(get(row, "started_at")?),
            ended_at: get::<Option<i64>>(row, "run_ended_at")?.map(at),
            live: get(row, "live")?,
            recovered: get(row, "recovered")?,
            doubted: get(row, "doubted")?,
        });
    }
    let statement = sqlx::query(sql::EVENTS).bind(i64::from(EVENTS_MAX));
    for row in &statement.fetch_all(connection).await.map_err(database)? {
        let incarnation: Option<String> = get(row, "incarnation")?;
        status.events.push(LogEvent {
            at: at(get(row, "at")?),
            kind: codec::read_event_kind(&get::<String>(row, "kind")?)?,
            incarnation: incarnation.map(|id| id.parse().map_err(rows::unreadable)).transpose()?,
            who: "this machine".into(),
            detail: get(row, "detail")?,
        });
    }
    Ok(status)
}

/// Converts milliseconds since 1970.
fn at(millis: i64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(u64::try_from(millis).unwrap_or(0))
}
