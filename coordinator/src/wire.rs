//! Converts between the wire and the core: requests to events, and (in [`answers`]) answers and orders to messages.
//!
//! `pactum_proto::convert` converts single values and checks their limits; this file combines them. [`participants`]
//! has the messages of participants, [`examined`] the questions of operators to them. No code here depends on any
//! state.

mod answers;
mod examined;
mod participants;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::BoxStream;
use pactum_core::commit_order::{CommitOrder, Nesting, UnknownOrder};
use pactum_core::coordinator::{Event, Operation, RequestId, SubmittedBranch, Wait};
use pactum_core::id::{Branch, BranchId, CALLS_MAX, Gid, InstanceId, ResourceName, TransactionId};
use pactum_core::outcome::Details;
use pactum_core::spelling::DESCRIPTION_LABEL;
use pactum_core::vote::{AbortKind, AbortReason};
use pactum_proto::batches::{CallId, Entries};
pub(crate) use pactum_proto::hello::{Hello, Registration};
use pactum_proto::limits::{BATCH_MESSAGES_MAX, PAYLOAD_BYTES_MAX, PAYLOADS_BYTES_MAX};
use pactum_proto::v1::pipeline_call::Call as PipelineCall;
use pactum_proto::{v1, values};
use prost::Message;
use prost::bytes::Bytes;
use tokio::sync::OwnedSemaphorePermit;
use tonic::Status;

use crate::error::ServiceError;
use crate::send_queue::Measured;
pub(crate) use answers::{
    Reply, abort, begun, commit, enlist_answer, inquiry_answer, known, member, outcome, pipeline_answer,
    prepare, refused, replication, settle, welcome, welcome_participant,
};
pub(crate) use examined::{
    Answer, Examined, FINDINGS_MAX, examine, examine_prepared, overrule, question, set_draining,
};
pub(crate) use participants::{FromParticipant, Read, Refused, opening, participant_messages};

/// This coordinator's own limits and defaults.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) timeout_default: Duration,
    pub(crate) timeout_max: Duration,
    pub(crate) branches_max: usize,
}

// ---- streams' messages ---------------------------------------------------------------------------

/// What a peer sends on its stream, over the network or from this process.
pub(crate) type Inbound<M> = BoxStream<'static, Result<values::Batch<M>, Status>>;

pub(crate) type ToParticipant = values::CoordinatorMessage;

impl Measured for ToParticipant {
    fn bytes(&self) -> usize {
        self.bytes_max()
    }
}

/// A message to an application. An answer holds its call's permit until it is read.
#[derive(Debug)]
pub(crate) enum ToApplication {
    Welcome(Box<v1::Welcome>),
    /// The usual answer to this call: committed, and all branches have finished.
    Committed(u64, OwnedSemaphorePermit),
    Answer(Box<v1::PipelineAnswer>, OwnedSemaphorePermit),
}

/// The longest encoding of [`ToApplication::Committed`].
const COMMITTED_BYTES_MAX: usize = 16;

impl Measured for ToApplication {
    fn bytes(&self) -> usize {
        match self {
            Self::Welcome(welcome) => welcome.encoded_len(),
            Self::Committed(..) => COMMITTED_BYTES_MAX,
            Self::Answer(answer, _) => answer.encoded_len(),
        }
    }
}

/// Joins a batch into one response. Of several Welcomes, only the last one counts.
pub(crate) fn to_application(batch: Vec<ToApplication>) -> v1::PipelineResponse {
    let mut response = v1::PipelineResponse { welcome: None, answers: Vec::with_capacity(batch.len()) };
    for message in batch {
        match message {
            ToApplication::Welcome(welcome) => response.welcome = Some(*welcome),
            ToApplication::Committed(call_id, _permit) => {
                let outcome =
                    v1::Outcome { state: v1::OutcomeState::Committed.into(), ..v1::Outcome::default() };
                let answer = Some(v1::pipeline_answer::Answer::Outcome(outcome));
                response.answers.push(v1::PipelineAnswer { call_id, answer });
            }
            ToApplication::Answer(answer, _permit) => response.answers.push(*answer),
        }
    }
    response
}

// ---- from the wire -------------------------------------------------------------------------------

fn need<T>(field: &str, value: Option<T>) -> Result<T, ServiceError> {
    value.ok_or_else(|| ServiceError::malformed(field, "it is missing"))
}

fn id(given: Option<v1::TransactionId>) -> Result<TransactionId, ServiceError> {
    Ok(TransactionId::try_from(need("id", given)?)?)
}

fn branch(given: Option<v1::Branch>) -> Result<Branch, ServiceError> {
    Ok(Branch::try_from(need("branch", given)?)?)
}

fn details(given: Option<v1::Details>) -> Result<Details, ServiceError> {
    given.map_or_else(|| Ok(Details::default()), |given| Ok(Details::try_from(given)?))
}

