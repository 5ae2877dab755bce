//! One act, or one action on a problem: the plan, the form that confirms it, and the result.
//!
//! The plan comes from the coordinator, as for the command. The form carries the plan's hash. If the plan has changed
//! by the time the form is sent, nothing is done, and the page shows the changes.

use askama::Template;
use axum::Extension;
use axum::extract::{Form, Query, State};
use axum::response::{IntoResponse as _, Response};
use http::{HeaderMap, StatusCode};
use pactum_access::gate::Visitor;
use pactum_proto::error::{ErrorCode, ErrorFacts};
use pactum_proto::v1;
use tonic::Status;

use super::frame::{Frame, Problem, as_http, refused, render};
use crate::act::{Change, Pairs, value};
use crate::console::Console;
use crate::show::{self, Word};

/// Limit of a reason, as in the service.
const REASON_CHARS_MAX: usize = 512;

/// Limit of the name that users without a token enter.
const WHO_CHARS_MAX: usize = 128;

/// Limit of the plan's facts that the form carries. They only serve to show what has changed.
const SEEN_BYTES_MAX: usize = 32 * 1024;

#[derive(Template)]
#[template(path = "plan.html")]
struct Page {
    frame: Frame,
    plan: Shown,
    hidden: Pairs,
    seen: String,
    reason: String,
    who: String,
    /// Whether the user must enter a name, because there is no token.
    asks_who: bool,
    problem: Option<Problem>,
    changed: Option<Changed>,
    button: String,
    grave: bool,
    back: String,
}

pub(super) struct Shown {
    pub(super) title: String,
    pub(super) facts: Vec<String>,
    pub(super) steps: Vec<String>,
    pub(super) risk: String,
    pub(super) heuristic: Option<Word>,
    pub(super) refusal: Option<Problem>,
    pub(super) hash: String,
    pub(super) command: String,
    pub(super) confirmation: String,
}

impl Shown {
    pub(super) fn new(plan: &v1::Plan) -> Self {
        // The plan of `forget` names the outcome that it removes.
        let forgets = matches!(plan.act, Some(v1::Act { act: Some(v1::act::Act::Forget(_)) }));
        Self {
            title: plan.title.clone(),
            facts: plan.facts.clone(),
            steps: plan.steps.clone(),
            risk: plan.risk.clone(),
            heuristic: show::outcome(plan.heuristic()).filter(|_| !forgets),
            refusal: plan
                .refusal
                .as_ref()
                .map(|refusal| Problem::from_facts(&ErrorFacts::from_call_error(refusal))),
            hash: plan.hash.clone(),
            command: plan.command.clone(),
            confirmation: plan.confirmation.clone(),
        }
    }
}

/// What has changed since the form was made.
struct Changed {
    gone: Vec<String>,
    new: Vec<String>,
}

impl Changed {
    fn between(seen: &str, now: &v1::Plan) -> Self {
        // Browsers change line endings.
        let before: Vec<&str> = seen.lines().filter(|line| !line.is_empty()).collect();
        let after = seen_of(now);
        let after: Vec<&str> = after.lines().filter(|line| !line.is_empty()).collect();
        let missing = |from: &[&str], of: &[&str]| {
            of.iter().filter(|line| !from.contains(line)).map(|line| (*line).to_owned()).collect()
        };
        Self { gone: missing(&after, &before), new: missing(&before, &after) }
    }
}

/// The facts of a plan, one a line.
fn seen_of(plan: &v1::Plan) -> String {
    let refusal = plan.refusal.as_ref().map(|refusal| format!("refused: {}", refusal.message));
    let risk = Some(plan.risk.clone()).filter(|risk| !risk.is_empty());
    let lines = plan.facts.iter().cloned().chain(plan.steps.iter().cloned()).chain(risk).chain(refusal);
    lines.map(|line| line.replace(['\n', '\r'], " ")).collect::<Vec<_>>().join("\n")
}

/// The user's input, to be shown again.
#[derive(Default)]
struct Filled {
    reason: String,
    who: String,
    problem: Option<Problem>,
    changed: Option<Changed>,
}

