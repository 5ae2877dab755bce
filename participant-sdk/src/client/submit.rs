//! One-shot transactions: the request carries every branch's operation.

use std::future::IntoFuture;
use std::sync::Arc;

use futures::TryFutureExt as _;
use pactum_core::id::{ResourceName, TransactionId};
use pactum_proto::error::ErrorCode;
use pactum_proto::v1;
use pactum_proto::v1::pipeline_call::Call;
use tokio::time::{Instant, sleep};

use super::ClientState;
use super::ask::{Ask, AskResult, Whom, query};
use super::details::{Details, details_options};
use super::spans::{CallSpan, join_current_trace};
use super::transaction::{BoxFuture, settle, settle_look_up};
use crate::context::BRANCHES_MAX;
use crate::error::{CommitError, InvalidInput, Refusal, TransactionError};
use crate::outcome::Outcome;

const PAYLOAD_BYTES_MAX: usize = 65_536;
const PAYLOADS_BYTES_MAX: usize = 262_144;

/// Pause before the same submit is sent with a new gid, to spare a coordinator in trouble.
const REDRAW_DELAY: std::time::Duration = std::time::Duration::from_millis(50);

/// Runs a one-shot transaction when awaited. Made by [`Pactum::submit`](crate::client::Pactum::submit).
///
/// Outcome and errors are the same as for [`Transaction::commit`](crate::client::transaction::Transaction::commit).
#[derive(Debug)]
#[must_use = "nothing is submitted unless this is awaited"]
pub struct Submit {
    shared: Arc<ClientState>,
    details: Details,
    operations: Vec<v1::Operation>,
    invalid: Option<InvalidInput>,
    wait: v1::Wait,
}

impl Submit {
    pub(super) fn new(shared: Arc<ClientState>) -> Self {
        Self {
            details: Details::new(shared.commit_order),
            shared,
            operations: Vec::new(),
            invalid: None,
            wait: v1::Wait::Finished,
        }
    }

    details_options!();

    /// Adds a branch: `resource` runs its handler `name` with this payload, in a local transaction. A submit
    /// has 1 to 64 branches. Handler names follow the rules for resource names. A payload has at most 64 KiB,
    /// and all payloads together at most 256 KiB.
    pub fn operation(
        mut self,
        resource: impl AsRef<str>,
        name: impl AsRef<str>,
        payload: impl Into<Vec<u8>>,
    ) -> Self {
        let (resource, name, payload) = (resource.as_ref(), name.as_ref(), payload.into());
        let rule = "1 to 64 of a-z, 0-9, '-', '_' and '.', the first a letter or digit, are needed";
        let checks = [
            (ResourceName::new(resource).is_err(), "resource", rule),
            // Handler names follow the rules for resource names.
            (ResourceName::new(name).is_err(), "operation", rule),
            (payload.len() > PAYLOAD_BYTES_MAX, "payload", "at most 65536 bytes are allowed"),
        ];
        if let Some((_, field, rule)) = checks.into_iter().find(|(bad, ..)| *bad) {
            self.invalid.get_or_insert(InvalidInput { field, rule });
        }
        let branch = self.operations.len() as u64 + 1;
        self.operations.push(v1::Operation {
            branch,
            resource: resource.to_owned(),
            name: name.to_owned(),
            payload,
        });
        self
    }

    /// Returns as soon as the decision is durable, without waiting for the branches to finish.
    pub fn wait_decision(mut self) -> Self {
        self.wait = v1::Wait::Decision;
        self
    }

    /// Submits, and returns an abort as a value instead of an error.
    ///
    /// # Errors
    /// See [`CommitError`], which says whether the work may have been committed.
    #[must_use = "nothing is submitted unless this is awaited"]
    pub fn outcome(self) -> BoxFuture<Result<Outcome, CommitError>> {
        Box::pin(self.run().map_ok(|(_, outcome)| outcome))
    }

    /// Submits, and returns `Ok` only if the transaction has committed. Awaiting the submit itself does this too.
    ///
    /// # Errors
    /// See [`TransactionError`], which says whether the work may have been committed.
    #[must_use = "nothing is submitted unless this is awaited"]
    pub fn or_fail(self) -> BoxFuture<Result<(), TransactionError>> {
        Box::pin(async {
            let (id, outcome) = self.run().await?;
            TransactionError::unless_committed(id, outcome)
        })
    }

