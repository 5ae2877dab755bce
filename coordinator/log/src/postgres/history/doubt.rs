//! Lifting doubts: a running coordinator vouches for its own incarnation, an operator releases others. Also reads the
//! log's status.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Instant, SystemTime};

use pactum_core::id::{Cluster, Gid, Incarnation, TransactionId};
use pactum_core::proof::History;
use uuid::Uuid;

use super::ledger::Ledger;
use crate::history::{Event, Stored};
use crate::postgres::connections::answer::{SessionError, watch};
use crate::postgres::connections::locks::Exclusive;
use crate::postgres::connections::session::Session;
use crate::postgres::rows::{self, at, get};
use crate::postgres::{sql, uuids};
use crate::row::{self, Row};
use crate::status::EVENTS_MAX;
use crate::{
    DecisionLogError, LogEventKind, LogProbe, LogStatus, Release, Replication, codec, heartbeats,
    standbys_required,
};

/// The most gids that one line of the program's log names.
const NAMED_MAX: usize = 20;

impl Session {
    /// Stores an event for operators. Works inside a transaction and without one.
    pub(crate) async fn note(
        &mut self,
        kind: LogEventKind,
        incarnation: Option<Incarnation>,
        detail: &str,
    ) -> Result<(), SessionError> {
        let statement = sqlx::query(sql::NOTE)
            .bind(kind.name())
            .bind(incarnation.map(|incarnation| *incarnation.as_uuid()))
            .bind(detail.replace('\0', ""));
        self.run(statement).await.map(drop)
    }

    /// Lifts the doubt of one of this process's incarnations, if the log still has everything that was acknowledged to
    /// this process. Durable on return.
    ///
    /// No older answer can arrive later: the ledger discards answers from connections of earlier eras.
    pub(crate) async fn vouch(
        &mut self,
        ledger: &Ledger,
        incarnation: Incarnation,
    ) -> Result<(), DecisionLogError> {
        let era = self.era.ok_or(SessionError::Outdated)?;
        let Some(witnesses) = ledger.witnesses(incarnation, era) else { return Ok(()) };
        let missing = self.values::<Uuid>(sqlx::query(sql::MISSING).bind(uuids(&witnesses))).await?;
        if !missing.is_empty() {
            let named: Vec<String> =
                missing.iter().take(NAMED_MAX).map(|gid| Gid::from_uuid(*gid).to_string()).collect();
            let (count, named) = (missing.len(), named.join(" "));
            let detail = format!(
                "{count} decisions of this coordinator are gone from the log, the latest of each connection among them: {named}"
            );
            self.note(LogEventKind::Lost, Some(incarnation), &detail).await?;
            if ledger.lost(incarnation) {
                tracing::error!(
                    %incarnation, count, named,
                    "the log has lost decisions: an operator must compare the databases, and then release what is in \
                     doubt"
                );
            }
            return Ok(());
        }
        self.begin_exclusive(Exclusive::Incarnations).await?;
        let vouched = self.run(sqlx::query(sql::VOUCH).bind(*incarnation.as_uuid())).await?;
        if vouched > 0 {
            let count = witnesses.len();
            let detail = format!("all {count} witnesses of acknowledged decisions are in the log");
            self.note(LogEventKind::Vouched, Some(incarnation), &detail).await?;
        }
        self.execute("COMMIT").await?;
        if vouched > 0 {
            tracing::info!(
                %incarnation, witnesses = witnesses.len(),
                "no acknowledged decision is missing: no longer in doubt"
            );
        }
        Ok(())
    }

    /// See [`DecisionLog::release`](crate::DecisionLog::release).
    pub(crate) async fn release(&mut self, which: Release, reason: &str) -> Result<u64, DecisionLogError> {
        self.begin_exclusive(Exclusive::History).await?;
        let (statement, of) = match which {
            Release::One(incarnation) => {
                (sqlx::query(sql::RELEASE_ONE).bind(*incarnation.as_uuid()), Some(incarnation))
            }
            Release::All => {
                self.execute(sql::RELEASE_ABSENT).await?;
                (sqlx::query(sql::RELEASE_ALL), None)
            }
        };
        let released = self.run(statement).await?;
        self.note(LogEventKind::Released, of, reason).await?;
        self.execute("COMMIT").await?;
        tracing::warn!(released, reason, "an operator lifted doubts");
        Ok(released)
    }

