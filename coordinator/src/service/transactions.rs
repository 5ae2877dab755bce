//! The unary calls of applications. Each runs in a task of its own, because tonic drops the handler's future when the
//! caller disconnects, and that must not cancel the change.

use std::collections::{HashMap, VecDeque};
use std::future::Future;
use std::sync::Arc;

use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use pactum_core::coordinator::{Answer, Event, RequestId, TransactionOutcome};
use pactum_core::id::TransactionId;
use pactum_proto::batches::Entries;
use pactum_proto::batches::transactions_service_server::TransactionsService;
use pactum_proto::v1;
use pactum_proto::values::Batch;
use parking_lot::Mutex;
use tonic::{Request, Response, Status, Streaming};

use super::pipeline::PipelineContext;
use crate::access::caller::Caller;
use crate::error::ServiceError;
use crate::lifecycle::Lifecycle;
use crate::shard::Shards;
use crate::tasks::Tasks;
use crate::wire::{self, Call};

/// How many begins are remembered by their `request_id`. At one thousand a second, that covers more than a minute of
/// retries, in about 20 MB with the longest ids.
const REMEMBERED_BEGINS_MAX: usize = 100_000;

#[derive(Clone, Debug)]
pub(crate) struct Transactions {
    pub(crate) shards: Arc<Shards>,
    pub(crate) lifecycle: Arc<Lifecycle>,
    pub(crate) pipelines: PipelineContext,
    pub(crate) limits: wire::Limits,
    pub(crate) begins: Arc<Begins>,
    pub(crate) tasks: Tasks,
}

impl Transactions {
    /// Runs a future that the caller cannot cancel.
    async fn uncancelled<T: Send + 'static>(
        &self,
        body: impl Future<Output = Result<T, ServiceError>> + Send + 'static,
    ) -> Result<Response<T>, Status> {
        match self.tasks.spawn(body).await {
            Ok(Some(Ok(response))) => Ok(Response::new(response)),
            Ok(Some(Err(error))) => Err(error.into()),
            // The task was killed. As after a crash, the request may have taken effect.
            Ok(None) => Err(ServiceError::Stopped.into()),
            Err(error) => {
                tracing::error!(%error, "a call panicked");
                Err(ServiceError::Internal.into())
            }
        }
    }

    /// Handles any call that returns an outcome. It cannot be cancelled half-way: the shard gets the request before
    /// this waits, and carries it out even if the caller has gone.
    pub(super) async fn outcome(
        &self,
        call: v1::pipeline_call::Call,
        caller: Option<Caller>,
    ) -> Result<v1::Outcome, ServiceError> {
        self.lifecycle.serves()?;
        let request = self.shards.draw_request();
        let Some(Call { gid, starts, event }) = self.read(call, request, caller.as_ref())? else {
            return Ok(TransactionOutcome::Unknown.into());
        };
        let by = caller.as_ref().map(Caller::mark);
        caller.map_or(Ok(()), |caller| caller.owns(gid))?;
        let answer = self.shards.ask_for(by, request, gid, starts, event).await?;
        wire::outcome(answer)
    }

    /// Converts a call. A description is passed on at once, and needs no answer from a shard.
    pub(super) fn read(
        &self,
        call: v1::pipeline_call::Call,
        request: RequestId,
        caller: Option<&Caller>,
    ) -> Result<Option<Call>, ServiceError> {
        if let v1::pipeline_call::Call::Submit(submit) = &call
            && wire::is_description(submit)
        {
            let (id, details) = wire::description(submit.clone())?;
            caller.map_or(Ok(()), |caller| caller.owns(id.gid))?;
            self.shards.describe(id, details);
            return Ok(None);
        }
        wire::call(call, request, &self.limits).map(Some)
    }

    /// The id of a new transaction.
    pub(crate) fn draw(&self, caller: Option<&Caller>) -> Result<TransactionId, ServiceError> {
        let incarnation = self.lifecycle.may_start()?;
        let standing = self.lifecycle.standing();
        let ceiling = standing.ceiling.filter(|_| standing.incarnation == Some(incarnation));
        let gid = standing.clock.draw(standing.floor)?.under_ceiling(ceiling, standing.floor);
        Ok(TransactionId { incarnation, gid: caller.map_or(gid, |caller| caller.marked(gid)) })
    }

    async fn begin(
        self,
        request: v1::BeginRequest,
        caller: Option<Caller>,
    ) -> Result<v1::BeginResponse, ServiceError> {
        let has_separate_branches = request.separate_branches;
        let begin = wire::begin(request, &self.limits)?;
        let mut drawn = self.draw(caller.as_ref())?;
        if has_separate_branches {
            drawn.gid = drawn.gid.with_separate_branches();
        }
        let fresh = || drawn;
        // Applications do not know each other's request ids, and may choose the same.
        let owner = caller.as_ref().map_or_default(Caller::name);
        let request_id = begin.request_id.map(|request_id| format!("{request_id}\0{owner}"));
        let remembered = request_id.map(|request_id| self.begins.name(&request_id, fresh));
        let id = remembered.unwrap_or_else(fresh);
        let (details, timeout) = (begin.details, begin.timeout);
        let request = self.shards.draw_request();
        let event = Event::BeginRequested { id, details, timeout, request };
        let by = caller.as_ref().map(Caller::mark);
        match self.shards.ask_for(by, request, id.gid, true, event).await? {
            Answer::Begun => Ok(wire::begun(id, timeout)),
            Answer::Refused(refusal) => Err(ServiceError::Refused(refusal)),
            answer @ (Answer::Enlisted | Answer::Outcome(_) | Answer::Inquiry(_)) => {
                Err(ServiceError::unexpected(&answer))
            }
        }
    }
}

