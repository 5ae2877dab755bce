//! Runs the hooks of resources, outside of the driver's task (`hooks/round.rs`), and catches their panics.
//!
//! A panic at prepare is a no vote. At commit and abort the hook is run again. In the register's hooks it
//! means *unknown* (law 5). The core orders each hook.

mod round;

use pactum_core::coordinator::{Operation, RegisterAnswer};
use pactum_core::id::ResourceName;
use pactum_core::outcome::BranchOutcome;
use pactum_core::participant::{BranchKey, Event};
use pactum_core::vote::{AbortCause, AbortKind, AbortReason, Evidence, Vote};
pub(crate) use pactum_guards::panics::caught;
use tracing::{debug, error, warn};

pub(crate) use self::round::{Due, Runner};
use super::erased::DynResource;
use super::hook_error::HookError;
use super::resource::{BranchContext, Prepared};
use crate::observe::{Observer, Step};

/// One hook to be run for one branch.
#[derive(Debug)]
pub(crate) enum Hook {
    Prepare { operation: Option<Operation> },
    OnePhase { operation: Option<Operation> },
    Settle,
    Commit { decided: Evidence, prepared: Option<Evidence> },
    Abort { prepared: Option<Evidence> },
    Forget,
}

impl Hook {
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Prepare { .. } => "prepare",
            Self::OnePhase { .. } => "one-phase",
            Self::Settle => "settle",
            Self::Commit { .. } => "commit",
            Self::Abort { .. } => "abort",
            Self::Forget => "forget",
        }
    }
}

/// Runs one hook. Returns its result if there is one to report.
async fn run(
    resource: &dyn DynResource,
    hook: Hook,
    branch: &BranchContext,
    observer: &Observer,
) -> Option<Event> {
    let key = BranchKey { id: branch.name.id, branch: branch.name.branch };
    let (gid, id) = (key.id.gid, key.branch);
    Some(match hook {
        Hook::Prepare { operation } => {
            let vote = prepare(resource, branch, operation.as_ref()).await;
            if matches!(vote, Vote::Commit(_)) {
                observer.see(&Step::Prepared { gid, branch: id });
            }
            Event::PrepareFinished { key, vote }
        }
        Hook::OnePhase { operation } => {
            let answer = caught(resource.commit_one_phase(branch, operation.as_ref())).await;
            Event::RegisterRead { key, answer: register("one-phase", answer) }
        }
        Hook::Settle => {
            let answer = caught(resource.settle(branch)).await;
            Event::RegisterRead { key, answer: register("settle", answer) }
        }
        Hook::Commit { decided, prepared } => {
            let end = caught(resource.commit(branch, &decided, prepared.as_ref())).await;
            ended(resource.name(), key, end, observer)
        }
        Hook::Abort { prepared } => {
            let end = caught(resource.abort(branch, prepared.as_ref())).await;
            ended(resource.name(), key, end, observer)
        }
        Hook::Forget => {
            if let Err(panic) = caught(resource.forget(branch)).await {
                error!(panic, branch = %branch.name, "the forget hook panicked");
            }
            return None;
        }
    })
}

/// The result of a hook for a branch that only stands for a call. `None` if the resource must be asked.
fn without_work(hook: &Hook, branch: &BranchContext) -> Option<Event> {
    let key = BranchKey { id: branch.name.id, branch: branch.name.branch };
    match hook {
        Hook::Prepare { .. } => Some(Event::PrepareFinished { key, vote: Vote::ReadOnly }),
        Hook::Abort { .. } => Some(Event::BranchEnded { key, outcome: BranchOutcome::Aborted }),
        Hook::OnePhase { .. } | Hook::Settle | Hook::Commit { .. } | Hook::Forget => None,
    }
}

/// Ends a branch that is asked to vote, although its work must not commit.
async fn refuse(resource: &dyn DynResource, hook: &Hook, branch: &BranchContext, why: &str) -> Event {
    let key = BranchKey { id: branch.name.id, branch: branch.name.branch };
    let reason = AbortReason::new(AbortKind::LocalFailure, why);
    if matches!(hook, Hook::OnePhase { .. }) {
        let answer = register("settle", caught(resource.settle(branch)).await);
        let is_aborted = matches!(answer, RegisterAnswer::Aborted(_));
        return Event::RegisterRead {
            key,
            answer: if is_aborted { RegisterAnswer::Aborted(reason) } else { answer },
        };
    }
    let reason = match caught(resource.abort(branch, None)).await {
        Ok(Ok(BranchOutcome::Heuristic(_))) => {
            AbortReason::caused_by(AbortCause::SuspectedLoneCommit, &format!("work in {}", resource.name()))
        }
        // If it has failed, the next scan finds what is prepared.
        Ok(_) | Err(_) => reason,
    };
    Event::PrepareFinished { key, vote: Vote::Abort(reason) }
}

async fn prepare(resource: &dyn DynResource, branch: &BranchContext, operation: Option<&Operation>) -> Vote {
    match caught(resource.prepare(branch, operation)).await {
        Ok(Ok(Prepared::Yes(evidence))) => {
            debug!(?evidence, "prepared");
            Vote::Commit(evidence)
        }
        Ok(Ok(Prepared::ReadOnly)) => Vote::ReadOnly,
        Ok(Err(reason)) => {
            debug!(%reason, "voted no");
            Vote::Abort(reason)
        }
        Err(panic) => {
            error!(panic, "the prepare hook panicked: the branch votes no");
            // A no vote promises that nothing is left here. If the abort hook fails, the next scan finds the
            // prepared branch, and the coordinator aborts it.
            match caught(resource.abort(branch, None)).await {
                Ok(Ok(outcome)) => debug!(?outcome, "ended the branch after the panic"),
                Ok(Err(error)) => {
                    warn!(%error, "the branch could not be ended after the panic; trying again later");
                }
                Err(panic) => error!(panic, "the abort hook panicked too"),
            }
            let text = format!("the prepare hook panicked: {panic}");
            Vote::Abort(AbortReason::new(AbortKind::VotedNo, &text))
        }
    }
}

fn register(hook: &'static str, answer: Result<RegisterAnswer, String>) -> RegisterAnswer {
    answer.unwrap_or_else(|panic| {
        error!(panic, hook, "a hook panicked: the outcome of the branch is unknown");
        RegisterAnswer::Unknown
    })
}

fn ended(
    resource: &ResourceName,
    key: BranchKey,
    end: Result<Result<BranchOutcome, HookError>, String>,
    observer: &Observer,
) -> Event {
    let error = match end {
        Ok(Ok(outcome)) => {
            if let BranchOutcome::Heuristic(heuristic) = &outcome {
                let (gid, branch) = (key.id.gid, key.branch);
                error!(
                    %gid, %branch, %resource, outcome = ?heuristic,
                    "the branch ended without the decision: `pactum tx show {}` shows what to do",
                    gid.as_uuid().simple()
                );
            }
            observer.see(&Step::BranchEnded { gid: key.id.gid, branch: key.branch });
            return Event::BranchEnded { key, outcome };
        }
        Ok(Err(error)) => error.to_string(),
        Err(panic) => format!("the hook panicked: {panic}"),
    };
    warn!(error, "the branch could not be ended; trying again");
    Event::HookFailed { key, error: error.into() }
}
