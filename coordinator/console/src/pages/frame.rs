//! What all pages share: their frame, and how they show errors.

use std::time::SystemTime;

use askama::Template;
use axum::response::{Html, IntoResponse as _, Response};
use http::StatusCode;
use pactum_access::gate::{Visitor, plain};
use pactum_proto::error::{ErrorCode, ErrorFacts};
use tonic::{Code, Status};

use crate::console::Console;
use crate::live::Live;
use crate::{assets, text};

/// What all pages have around their content.
#[derive(Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "templates read them one by one")]
pub(super) struct Frame {
    pub(super) title: String,
    /// The page's section, as in the navigation.
    pub(super) section: &'static str,
    /// The user's name.
    pub(super) who: String,
    pub(super) may_act: bool,
    pub(super) read_only: bool,
    /// Whether the user can log out.
    pub(super) session: bool,
    /// Whether a user who may only look could log in to act.
    pub(super) may_log_in: bool,
    pub(super) seal: String,
    /// The URL of its event stream; empty if the page does not change.
    pub(super) live: String,
    /// The time at which the page was made.
    pub(super) now: String,
    pub(super) version: &'static str,
}

impl Frame {
    /// Takes the state first, so that the page learns of changes that happen while it is made.
    pub(super) async fn new(
        console: &Console,
        visitor: &Visitor,
        section: &'static str,
        title: impl Into<String>,
        live: Live,
    ) -> Self {
        let state = live.state(console, visitor).await;
        Self { live: live.address(&state), ..Self::still(console, visitor, section, title) }
    }

    /// The frame of a page that does not change.
    pub(super) fn still(
        console: &Console,
        visitor: &Visitor,
        section: &'static str,
        title: impl Into<String>,
    ) -> Self {
        Self {
            title: title.into(),
            section,
            who: visitor.operator.name.clone().unwrap_or_default(),
            may_act: visitor.may_act(),
            read_only: console.gate.is_read_only(),
            session: visitor.session,
            may_log_in: !(visitor.may_act() || console.gate.asks() || console.gate.is_read_only()),
            seal: visitor.seal.clone(),
            live: String::new(),
            now: text::time(Some(SystemTime::now().into())),
            version: &assets::VERSION,
        }
    }

    pub(super) fn sections(&self) -> [Link; SECTIONS.len()] {
        SECTIONS.map(|(path, name)| Link { path, name, is_here: name == self.section })
    }
}

pub(super) struct Link {
    pub(super) path: &'static str,
    pub(super) name: &'static str,
    pub(super) is_here: bool,
}

/// The sections: path and title.
const SECTIONS: [(&str, &str); 7] = [
    ("/", "Overview"),
    ("/transactions", "Transactions"),
    ("/branches", "Branches"),
    ("/cluster", "Cluster"),
    ("/audit", "Audit"),
    ("/configuration", "Configuration"),
    ("/help", "Help"),
];

/// Why something could not be shown or done, and the remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Problem {
    pub(super) message: String,
    /// `PACTUM-nnnn`; empty if it has none.
    pub(super) code: String,
    pub(super) meaning: &'static str,
    pub(super) remedy: &'static str,
}

impl Problem {
    pub(super) fn new(status: &Status) -> Self {
        Self::from_facts(&ErrorFacts::from_status(status))
    }

    pub(super) fn from_facts(facts: &ErrorFacts) -> Self {
        let known = facts.known();
        Self {
            message: facts.message.clone(),
            code: facts.code.clone(),
            meaning: known.map_or("", ErrorCode::meaning),
            remedy: known.map_or("", ErrorCode::remedy),
        }
    }

    pub(super) fn plain(message: impl Into<String>) -> Self {
        Self { message: message.into(), code: String::new(), meaning: "", remedy: "" }
    }
}

#[derive(Template)]
#[template(path = "problem.html")]
struct ProblemPage {
    frame: Frame,
    problem: Problem,
    back: String,
}

/// A page that shows only an error.
pub(super) fn failed(
    console: &Console,
    visitor: &Visitor,
    section: &'static str,
    status: &Status,
) -> Response {
    let frame = Frame::still(console, visitor, section, "Not shown");
    let page = ProblemPage { frame, problem: Problem::new(status), back: String::new() };
    (as_http(status.code()), render(&page)).into_response()
}

/// The same for an invalid request.
pub(super) fn refused(
    console: &Console,
    visitor: &Visitor,
    (status, section, title): (StatusCode, &'static str, &str),
    message: impl Into<String>,
) -> Response {
    let frame = Frame::still(console, visitor, section, title);
    let page = ProblemPage { frame, problem: Problem::plain(message), back: String::new() };
    (status, render(&page)).into_response()
}

pub(super) fn render(page: &impl Template) -> Response {
    match page.render() {
        Ok(text) => Html(text).into_response(),
        Err(error) => {
            tracing::error!(%error, "a page could not be written");
            plain(
                StatusCode::INTERNAL_SERVER_ERROR,
                "the page could not be written; see the coordinator's log\n",
            )
        }
    }
}

/// The HTTP status for a gRPC status code.
pub(super) fn as_http(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        Code::InvalidArgument | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::FailedPrecondition | Code::Aborted | Code::AlreadyExists => StatusCode::CONFLICT,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unavailable | Code::Cancelled => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
