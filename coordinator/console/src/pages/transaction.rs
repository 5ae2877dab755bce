//! One transaction: why it waits, its branches here and in their databases, its history, and the possible acts.

use askama::Template;
use axum::Extension;
use axum::extract::{Path, Query, State};
use axum::response::{IntoResponse as _, Redirect, Response};
use http::header;
use pactum_access::gate::Visitor;
use pactum_documents::TransactionView;
use pactum_proto::advice::{self, Act};
use pactum_proto::v1;
use pactum_proto::v1::act::Act as Kind;
use serde::Deserialize;

use super::acting::make_plan;
use super::frame::{Frame, failed, render};
use crate::act::Change;
use crate::console::Console;
use crate::live::Live;
use crate::show::{self, Branch, There, Word};
use crate::timeline::{self, Timeline};
use crate::{json, text};

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct ShowQuery {
    examine: String,
}

#[derive(Template)]
#[template(path = "transaction.html")]
struct Page {
    frame: Frame,
    gid: String,
    incarnation: String,
    name: String,
    labels: Vec<(String, String)>,
    state: Word,
    heuristic: Option<Word>,
    age: String,
    decided_at: String,
    time_left: String,
    next_try: String,
    driven_by: String,
    reason: String,
    waits_for: String,
    traceparent: String,
    has_ended: bool,
    branches: Vec<Branch>,
    locks: Vec<Lock>,
    examined: bool,
    /// What can be done, the next step first.
    offers: Vec<Offer>,
    /// Why an act that fits the state is not offered, or empty.
    refusal: String,
    /// Whether a branch could still be ended by hand.
    can_overrule: bool,
    timeline: Option<Timeline>,
    steps: Vec<Step>,
}

/// A step that applies now.
struct Offer {
    why: String,
    command: String,
    /// `None` if only the command can do it.
    button: Option<Button>,
}

struct Button {
    label: &'static str,
    query: String,
    /// The act, if its plan can show a refusal that the transaction's state does not.
    checked: Option<Kind>,
}

impl Offer {
    fn new(step: advice::Step, gid: &str, branches: &[Branch]) -> Self {
        let button =
            |label, name, checked| Some(Button { label, query: format!("do={name}&gid={gid}"), checked });
        let gid = gid.to_owned();
        let button = match step.act {
            Act::Retry => button("Retry now", "retry", None),
            Act::Resolve => button("Resolve", "resolve", Some(Kind::Resolve(v1::ResolveAct { gid }))),
            Act::Forget => button("Forget", "forget", Some(Kind::Forget(v1::ForgetAct { gid }))),
            Act::Unblock(id) => branches.iter().find(|it| it.id == text::branch(id)).map(|branch| Button {
                label: "Unblock",
                query: format!("do=overrule-commit&{}", branch.act_query),
                checked: None,
            }),
            Act::Finish(_) | Act::Look => None,
        };
        let mut why = step.why;
        if let Some(first) = why.get_mut(..1) {
            first.make_ascii_uppercase();
        }
        Self { why, command: step.command, button }
    }
}

fn is_unfinished(branch: &v1::BranchStatus) -> bool {
    branch.outcome() == v1::BranchOutcome::Unspecified && branch.vote != "read-only"
}

/// Only the coordinator that drives a commit knows which branch waits for another. The others must ask the databases.
fn may_hide_blocked_branch(transaction: &v1::Transaction) -> bool {
    transaction.state() == v1::TransactionState::Committing
        && transaction.branches.iter().filter(|branch| is_unfinished(branch)).count() > 1
        && TransactionView::from(transaction.clone()).blocked().is_none()
}

/// A lock that this transaction waits for, or that another one waits for.
struct Lock {
    resource: String,
    /// Whether this transaction waits.
    waits: bool,
    /// The other transaction, or empty.
    gid: String,
    /// The session that holds the lock, if it belongs to no transaction of Pactum.
    session: String,
    age: String,
}

impl Lock {
    fn new(lock: &v1::LockDependency, of: &[u8]) -> Self {
        let waits = lock.waiting == of;
        let (gid, session) = match &lock.holder {
            _ if !waits => (text::id(&lock.waiting), String::new()),
            Some(v1::lock_dependency::Holder::Transaction(gid)) => (text::id(gid), String::new()),
            Some(v1::lock_dependency::Holder::Session(session)) => (String::new(), session.clone()),
            None => (String::new(), "an unknown session".to_owned()),
        };
        Self { resource: lock.resource.clone(), waits, gid, session, age: text::age(lock.known_for) }
    }
}

struct Step {
    at: String,
    what: String,
    branch: String,
    detail: String,
}

async fn inspect(
    console: &Console,
    visitor: &Visitor,
    gid: String,
    examine: bool,
) -> Result<v1::Transaction, tonic::Status> {
    let request = v1::InspectTransactionRequest { gid, examine };
    let shown = console.service.inspect_transaction(visitor.ask(request)).await?;
    Ok(shown.into_inner().transaction.unwrap_or_default())
}