pub(super) async fn make_plan(
    console: &Console,
    visitor: &Visitor,
    change: &Change,
) -> Result<v1::Plan, Status> {
    let plan = match change.clone() {
        Change::One(act) => {
            let request = visitor.ask(v1::PlanActRequest { act: Some(act) });
            console.service.plan_act(request).await?.into_inner().plan
        }
        Change::All { problem, action } => {
            let request = visitor.ask(v1::PlanProblemActRequest { problem, action });
            console.problems()?.plan_problem_act(request).await?.into_inner().plan
        }
    };
    plan.ok_or_else(|| Status::internal("a plan is missing"))
}

/// Makes the change, if the user may.
async fn do_it(
    console: &Console,
    visitor: &Visitor,
    change: Change,
    plan_hash: String,
    reason: String,
    who: String,
) -> Result<v1::PerformActResponse, Status> {
    // The gate lets viewers make plans. So the permission to act is checked here, as the gate does it for gRPC.
    if !visitor.may_act() {
        let why = console.gate.why_only_viewer();
        return Err(pactum_proto::error::status(ErrorCode::PermissionDenied, why, None));
    }

    match change {
        Change::One(act) => {
            let request = visitor.ask(v1::PerformActRequest { act: Some(act), plan_hash, reason, who });
            Ok(console.service.perform_act(request).await?.into_inner())
        }
        Change::All { problem, action } => {
            let request =
                visitor.ask(v1::PerformProblemActRequest { problem, action, plan_hash, reason, who });
            let done = console.problems()?.perform_problem_act(request).await?.into_inner();
            Ok(v1::PerformActResponse {
                summary: done.summary,
                audit_number: done.audit_number,
                transaction: None,
            })
        }
    }
}

fn show_plan(
    console: &Console,
    visitor: &Visitor,
    change: &Change,
    plan: &v1::Plan,
    filled: Filled,
) -> Response {
    let change = change.as_planned(plan);
    let frame = Frame::still(console, visitor, "", "Plan");
    render(&Page {
        frame,
        hidden: change.pairs(),
        seen: seen_of(plan).chars().take(SEEN_BYTES_MAX / 4).collect(),
        plan: Shown::new(plan),
        reason: filled.reason,
        who: filled.who,
        asks_who: visitor.operator.name.is_none(),
        problem: filled.problem,
        changed: filled.changed,
        button: if plan.name == "unblock" { "Unblock" } else { change.button() }.to_owned(),
        grave: change.is_grave(),
        back: change.back(),
    })
}

pub(super) async fn plan(
    State(console): State<Console>,
    Extension(visitor): Extension<Visitor>,
    Query(pairs): Query<Pairs>,
) -> Response {
    let change = match Change::read(&pairs) {
        Ok(change) => change,
        Err(problem) => return malformed(&console, &visitor, problem),
    };
    let back = change.back();
    match make_plan(&console, &visitor, &change).await {
        Ok(plan) => show_plan(&console, &visitor, &change, &plan, Filled::default()),
        Err(status) => not_done(&console, &visitor, &status, back),
    }
}

fn malformed(console: &Console, visitor: &Visitor, problem: String) -> Response {
    refused(console, visitor, (StatusCode::BAD_REQUEST, "", "Not planned"), problem)
}

#[derive(Template)]
#[template(path = "problem.html")]
struct NotDone {
    frame: Frame,
    problem: Problem,
    back: String,
}

fn not_done(console: &Console, visitor: &Visitor, status: &Status, back: String) -> Response {
    let frame = Frame::still(console, visitor, "", "Not done");
    let page = NotDone { frame, problem: Problem::new(status), back };
    (as_http(status.code()), render(&page)).into_response()
}

#[derive(Template)]
#[template(path = "done.html")]
struct Done {
    frame: Frame,
    summary: String,
    audit_number: u64,
    back: String,
    state: Option<Word>,
}

