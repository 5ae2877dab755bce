//! Performs an operator's action on all transactions of a problem. The action has a single plan, and one pair of
//! entries in the audit trail for its beginning and its end.
//!
//! Just before a transaction is changed, it is still checked by the same rules as for an action on that transaction
//! alone. All of these actions are safe to repeat, so two operators who act at the same time do no harm.

use std::collections::BTreeMap;

use futures::StreamExt as _;
use futures::future::join_all;
use pactum_core::id::{BranchId, Gid};
use pactum_proto::error::{self as public, ErrorCode};
use pactum_proto::v1;
use pactum_timers::coordinator::NAMES_PATIENCE;
use sha2::{Digest as _, Sha256};
use tokio::time::timeout;
use tonic::Request;

use super::super::Admin;
use super::super::health::in_doubt::InDoubt;
use super::gather::log_failed;
use super::given::Act;
use super::plan::{Work, count};
use super::state::heuristic_name;
use super::{ActionRefusal, Actor, End, caller, reason};
use crate::admin::inspect::blocked::Blocked;
use crate::decision_log::{AuditDraft, AuditKind, HeuristicRecord};
use crate::error::ServiceError;
use crate::status::kind::{HEURISTIC, PROCESS_VANISHED, ROWS_SUSPECT};
use crate::status::note::{Cluster, Driven};

/// How many transactions are changed concurrently.
const AT_ONCE: usize = 32;

/// For how many transactions of a problem an action is planned before it is offered.
const PLANNED_MAX: usize = 16;

/// The reason why a transaction was not changed is cut to this length, so that all reasons fit into one audit entry.
const WHY_BYTES_MAX: usize = 120;

/// Each action's name in requests, and its name in the audit trail.
const ACTIONS: [(&str, &str); 5] = [
    ("resolve", "resolve-all"),
    ("retry", "retry-all"),
    ("unblock", "unblock-all"),
    ("forget", "forget-all"),
    ("dismiss", "dismiss"),
];

/// The plan that the operator is shown for an action on a problem, together with the data that is needed to perform the
/// action.
#[derive(Debug)]
struct ProblemPlan {
    problem: v1::Problem,
    /// The action's name in the audit trail.
    name: &'static str,
    shown: v1::Plan,
    /// The action to perform on each of the problem's transactions.
    acts: Vec<Act>,
    /// The names of the notes in the log that record the problem. The action `dismiss` removes these notes.
    notes: Vec<String>,
    /// The branches of each transaction that is resolved, since the record of an abort names none.
    branches: BTreeMap<String, serde_json::Value>,
    cluster: Cluster,
}

impl Admin {
    pub(in crate::admin) async fn planned_for_problem(
        &self,
        request: v1::PlanProblemActRequest,
    ) -> Result<v1::PlanProblemActResponse, ServiceError> {
        let plan = self.plan_for_problem(&request.problem, &request.action).await?;
        Ok(v1::PlanProblemActResponse { plan: Some(plan.shown) })
    }

    /// Performs a planned action. It runs in its own task, so it completes even if the caller disconnects.
    pub(in crate::admin) async fn performed_for_problem(
        &self,
        request: Request<v1::PerformProblemActRequest>,
    ) -> Result<v1::PerformProblemActResponse, ServiceError> {
        let caller = caller(&request, &request.get_ref().who)?;
        let (request, this) = (request.into_inner(), self.clone());
        let reason = reason(&request.reason)?;
        let body = async move { this.perform_for_problem(&request, &reason, &caller).await };
        super::super::finished(self.tasks.spawn(body).await)
    }

    async fn plan_for_problem(&self, id: &str, action: &str) -> Result<ProblemPlan, ServiceError> {
        self.lifecycle.serves()?;
        let Some((_, name)) = ACTIONS.into_iter().find(|(known, _)| *known == action) else {
            return Err(ServiceError::malformed(
                "action",
                "it must be resolve, retry, unblock, forget or dismiss",
            ));
        };
        let (problems, in_doubt, cluster) = Box::pin(self.problems_now()).await;
        let Some(problem) = problems.into_iter().find(|problem| problem.id == id) else {
            let message = "there is no such problem now; `pactum problem list` shows them";
            return Err(ActionRefusal::new(ErrorCode::NothingToDo, message).into());
        };

        let is_offered = problem.actions.iter().any(|offered| offered == action);
        let acts = if is_offered { acts(&problem, action, &in_doubt) } else { Vec::new() };
        let notes = if is_offered && action == "dismiss" { notes(&problem, &cluster) } else { Vec::new() };
        let mut shown = describe(&problem, action, &acts, &notes);
        if !is_offered {
            let message = match problem.actions.join(" or ") {
                offered if offered.is_empty() => format!("{id} has no action. Next: {}", problem.next),
                offered => format!("{action} does not apply to {id}, but {offered} does"),
            };
            shown.steps.clear();
            shown.refusal = Some(public::call_error(ErrorCode::NothingToDo, &message, None));
        }
        let resolved = acts.iter().filter(|_| action == "resolve").map(Act::target);
        let branches = resolved.map(|gid| (gid.clone(), branches_of(&gid, &in_doubt))).collect();
        Ok(ProblemPlan { problem, name, shown, acts, notes, branches, cluster })
    }