pub(super) async fn page(
    State(console): State<Console>,
    Extension(visitor): Extension<Visitor>,
    Path(gid): Path<String>,
    Query(query): Query<ShowQuery>,
) -> Response {
    let live = Live::Transaction { gid: gid.clone() };
    let frame = Frame::new(&console, &visitor, "Transactions", "Transaction", live).await;
    let mut examined = query.examine == "1";
    let mut inspected = inspect(&console, &visitor, gid.clone(), examined).await;
    if query.examine.is_empty() && inspected.as_ref().is_ok_and(may_hide_blocked_branch) {
        (inspected, examined) = (inspect(&console, &visitor, gid, true).await, true);
    }
    let transaction = match inspected {
        Ok(transaction) => transaction,
        Err(status) => return failed(&console, &visitor, "Transactions", &status),
    };
    let mut page = Page::new(frame, &transaction, examined);
    // A plan asks the databases, so it is made only if no coordinator is getting on with the transaction.
    if transaction.state() == v1::TransactionState::Undecided || page.has_ended {
        page.drop_refused_acts(&console, &visitor).await;
    }
    render(&page)
}

impl Page {
    /// The state does not show all that forbids an act, such as a commit that may have been lost. The act's plan does.
    async fn drop_refused_acts(&mut self, console: &Console, visitor: &Visitor) {
        for offer in std::mem::take(&mut self.offers) {
            if let Some(Button { label, checked: Some(act), .. }) = &offer.button {
                let asked = Change::One(v1::Act { act: Some(act.clone()) });
                let refusal = match make_plan(console, visitor, &asked).await {
                    Ok(plan) => plan.refusal.map(|refusal| refusal.message),
                    Err(status) => Some(status.message().to_owned()),
                };
                if let Some(refusal) = refusal {
                    self.refusal = format!("{label} is refused: {refusal}.");
                    continue;
                }
            }
            self.offers.push(offer);
        }
    }

    fn new(mut frame: Frame, transaction: &v1::Transaction, examined: bool) -> Self {
        let gid = show::gid(transaction.id.as_ref());
        let details = transaction.details.clone().unwrap_or_default();
        let branches: Vec<Branch> =
            transaction.branches.iter().map(|status| show::branch(&gid, transaction, status)).collect();
        let resource_of = |id: u64| {
            let named =
                |status: &&v1::BranchStatus| status.branch.as_ref().is_some_and(|branch| branch.id == id);
            let status = transaction.branches.iter().find(named);
            status.and_then(|status| status.branch.as_ref()).map_or_else(
                || if id == 0 { String::new() } else { text::branch(id) },
                |branch| branch.resource.clone(),
            )
        };
        let ended =
            matches!(transaction.state(), v1::TransactionState::Committed | v1::TransactionState::Aborted);
        let heuristic = show::outcome(transaction.heuristic());
        frame.title = format!("Transaction {}", text::short(&gid));
        Self {
            frame,
            incarnation: transaction.id.as_ref().map_or_default(|id| text::id(&id.incarnation)),
            name: details.name,
            labels: show::labels(transaction.details.as_ref()),
            state: show::state(transaction.state()),
            heuristic,
            age: text::age(transaction.age),
            decided_at: text::time(transaction.decided_at),
            time_left: text::age(transaction.time_left),
            next_try: text::age(transaction.next_attempt_in),
            driven_by: transaction.driven_by.clone(),
            reason: transaction.reason.as_ref().map_or_default(|reason| reason.message.clone()),
            waits_for: transaction.waits_for.clone(),
            traceparent: details.traceparent,
            locks: transaction
                .locks
                .iter()
                .map(|lock| Lock::new(lock, transaction.id.as_ref().map_or(&[], |id| &id.gid)))
                .collect(),
            offers: advice::steps(transaction)
                .into_iter()
                .map(|step| Offer::new(step, &gid, &branches))
                .collect(),
            refusal: String::new(),
            can_overrule: branches.iter().any(|branch| branch.may_commit || branch.may_roll_back),
            branches,
            examined,
            has_ended: ended,
            timeline: timeline::draw(transaction),
            steps: transaction
                .steps
                .iter()
                .map(|step| Step {
                    at: text::age(step.at),
                    what: step.step.clone(),
                    branch: resource_of(step.branch),
                    detail: step.detail.clone(),
                })
                .collect(),
            gid,
        }
    }
}

/// The same as JSON.
pub(super) async fn raw(
    State(console): State<Console>,
    Extension(visitor): Extension<Visitor>,
    Path(gid): Path<String>,
    Query(query): Query<ShowQuery>,
) -> Response {
    match inspect(&console, &visitor, gid, query.examine == "1").await {
        Ok(transaction) => {
            let text = format!("{:#}\n", json::transaction(&transaction));
            ([(header::CONTENT_TYPE, "application/json")], text).into_response()
        }
        Err(status) => failed(&console, &visitor, "Transactions", &status),
    }
}

/// An id as the Rust SDK prints it has a slash: the owner, then the gid.
pub(super) async fn with_owner(Path((owner, gid)): Path<(String, String)>) -> Redirect {
    Redirect::to(&format!("/transactions/{}", pactum_access::link::encode(&format!("{owner}/{gid}"))))
}
