//! The calls of applications as plain HTTP with JSON, for languages without an SDK. docs/reference/http.md describes them.
//!
//! Each call is turned into the one of the gRPC service, so that all rules and limits are the same. Unlike an SDK, the
//! caller does not know which coordinator owns a transaction: see [`owners`].
//!
//! A browser must not be able to make these calls for a page of somebody else: so they need the content type of JSON, and
//! are refused if there is an `Origin`, which every browser sends.

mod answers;
mod owners;
mod payload;
mod requests;

use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use axum::extract::{Request as HttpRequest, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse as _, Response};
use axum::routing::post;
use axum::{Json, Router};
use http::header::{CONTENT_TYPE, LOCATION, ORIGIN};
use http::request::Parts;
use http::{StatusCode, Version};
use pactum_core::id::TransactionId;
use pactum_core::spelling::DESCRIPTION_LABEL;
use pactum_proto::batches::transactions_service_server::TransactionsService as _;
use pactum_proto::error::{ErrorCode, invalid_argument, status};
use pactum_proto::headers::EnlistedHeader;
use pactum_proto::v1;
use pactum_proto::v1::pipeline_call::Call;
use serde_json::json;
use tonic::{Request, Status};

pub(crate) use self::answers::refused;
use self::answers::{Refusal, name, outcome};
use self::owners::Heard;
pub(crate) use self::owners::{Authorities, Owners};
use self::requests::{Abort, Ask, BeginBody, Commit, Draw, Submit, details, enlisted_in, read, traced};
use crate::access::caller::Caller;
use crate::given_id::GivenId;

/// Limit of a request's body. The payloads of a transaction have at most 256 KiB, and JSON may double that. The longest
/// list of branches, with those for calls, has 484 KiB.
const BODY_BYTES_MAX: usize = 512 * 1024;

/// The names of the calls, below `/v1/`.
const CALLS: [&str; 6] = ["draw", "begin", "submit", "commit", "abort", "ask"];

/// Whether a path is one of these calls.
pub(crate) fn is_call(path: &str) -> bool {
    path.strip_prefix("/v1/").is_some_and(|name| CALLS.contains(&name))
}

/// The calls.
pub(crate) fn routes(owners: Owners) -> Router {
    Router::new()
        .route("/v1/draw", post(draw))
        .route("/v1/begin", post(begin))
        .route("/v1/submit", post(submit))
        .route("/v1/commit", post(commit))
        .route("/v1/abort", post(abort))
        .route("/v1/ask", post(ask))
        .with_state(owners)
}

/// Puts these calls beside the gRPC services, which only speak HTTP/2. A call must arrive `within` this time.
pub(crate) fn beside(grpc: Router, calls: Router, within: Duration) -> Router {
    grpc.merge(calls).layer(from_fn_with_state(within, only_programs))
}

async fn only_programs(State(within): State<Duration>, request: HttpRequest, next: Next) -> Response {
    if !is_call(request.uri().path()) {
        return if request.version() < Version::HTTP_2 {
            StatusCode::NOT_FOUND.into_response()
        } else {
            next.run(request).await
        };
    }
    if request.headers().contains_key(ORIGIN) {
        let message = "a page in a browser may not make this call; make it from a server";
        return refused(&status(ErrorCode::PermissionDenied, message, None));
    }
    let content_type = request.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let kind = content_type.and_then(|value| value.split(';').next()).map(str::trim);
    if kind.is_none_or(|kind| !kind.eq_ignore_ascii_case("application/json")) {
        return refused(&invalid_argument("Content-Type", "application/json is needed"));
    }
    let (parts, body) = request.into_parts();
    let problem = match tokio::time::timeout(within, to_bytes(body, BODY_BYTES_MAX)).await {
        Ok(Ok(bytes)) => return next.run(HttpRequest::from_parts(parts, Body::from(bytes))).await,
        Ok(Err(error)) => error.to_string(),
        Err(_elapsed) => "it did not arrive in time".to_owned(),
    };
    refused(&invalid_argument("body", &problem))
}

type Answer = Result<Response, Refusal>;

/// Names a transaction and starts nothing.
async fn draw(State(owners): State<Owners>, from: Parts, body: Bytes) -> Answer {
    let Draw {} = read(&body)?;
    let id = owners.here.draw(from.extensions.get()).map_err(Status::from)?;
    Ok(Json(json!({ "transaction": name(&id) })).into_response())
}

