//! Handles operators' requests: what the resources hold, and ending a branch by hand.
//!
//! Each request has a task of its own, so that a database that hangs delays no branch and no stream. The
//! number of running and waiting requests for each resource is limited, and more are refused. The answer goes
//! to the stream that asked, or is dropped if that has ended.
//!
//! An answer is neither a vote nor an acknowledgement (law 8), and the core does not see it. When the
//! branch's decision arrives, the hooks find out by evidence how the branch ended (D8).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use futures::future::OptionFuture;
use pactum_core::id::{Cluster, PreparedName, ResourceName};
use pactum_core::participant::{BranchKey, SessionId};
use pactum_proto::v1;
use pactum_timers::sdk::{EXAMINE_TIME_MAX, FIRST_PROBE_WAIT, OVERRULE_TIME_MAX};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tracing::{debug, warn};

use super::erased::DynResource;
use super::examine::{BranchFinding, BranchPresence, BranchQuestion, PreparedFindings};
use super::health::checks::cannot_take_part;
use super::health::reports::report;
use super::hook_error::HookError;
use super::hooks::caught;
use super::resource::BranchContext;
use super::state::{Input, ParticipantState};
use super::streams::wire::operators::{self as wire, About, Examine, Overrule};
use super::tasks::Tasks;

/// The most questions that one resource answers at a time. Each may read a whole table of locks, so more
/// would only slow the database down.
const AT_ONCE_MAX: usize = 4;

/// The most questions that wait for one resource. Only a program in a loop would ask more.
const WAITING_MAX: usize = 64;

/// Handles operators' requests.
pub(super) struct Operators {
    shared: Arc<ParticipantState>,
    tasks: Tasks,
    turns: BTreeMap<ResourceName, RequestLimits>,
}

/// Limits the requests to one resource.
#[derive(Clone)]
struct RequestLimits {
    resource: Arc<dyn DynResource>,
    asking: Arc<Semaphore>,
    waiting: Arc<Semaphore>,
    /// Separate from questions, so that these do not keep an operator from ending a branch.
    ending: Arc<Semaphore>,
}

impl Operators {
    pub(super) fn new(
        shared: Arc<ParticipantState>,
        tasks: Tasks,
        resources: &[Arc<dyn DynResource>],
    ) -> Self {
        let turns = resources.iter().map(|resource| {
            let turns = RequestLimits {
                resource: Arc::clone(resource),
                asking: Arc::new(Semaphore::new(AT_ONCE_MAX)),
                waiting: Arc::new(Semaphore::new(WAITING_MAX)),
                ending: Arc::new(Semaphore::new(AT_ONCE_MAX)),
            };
            (resource.name().clone(), turns)
        });
        let turns = turns.collect();
        Self { shared, tasks, turns }
    }

    fn turns(&self, resource: &str) -> Result<RequestLimits, String> {
        let turns = self.turns.iter().find(|(name, _)| name.as_str() == resource).map(|(_, turns)| turns);
        turns.cloned().ok_or_else(|| String::from("this participant does not have the resource"))
    }

