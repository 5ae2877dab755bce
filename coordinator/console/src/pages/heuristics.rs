//! Branches that ended without the decision, until an operator dismisses them.

use askama::Template;
use axum::Extension;
use axum::extract::{Query, State};
use axum::response::Response;
use pactum_access::gate::Visitor;
use pactum_access::link;
use pactum_proto::v1;
use serde::Deserialize;

use super::frame::{Frame, failed, render};
use crate::console::Console;
use crate::live::Live;
use crate::show::{self, Word};
use crate::text;

const PAGE: u32 = 50;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct HeuristicsQuery {
    page: String,
}

#[derive(Template)]
#[template(path = "heuristics.html")]
struct Page {
    frame: Frame,
    heuristics: Vec<Heuristic>,
    first: bool,
    next: String,
}

struct Heuristic {
    gid: String,
    short: String,
    name: String,
    resource: String,
    branch: String,
    outcome: Option<Word>,
    decision: Option<Word>,
    recorded_at: String,
}

pub(super) async fn page(
    State(console): State<Console>,
    Extension(visitor): Extension<Visitor>,
    Query(query): Query<HeuristicsQuery>,
) -> Response {
    let first = query.page.is_empty();
    let live = if first { Live::Heuristics } else { Live::Still };
    let frame = Frame::new(&console, &visitor, "Branches", "Heuristic outcomes", live).await;
    let request = v1::ListHeuristicsRequest { page_size: PAGE, page_token: query.page };
    let listed = match console.service.list_heuristics(visitor.ask(request)).await {
        Ok(listed) => listed.into_inner(),
        Err(status) => return failed(&console, &visitor, "Branches", &status),
    };
    let next = match listed.next_page_token.as_str() {
        "" => String::new(),
        token => format!("/heuristics{}", link::query([("page", token)])),
    };
    let mut heuristics = Vec::new();
    for heuristic in listed.heuristics {
        let request = v1::InspectTransactionRequest { gid: show::gid(heuristic.id.as_ref()), examine: false };
        let shown = console.service.inspect_transaction(visitor.ask(request)).await;
        let details = shown.ok().and_then(|shown| shown.into_inner().transaction?.details);
        heuristics.push(Heuristic::new(heuristic, details.unwrap_or_default().name));
    }
    render(&Page { frame, heuristics, first, next })
}

impl Heuristic {
    fn new(from: v1::Heuristic, name: String) -> Self {
        let gid = show::gid(from.id.as_ref());
        let (outcome, decision) = (show::outcome(from.outcome()), show::outcome(from.decision()));
        let branch = from.branch.unwrap_or_default();
        Self {
            short: text::short(&gid),
            gid,
            name,
            resource: branch.resource,
            branch: text::branch(branch.id),
            outcome,
            decision,
            recorded_at: text::time(from.recorded_at),
        }
    }
}
