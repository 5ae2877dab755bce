//! Redirects the paths of earlier versions to today's pages, because bookmarks and runbooks still contain the old paths.

use axum::Router;
use axum::extract::Query;
use axum::response::Redirect;
use axum::routing::get;
use pactum_access::link;
use serde::Deserialize;

use crate::console::Console;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct OldQuery {
    all: String,
    resource: String,
}

pub(super) fn routes() -> Router<Console> {
    Router::new()
        .route("/in-doubt", get(in_doubt))
        .route("/stuck", get(stuck))
        .route("/participants", get(async || Redirect::to("/cluster")))
        .route("/act/retry-many", get(async || Redirect::to("/")))
}

async fn in_doubt(Query(query): Query<OldQuery>) -> Redirect {
    to_list("in-doubt", &query.resource)
}

async fn stuck(Query(query): Query<OldQuery>) -> Redirect {
    if query.all == "1" {
        return Redirect::to(&format!("/branches{}", link::query([("resource", query.resource.as_str())])));
    }
    to_list("stuck", &query.resource)
}

fn to_list(show: &str, resource: &str) -> Redirect {
    let filter = if resource.is_empty() { String::new() } else { format!("resource={resource}") };
    Redirect::to(&format!("/transactions{}", link::query([("show", show), ("filter", &filter)])))
}
