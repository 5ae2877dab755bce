//! Heuristic outcomes, stored until they agree with a decision or an operator forgets them.

use std::time::SystemTime;

use pactum_core::id::Gid;
use uuid::Uuid;

use crate::postgres::connections::session::{Session, Statement};
use crate::postgres::{sql, uuids};
use crate::row::Row;
use crate::{CLEARED_MAX, DecisionLogError, HeuristicRecord, StoredHeuristic, codec};

impl Session {
    /// Stores outcomes. Each branch may occur only once.
    pub(crate) async fn record_heuristics(
        &mut self,
        records: &[HeuristicRecord],
    ) -> Result<(), DecisionLogError> {
        self.begin_forced().await?;
        self.run(with_records(sql::RECORD_HEURISTICS, records)).await?;
        Ok(self.execute("COMMIT").await?)
    }

    /// Copies outcomes from other servers, with their original times. Skips a branch that already has an outcome here.
    pub(crate) async fn keep_heuristics(
        &mut self,
        stored: &[StoredHeuristic],
    ) -> Result<(), DecisionLogError> {
        let since_1970 = |stored: &StoredHeuristic| stored.recorded_at.duration_since(SystemTime::UNIX_EPOCH);
        let seconds: Vec<f64> =
            stored.iter().map(|stored| since_1970(stored).unwrap_or_default().as_secs_f64()).collect();
        let records: Vec<HeuristicRecord> = stored.iter().map(|stored| stored.record.clone()).collect();
        self.begin_forced().await?;
        self.run(with_records(sql::KEEP_HEURISTICS, &records).bind(seconds)).await?;
        Ok(self.execute("COMMIT").await?)
    }

    /// Deletes the outcomes of a gid. Durable on return, even if another process deleted them.
    pub(crate) async fn forget_heuristics(&mut self, gid: Gid) -> Result<u64, DecisionLogError> {
        self.begin_forced().await?;
        let forgotten = self.run(sqlx::query(sql::FORGET_HEURISTICS).bind(*gid.as_uuid())).await?;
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
        let statement = sqlx::query(sql::CLEAR_AGREEING_HEURISTICS).bind(i64::from(CLEARED_MAX));
        let cleared = self.rows(statement).await?;
        self.execute("COMMIT").await?;
        cleared.iter().map(Row::heuristic).collect()
    }
}

/// Binds the fields of `records` to `sql`, as one array for each of `$1` to `$7`.
fn with_records(sql: &'static str, records: &[HeuristicRecord]) -> Statement {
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