    /// Withdraws `forget` from the problems at which it would be refused. Only the databases can tell that, so this plans it for
    /// the oldest transactions.
    pub(in crate::admin) async fn withdraw_refused(&self, problems: &mut [v1::Problem]) {
        let withdraw = async |problem: &mut v1::Problem| {
            let acts: Vec<Act> =
                gids(problem).take(PLANNED_MAX).map(|gid| Act::Forget { gid: gid.to_string() }).collect();
            let plans = timeout(NAMES_PATIENCE.get(), join_all(acts.iter().map(|act| self.plan(act)))).await;
            let refusals: Option<Vec<ActionRefusal>> =
                plans.ok().and_then(|all| all.into_iter().map(|plan| plan.ok()?.work.err()).collect());
            if let Some(refusal) = refusals
                .and_then(|all| all.into_iter().next())
                .filter(|_| problem.transactions.len() <= PLANNED_MAX)
            {
                problem.actions.clear();
                problem.next =
                    format!("{}. That is not possible yet, because {}", problem.next, refusal.message);
            }
        };
        join_all(problems.iter_mut().filter(|problem| HEURISTIC.includes(problem)).map(withdraw)).await;
    }

    async fn perform_for_problem(
        &self,
        request: &v1::PerformProblemActRequest,
        reason: &str,
        caller: &Actor,
    ) -> Result<v1::PerformProblemActResponse, ServiceError> {
        let head = self.trail.head().await.map_err(|error| log_failed(&error))?;
        let plan = self.plan_for_problem(&request.problem, &request.action).await?;
        if !plan.shown.hash.eq_ignore_ascii_case(&request.plan_hash) {
            self.metrics.act(plan.name, "changed");
            let message = "the transactions of the problem have changed since the plan was made";
            return Err(ActionRefusal::new(ErrorCode::PlanChanged, message).into());
        }

        let draft = self.beginning_for_problem(&plan, reason, caller).await?;
        let begun = self.trail.begin(draft, head).await.map_err(|error| log_failed(&error))?;
        let (number, Actor { who, origin }) = (begun.entry.number, caller);
        tracing::info!(target: "pactum::audit", number, who, origin, act = plan.name, on = plan.problem.id, reason, "an act begins");

        let (end, after) = match &plan.shown.refusal {
            Some(refusal) => {
                (End::Refused(ActionRefusal::new(ErrorCode::NothingToDo, &refusal.message)), BTreeMap::new())
            }
            None if plan.notes.is_empty() => self.act_on_each(&plan.acts, &plan.cluster, reason).await,
            None => (self.dismiss(&plan.notes).await, BTreeMap::new()),
        };
        self.metrics.act(plan.name, end.name());
        self.latest.expire();

        let after = serde_json::json!({ "not_done": after }).to_string();
        let v1::PerformActResponse { summary, audit_number, .. } =
            self.told(&begun, end, after, None).await?;
        Ok(v1::PerformProblemActResponse { summary, audit_number })
    }

    async fn beginning_for_problem(
        &self,
        plan: &ProblemPlan,
        reason: &str,
        caller: &Actor,
    ) -> Result<AuditDraft, ServiceError> {
        let (v1::Plan { title, steps, risk, hash, .. }, problem) = (&plan.shown, &plan.problem);
        let targets: Vec<String> =
            plan.acts.iter().map(Act::target).chain(plan.notes.iter().cloned()).collect();

        // Copy the heuristic outcomes (the records of branches that ended without the decision) into the audit entry,
        // because the action `forget` deletes them from the log.
        let outcomes = self
            .log
            .heuristics(&gids(problem).collect::<Vec<_>>())
            .await
            .map_err(|error| log_failed(&error))?;
        let outcome = |HeuristicRecord { id, branch, outcome }: &HeuristicRecord| {
            format!("{} {} {} {}", id.gid, branch.resource, branch.id, heuristic_name(*outcome))
        };
        let heuristics: Vec<String> = outcomes.iter().map(outcome).collect();

        let before = serde_json::json!({ "cause": problem.cause, "host": problem.host, "targets": targets, "heuristics": heuristics, "branches": plan.branches });
        Ok(AuditDraft {
            kind: AuditKind::Begun,
            begun: None,
            who: caller.who.clone(),
            origin: caller.origin.clone(),
            act: plan.name.to_owned(),
            target: problem.id.clone(),
            reason: reason.to_owned(),
            plan: format!("{title}\n- {}\nrisk: {risk}\nhash: {hash}", steps.join("\n- ")),
            before: before.to_string(),
            after: String::new(),
            result: String::new(),
            incarnation: self.lifecycle.own(),
        })
    }

