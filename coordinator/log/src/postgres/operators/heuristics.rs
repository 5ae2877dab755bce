//! Heuristic outcomes, stored until they agree with a decision or an operator forgets them.

use std::time::{Duration, SystemTime};

use pactum_core::id::Gid;
use sqlx::Postgres;
use sqlx::postgres::{PgArguments, PgRow};
use sqlx::query::Query;
use uuid::Uuid;

use crate::postgres::connections::answer::watch;
use crate::postgres::connections::session::Session;
use crate::postgres::rows::{self, get};
use crate::postgres::{sql, uuids};
use crate::{CLEARED_MAX, DecisionLogError, HeuristicRecord, StoredHeuristic, codec, whole_gids};

impl Session {
    /// Stores outcomes. Each branch may occur only once.
    pub(crate) async fn record_heuristics(
        &mut self,
        records: &[HeuristicRecord],
    ) -> Result<(), DecisionLogError> {
        self.begin_forced().await?;
        let statement = with_records(sql::RECORD_HEURISTICS, records).execute(&mut self.connection);
        watch(self.limit, statement).await?;
        Ok(self.execute("COMMIT").await?)
    }

    /// Stores outcomes that other servers have, with their times, unless there is one of that branch already.
    pub(crate) async fn keep_heuristics(
        &mut self,
        stored: &[StoredHeuristic],
    ) -> Result<(), DecisionLogError> {
        let since_1970 = |stored: &StoredHeuristic| stored.recorded_at.duration_since(SystemTime::UNIX_EPOCH);
        let seconds: Vec<f64> =
            stored.iter().map(|stored| since_1970(stored).unwrap_or_default().as_secs_f64()).collect();
        let records: Vec<HeuristicRecord> = stored.iter().map(|stored| stored.record.clone()).collect();
        self.begin_forced().await?;
        let statement =
            with_records(sql::KEEP_HEURISTICS, &records).bind(seconds).execute(&mut self.connection);
        watch(self.limit, statement).await?;
        Ok(self.execute("COMMIT").await?)
    }

    /// The outcomes of these transactions.
    pub(crate) async fn heuristics_of(
        &mut self,
        gids: Vec<Uuid>,
    ) -> Result<Vec<HeuristicRecord>, DecisionLogError> {
        let statement = sqlx::query(sql::HEURISTICS_OF).bind(gids).fetch_all(&mut self.connection);
        watch(self.limit, statement).await?.iter().map(rows::heuristic).collect()
    }

    /// One page of all outcomes.
    pub(crate) async fn list_heuristics(
        &mut self,
        before: Option<Gid>,
        limit: u32,
    ) -> Result<Vec<StoredHeuristic>, DecisionLogError> {
        let statement = sqlx::query(sql::LIST_HEURISTICS)
            .bind(before.map(|gid| *gid.as_uuid()))
            .bind(i64::from(limit) + 1)
            .fetch_all(&mut self.connection);
        let found = watch(self.limit, statement).await?;
        Ok(whole_gids(found.iter().map(stored).collect::<Result<_, _>>()?, limit))
    }

    /// Deletes the outcomes of a gid. Durable on return, even if another process deleted them.
    pub(crate) async fn forget_heuristics(&mut self, gid: Gid) -> Result<u64, DecisionLogError> {
        self.begin_forced().await?;
        let statement =
            sqlx::query(sql::FORGET_HEURISTICS).bind(*gid.as_uuid()).execute(&mut self.connection);
        let forgotten = watch(self.limit, statement).await?.rows_affected();
        if forgotten == 0 {
            self.barrier().await?;
        }
        self.execute("COMMIT").await?;
        Ok(forgotten)
    }

    /// Deletes outcomes that agree with a decision.
    pub(crate) async fn clear_agreeing_heuristics(
        &mut self,
    ) -> Result<Vec<HeuristicRecord>, DecisionLogError> {
        self.begin_forced().await?;
        let statement = sqlx::query(sql::CLEAR_AGREEING_HEURISTICS)
            .bind(i64::from(CLEARED_MAX))
            .fetch_all(&mut self.connection);
        let cleared = watch(self.limit, statement).await?;
        self.execute("COMMIT").await?;
        cleared.iter().map(rows::heuristic).collect()
    }
}

/// The statement with the columns of these records as `$1` to `$7`.
fn with_records(sql: &'static str, records: &[HeuristicRecord]) -> Query<'static, Postgres, PgArguments> {
    let of = || records.iter();
    sqlx::query(sql)
        .bind(uuids(of().map(|r| &r.id.gid)))
        .bind(of().map(|r| codec::branch_number(r.branch.id)).collect::<Vec<i64>>())
        .bind(of().map(|r| *r.id.incarnation.as_uuid()).collect::<Vec<Uuid>>())
        .bind(of().map(|r| r.branch.resource.to_string()).collect::<Vec<String>>())
        .bind(of().map(|r| *r.branch.instance.as_uuid()).collect::<Vec<Uuid>>())
        .bind(of().map(|r| r.branch.marker).collect::<Vec<bool>>())
        .bind(of().map(|r| codec::outcome_text(r.outcome)).collect::<Vec<&str>>())
}

/// A row of `pactum.heuristics`, with the time and the decision.
fn stored(row: &PgRow) -> Result<StoredHeuristic, DecisionLogError> {
    let record = rows::heuristic(row)?;
    let since_1970 = Duration::from_micros(get::<i64>(row, "recorded_micros")?.unsigned_abs());
    let decision = codec::read_decision(record.id.gid, get::<Option<String>>(row, "decision")?.as_deref())?;
    Ok(StoredHeuristic { record, recorded_at: SystemTime::UNIX_EPOCH + since_1970, decision })
}