#[tonic::async_trait]
impl TransactionsService for Transactions {
    async fn begin(&self, request: Request<v1::BeginRequest>) -> Result<Response<v1::BeginResponse>, Status> {
        let caller = caller(&request);
        self.uncancelled(self.clone().begin(request.into_inner(), caller)).await
    }

    async fn submit(
        &self,
        request: Request<v1::SubmitRequest>,
    ) -> Result<Response<v1::SubmitResponse>, Status> {
        let caller = caller(&request);
        let call = v1::pipeline_call::Call::Submit(request.into_inner());
        Ok(Response::new(v1::SubmitResponse { outcome: Some(self.outcome(call, caller).await?) }))
    }

    async fn commit(
        &self,
        request: Request<v1::CommitRequest>,
    ) -> Result<Response<v1::CommitResponse>, Status> {
        let caller = caller(&request);
        let call = v1::pipeline_call::Call::Commit(request.into_inner());
        Ok(Response::new(v1::CommitResponse { outcome: Some(self.outcome(call, caller).await?) }))
    }

    async fn abort(&self, request: Request<v1::AbortRequest>) -> Result<Response<v1::AbortResponse>, Status> {
        let caller = caller(&request);
        let call = v1::pipeline_call::Call::Abort(request.into_inner());
        Ok(Response::new(v1::AbortResponse { outcome: Some(self.outcome(call, caller).await?) }))
    }

    async fn get_transaction(
        &self,
        request: Request<v1::GetTransactionRequest>,
    ) -> Result<Response<v1::GetTransactionResponse>, Status> {
        let caller = caller(&request);
        let call = v1::pipeline_call::Call::GetTransaction(request.into_inner());
        Ok(Response::new(v1::GetTransactionResponse { outcome: Some(self.outcome(call, caller).await?) }))
    }

    type PipelineStream = BoxStream<'static, Result<v1::PipelineResponse, Status>>;

    async fn pipeline(
        &self,
        request: Request<Streaming<Entries>>,
    ) -> Result<Response<Self::PipelineStream>, Status> {
        let caller = caller(&request);
        let releases = request.metadata().contains_key(pactum_proto::headers::RELEASES_HEADER);
        let response =
            self.open_pipeline(request.into_inner().map_ok(Batch::Encoded).boxed(), caller, releases)?;
        Ok(response.map(|drain| drain.map_ok(wire::to_application).err_into().boxed()))
    }
}

/// Who sent a request; `None` without identities.
fn caller<T>(request: &Request<T>) -> Option<Caller> {
    request.extensions().get::<Caller>().cloned()
}

/// The transaction id for each `request_id`, as long as there is room.
#[derive(Debug, Default)]
pub(crate) struct Begins(Mutex<Remembered>);

#[derive(Debug, Default)]
struct Remembered {
    names: HashMap<Arc<str>, TransactionId>,
    order: VecDeque<Arc<str>>,
}

impl Begins {
    /// The id that this `request_id` got before, or a fresh one. An id of an earlier incarnation is replaced: its
    /// transaction has ended.
    fn name(&self, request_id: &str, fresh: impl FnOnce() -> TransactionId) -> TransactionId {
        let mut remembered = self.0.lock();
        let fresh = fresh();
        match remembered.names.get_mut(request_id) {
            Some(known) if known.incarnation == fresh.incarnation => return *known,
            Some(known) => {
                *known = fresh;
                return fresh;
            }
            None => {}
        }
        let request_id: Arc<str> = request_id.into();
        remembered.order.push_back(Arc::clone(&request_id));
        remembered.names.insert(request_id, fresh);
        if remembered.order.len() > REMEMBERED_BEGINS_MAX
            && let Some(oldest) = remembered.order.pop_front()
        {
            remembered.names.remove(&oldest);
        }
        fresh
    }
}

#[cfg(test)]
mod tests {
    use pactum_core::id::{Gid, Incarnation};
    use uuid::Uuid;

    use super::*;

    #[test]
    fn a_repeated_begin_has_the_same_name_until_the_incarnation_ends() {
        let begins = Begins::default();
        let id = |incarnation| {
            let incarnation = Incarnation::from_uuid(Uuid::from_u128(incarnation));
            move || TransactionId { incarnation, gid: Gid::from_uuid(Uuid::now_v7()) }
        };
        let first = begins.name("a", id(1));
        assert_eq!(begins.name("a", id(1)), first);
        assert_ne!(begins.name("b", id(1)), first);
        assert_ne!(begins.name("a", id(2)), first);
    }

    #[test]
    fn remembered_begins_are_bounded() {
        let begins = Begins::default();
        for number in 0..=REMEMBERED_BEGINS_MAX {
            begins
                .name(&number.to_string(), || TransactionId { incarnation: Incarnation::NIL, gid: Gid::NIL });
        }
        let remembered = begins.0.lock();
        assert_eq!(
            (remembered.names.len(), remembered.order.len()),
            (REMEMBERED_BEGINS_MAX, REMEMBERED_BEGINS_MAX)
        );
        assert!(!remembered.names.contains_key("0"));
    }
}
