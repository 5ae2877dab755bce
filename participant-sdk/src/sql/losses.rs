//! The committed branches that a database has lost in a failover or a restore (D19), until coordinators have been told.

use pactum_core::id::{PreparedName, ResourceName};
use pactum_core::outcome::HeuristicOutcome;
use parking_lot::Mutex;

use crate::participant::enlister::Enlister;

/// In how many scans a loss is reported. No coordinator acknowledges the report.
const REPORTS: u8 = 3;

/// Each with the number of reports that are still to be sent.
#[derive(Debug, Default)]
pub(crate) struct Losses(Mutex<Vec<(PreparedName, HeuristicOutcome, u8)>>);

impl Losses {
    pub(crate) fn add(&self, resource: &ResourceName, lost: Vec<(PreparedName, HeuristicOutcome)>) {
        if let Some((oldest, _)) = lost.first() {
            tracing::error!(
                %resource, count = lost.len(), %oldest,
                "the database has lost committed branches, in a failover or restore: `pactum heuristic list` shows them. \
                 Only the latest commits were checked"
            );
        }
        let mut all = self.0.lock();
        all.extend(lost.into_iter().map(|(name, outcome)| (name, outcome, REPORTS)));
    }

    /// Call this in each scan.
    pub(crate) async fn report(&self, resource: &ResourceName, enlister: Option<Enlister>) {
        let Some(enlister) = enlister.filter(Enlister::is_attached) else { return };
        let mut reports = Vec::new();
        self.0.lock().retain_mut(|(name, outcome, left)| {
            reports.push((name.clone(), *outcome));
            *left -= 1;
            *left > 0
        });
        for (name, outcome) in reports {
            enlister.report_lost(resource, &name, outcome).await;
        }
    }
}