    fn check(&mut self) -> Result<(), InvalidInput> {
        self.details.check()?;
        let payloads: usize = self.operations.iter().map(|operation| operation.payload.len()).sum();
        let count =
            |resource: &str| self.operations.iter().filter(|other| other.resource == resource).count();
        let is_split =
            self.operations.len() <= BRANCHES_MAX && self.operations.iter().any(|it| count(&it.resource) > 1);
        let checks = [
            (
                is_split,
                "operations",
                "two for one resource would not see each other's changes: make them one",
            ),
            (self.operations.is_empty(), "operations", "at least one is needed"),
            (self.operations.len() > BRANCHES_MAX, "operations", "at most 64 are allowed"),
            (payloads > PAYLOADS_BYTES_MAX, "payload", "at most 262144 bytes in all are allowed"),
        ];
        let found = checks.into_iter().find(|(bad, ..)| *bad);
        match self.invalid.take().or(found.map(|(_, field, rule)| InvalidInput { field, rule })) {
            Some(invalid) => Err(invalid),
            None => Ok(()),
        }
    }

    async fn run(mut self) -> Result<(TransactionId, Outcome), CommitError> {
        join_current_trace(&mut self.details);
        let span = CallSpan::commit(self.details.traceparent.as_deref());
        let result = self.ask().await;
        span.end_commit(result.as_ref().ok().map(|(id, _)| *id), result.as_ref().map(|(_, outcome)| outcome));
        result
    }

    async fn ask(&mut self) -> Result<(TransactionId, Outcome), CommitError> {
        self.check()?;
        if let Some(first) = self.operations.first() {
            self.details.or_name(&first.name);
        }
        let _running = self.shared.admit(&self.details)?;
        let deadline = Instant::now() + self.details.timeout;
        loop {
            let id = self.draw().await?;
            let ask = Ask {
                shared: &self.shared,
                id,
                deadline,
                give_up: deadline + self.shared.grace,
                undecided_is_answer: false,
                whom: Whom::OwnerFirst,
            };
            let asked = ask
                .commit(&[], |time_left| {
                    Call::Submit(v1::SubmitRequest {
                        id: Some(id.into()),
                        operations: self.operations.clone(),
                        details: Some(self.details.wire()),
                        timeout: time_left.try_into().ok(),
                        wait: self.wait.into(),
                    })
                })
                .await;
            match asked {
                // A new gid is safe only if no delivery of the old one can still be carried out: each was
                // either not sent, or answered with the promise that nothing happened. After a delivery
                // without an answer, a new gid could run the work twice.
                AskResult::Refused { refusal, may_have_arrived: false }
                    if may_redraw(&refusal) && Instant::now() < deadline =>
                {
                    sleep(REDRAW_DELAY).await;
                }
                AskResult::OwnerGone { .. } if Instant::now() < deadline => sleep(REDRAW_DELAY).await,
                AskResult::Refused { refusal, may_have_arrived: true } => {
                    // The coordinator chose the instances, so the branches are not known here. Without them
                    // the look-up changes nothing.
                    let looked = ask.run(|_| query(id, &[])).await;
                    return Ok((id, settle_look_up(id, Vec::new(), looked, &refusal.to_string())?));
                }
                other @ (AskResult::Known(_)
                | AskResult::Refused { .. }
                | AskResult::GaveUp { .. }
                | AskResult::OwnerGone { .. }
                | AskResult::Malformed { .. }) => return Ok((id, settle(id, Vec::new(), other)?)),
            }
        }
    }

    async fn draw(&self) -> Result<TransactionId, CommitError> {
        self.shared.name_new(None, false).await?.map(|(id, _hold)| id).ok_or(CommitError::FloorTooHigh)
    }
}

/// Whether the refusal says that this gid has not started, and that only a new one can.
fn may_redraw(refusal: &Refusal) -> bool {
    ErrorCode::from_reason(refusal.reason()) == Some(ErrorCode::TooOldToStart)
}

impl IntoFuture for Submit {
    type Output = Result<(), TransactionError>;
    type IntoFuture = BoxFuture<Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        self.or_fail()
    }
}