/// Adds the listed branches to the commit order that a request names, or else to the default one.
pub(crate) fn nest(
    details: &mut Details,
    listed: impl Iterator<Item = BranchId>,
) -> Result<(), ServiceError> {
    let named = details.labels.get(CommitOrder::LABEL).map(|order| order.parse()).transpose();
    let named =
        named.map_err(|error: UnknownOrder| ServiceError::malformed("details.labels", error.to_string()))?;
    Nesting::new(named.unwrap_or_default(), listed).store(details);
    Ok(())
}

fn timeout(
    field: &str,
    given: Option<prost_types::Duration>,
    limits: &Limits,
) -> Result<Duration, ServiceError> {
    match given {
        None => Ok(limits.timeout_default),
        Some(given) => match Duration::try_from(given) {
            Ok(timeout) => Ok(timeout.min(limits.timeout_max)),
            Err(_negative) => Err(ServiceError::malformed(field, "it must not be negative")),
        },
    }
}

fn wait(given: i32) -> Result<Wait, ServiceError> {
    match v1::Wait::try_from(given) {
        Ok(v1::Wait::Unspecified | v1::Wait::Finished) => Ok(Wait::Finished),
        Ok(v1::Wait::Decision) => Ok(Wait::Decision),
        Err(_unknown) => Err(ServiceError::malformed("wait", "it is not a known value")),
    }
}

fn branches(given: Vec<v1::Branch>, limits: &Limits) -> Result<BTreeSet<Branch>, ServiceError> {
    let plain = given.iter().filter(|branch| !BranchId::new(branch.id).is_for_call()).count();
    if plain > limits.branches_max || given.len() > limits.branches_max + CALLS_MAX {
        let problem = format!("at most {} are allowed, and {CALLS_MAX} for calls", limits.branches_max);
        return Err(ServiceError::malformed("branches", problem));
    }
    let count = given.len();
    let branches: BTreeSet<Branch> = given.into_iter().map(Branch::try_from).collect::<Result<_, _>>()?;
    let ids: BTreeSet<BranchId> = branches.iter().map(|branch| branch.id).collect();
    if ids.len() < count {
        return Err(ServiceError::malformed("branches", "a branch is named twice"));
    }
    Ok(branches)
}

/// One call of a pipeline's batch: its id, and the call or why it cannot be read.
pub(crate) type PipelineEntry = (u64, Result<PipelineCall, ServiceError>);

/// The calls of a batch, in order.
///
/// # Errors
/// One of them has no readable id, or there are too many.
pub(crate) fn pipeline_calls(
    calls: values::Batch<v1::PipelineCall>,
) -> Result<Vec<PipelineEntry>, ServiceError> {
    let known = |call: v1::PipelineCall| {
        let unknown = || {
            ServiceError::malformed("call", "it is missing, or of a kind that this coordinator does not know")
        };
        (call.call_id, call.call.ok_or_else(unknown))
    };
    let decode = |entry: Bytes| match v1::PipelineCall::decode(&*entry) {
        Ok(call) => Ok(known(call)),
        Err(error) => {
            // What is decoded before an error stays.
            let mut id = CallId::default();
            id.merge(entry).ok();
            match id.call_id {
                0 => Err(undecodable("calls", &error)),
                call_id => Ok((call_id, Err(undecodable("call", &error)))),
            }
        }
    };
    match calls {
        values::Batch::Encoded(encoded) => entries("calls", encoded)?.into_iter().map(decode).collect(),
        values::Batch::Values(calls) => Ok(calls.into_iter().map(known).collect()),
    }
}

/// The entries of a batch, unless there are too many.
fn entries(field: &str, Entries { entries }: Entries) -> Result<Vec<Bytes>, ServiceError> {
    if entries.len() > BATCH_MESSAGES_MAX {
        let problem =
            format!("at most {BATCH_MESSAGES_MAX} are allowed in one batch, and {} came", entries.len());
        return Err(ServiceError::malformed(field, problem));
    }
    Ok(entries)
}

fn undecodable(field: &str, error: &prost::DecodeError) -> ServiceError {
    ServiceError::malformed(field, error.to_string())
}

/// A call for an outcome, as an event.
pub(crate) struct Call {
    pub(crate) gid: Gid,
    /// Whether it may open a transaction.
    pub(crate) starts: bool,
    pub(crate) event: Event,
}

/// Converts a call.
pub(crate) fn call(call: PipelineCall, request: RequestId, limits: &Limits) -> Result<Call, ServiceError> {
    match call {
        PipelineCall::Commit(commit) => {
            let id = id(commit.id)?;
            let mut details = details(commit.details)?;
            nest(&mut details, commit.branches.iter().map(|branch| BranchId::new(branch.id)))?;
            let event = Event::CommitRequested {
                id,
                branches: branches(commit.branches, limits)?,
                details: Arc::new(details),
                timeout: timeout("timeout", commit.timeout, limits)?,
                wait: wait(commit.wait)?,
                request,
            };
            Ok(Call { gid: id.gid, starts: true, event })
        }
        PipelineCall::Submit(submit) => submitted(submit, request, limits),
        PipelineCall::Abort(abort) => {
            let id = id(abort.id)?;
            let message =
                if abort.message.is_empty() { "the application aborted it" } else { abort.message.as_str() };
            let reason = AbortReason::new(AbortKind::Requested, message);
            let branches = Some(branches(abort.branches, limits)?).filter(|branches| !branches.is_empty());
            let event = Event::AbortRequested { id, branches, reason, request };
            Ok(Call { gid: id.gid, starts: false, event })
        }
        PipelineCall::GetTransaction(get) => {
            let id = id(get.id)?;
            let branches = Some(branches(get.branches, limits)?).filter(|branches| !branches.is_empty());
            Ok(Call { gid: id.gid, starts: false, event: Event::OutcomeRequested { id, branches, request } })
        }
    }
}