    /// The events are read last, so that a release in between is not missed.
    async fn stored(&mut self, asked: Vec<Uuid>) -> Result<(Vec<Stored>, Vec<Event>), DecisionLogError> {
        let statement = sqlx::query_as::<_, (Uuid, bool, bool, Option<i64>, i64)>(sql::STORED).bind(&asked);
        let stored = watch(self.limit, statement.fetch_all(&mut self.connection)).await?;
        let mut events = Vec::new();
        if stored.iter().any(|(_, has_row, _, ended, _)| !has_row || ended.is_some()) {
            let statement = sqlx::query_as::<_, (String, Option<Uuid>, i64)>(sql::EVENTS_OF).bind(&asked);
            for (kind, of, micros) in watch(self.limit, statement.fetch_all(&mut self.connection)).await? {
                events.push((codec::read_event_kind(&kind)?, of.map(Incarnation::from_uuid), at(micros)));
            }
        }
        let stored = stored.into_iter().map(|(id, has_row, is_doubted, ended, heartbeat)| Stored {
            id: Incarnation::from_uuid(id),
            has_row,
            is_doubted,
            heartbeat: heartbeat.unsigned_abs(),
            ended_at: ended.map(at),
        });
        Ok((stored.collect(), events))
    }

    pub(crate) async fn histories(
        &mut self,
        asked: Vec<Uuid>,
    ) -> Result<BTreeMap<Incarnation, History>, DecisionLogError> {
        let (stored, events) = self.stored(asked).await?;
        Ok(stored.into_iter().map(|stored| stored.history(&events)).collect())
    }

    /// See [`DecisionLog::lost_heartbeats`](crate::DecisionLog::lost_heartbeats).
    pub(crate) async fn lost_heartbeats(
        &mut self,
        ids: &[TransactionId],
    ) -> Result<BTreeSet<TransactionId>, DecisionLogError> {
        let (stored, events) = self.stored(owners(ids)).await?;
        Ok(heartbeats::lost(ids, &stored, &events))
    }

    /// See [`DecisionLog::doubt_lost_heartbeats`](crate::DecisionLog::doubt_lost_heartbeats).
    pub(crate) async fn doubt_lost_heartbeats(
        &mut self,
        ledger: &Ledger,
        ids: &[TransactionId],
    ) -> Result<(), DecisionLogError> {
        self.begin_doubting().await?;
        // Again under the lock, since another coordinator may have been faster.
        let lost = self.lost_heartbeats(ids).await?;
        if let Some(first) = lost.first() {
            let why = heartbeats::loss(*first);
            self.doubt_unless_in_doubt(owners(&lost), &why).await?;
            for (owner, id) in lost.iter().map(|id| (id.incarnation, *id)).collect::<BTreeMap<_, _>>() {
                self.run(sqlx::query(sql::DOUBT_OWNER).bind(*owner.as_uuid())).await?;
                self.note(LogEventKind::Lost, Some(owner), &heartbeats::loss(id)).await?;
            }
            tracing::error!(
                why,
                "the decision log went back in time: transactions without a record are in doubt"
            );
        }
        self.execute("COMMIT").await?;
        self.identify(ledger).await.map(drop)
    }

    async fn doubt_unless_in_doubt(&mut self, owners: Vec<Uuid>, why: &str) -> Result<(), DecisionLogError> {
        if !self.value::<bool>(sqlx::query(sql::IS_IN_DOUBT).bind(owners)).await? {
            self.doubt(None, 0, why).await?;
        }
        Ok(())
    }

    /// See [`DecisionLog::doubt_all`](crate::DecisionLog::doubt_all).
    pub(crate) async fn doubt_all(&mut self, ledger: &Ledger, reason: &str) -> Result<(), DecisionLogError> {
        self.begin_doubting().await?;
        let doubted = self.doubt(None, 0, reason).await?;
        self.execute("COMMIT").await?;
        tracing::warn!(doubted, reason, "an operator put the log's history in doubt");
        self.identify(ledger).await?;
        Ok(())
    }

