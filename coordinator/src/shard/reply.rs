//! Where the answer to a request goes. Each request is answered exactly once.

use pactum_core::id::{BranchId, Gid, TransactionId};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use crate::send_queue::SendQueue;
use crate::wire::{self, Reply, ToApplication, ToParticipant};

#[derive(Debug)]
pub(crate) enum ReplyTo {
    /// A unary call's task.
    Unary(oneshot::Sender<Reply>),
    /// A call on a pipeline. The permit is released when the answer has been read.
    Pipeline { call_id: u64, permit: OwnedSemaphorePermit, send_queue: SendQueue<ToApplication> },
    /// A participant's Enlist.
    Enlist { call_id: u64, send_queue: SendQueue<ToParticipant> },
    /// A participant's Inquiry. `is_only_found` if it has not enlisted the branch itself.
    Inquiry { id: TransactionId, branch: BranchId, is_only_found: bool, send_queue: SendQueue<ToParticipant> },
}

impl ReplyTo {
    /// Sends the answer. If the caller has gone, the answer is dropped; the request was carried out all the same.
    pub(crate) fn send(self, reply: Reply) {
        match self {
            Self::Unary(sender) => {
                if sender.send(reply).is_err() {
                    tracing::debug!("a caller disconnected before the answer");
                }
            }
            Self::Pipeline { call_id, permit, send_queue } => {
                hung_up(send_queue.push(wire::pipeline_answer(call_id, reply, permit)).is_err());
            }
            Self::Enlist { call_id, send_queue } => {
                hung_up(send_queue.push(wire::enlist_answer(call_id, reply)).is_err());
            }
            Self::Inquiry { id, branch, send_queue, .. } => {
                // Without an answer, the participant repeats its inquiry.
                if let Some(answer) = wire::inquiry_answer(id, branch, reply) {
                    hung_up(send_queue.push(answer).is_err());
                }
            }
        }
    }

    /// Whether this answer tells an application an outcome.
    pub(crate) fn tells_an_application(&self) -> bool {
        matches!(self, Self::Unary(_) | Self::Pipeline { .. })
    }
}

fn hung_up(yes: bool) {
    if yes {
        tracing::debug!("a stream ended before its answer");
    }
}

/// A request that waits for its answer.
#[derive(Debug)]
pub(crate) struct Waiting {
    pub(crate) gid: Gid,
    pub(crate) to: ReplyTo,
}