/// Whether it only describes an open transaction to operators.
pub(crate) fn is_description(submit: &v1::SubmitRequest) -> bool {
    submit.operations.is_empty()
        && submit.details.as_ref().is_some_and(|details| details.labels.contains_key(DESCRIPTION_LABEL))
}

/// Converts such a Submit. Only the commit may name an order.
pub(crate) fn description(submit: v1::SubmitRequest) -> Result<(TransactionId, Details), ServiceError> {
    let mut given = need("details", submit.details)?;
    given.labels.remove(DESCRIPTION_LABEL);
    given.labels.remove(CommitOrder::LABEL);
    Ok((id(submit.id)?, Details::try_from(given)?))
}

fn submitted(submit: v1::SubmitRequest, request: RequestId, limits: &Limits) -> Result<Call, ServiceError> {
    let id = id(submit.id)?;
    let mut details = details(submit.details)?;
    let (timeout, wait) = (timeout("timeout", submit.timeout, limits)?, wait(submit.wait)?);
    let operations = submit.operations;
    if operations.is_empty() || operations.len() > limits.branches_max {
        let problem = format!("1 to {} are allowed", limits.branches_max);
        return Err(ServiceError::malformed("operations", problem));
    }
    let payloads: usize = operations.iter().map(|operation| operation.payload.len()).sum();
    if payloads > PAYLOADS_BYTES_MAX {
        return Err(ServiceError::malformed("operations.payload", "at most 262144 bytes in all are allowed"));
    }
    details.digest = Some(digest(&operations));
    let mut branches: Vec<SubmittedBranch> = Vec::with_capacity(operations.len());
    for operation in operations {
        let resource = name("operations.resource", &operation.resource)?;
        // Handler names follow the rules for resource names.
        let name = name("operations.name", &operation.name)?;
        if operation.payload.len() > PAYLOAD_BYTES_MAX {
            return Err(ServiceError::malformed("operations.payload", "at most 65536 bytes are allowed"));
        }
        // A linear search is enough for 64 branches at most.
        if branches.iter().any(|other| other.branch.id.number() == operation.branch) {
            return Err(ServiceError::malformed("operations.branch", "a branch is named twice"));
        }
        // The shard chooses an instance when it handles the call.
        let instance = InstanceId::NIL;
        branches.push(SubmittedBranch {
            // Never with the marker. Another coordinator knows only the request, and must find the same register from
            // it. For a Submit that is the log (H5).
            branch: Branch { id: BranchId::new(operation.branch), resource, instance, marker: false },
            operation: Operation { name: name.as_str().into(), payload: operation.payload.into() },
        });
    }
    let details = Arc::new(details);
    let event = Event::SubmitRequested { id, branches, details, timeout, wait, request };
    Ok(Call { gid: id.gid, starts: true, event })
}

/// Checks the name of a resource or a handler.
fn name(field: &str, text: &str) -> Result<ResourceName, ServiceError> {
    ResourceName::new(text).map_err(|error| ServiceError::malformed(field, error.to_string()))
}

/// Distinguishes one-shot requests (I8) by their operations. Each part is preceded by its length, so that different
/// requests give different input. The log stores the digest, so it must never change.
fn digest(operations: &[v1::Operation]) -> [u8; 16] {
    use sha2::Digest;
    let mut hash = sha2::Sha256::new();
    for operation in operations {
        hash.update(operation.branch.to_be_bytes());
        for part in [operation.resource.as_bytes(), operation.name.as_bytes(), &operation.payload] {
            hash.update((part.len() as u64).to_be_bytes());
            hash.update(part);
        }
    }
    let mut digest = [0; 16];
    digest.copy_from_slice(&hash.finalize()[..16]);
    digest
}

/// A validated Begin.
pub(crate) struct Begin {
    pub(crate) details: Arc<Details>,
    pub(crate) timeout: Duration,
    pub(crate) request_id: Option<String>,
}

/// Converts a Begin.
pub(crate) fn begin(request: v1::BeginRequest, limits: &Limits) -> Result<Begin, ServiceError> {
    if request.request_id.len() > 64 {
        return Err(ServiceError::malformed("request_id", "at most 64 bytes are allowed"));
    }
    Ok(Begin {
        details: Arc::new(details(request.details)?),
        timeout: timeout("timeout", request.timeout, limits)?,
        request_id: Some(request.request_id).filter(|request_id| !request_id.is_empty()),
    })
}
