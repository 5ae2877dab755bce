//! The branches that are prepared in the databases. Orphans and quarantined ones may be in no list of transactions.

use askama::Template;
use axum::Extension;
use axum::extract::{Query, State};
use axum::response::Response;
use pactum_access::gate::Visitor;
use pactum_proto::v1;
use serde::Deserialize;

use super::frame::{Frame, failed, render};
use crate::console::Console;
use crate::show::{self, Prepared};

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct BranchesQuery {
    /// `1`: only orphans and quarantined ones.
    orphans: String,
    resource: String,
}

#[derive(Template)]
#[template(path = "branches.html")]
struct Page {
    frame: Frame,
    orphans: bool,
    branches: Vec<Prepared>,
    problems: Vec<(String, String)>,
    /// Doubted incarnations. Releasing one can free its quarantined branches.
    doubted: Vec<String>,
}

/// Asks every participant. Therefore the page does not update itself.
pub(super) async fn page(
    State(console): State<Console>,
    Extension(visitor): Extension<Visitor>,
    Query(query): Query<BranchesQuery>,
) -> Response {
    let frame = Frame::still(&console, &visitor, "Branches", "Branches");
    let orphans = query.orphans == "1";
    let request = v1::ListBranchesRequest { resource: query.resource, stuck: orphans, limit: 0 };
    let listed = match console.service.list_branches(visitor.ask(request)).await {
        Ok(listed) => listed.into_inner(),
        Err(status) => return failed(&console, &visitor, "Branches", &status),
    };
    let branches: Vec<Prepared> = listed.branches.iter().map(show::prepared).collect();
    let mut doubted: Vec<String> = branches
        .iter()
        .filter(|branch| branch.is_quarantined())
        .map(|branch| branch.incarnation.clone())
        .collect();
    doubted.sort();
    doubted.dedup();
    let problems = listed.problems.into_iter().map(|problem| (problem.resource, problem.problem)).collect();
    render(&Page { frame, orphans, branches, problems, doubted })
}
