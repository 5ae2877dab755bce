//! Prepare records: transactions that are undecided for long, for operators.
//!
//! A record is written once, so it lacks branches that enlist later. It never affects the outcome.

use std::collections::{BTreeMap, BTreeSet};

use pactum_core::id::Gid;
use uuid::Uuid;

use crate::postgres::connections::session::{Session, Statement};
use crate::postgres::{sql, uuids};
use crate::{DecisionLogError, UNDECIDED_KEPT, UndecidedRecord, codec};

/// The statement that adds and removes prepare records. A record that is in both lists is not added.
pub(crate) fn update(add: &[UndecidedRecord], remove: &[Gid]) -> Statement {
    let removed: BTreeSet<Gid> = remove.iter().copied().collect();
    // Keeps the last record of each gid: one statement cannot change a row twice.
    let added = add.iter().filter(|record| !removed.contains(&record.id.gid));
    let added: BTreeMap<Gid, &UndecidedRecord> = added.map(|record| (record.id.gid, record)).collect();

    let of = || added.values();
    sqlx::query(sql::RECORD_UNDECIDED)
        .bind(uuids(added.keys()))
        .bind(of().map(|record| *record.id.incarnation.as_uuid()).collect::<Vec<Uuid>>())
        .bind(of().map(|record| codec::undecided_branches_text(&record.branches)).collect::<Vec<String>>())
        .bind(of().map(|record| codec::details_text(&record.details)).collect::<Vec<String>>())
        .bind(of().map(|record| record.age.as_secs_f64()).collect::<Vec<f64>>())
        .bind(codec::FORMAT)
        .bind(uuids(&removed))
}

/// Deletes old prepare records of coordinators that have ended.
pub(crate) async fn delete_of_the_dead(session: &mut Session) -> Result<(), DecisionLogError> {
    session.run(sqlx::query(sql::DELETE_UNDECIDED_OF_THE_DEAD).bind(UNDECIDED_KEPT.as_secs_f64())).await?;
    Ok(())
}
