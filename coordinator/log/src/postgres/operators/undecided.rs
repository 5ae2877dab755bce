//! Prepare records: transactions that are undecided for long, for operators.
//!
//! A record is written once, so it lacks branches that enlist later. It never affects the outcome.

use std::collections::{BTreeMap, BTreeSet};

use pactum_core::id::Gid;
use uuid::Uuid;

use crate::postgres::connections::answer::watch;
use crate::postgres::connections::session::Session;
use crate::postgres::{sql, uuids};
use crate::{DecisionLogError, UNDECIDED_KEPT, UndecidedRecord, codec};

/// The columns of the records that are added, and the gids of those that are removed.
pub(crate) struct Update {
    gids: Vec<Uuid>,
    owners: Vec<Uuid>,
    branches: Vec<String>,
    details: Vec<String>,
    ages: Vec<f64>,
    removed: Vec<Uuid>,
}

impl Update {
    /// A record that is also removed is not added.
    pub(crate) fn new(add: &[UndecidedRecord], remove: &[Gid]) -> Self {
        let removed: BTreeSet<Gid> = remove.iter().copied().collect();
        // Keeps the last record of each gid: one statement cannot change a row twice.
        let added = add.iter().filter(|record| !removed.contains(&record.id.gid));
        let added: BTreeMap<Gid, &UndecidedRecord> = added.map(|record| (record.id.gid, record)).collect();
        let of = || added.values();
        Self {
            gids: uuids(added.keys()),
            owners: of().map(|record| *record.id.incarnation.as_uuid()).collect(),
            branches: of().map(|record| codec::undecided_branches_text(&record.branches)).collect(),
            details: of().map(|record| codec::details_text(&record.details)).collect(),
            ages: of().map(|record| record.age.as_secs_f64()).collect(),
            removed: uuids(&removed),
        }
    }

    /// Writes them in one statement.
    pub(crate) async fn write(self, session: &mut Session) -> Result<(), DecisionLogError> {
        let statement = sqlx::query(sql::RECORD_UNDECIDED)
            .bind(self.gids)
            .bind(self.owners)
            .bind(self.branches)
            .bind(self.details)
            .bind(self.ages)
            .bind(codec::FORMAT)
            .bind(self.removed)
            .execute(&mut session.connection);
        watch(session.limit, statement).await?;
        Ok(())
    }
}

/// Deletes old prepare records of coordinators that have ended.
pub(crate) async fn delete_of_the_dead(session: &mut Session) -> Result<(), DecisionLogError> {
    let statement = sqlx::query(sql::DELETE_UNDECIDED_OF_THE_DEAD).bind(UNDECIDED_KEPT.as_secs_f64());
    let statement = statement.execute(&mut session.connection);
    watch(session.limit, statement).await?;
    Ok(())
}
