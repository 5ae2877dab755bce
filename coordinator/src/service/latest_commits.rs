//! The latest commits of a resource, for a participant that wants to know whether its database has lost some (D19).

use std::sync::Arc;

use pactum_core::id::ResourceName;
use pactum_core::outcome::{Decision, DecisionRecord};
use pactum_proto::limits::BATCH_MESSAGES_MAX;
use pactum_proto::v1;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::decision_log::{AuditKind, AuditPage, DecisionLog, DecisionLogError, ListPage, StoredState};

/// A database loses its newest commits, so this many pages of the log's latest records show a loss.
const PAGES: usize = 4;
const PAGE: u32 = 1000;

/// The last reading, and when it began. All databases of a gateway ask at its start, and share one.
#[derive(Clone, Debug, Default)]
pub(crate) struct LatestCommits(Arc<Mutex<Option<Reading>>>);

type Reading = (Instant, Vec<DecisionRecord>);

impl LatestCommits {
    pub(super) async fn of(
        &self,
        log: &dyn DecisionLog,
        resource: &ResourceName,
    ) -> Result<Vec<v1::CommittedBranch>, DecisionLogError> {
        let asked = Instant::now();
        let mut last = self.0.lock().await;
        if last.as_ref().is_none_or(|(begun, _)| *begun <= asked) {
            *last = Some((Instant::now(), read(log).await?));
        }
        let records = last.iter().flat_map(|(_, records)| records);
        let branches =
            records.flat_map(|record| record.branches.iter().map(move |decided| (record.id, decided)));
        let committed =
            branches.filter(|(_, decided)| decided.branch.resource == *resource).map(|(id, decided)| {
                v1::CommittedBranch {
                    id: Some(id.into()),
                    branch: decided.branch.id.number(),
                    evidence: Some(decided.evidence.clone().into()),
                }
            });
        Ok(committed.take(BATCH_MESSAGES_MAX).collect())
    }
}

async fn read(log: &dyn DecisionLog) -> Result<Vec<DecisionRecord>, DecisionLogError> {
    let (mut records, mut before) = (Vec::new(), None);
    for _ in 0..PAGES {
        let page = log.list(&ListPage { limit: PAGE, before, part: None, unfinished_only: false }).await?;
        let Some(oldest) = page.last() else { break };
        before = Some(oldest.id.gid);
        records.extend(page.into_iter().filter_map(|stored| match stored.state {
            StoredState::Decided { record, .. } if record.decision == Decision::Commit => Some(record),
            StoredState::Decided { .. } | StoredState::Undecided { .. } => None,
        }));
    }
    if !records.is_empty() {
        // What an operator has forgotten must not come back at each start.
        for entry in log.audit(AuditPage::Before(None), PAGE).await?.into_iter().map(|entry| entry.draft) {
            if entry.kind == AuditKind::Done && entry.act.starts_with("forget") {
                records.retain(|record| {
                    ![&entry.target, &entry.before]
                        .iter()
                        .any(|text| text.contains(&record.id.gid.to_string()))
                });
            }
        }
    }
    Ok(records)
}
