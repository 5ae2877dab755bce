//! What operators are told of [surviving commits](DecisionLog::surviving_commits).

use std::collections::BTreeSet;

use pactum_core::id::TransactionId;

use super::{DecisionLog, DecisionLogError, ListPage, Release};

/// What is said of such a transaction.
pub const SURVIVES: &str = "its commit survives on a minority of the log's servers";

/// The surviving commits that a release would carry out: those that are not known to be finished.
///
/// # Errors
/// The log could not be read.
pub async fn unfinished(
    log: &dyn DecisionLog,
    which: Release,
) -> Result<BTreeSet<TransactionId>, DecisionLogError> {
    let mut found = BTreeSet::new();
    if log.servers().is_empty() {
        return Ok(found);
    }
    let mut page = ListPage { limit: 1000, unfinished_only: true, ..ListPage::default() };
    loop {
        let mut ids: Vec<TransactionId> = log.list(&page).await?.iter().map(|stored| stored.id).collect();
        let Some(last) = ids.last() else { return Ok(found) };
        page.before = Some(last.gid);
        ids.retain(|id| which == Release::All || which == Release::One(id.incarnation));
        found.extend(log.surviving_commits(&ids).await?);
    }
}
