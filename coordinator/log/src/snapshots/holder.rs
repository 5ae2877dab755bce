//! Readers that come together share one hold. A task owns it, so that no reader can prolong it or leave it behind.

use std::sync::Arc;
use std::time::Duration;

use pactum_core::id::TransactionId;
use pactum_core::snapshot::Standing;
use pactum_guards::panics::caught;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout_at};

use super::error::SnapshotError;
use crate::hold::REST;
use crate::{DecisionLog, HOLD_MAX, Hold};

/// The hold is released before a server would end it. So it can be proved to those who were in time.
const RELEASE_AFTER: Duration = HOLD_MAX.saturating_sub(Duration::from_millis(100));

type Reply<T> = oneshot::Sender<Result<T, SnapshotError>>;

pub(super) struct Holder {
    pub(super) log: Arc<dyn DecisionLog>,
    /// Gets the length of each hold.
    measure: Box<dyn Fn(Duration) + Send + Sync>,
    /// The readers of the next hold. The first one starts its task.
    waiting: Mutex<Vec<Reply<Share>>>,
    turn: tokio::sync::Mutex<()>,
}

/// One reader's part in a hold. The hold ends when all are proved or dropped.
pub(super) struct Share(mpsc::Sender<Request>);

enum Request {
    Standings(Vec<TransactionId>, Reply<Vec<Standing>>),
    Prove(Reply<()>),
}

impl Holder {
    pub(super) fn new(log: Arc<dyn DecisionLog>, measure: Box<dyn Fn(Duration) + Send + Sync>) -> Self {
        Self { log, measure, waiting: Mutex::default(), turn: tokio::sync::Mutex::default() }
    }

    pub(super) async fn share(self: &Arc<Self>) -> Result<Share, SnapshotError> {
        let (reply, answer) = oneshot::channel();
        {
            let mut waiting = self.waiting.lock();
            if waiting.is_empty() {
                tokio::spawn(Arc::clone(self).hold());
            }
            waiting.push(reply);
        }
        answer.await.unwrap_or(Err(SnapshotError::Lapsed))
    }

    /// Returns when the rest after the last hold is over.
    pub(super) async fn rested(&self) {
        drop(self.turn.lock().await);
    }

    async fn hold(self: Arc<Self>) {
        let _turn = self.turn.lock().await;
        let asked = tokio::time::Instant::now();
        // The readers need an answer even after a panic, since no other hold begins while they wait.
        let attempt = match caught(async { self.log.hold().await }).await {
            Ok(attempt) => attempt.map_err(SnapshotError::from),
            Err(_panic) => Err(SnapshotError::Lapsed),
        };
        let (share, requests) = mpsc::channel(1);
        for reader in std::mem::take(&mut *self.waiting.lock()) {
            reader.send(attempt.as_ref().map(|_| Share(share.clone())).map_err(Clone::clone)).ok();
        }
        drop(share);
        let Ok(mut hold) = attempt else {
            // Commits may have waited behind the attempt.
            return sleep(asked.elapsed().min(HOLD_MAX) * REST).await;
        };
        let mut in_time = Vec::new();
        timeout_at(hold.began() + RELEASE_AFTER, answer(&*hold, requests, &mut in_time)).await.ok();
        let length = hold.began().elapsed().min(HOLD_MAX);
        let proof = hold.release().await.map_err(SnapshotError::from);
        (self.measure)(length);
        for reader in in_time {
            reader.send(proof.clone()).ok();
        }
        sleep(length * REST).await;
        if proof.is_ok() {
            hold.end().await;
        }
    }
}

async fn answer(hold: &dyn Hold, mut requests: mpsc::Receiver<Request>, in_time: &mut Vec<Reply<()>>) {
    while let Some(request) = requests.recv().await {
        match request {
            Request::Standings(ids, reply) => {
                reply.send(hold.standings(&ids).await.map_err(Into::into)).ok();
            }
            Request::Prove(reply) => in_time.push(reply),
        }
    }
}

impl Share {
    pub(super) fn has_lapsed(&self) -> bool {
        self.0.is_closed()
    }

    pub(super) async fn standings(&self, ids: Vec<TransactionId>) -> Result<Vec<Standing>, SnapshotError> {
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        let (reply, answer) = oneshot::channel();
        self.0.send(Request::Standings(ids, reply)).await.ok();
        answer.await.unwrap_or(Err(SnapshotError::Lapsed))
    }

    /// Succeeds if the hold has lasted until this call.
    pub(super) async fn prove(self) -> Result<(), SnapshotError> {
        let (reply, answer) = oneshot::channel();
        self.0.send(Request::Prove(reply)).await.ok();
        drop(self);
        answer.await.unwrap_or(Err(SnapshotError::Lapsed))
    }
}
