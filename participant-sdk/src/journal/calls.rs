//! The service's closures: what they get and return, and how they are called.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Instant;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use pactum_core::id::TransactionId;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout_at;
use uuid::Uuid;

use crate::error::{BoxError, chain};

/// The most JSON of a request or receipt. That is the limit of a one-shot operation too.
const PAYLOAD_BYTES_MAX: usize = 64 * 1024;

/// One call of a closure.
#[derive(Clone, Copy, Debug)]
pub struct Call {
    pub(super) key: Uuid,
    pub(super) step: &'static str,
    pub(super) transaction: TransactionId,
}

impl Call {
    /// A random name of the reservation, the same in reserve, confirm and cancel. Give it to the remote system.
    pub fn key(&self) -> Uuid {
        self.key
    }

    /// The key and the step, such as `0b1e…-confirm`. It is the same when a call is repeated. Use it for a header such as
    /// `Idempotency-Key`, but not in cancel if the remote system would then skip a repetition: a late reserve may have
    /// arrived since the first.
    pub fn idempotency_key(&self) -> String {
        format!("{}-{}", self.key, self.step)
    }

    /// The transaction that the reservation belongs to.
    pub fn transaction(&self) -> TransactionId {
        self.transaction
    }
}

/// The definite answer of the remote system to reserve. If you do not know it, return an error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reservation<Receipt> {
    /// It is held. The receipt is given to confirm and cancel.
    Reserved(Receipt),
    /// It is not held, for this reason.
    Refused(String),
}

/// The definite answer of the remote system to confirm. If you do not know it, return an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Confirmation {
    /// It is confirmed, by this call or by an earlier one.
    Done,
    /// It was never confirmed and cannot be, for example because it has expired. This is a heuristic outcome.
    Gone,
}

pub(super) type Answer<T> = BoxFuture<'static, Result<T, BoxError>>;

/// A closure that takes the request, and the receipt if there is one, as JSON.
pub(super) type Closure<T> = Box<dyn Fn(Call, &str, Option<&str>) -> Result<Answer<T>, String> + Send + Sync>;

/// The closure `reserve`, with the request as a value.
pub(super) type Reserve<Request> = Arc<dyn Fn(Call, Request) -> Answer<Reservation<String>> + Send + Sync>;

/// A closure that reserves with this very request, and so with the fields that are not stored. The request need not be
/// `Send`, so it stays in the returned future, which the caller must poll meanwhile.
pub(super) fn with_original<Request>(
    reserve: &Reserve<Request>,
    request: Request,
) -> (Closure<Reservation<String>>, impl Future<Output = ()>) {
    let (ask, mut asked) = mpsc::unbounded_channel();
    let closure: Closure<_> = Box::new(move |call, _, _| {
        let (reply, answer) = oneshot::channel::<Answer<_>>();
        ask.send((call, reply)).ok();
        Ok(Box::pin(async { answer.await.or(Err("the closure panicked, or its caller has gone"))?.await }))
    });
    (closure, async move {
        if let Some((call, reply)) = asked.recv().await
            && let Ok(answer) = std::panic::catch_unwind(AssertUnwindSafe(|| reserve(call, request)))
        {
            reply.send(answer).ok();
        }
    })
}

pub(super) struct Closures {
    /// Whether the others can read a request.
    pub(super) check: fn(&str) -> Result<(), String>,
    pub(super) reserve: Closure<Reservation<String>>,
    pub(super) confirm: Closure<Confirmation>,
    pub(super) cancel: Closure<()>,
}

/// Calls a closure. After an error it is not known what the remote system has done.
pub(super) async fn call<T>(
    closure: &Closure<T>,
    call: Call,
    (request, receipt): (&str, Option<&str>),
    deadline: Instant,
) -> Result<T, String> {
    let called = async { closure(call, request, receipt)?.await.map_err(|error| chain(&*error)) };
    let problem = match timeout_at(deadline.into(), AssertUnwindSafe(called).catch_unwind()).await {
        Ok(Ok(Ok(answer))) => return Ok(answer),
        Ok(Ok(Err(problem))) => problem,
        Ok(Err(_panic)) => String::from("the closure panicked"),
        Err(_elapsed) => String::from("no answer in time"),
    };
    Err(format!("{}: {problem}", call.step))
}

pub(super) fn encode(what: &str, value: &impl Serialize) -> Result<String, String> {
    let text =
        serde_json::to_string(value).map_err(|error| format!("the {what} cannot be stored: {error}"))?;
    if text.len() > PAYLOAD_BYTES_MAX {
        return Err(format!("the {what} has {} bytes of JSON, and the limit is 64 KiB", text.len()));
    }
    Ok(text)
}

/// The error quotes no value, since it is logged and kept.
pub(super) fn decode<T: DeserializeOwned>(what: &str, text: &str) -> Result<T, String> {
    serde_json::from_str(text).map_err(|error| {
        let missing = Some(error.to_string()).filter(|words| words.starts_with("missing field"));
        let problem =
            missing.unwrap_or_else(|| format!("it does not fit its type, at column {}", error.column()));
        format!("the JSON of the {what} cannot be read: {problem}")
    })
}