async fn begin(State(owners): State<Owners>, from: Parts, body: Bytes) -> Answer {
    let BeginBody { name, labels, timeout_seconds: timeout, request_id, separate_branches } = read(&body)?;
    let mut request = Request::new(v1::BeginRequest {
        details: Some(details(name, labels, &from)),
        timeout,
        request_id,
        separate_branches,
    });
    if let Some(caller) = from.extensions.get::<Caller>() {
        request.extensions_mut().insert(caller.clone());
    }
    let begun = owners.here.begin(request).await?.into_inner();
    let (transaction, _) = begun.context.rsplit_once('-').unwrap_or((&begun.context, ""));
    Ok(Json(json!({ "transaction": transaction, "context": begun.context })).into_response())
}

async fn submit(State(owners): State<Owners>, from: Parts, body: Bytes) -> Answer {
    let Submit { transaction, operations, name, labels, timeout_seconds: timeout, wait, order } =
        read(&body)?;
    let id = id_of(&owners, &transaction, &from).await?;
    let details = Some(requests::ordered(details(name, labels, &from), order.as_deref())?);
    let operations = requests::operations(&operations)?;
    let request = v1::SubmitRequest { id: Some(id.into()), operations, details, timeout, wait: wait.into() };
    Ok(answer(id, owners.outcome(id, Call::Submit(request), &from).await?, &from))
}

async fn commit(State(owners): State<Owners>, from: Parts, body: Bytes) -> Answer {
    let Commit { transaction, enlisted, wait, order } = read(&body)?;
    let id = id_of(&owners, &transaction, &from).await?;
    let EnlistedHeader { branches, more, too_many } = enlisted_in(&enlisted)?;
    if more || too_many {
        let problem = "other branches may have enlisted, so nothing can be committed: abort the transaction";
        return Err(invalid_argument("enlisted", problem).into());
    }
    let call = Call::Commit(v1::CommitRequest {
        id: Some(id.into()),
        branches: branches.into_iter().map(Into::into).collect(),
        wait: wait.into(),
        details: Some(requests::ordered(traced(&from), order.as_deref())?),
        timeout: None,
    });
    Ok(answer(id, owners.outcome(id, call, &from).await?, &from))
}

async fn abort(State(owners): State<Owners>, from: Parts, body: Bytes) -> Answer {
    let Abort { transaction, enlisted, message } = read(&body)?;
    let id = id_of(&owners, &transaction, &from).await?;
    let branches = enlisted_in(&enlisted)?.branches.into_iter().map(Into::into).collect();
    pass_on_traceparent(&owners, id, &from).await;
    let call = Call::Abort(v1::AbortRequest { id: Some(id.into()), branches, message });
    Ok(answer(id, owners.outcome(id, call, &from).await?, &from))
}

/// An abort has no field for the `traceparent`, so a description brings it to the shard.
async fn pass_on_traceparent(owners: &Owners, id: TransactionId, from: &Parts) {
    let mut details = traced(from);
    if details.traceparent.is_empty() {
        return;
    }

    details.labels.insert(DESCRIPTION_LABEL.into(), String::new());
    let description = v1::SubmitRequest { id: Some(id.into()), details: Some(details), ..Default::default() };
    // If this is refused, so is the abort.
    owners.here.outcome(Call::Submit(description), from.extensions.get().cloned()).await.ok();
}

async fn ask(State(owners): State<Owners>, from: Parts, body: Bytes) -> Answer {
    let Ask { transaction, enlisted } = read(&body)?;
    let id = id_of(&owners, &transaction, &from).await?;
    let branches = enlisted_in(&enlisted)?.branches.into_iter().map(Into::into).collect();
    let call = Call::GetTransaction(v1::GetTransactionRequest { id: Some(id.into()), branches });
    Ok(answer(id, owners.outcome(id, call, &from).await?, &from))
}

/// Reads the field `transaction`. A part of a gid is for people: it could match another transaction by chance.
async fn id_of(owners: &Owners, transaction: &str, from: &Parts) -> Result<TransactionId, Status> {
    match transaction.parse() {
        Ok(GivenId::Whole(id)) => Ok(id),
        Ok(GivenId::Gid(gid)) => owners.complete(gid, from).await,
        Ok(GivenId::Part(_) | GivenId::Ends(..)) | Err(_) => {
            Err(invalid_argument("transaction", "its name, its context or its whole gid is needed"))
        }
    }
}

/// The outcome. If only its owner can tell, it is *pending*, and the caller is sent there.
fn answer(id: TransactionId, heard: Heard, from: &Parts) -> Response {
    let pending = v1::Outcome { state: v1::OutcomeState::Pending.into(), ..v1::Outcome::default() };
    match heard {
        Heard::Outcome(told) => outcome(&id, &told).into_response(),
        Heard::OwnerAway => outcome(&id, &pending).into_response(),
        Heard::OwnerAt(url) => {
            let location = [(LOCATION, format!("{url}{}", from.uri.path()))];
            (StatusCode::TEMPORARY_REDIRECT, location, outcome(&id, &pending)).into_response()
        }
    }
}
