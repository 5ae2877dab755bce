//! The record of a branch that ended without the decision.

use pactum_core::id::{Branch, TransactionId};
use pactum_core::outcome::HeuristicOutcome;

/// A branch that ended without the decision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeuristicRecord {
    /// The transaction.
    pub id: TransactionId,
    /// The branch.
    pub branch: Branch,
    /// How it ended.
    pub outcome: HeuristicOutcome,
}

impl HeuristicRecord {
    /// Logs an ERROR: databases may differ, and Pactum cannot repair this.
    #[doc(hidden)]
    pub fn report(&self) {
        let Self { id: TransactionId { gid, .. }, branch: Branch { id: branch, resource, .. }, outcome } =
            self;
        let outcome = match outcome {
            HeuristicOutcome::Committed => "committed",
            HeuristicOutcome::Aborted => "rolled back",
            HeuristicOutcome::Mixed => "committed in part",
            HeuristicOutcome::Hazard => "unknown",
        };
        let short = gid.as_uuid().simple();
        tracing::error!(
            %gid, %branch, %resource, outcome,
            "a branch ended without the decision: compare the databases and set the data right, then `pactum tx \
             forget {short} --reason TEXT`; `pactum tx show {short}` has the details"
        );
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::{Arc, Mutex};

    use pactum_core::id::{BranchId, Gid, Incarnation, InstanceId, ResourceName};
    use uuid::Uuid;

    use super::*;

    #[derive(Clone, Default)]
    struct Lines(Arc<Mutex<Vec<u8>>>);

    impl io::Write for Lines {
        fn write(&mut self, text: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().write(text)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn its_line_in_the_log_names_transaction_resource_and_branch() {
        let gid = Gid::from_uuid(Uuid::now_v7());
        let branch = Branch {
            id: BranchId::new(7),
            resource: ResourceName::new("bank-a").unwrap(),
            instance: InstanceId::NIL,
            marker: false,
        };
        let id = TransactionId { incarnation: Incarnation::NIL, gid };
        let lines = Lines::default();
        let written = lines.clone();
        let subscriber =
            tracing_subscriber::fmt().with_ansi(false).with_writer(move || written.clone()).finish();
        // With a single subscriber, an event that first occurs on another test's thread is switched off for all.
        let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new());
        tracing::subscriber::with_default(subscriber, || {
            HeuristicRecord { id, branch, outcome: HeuristicOutcome::Aborted }.report();
        });
        let told = String::from_utf8(lines.0.lock().unwrap().clone()).unwrap();
        let named =
            [" ERROR ", &format!("gid={gid}"), "resource=bank-a", "branch=0000000000000007", "rolled back"];
        for part in named {
            assert!(told.contains(part), "{part} in {told}");
        }
    }
}
