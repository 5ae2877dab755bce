//! *Lone commits*: a program has sent `COMMIT` in a branch whose database could not refuse it (`resource/postgres/branch/guard.rs`).
//!
//! That work stays although the transaction aborts. So it must not run again, and its caller must not hear that nothing has
//! happened. The rollback of the branch finds it out. An application learns it from a [`Watch`] if the branch is in its own
//! process, and otherwise from the branch's no vote or heuristic outcome.

use std::fmt::Display;
use std::time::Duration;

use pactum_core::id::{PreparedName, ResourceName};
use pactum_core::outcome::HeuristicOutcome;
use pactum_core::vote::{AbortCause, AbortReason};
use pactum_timers::sdk::LONE_COMMIT_FINDING;
use tokio::sync::watch;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    /// The program has the connection, and may keep it for any time.
    InUse,
    /// The program has given it back. A check or a rollback follows.
    Unchecked,
    /// The check has found the branch's own transaction. What ends that afterwards is sent by Pactum.
    Intact,
    /// The session has left the transaction, and is too busy to tell how.
    Suspected,
    Committed,
}

/// Kept with a local transaction until that has ended.
#[derive(Clone, Debug)]
pub(crate) struct Reporter {
    resource: ResourceName,
    state: watch::Sender<State>,
}

impl Reporter {
    pub(crate) fn new(resource: ResourceName) -> Self {
        Self { resource, state: watch::Sender::new(State::InUse) }
    }

    pub(crate) fn set(&self, state: State) {
        self.state.send_replace(state);
    }

    /// What the rollback has found: `Committed` or `Suspected`.
    pub(crate) fn found(&self, state: State, branch: &PreparedName) {
        if *self.state.borrow() != State::Intact {
            tracing::error!(%branch, "{}", reason(&self.resource, state == State::Committed));
            self.set(state);
        }
    }

    pub(crate) fn watch(&self) -> Watch {
        Watch { resource: self.resource.clone(), state: self.state.subscribe() }
    }
}

/// Shows whether one branch has committed alone.
#[derive(Clone, Debug)]
pub(crate) struct Watch {
    resource: ResourceName,
    state: watch::Receiver<State>,
}

impl Watch {
    /// Waits until the program gives the connection back. Returns false if it has not in this time.
    pub(crate) async fn is_returned_within(&mut self, time: Duration) -> bool {
        tokio::time::timeout(time, self.state.wait_for(|state| *state != State::InUse)).await.is_ok()
    }
}

/// Waits for the checks and rollbacks that are due. If branches have committed alone, returns a reason that names them.
pub(crate) async fn find(watches: impl IntoIterator<Item = Watch>) -> Option<AbortReason> {
    let (mut resources, mut is_certain) = (Vec::new(), true);
    let until = tokio::time::Instant::now() + LONE_COMMIT_FINDING.get();
    for Watch { resource, mut state } in watches {
        drop(tokio::time::timeout_at(until, state.wait_for(|state| *state != State::Unchecked)).await);
        if let found @ (State::Committed | State::Suspected) = *state.borrow() {
            resources.push(resource.to_string());
            is_certain &= found == State::Committed;
        }
    }
    (!resources.is_empty()).then(|| reason(&resources.join(" and "), is_certain))
}

pub(crate) fn reason(resources: &dyn Display, is_certain: bool) -> AbortReason {
    let cause = if is_certain { AbortCause::LoneCommit } else { AbortCause::SuspectedLoneCommit };
    AbortReason::caused_by(cause, &format!("work in {resources}"))
}

/// How the branches have ended, if this is the reason of a lone commit.
pub(crate) fn outcome(reason: &AbortReason) -> Option<HeuristicOutcome> {
    match reason.cause() {
        Some(AbortCause::LoneCommit) => Some(HeuristicOutcome::Mixed),
        Some(AbortCause::SuspectedLoneCommit) => Some(HeuristicOutcome::Hazard),
        Some(_) | None => None,
    }
}
