//! The pipeline: the same calls as the unary ones, in batches, with many in flight on one stream.
//!
//! `in_flight.rs` limits the calls in flight.

use futures::StreamExt as _;
use pactum_core::coordinator::{Answer, RequestId, TransactionOutcome};
use pactum_core::id::Gid;
use pactum_proto::v1;
use tokio::sync::OwnedSemaphorePermit;
use tokio_stream::wrappers::WatchStream;
use tonic::{Response, Status};

use super::in_flight::{InFlight, Size};
use super::transactions::Transactions;
use crate::access::caller::{self, Caller};
use crate::error::ServiceError;
use crate::lifecycle::Standing;
use crate::send_queue::{Drain, SendQueue, SendQueueLimits};
use crate::shard::reply::ReplyTo;
use crate::shard::{Input, Request};
use crate::wire::{self, Call, Inbound, PipelineEntry, ToApplication};

/// What all pipelines share.
#[derive(Clone, Debug)]
pub(crate) struct PipelineContext {
    pub(crate) limits: SendQueueLimits,
    pub(crate) in_flight_max: usize,
}

impl Transactions {
    /// Serves a pipeline, and returns the batches of its answers.
    ///
    /// `releases`: when we stop, the application will tell us that its transactions have ended.
    pub(crate) fn open_pipeline(
        &self,
        inbound: Inbound<v1::PipelineCall>,
        caller: Option<Caller>,
        releases: bool,
    ) -> Result<Response<Drain<ToApplication>>, Status> {
        self.lifecycle.serves()?;
        let (send_queue, drain) = SendQueue::new(self.pipelines.limits);
        let in_flight = InFlight::new(self.pipelines.in_flight_max);
        let pipeline = Pipeline { transactions: self.clone(), send_queue, in_flight, caller, releases };
        self.tasks.spawn(pipeline.serve(inbound));
        Ok(self.lifecycle.outages.with_patience(drain))
    }
}

struct Pipeline {
    transactions: Transactions,
    send_queue: SendQueue<ToApplication>,
    in_flight: InFlight,
    caller: Option<Caller>,
    releases: bool,
}

impl Pipeline {
    async fn serve(self, inbound: Inbound<v1::PipelineCall>) {
        // A pipeline also ends while it waits for room, or for its last answers.
        let error = tokio::select! {
            biased;
            denied = caller::ended(self.caller.as_ref()) => Some(denied),
            result = self.converse(inbound) => result.err(),
        };
        self.send_queue.close(error);
    }

    async fn converse(&self, mut inbound: Inbound<v1::PipelineCall>) -> Result<(), ServiceError> {
        let lifecycle = &self.transactions.lifecycle;
        let mut awaited = self.releases.then(|| lifecycle.applications.token());
        let mut standing = lifecycle.subscribe();
        let mut open = self.welcome(&standing.borrow_and_update());
        let mut changes = WatchStream::from_changes(standing);
        while open {
            tokio::select! {
                Some(standing) = changes.next() => open = self.welcome(&standing),
                batch = inbound.next() => {
                    let Some(batch) = batch else { break };
                    let calls = wire::pipeline_calls(batch.map_err(|status| ServiceError::from_stream(&status))?)?;
                    if calls.is_empty() && lifecycle.is_draining() {
                        drop(awaited.take());
                    }
                    self.batch(calls).await?;
                    open = !self.send_queue.is_closed();
                }
            }
        }
        // The application sends no more calls. Those in flight are still answered.
        self.answered().await;
        Ok(())
    }

    async fn answered(&self) {
        if !self.send_queue.is_closed() {
            self.in_flight.all_answered().await;
        }
    }

    /// Sends a Welcome. Returns whether the send queue took it.
    fn welcome(&self, standing: &Standing) -> bool {
        let mark = self.caller.as_ref().map_or_default(|caller| caller.mark().to_vec());
        let welcome = v1::Welcome { gid_mark: mark, ..wire::welcome(standing) };
        self.send_queue.push(ToApplication::Welcome(Box::new(welcome))).is_ok()
    }

    /// Passes on one batch. A malformed call gets an error as its answer; the others are not affected.
    async fn batch(&self, calls: Vec<PipelineEntry>) -> Result<(), ServiceError> {
        let mut inputs: Vec<(Gid, Input)> = Vec::with_capacity(calls.len());
        for call in calls {
            let call = self.read(call);
            let size = Size::of(call.event.as_ref().ok().and_then(Option::as_ref));
            let permit = if let Some(permit) = self.in_flight.try_take(&size) {
                permit
            } else {
                // Pass on what was read before waiting for answers to be read.
                self.transactions.shards.send_calls(std::mem::take(&mut inputs)).await;
                self.in_flight.take(&size, &self.transactions.shards).await?
            };
            inputs.extend(self.input(call, permit));
        }
        self.transactions.shards.send_calls(inputs).await;
        Ok(())
    }

    fn read(&self, (call_id, call): PipelineEntry) -> ConvertedCall {
        let transactions = &self.transactions;
        let name = transactions.shards.draw_request();
        let event = transactions
            .lifecycle
            .serves()
            .and_then(|()| transactions.read(call?, name, self.caller.as_ref()));
        let event =
            event.and_then(|call| match self.caller.as_ref().zip(call.as_ref().map(|call| call.gid)) {
                Some((caller, gid)) => caller.owns(gid).map(|()| call),
                None => Ok(call),
            });
        ConvertedCall { call_id, name, event }
    }

    fn input(&self, call: ConvertedCall, permit: OwnedSemaphorePermit) -> Option<(Gid, Input)> {
        let ConvertedCall { call_id, name, event } = call;
        let to = ReplyTo::Pipeline { call_id, permit, send_queue: self.send_queue.clone() };
        match event {
            Ok(None) => {
                to.send(Ok(Answer::Outcome(TransactionOutcome::Unknown)));
                None
            }
            Ok(Some(Call { gid, starts, event })) => {
                let by = self.caller.as_ref().map(Caller::mark);
                Some((gid, Input::Request(Request { gid, starts, by, event, name, to })))
            }
            Err(error) => {
                to.send(Err(error));
                None
            }
        }
    }
}

/// A call that was read, converted.
struct ConvertedCall {
    call_id: u64,
    name: RequestId,
    /// `None` for a description.
    event: Result<Option<Call>, ServiceError>,
}