    /// Performs the action on each transaction. Returns the overall result, and the reason for each transaction that
    /// was not changed.
    async fn act_on_each(
        &self,
        acts: &[Act],
        cluster: &Cluster,
        reason: &str,
    ) -> (End, BTreeMap<String, String>) {
        let each: Vec<_> = acts.iter().map(|act| self.act_on_one(act, cluster, reason)).collect();
        let ends: Vec<End> = futures::stream::iter(each).buffered(AT_ONCE).collect().await;

        let (mut left, mut first) = (BTreeMap::new(), None);
        for (act, end) in acts.iter().zip(ends) {
            if let End::Refused(refusal) | End::Failed(refusal) = end {
                let why = &refusal.message[..refusal.message.floor_char_boundary(WHY_BYTES_MAX)];
                left.insert(act.target(), why.to_owned());
                first.get_or_insert(refusal);
            }
        }

        let (done, all) = (acts.len() - left.len(), count(acts.len(), "transaction", "transactions"));
        let end = match first {
            None if matches!(acts.first(), Some(Act::Retry { .. })) => {
                End::Done(format!("the unfinished branches of {all} are being tried now"))
            }
            None => End::Done(format!("done for {all}")),
            Some(ActionRefusal { code, message }) => End::Failed(ActionRefusal::new(
                code,
                format!("done for {done} of {all}. The first of the others: {message}"),
            )),
        };
        (end, left)
    }

    async fn act_on_one(&self, act: &Act, cluster: &Cluster, reason: &str) -> End {
        let work = match self.plan(act).await {
            Ok(planned) => planned.work,
            Err(ServiceError::NoTransaction { .. }) => return without_work(act, cluster),
            Err(error) => Err(ActionRefusal::new(ErrorCode::LogUnavailable, error.to_string())),
        };
        match work {
            Ok(
                work @ (Work::Resolve { .. }
                | Work::Retry { .. }
                | Work::Unblock { .. }
                | Work::Forget { .. }),
            ) => self.carry_out(work, reason).await,
            // Refuse any other kind of work. An unblock is requested as `Act::Overrule`. If its branch no longer waited
            // for another branch, that request would be planned as a real overrule, which ends the branch by hand.
            Ok(_) => End::Refused(ActionRefusal::new(
                ErrorCode::PlanChanged,
                "its branch no longer waits for another",
            )),
            Err(ActionRefusal { code: ErrorCode::NothingToDo | ErrorCode::BranchNotPrepared, .. }) => {
                without_work(act, cluster)
            }
            Err(refusal) => End::Refused(refusal),
        }
    }

    async fn dismiss(&self, notes: &[String]) -> End {
        match self.notes.board.write(notes.iter().map(|name| (name.clone(), Vec::new())).collect()).await {
            Ok(()) => End::Done("the problem is dismissed".to_owned()),
            Err(error) => {
                End::Failed(ActionRefusal::new(ErrorCode::LogUnavailable, log_failed(&error).to_string()))
            }
        }
    }
}

/// The result for a transaction on which this coordinator has found nothing to do. Usually the transaction has ended
/// meanwhile, which counts as done. But a retry is refused if another coordinator is working on the transaction and the
/// log has no commit record, because only that coordinator can retry it.
fn without_work(act: &Act, cluster: &Cluster) -> End {
    let Act::Retry { gid } = act else { return End::Done(String::new()) };
    let gid = gid.parse::<Gid>().ok();
    let is_left = |Driven { transaction, .. }: &Driven| {
        let found = transaction.id.as_ref().and_then(|id| Gid::from_slice(&id.gid).ok());
        transaction.state() != v1::TransactionState::Committing && found == gid
    };

    let Some(owner) = cluster.others.iter().find(|note| note.driven.iter().any(is_left)) else {
        return End::Done(String::new());
    };
    let message = format!("only {} works on it, and keeps trying: retry it there", owner.node.name);
    End::Refused(ActionRefusal::new(ErrorCode::NotOwner, message))
}

