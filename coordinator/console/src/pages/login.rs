//! Login and logout.

use std::net::SocketAddr;

use askama::Template;
use axum::extract::{Form, Query, Request, State};
use axum::response::{AppendHeaders, IntoResponse as _, Redirect, Response};
use axum::{Extension, RequestExt as _};
use http::{HeaderMap, StatusCode, header};
use pactum_access::gate::{LoginError, Visitor, plain};
use pactum_access::link::own_path;
use serde::Deserialize;

use super::frame::{Frame, render};
use crate::console::Console;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct LoginQuery {
    next: String,
    /// Only the token of the server's own user comes in a link. It ends with the process, so a browser's history may keep it.
    token: String,
}

#[derive(Template)]
#[template(path = "login.html")]
struct Page {
    frame: Frame,
    next: String,
    problem: String,
    has_identities: bool,
}

pub(super) async fn page(
    State(console): State<Console>,
    Extension(visitor): Extension<Visitor>,
    Query(query): Query<LoginQuery>,
    request: Request,
) -> Response {
    if !console.gate.has_login() || visitor.session {
        return Redirect::to(own_path(&query.next)).into_response();
    }
    if !console.gate.asks() && !query.token.is_empty() {
        let peer = console.gate.peer(request.extensions());
        return open_session(&console, &visitor, peer, &query.token, query.next);
    }
    let refused = console.gate.refused_certificate(request.extensions());
    let problem = match refused {
        _ if console.gate.has_ended_session(request.headers()) => "Your session has ended.".to_owned(),
        Some(why) => format!("Your certificate was refused: {why}."),
        None => String::new(),
    };
    show(&console, &visitor, query.next, &problem)
}

fn show(console: &Console, visitor: &Visitor, next: String, problem: &str) -> Response {
    let frame = Frame::still(console, visitor, "", "Log in");
    render(&Page { frame, next, problem: problem.to_owned(), has_identities: console.gate.asks() })
}

#[derive(Deserialize)]
struct LoginForm {
    token: String,
    #[serde(default)]
    next: String,
    #[serde(default)]
    seal: String,
}

pub(super) async fn log_in(
    State(console): State<Console>,
    Extension(visitor): Extension<Visitor>,
    request: Request,
) -> Response {
    let (headers, peer) = (request.headers().clone(), console.gate.peer(request.extensions()));
    let Ok(Form(form)) = request.extract::<Form<LoginForm>, _>().await else {
        return plain(StatusCode::BAD_REQUEST, "the form did not come from this console\n");
    };
    if !console.gate.is_own_form(&headers, &form.seal) {
        let response = show(&console, &visitor, form.next, "This page has expired. Please try again.");
        return (StatusCode::FORBIDDEN, response).into_response();
    }
    open_session(&console, &visitor, peer, &form.token, form.next)
}

fn open_session(
    console: &Console,
    visitor: &Visitor,
    peer: Option<SocketAddr>,
    token: &str,
    next: String,
) -> Response {
    match console.gate.log_in(peer.map(|peer| peer.ip()), token) {
        Ok(cookie) => {
            let cookies = AppendHeaders([(header::SET_COOKIE, cookie)]);
            (cookies, Redirect::to(own_path(&next))).into_response()
        }
        Err(LoginError::Unknown) => {
            let response = show(console, visitor, next, "This token is not known.");
            (StatusCode::UNAUTHORIZED, response).into_response()
        }
        Err(LoginError::TooOften) => {
            let problem = "Too many wrong tokens came from your address. Please wait a minute.";
            (StatusCode::TOO_MANY_REQUESTS, show(console, visitor, next, problem)).into_response()
        }
    }
}

#[derive(Deserialize)]
pub(super) struct SealForm {
    #[serde(default)]
    seal: String,
}

pub(super) async fn log_out(
    State(console): State<Console>,
    headers: HeaderMap,
    Form(form): Form<SealForm>,
) -> Response {
    if !console.gate.is_own_form(&headers, &form.seal) {
        return plain(
            StatusCode::FORBIDDEN,
            "this request came from a page of another site and was refused\n",
        );
    }
    let cookies = AppendHeaders([(header::SET_COOKIE, console.gate.log_out(&headers))]);
    (cookies, Redirect::to("/login")).into_response()
}
