//! Reports a child's steps to the parent, and kills the child at the ordered step.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::Arc;

use pactum_core::id::{BranchId, Gid};
use pactum_process::{Signal, halt, report};
use pactum_terminal::Failure;
use parking_lot::Mutex;

use super::wire::{Gid16, KillAt, Report, Reporting, StepReport, micros};

/// Reports steps on stdout, and kills this process at one of them.
#[derive(Clone, Debug)]
pub(super) struct Reporter(Arc<Mutex<ReporterState>>);

#[derive(Debug)]
struct ReporterState {
    /// Transactions whose steps are reported: the first ones, as many as `transactions`.
    told: HashSet<Gid>,
    transactions: usize,
    kill_at: Option<KillAt>,
    /// Transactions that have reached the step of `kill_at`.
    came: HashSet<Gid>,
}

impl Reporter {
    pub(super) fn new(reporting: Reporting) -> Self {
        Self(Arc::new(Mutex::new(ReporterState {
            told: HashSet::new(),
            transactions: reporting.transactions,
            kill_at: reporting.kill_at,
            came: HashSet::new(),
        })))
    }

    /// Reports a step. Call this directly after the step and on the same task: if the process is killed here,
    /// nothing that follows the step has happened.
    pub(super) fn step(&self, step: &str, gid: Option<Gid>, branch: Option<BranchId>) {
        let mut state = self.0.lock();
        let fatal = state.is_fatal(step, gid);
        if fatal || state.is_told(gid) {
            let branch = branch.map(BranchId::number);
            report(&Report::Step(StepReport {
                at_us: micros(),
                step: step.to_owned(),
                gid: gid.map(Gid16),
                branch,
                fatal,
            }));
        }
        if fatal {
            // Kills the process without running destructors or flushing. The lock is still held, so this report is
            // the last one.
            halt(Signal::KILL);
        }
    }

    /// Reports that this process is ready.
    pub(super) fn ready(&self, public: SocketAddr, admin: Option<SocketAddr>) {
        let _one_line_at_a_time = self.0.lock();
        report(&Report::Ready { public, admin });
    }

    /// Reports that this process cannot continue.
    pub(super) fn failed(&self, failure: &Failure) {
        let _one_line_at_a_time = self.0.lock();
        report(&Report::Failed { error: failure.to_string() });
    }
}

impl ReporterState {
    fn is_told(&mut self, gid: Option<Gid>) -> bool {
        let Some(gid) = gid else { return true };
        if self.told.len() < self.transactions {
            self.told.insert(gid);
            return true;
        }
        self.told.contains(&gid)
    }

    fn is_fatal(&mut self, step: &str, gid: Option<Gid>) -> bool {
        let (Some(kill_at), Some(gid)) = (&self.kill_at, gid) else { return false };
        if kill_at.step != step {
            return false;
        }
        self.came.insert(gid);
        u32::try_from(self.came.len()).is_ok_and(|came| came >= kill_at.nth)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    fn gid(n: u128) -> Gid {
        Gid::from_uuid(Uuid::from_u128(n))
    }

    #[test]
    fn the_fatal_step_is_counted_by_transactions() {
        let mut state = ReporterState {
            told: HashSet::new(),
            transactions: 1,
            kill_at: Some(KillAt { step: "vote-received".into(), nth: 2 }),
            came: HashSet::new(),
        };
        assert!(!state.is_fatal("vote-received", Some(gid(1))));
        assert!(!state.is_fatal("vote-received", Some(gid(1))));
        assert!(!state.is_fatal("prepare-sent", Some(gid(2))));
        assert!(state.is_fatal("vote-received", Some(gid(2))));
        assert!(state.is_told(Some(gid(1))) && state.is_told(None) && !state.is_told(Some(gid(2))));
    }
}
