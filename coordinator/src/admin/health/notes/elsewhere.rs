//! Completes the display of a transaction that another coordinator is working on, with the details from that
//! coordinator's status note in the log.

use pactum_core::id::Gid;
use pactum_proto::v1::{self, TransactionState};
use pactum_timers::coordinator::WAITING_VALID;

use crate::admin::Admin;
use crate::admin::inspect::find::{Found, given_id};
use crate::admin::inspect::show;

impl Admin {
    /// Completes the description of unfinished transactions that another coordinator runs. Only that coordinator has
    /// seen their votes, its attempts to end their branches, and the errors of those attempts, so these facts are read
    /// from its note in the log.
    pub(in crate::admin) async fn add_progress_elsewhere(
        &self,
        found: &[Found],
        shown: &mut [v1::Transaction],
    ) {
        let is_elsewhere = |found: &Found| {
            found.open.is_none()
                && matches!(show::state(found), TransactionState::Committing | TransactionState::Undecided)
        };
        if !found.iter().any(is_elsewhere) {
            return;
        }

        let driven = self.driven_elsewhere().await;
        for (_, shown) in found.iter().zip(shown).filter(|(found, _)| is_elsewhere(found)) {
            if let Some(there) = driven.iter().find(|there| there.id == shown.id) {
                add_progress(shown, there);
            }
        }
    }

    /// Finds a transaction of another coordinator by its id, or by a part of its id. Returns `None` unless exactly one
    /// matches.
    pub(in crate::admin) async fn driven_elsewhere_as(&self, name: &str) -> Option<v1::Transaction> {
        let given = given_id(name).ok()?;
        let fits = |there: &v1::Transaction| {
            there.id.as_ref().and_then(|id| Gid::from_slice(&id.gid).ok()).is_some_and(|gid| given.fits(gid))
        };
        let mut fitting = self.driven_elsewhere().await.into_iter().filter(fits);
        fitting.next().filter(|first| fitting.all(|other| other.id == first.id))
    }

    async fn driven_elsewhere(&self) -> Vec<v1::Transaction> {
        if self.lifecycle.members().len() < 2 {
            return Vec::new();
        }
        let others = self.exchange_notes(WAITING_VALID.get()).await.others;
        others.into_iter().flat_map(|note| note.driven).map(|driven| driven.transaction).collect()
    }
}

fn add_progress(shown: &mut v1::Transaction, there: &v1::Transaction) {
    shown.steps.clone_from(&there.steps);
    // Copy what the transaction waits for, and the time of its next attempt, only if both sources show the same state.
    // The other coordinator's note may be older than the transaction's record in the log.
    if shown.state == there.state {
        shown.waits_for.clone_from(&there.waits_for);
        shown.next_attempt_in = there.next_attempt_in;
    }

    let id = |status: &v1::BranchStatus| status.branch.as_ref().map(|branch| branch.id);
    for status in &mut shown.branches {
        let Some(seen) = there.branches.iter().find(|seen| id(seen) == id(status)) else { continue };
        (status.attempts, status.next_attempt_in) = (seen.attempts, seen.next_attempt_in);
        status.last_error.clone_from(&seen.last_error);
        status.attached |= seen.attached;
        if status.vote.is_empty() {
            status.vote.clone_from(&seen.vote);
        }
        if status.outcome() == v1::BranchOutcome::Unspecified {
            status.outcome = seen.outcome;
        }
    }
}