fn branches_of(gid: &str, in_doubt: &InDoubt) -> serde_json::Value {
    let transaction = gid.parse().ok().and_then(|gid| in_doubt.transaction(gid));
    let branches =
        transaction.into_iter().flat_map(|it| &it.branches).filter_map(|status| status.branch.as_ref());
    branches
        .map(|it| serde_json::json!({ "branch": BranchId::new(it.id).to_string(), "resource": it.resource }))
        .collect()
}

fn gids(problem: &v1::Problem) -> impl Iterator<Item = Gid> {
    problem.transactions.iter().filter_map(|one| Gid::from_slice(&one.id.as_ref()?.gid).ok())
}

/// Translates the action on a problem into one single action (`Act`) for each of the problem's transactions.
fn acts(problem: &v1::Problem, action: &str, in_doubt: &InDoubt) -> Vec<Act> {
    let undecided = in_doubt.undecided();
    let act = |id: Gid| {
        let gid = id.to_string();
        match action {
            "resolve" => undecided.contains(&id).then_some(Act::Resolve { gid }),
            "retry" => Some(Act::Retry { gid }),
            "forget" => Some(Act::Forget { gid }),
            "unblock" => in_doubt.blocked.get(&id).map(|Blocked { branch, .. }| Act::Overrule {
                gid,
                resource: branch.resource.clone(),
                branch: Some(branch.id),
                commit: true,
            }),
            _ => None,
        }
    };
    gids(problem).filter_map(act).collect()
}

/// Returns the names of the notes in the log that record this problem. Removing these notes dismisses the problem.
fn notes(problem: &v1::Problem, cluster: &Cluster) -> Vec<String> {
    let marks = cluster.marks.iter().filter(|mark| mark.content.id == problem.id).map(|mark| &mark.name);
    let vanished =
        cluster.vanished.iter().filter(|note| PROCESS_VANISHED.id(&note.content.node.name) == problem.id);
    marks.chain(vanished.map(|note| &note.name)).cloned().collect()
}

fn describe(problem: &v1::Problem, action: &str, acts: &[Act], notes: &[String]) -> v1::Plan {
    let (part, all) = (&problem.part, count(acts.len(), "transaction", "transactions"));
    let (title, step, risk) = match action {
        "resolve" => (
            format!("Resolve {all} at {part}: abort what is undecided"),
            "write abort to the log for each; if a decision is there by then, carry out that one".to_owned(),
            String::new(),
        ),
        "retry" => {
            (format!("Retry {all} at {part}"), "try their unfinished branches now".to_owned(), String::new())
        }
        "unblock" => (
            format!("Unblock {all}: commit their other branches before {part}"),
            format!(
                "commit the branches that wait for their turn, which frees their locks; go on sending the commit to {part}"
            ),
            format!(
                "until the commits reach {part}, other transactions can read the old rows there, and lose an update"
            ),
        ),
        "forget" => (
            format!("Forget the heuristic outcomes of {all} at {part}"),
            "delete them from the log, for each transaction whose branches have all ended".to_owned(),
            "afterwards only the audit shows that the databases may differ".to_owned(),
        ),
        _ => (
            format!("Dismiss {}", problem.id),
            "stop listing the problem; the audit still shows it".to_owned(),
            if ROWS_SUSPECT.includes(problem) {
                "an update can be lost until these transactions have finished, so an earlier check of the rows may miss it"
                    .to_owned()
            } else {
                String::new()
            },
        ),
    };

    // For a retry, leave the transactions out of the plan's hash. A retry has no risk, so its plan should stay valid
    // when more transactions start waiting.
    let targets = acts.iter().filter(|_| action != "retry").map(Act::target).chain(notes.iter().cloned());
    let hashed: Vec<String> = ["pactum problem plan 1", action, &problem.id]
        .map(str::to_owned)
        .into_iter()
        .chain(targets)
        .collect();

    let host = (!problem.host.is_empty()).then(|| format!("its host is {}", problem.host));
    v1::Plan {
        title,
        facts: [problem.cause.clone()].into_iter().chain(host).collect(),
        steps: vec![step],
        risk,
        hash: hex::encode(Sha256::digest(hashed.join("\n"))),
        command: format!("pactum problem {action} {}", problem.id),
        confirmation: part.clone(),
        ..v1::Plan::default()
    }
}