    /// Reports what a resource holds. `is_open` tells whether a branch's local work is open here.
    pub(super) fn examine(
        &self,
        to: SessionId,
        examine: Examine,
        is_open: impl Fn(&BranchKey) -> bool,
    ) -> Option<v1::ParticipantMessage> {
        let Examine { call_id, resource, about } = examine;
        let refused = |problem: String| Some(wire::examined(call_id, &resource, Err(problem)));
        let turns = match self.turns(&resource) {
            Ok(turns) => turns,
            Err(problem) => return refused(problem),
        };
        let Some(cluster) = self.shared.cluster() else {
            return refused(String::from(
                "the cluster is not known yet, because no coordinator has been connected",
            ));
        };
        let Ok(place) = Arc::clone(&turns.waiting).try_acquire_owned() else {
            return refused(String::from(
                "too many questions wait for this resource already: ask again later",
            ));
        };
        let asked = match about {
            About::Prepared(limit) => OperatorQuestion::Prepared(cluster, limit),
            About::These(branches) => {
                let open =
                    branches.iter().map(|(id, branch, _)| is_open(&BranchKey { id: *id, branch: branch.id }));
                OperatorQuestion::These {
                    open: open.collect(),
                    questions: branches.iter().map(|branch| wire::question(&cluster, branch)).collect(),
                }
            }
        };
        let (inputs, instance) = (self.shared.inputs.clone(), self.shared.instance);
        let connection = self
            .shared
            .connections
            .lock()
            .get(&to)
            .filter(|_| matches!(asked, OperatorQuestion::Prepared(..)))
            .cloned();
        let wants_problems = matches!(asked, OperatorQuestion::Prepared(_, 1..));
        let availability = self.shared.availabilities.of(turns.resource.name());
        self.tasks.spawn(async move {
            let work = async {
                // The semaphore is never closed.
                let turn = turns.asking.acquire().await;
                drop(place);
                let found = look(&*turns.resource, asked).await;
                drop(turn);
                found
            };
            let probed =
                wants_problems.then(|| timeout(FIRST_PROBE_WAIT.get(), availability.health_probes.probed()));
            let (found, _) = tokio::join!(timeout(EXAMINE_TIME_MAX.get(), work), OptionFuture::from(probed));
            let unfit = availability.health_probes.problem().filter(|_| wants_problems);

            let (unfit, others) = match &found {
                Ok(Ok(found)) => (unfit.as_ref(), found.problems.clone()),
                Ok(Err(problem)) => (Some(problem), Vec::new()),
                Err(_elapsed) => (unfit.as_ref(), Vec::new()),
            };
            let unfit = unfit.map(|problem| cannot_take_part(&*turns.resource, problem));
            let problems: Vec<_> = unfit.into_iter().chain(others).collect();

            let found =
                found.unwrap_or_else(|_elapsed| Err(String::from("the resource did not answer in time")));
            if let Err(problem) = &found {
                debug!(resource, problem, "an operator's question could not be answered");
            }
            if let Some(connection) = connection.filter(|_| !problems.is_empty()) {
                report(connection, instance, problems).await;
            }
            let message = wire::examined(call_id, &resource, found);
            // The driver may have ended.
            inputs.send(Input::Answered { to, message }).await.ok();
        });
        None
    }

    /// Ends a branch by hand.
    pub(super) fn overrule(&self, to: SessionId, overrule: Overrule) -> Option<v1::ParticipantMessage> {
        let Overrule { call_id, id, branch, evidence, commit } = overrule;
        let refused = |problem: &str| Some(wire::overrule_answer(call_id, BranchPresence::Unknown, problem));
        let turns = match self.turns(branch.resource.as_str()) {
            Ok(turns) => turns,
            Err(problem) => return refused(&format!("nothing was done: {problem}")),
        };
        let Some(cluster) = self.shared.cluster() else {
            return refused(
                "nothing was done: the cluster is not known yet, because no coordinator has been connected",
            );
        };
        let Ok(turn) = Arc::clone(&turns.ending).try_acquire_owned() else {
            return refused("nothing was done: other branches are being ended by hand: try again");
        };
        let name = PreparedName { cluster, id, branch: branch.id };
        warn!(branch = %name, %branch.resource, commit, "an operator ends the branch by hand");
        let inputs = self.shared.inputs.clone();
        self.tasks.spawn(async move {
            let context = BranchContext { name, deadline: Instant::now() + OVERRULE_TIME_MAX.get() };
            let work = caught(turns.resource.overrule(&context, &evidence, commit));
            let (stands, problem) = match timeout(OVERRULE_TIME_MAX.get(), work).await {
                Ok(Ok(Ok(stands))) => (stands, not_as_asked(stands, commit).to_owned()),
                Ok(Ok(Err(error))) => {
                    // Nothing was done. Report the branch's present state.
                    let question = BranchQuestion::new(context.name.clone(), Some(evidence));
                    (stands(&*turns.resource, question).await, error.to_string())
                }
                Ok(Err(panic)) => (
                    BranchPresence::Unknown,
                    format!("the overrule hook panicked, so the result is unknown: {panic}"),
                ),
                Err(_elapsed) => {
                    (BranchPresence::Unknown, not_as_asked(BranchPresence::Unknown, commit).to_owned())
                }
            };
            drop(turn);
            warn!(branch = %context.name, ?stands, problem, "the result of ending the branch by hand");
            let message = wire::overrule_answer(call_id, stands, &problem);
            // The driver may have ended.
            inputs.send(Input::Answered { to, message }).await.ok();
        });
        None
    }
}