    /// See [`DecisionLog::hear_committed`](crate::DecisionLog::hear_committed).
    pub(crate) async fn hear_committed(
        &mut self,
        ledger: &Ledger,
        told: &[TransactionId],
        by: &str,
    ) -> Result<Vec<TransactionId>, DecisionLogError> {
        // First without a lock, since almost always nothing is missing.
        if self.missed(told).await?.is_empty() {
            return Ok(Vec::new());
        }
        self.begin_doubting().await?;
        let missed = self.missed(told).await?;
        if !missed.is_empty() {
            let why =
                format!("{by} knows of {} committed transactions that are missing in the log", missed.len());
            self.doubt_unless_in_doubt(owners(missed.iter().map(|(id, _)| id)), &why).await?;
            for (id, is_aborted) in &missed {
                self.run(sqlx::query(sql::DOUBT_OWNER).bind(*id.incarnation.as_uuid())).await?;
                let gid = id.gid;
                let detail = if *is_aborted {
                    tracing::error!(
                        %gid, by,
                        "a transaction may be committed in part: this participant received commit, then the log lost \
                         that decision, and a later inquiry aborted the transaction"
                    );
                    format!(
                        "{gid} is recorded as aborted, but {by} received commit before: compare the databases of its \
                         branches"
                    )
                } else {
                    format!("{gid} has no record, but {by} received commit")
                };
                self.note(LogEventKind::Lost, Some(id.incarnation), &detail).await?;
            }
            let gid = missed[0].0.gid;
            tracing::error!(
                %gid, count = missed.len(), by,
                "the decision log went back in time: a participant knows of commits that are missing in it; \
                 transactions without a record are in doubt"
            );
        }
        self.execute("COMMIT").await?;
        self.identify(ledger).await?;
        Ok(missed.into_iter().map(|(id, _)| id).collect())
    }

    /// The transactions without a commit record, each with whether it is recorded as aborted.
    async fn missed(
        &mut self,
        told: &[TransactionId],
    ) -> Result<Vec<(TransactionId, bool)>, DecisionLogError> {
        let owners: Vec<Uuid> = told.iter().map(|id| *id.incarnation.as_uuid()).collect();
        let statement = sqlx::query_as::<_, (Uuid, Uuid, bool)>(sql::MISSED);
        let statement = statement.bind(uuids(told.iter().map(|id| &id.gid))).bind(owners);
        let missed = watch(self.limit, statement.fetch_all(&mut self.connection)).await?;
        Ok(missed.into_iter().map(|(gid, owner, stands)| (codec::id_of(owner, gid), stands)).collect())
    }

    /// Measures a forced write, with the rights that a decision needs, and compares the clocks.
    pub(crate) async fn probe(&mut self) -> Result<LogProbe, DecisionLogError> {
        // A first write warms up the connection, plans and caches.
        self.try_write().await?;
        let begun = Instant::now();
        self.barrier().await?;
        let write = Some(begun.elapsed());
        let (before, asked) = (SystemTime::now(), Instant::now());
        let row = self.row(sqlx::query(sql::CLOCK)).await?;
        let here = before + asked.elapsed() / 2;
        let here = here.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_micros();
        let there: i64 = get(&row, "micros")?;
        let here = i64::try_from(here).unwrap_or(i64::MAX);
        Ok(LogProbe { write, clock_difference_microseconds: there.saturating_sub(here) })
    }

    pub(crate) async fn status(&mut self, cluster: Cluster) -> Result<LogStatus, DecisionLogError> {
        let found = self.rows(sqlx::query(sql::STATUS)).await?;
        let first = found.first().ok_or_else(rows::no_state)?;
        let events = self.rows(sqlx::query(sql::EVENTS).bind(i64::from(EVENTS_MAX))).await?;
        Ok(LogStatus {
            server: self.era.map(|era| era.server),
            replication: Some(replication(first)?),
            events: events.iter().map(Row::event).collect::<Result<_, _>>()?,
            ..row::status("postgres", cluster, first, &found)?
        })
    }
}

/// The owners of these transactions, without duplicates.
fn owners<'a>(ids: impl IntoIterator<Item = &'a TransactionId>) -> Vec<Uuid> {
    Vec::from_iter(ids.into_iter().map(|id| *id.incarnation.as_uuid()).collect::<BTreeSet<_>>())
}

/// Reads the columns of [`sql::replication_columns`].
pub(crate) fn replication(row: &sqlx::postgres::PgRow) -> Result<Replication, DecisionLogError> {
    let configured: String = get(row, "standby_names")?;
    Ok(Replication {
        required: standbys_required(&configured),
        configured,
        confirmed: u32::try_from(get::<i64>(row, "standbys_confirmed")?).unwrap_or(u32::MAX),
        visible: get::<i64>(row, "standbys_hidden")? == 0,
    })
}
