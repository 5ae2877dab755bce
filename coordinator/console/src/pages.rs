//! The pages: one file for each. This file has their routes.

pub(super) mod acting;
mod audit;
mod branches;
mod cluster;
mod configuration;
mod frame;
mod help;
mod heuristics;
mod login;
mod overview;
mod transaction;
pub(super) mod transactions;

use axum::extract::State;
use axum::response::Response;
use axum::routing::{get, post};
use axum::{Extension, Router};
use http::StatusCode;
use pactum_access::gate::{Visitor, plain};

use self::frame::refused;
use crate::console::Console;
use crate::{assets, live};

/// All routes for browsers.
pub(super) fn routes(console: Console) -> Router {
    Router::new()
        .route("/", get(overview::page))
        .route("/transactions", get(transactions::page))
        .route("/transactions/{gid}", get(transaction::page))
        .route("/transactions/{gid}/raw", get(transaction::raw))
        .route("/transactions/{gid}/{rest}", get(transaction::with_owner))
        .route("/cluster", get(cluster::page))
        .route("/branches", get(branches::page))
        .route("/heuristics", get(heuristics::page))
        .route("/audit", get(audit::page))
        .route("/audit/verify", get(audit::verify))
        .route("/audit/export", get(audit::export))
        .route("/configuration", get(configuration::page))
        .route("/help", get(help::page))
        .route("/help/{code}", get(help::code))
        .route("/act", get(acting::plan).post(acting::perform))
        .route("/login", get(login::page).post(login::log_in))
        .route("/logout", post(login::log_out))
        .route("/events", get(live::events))
        .route("/assets/{name}", get(assets::serve))
        .fallback(not_found)
        .with_state(console)
}

/// The page for unknown paths.
async fn not_found(State(console): State<Console>, visitor: Option<Extension<Visitor>>) -> Response {
    match visitor {
        Some(Extension(visitor)) => {
            refused(&console, &visitor, (StatusCode::NOT_FOUND, "", "Not found"), "There is no such page.")
        }
        None => plain(StatusCode::NOT_FOUND, "not found\n"),
    }
}