/// A question to a resource.
enum OperatorQuestion {
    These { questions: Vec<BranchQuestion>, open: Vec<bool> },
    Prepared(Cluster, usize),
}

async fn look(resource: &dyn DynResource, asked: OperatorQuestion) -> Result<PreparedFindings, String> {
    let found = match asked {
        OperatorQuestion::Prepared(cluster, limit) => {
            caught(resource.examine_all(&cluster, limit)).await.map(|found| {
                found.map(|mut found| {
                    found.findings.retain(|finding| finding.name.cluster == cluster);
                    found.more |= found.findings.len() > limit;
                    found.findings.truncate(limit);
                    found
                })
            })
        }
        OperatorQuestion::These { questions, open } => caught(resource.examine(&questions))
            .await
            .map(|found| found.map(|found| answers(questions, &open, found))),
    };
    match found {
        Ok(Ok(found)) => Ok(found),
        Ok(Err(error)) => Err(HookError::to_string(&error)),
        Err(panic) => Err(format!("the examine hook panicked: {panic}")),
    }
}

/// Makes one finding for each question. A branch without an answer is open here or *unknown*.
fn answers(questions: Vec<BranchQuestion>, open: &[bool], mut found: Vec<BranchFinding>) -> PreparedFindings {
    let answer = |(question, open): (BranchQuestion, &bool)| {
        let place = found.iter().position(|finding| finding.name == question.name);
        let mut finding = place.map_or_else(
            || {
                BranchFinding::new(question.name, BranchPresence::Unknown)
                    .with_note("the resource did not report it")
            },
            |place| found.swap_remove(place),
        );
        if *open && finding.presence == BranchPresence::Unknown {
            finding.presence = BranchPresence::Open;
        }
        finding
    };
    let findings: Vec<BranchFinding> = questions.into_iter().zip(open).map(answer).collect();
    PreparedFindings::first(findings.len(), findings)
}

/// The present state of one branch.
async fn stands(resource: &dyn DynResource, question: BranchQuestion) -> BranchPresence {
    let asked = OperatorQuestion::These { questions: vec![question], open: vec![false] };
    match timeout(EXAMINE_TIME_MAX.get(), look(resource, asked)).await {
        Ok(Ok(found)) => found.findings.first().map_or(BranchPresence::Unknown, |finding| finding.presence),
        Ok(Err(_)) | Err(_) => BranchPresence::Unknown,
    }
}

/// Why a branch in this state was not ended as requested. Empty if it was.
fn not_as_asked(stands: BranchPresence, commit: bool) -> &'static str {
    match (stands, commit) {
        (BranchPresence::Committed, true) | (BranchPresence::Aborted, false) => "",
        (BranchPresence::Committed, false) => "it had already been committed",
        (BranchPresence::Aborted, true) => "it had already been rolled back, or was never prepared",
        (BranchPresence::Open, _) => "nothing was done: it is open, not prepared",
        (BranchPresence::Prepared, _) => "it is still prepared",
        (BranchPresence::Unknown, _) => "it is not known whether the branch was ended: look at it again",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_resource_leaves_out_is_unknown_or_open_and_never_gone() {
        use BranchPresence::{Aborted, Committed, Open, Unknown};
        let name = |branch: u64| -> PreparedName {
            let ids = "00000000000000000000000000000001:00000000000000000000000000000002";
            format!("pactum:c:{ids}:{branch:016x}").parse().unwrap()
        };
        let questions = [1, 2, 3, 4].map(|branch| BranchQuestion::new(name(branch), None));
        let found = vec![
            BranchFinding::new(name(3), Committed),
            BranchFinding::new(name(9), Aborted),
            BranchFinding::new(name(2), Unknown),
        ];
        let answers = answers(questions.into(), &[false, true, true, true], found);
        let presences: Vec<_> = answers.findings.iter().map(|finding| finding.presence).collect();
        assert_eq!(presences, [Unknown, Open, Committed, Open]);
        assert!(answers.findings.iter().zip(1..).all(|(finding, branch)| finding.name == name(branch)));
        assert!(!answers.more);
    }
}