pub(super) async fn perform(
    State(console): State<Console>,
    Extension(visitor): Extension<Visitor>,
    headers: HeaderMap,
    Form(form): Form<Pairs>,
) -> Response {
    let change = match Change::read(&form) {
        Ok(change) => change,
        Err(problem) => return malformed(&console, &visitor, problem),
    };
    let back = change.back();
    let now = match make_plan(&console, &visitor, &change).await {
        Ok(plan) => plan,
        Err(status) => return not_done(&console, &visitor, &status, back),
    };
    let (reason, who) = (value(&form, "reason").trim().to_owned(), value(&form, "who").trim().to_owned());
    let again = |status: StatusCode, problem: Option<Problem>, changed: Option<Changed>, plan: &v1::Plan| {
        let filled = Filled { reason: reason.clone(), who: who.clone(), problem, changed };
        (status, show_plan(&console, &visitor, &change, plan, filled)).into_response()
    };
    let wrong = |text: &str| again(StatusCode::BAD_REQUEST, Some(Problem::plain(text)), None, &now);
    if !console.gate.is_own_form(&headers, value(&form, "seal")) {
        let problem =
            Problem::plain("This form has expired, or did not come from this console. Nothing was done.");
        return again(StatusCode::FORBIDDEN, Some(problem), None, &now);
    }
    let hash = value(&form, "plan_hash");
    if hash != now.hash {
        let changed = Changed::between(value(&form, "seen"), &now);
        return again(StatusCode::CONFLICT, None, Some(changed), &now);
    }
    if reason.is_empty() || reason.chars().count() > REASON_CHARS_MAX {
        return wrong("The reason must have 1 to 512 characters. Nothing was done.");
    }
    if who.chars().count() > WHO_CHARS_MAX {
        return wrong("The name is too long: at most 128 characters are allowed. Nothing was done.");
    }
    if value(&form, "confirmation").trim() != now.confirmation {
        return wrong("The confirmation does not match. Nothing was done.");
    }

    let planned = change.as_planned(&now);
    match do_it(&console, &visitor, planned.clone(), now.hash.clone(), reason.clone(), who.clone()).await {
        Ok(done) => {
            let frame = Frame::still(&console, &visitor, "", "Done");
            render(&Done {
                frame,
                summary: done.summary,
                audit_number: done.audit_number,
                back,
                state: done.transaction.map(|transaction| show::state(transaction.state())),
            })
        }
        // The plan changed a moment ago. The new plan shows how.
        Err(status) if ErrorFacts::from_status(&status).known() == Some(ErrorCode::PlanChanged) => {
            match make_plan(&console, &visitor, &planned).await {
                Ok(newer) => {
                    let changed = Changed::between(&seen_of(&now), &newer);
                    again(StatusCode::CONFLICT, None, Some(changed), &newer)
                }
                Err(status) => not_done(&console, &visitor, &status, back),
            }
        }
        Err(status) => not_done(&console, &visitor, &status, back),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_plan_to_forget_does_not_say_that_the_outcome_stays() {
        let stays = |act| {
            let heuristic = v1::BranchOutcome::HeuristicMixed.into();
            let plan = v1::Plan { act: Some(v1::Act { act: Some(act) }), heuristic, ..v1::Plan::default() };
            Shown::new(&plan).heuristic.is_some()
        };
        assert!(stays(v1::act::Act::Retry(v1::RetryAct::default())));
        assert!(!stays(v1::act::Act::Forget(v1::ForgetAct::default())));
    }

    #[test]
    fn what_changed_between_two_plans_is_told_line_by_line() {
        let plan = |facts: &[&str], refusal: Option<&str>| v1::Plan {
            facts: facts.iter().map(|&fact| fact.to_owned()).collect(),
            refusal: refusal
                .map(|message| v1::CallError { message: message.to_owned(), ..v1::CallError::default() }),
            ..v1::Plan::default()
        };
        let before = plan(&["the log says nothing", "bank-a:\nprepared"], None);
        let after = plan(&["the log says commit", "bank-a:\nprepared"], Some("commit is decided already"));
        let changed = Changed::between(&seen_of(&before), &after);
        assert_eq!(changed.gone, ["the log says nothing"]);
        assert_eq!(changed.new, ["the log says commit", "refused: commit is decided already"]);
        let sent = seen_of(&before).replace('\n', "\r\n");
        let same = Changed::between(&sent, &before);
        assert!(same.gone.is_empty() && same.new.is_empty(), "{:?} {:?}", same.gone, same.new);
    }
}
