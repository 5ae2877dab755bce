//! Access to the shards. The gid of a transaction determines its shard.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use pactum_core::coordinator::{Event, RequestId};
use pactum_core::id::{BranchId, Gid, InstanceId, TransactionId};
use pactum_core::outcome::{DecisionRecord, Details};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use super::history::PastStep;
use super::inspect::Inspect;
use super::progress::InDoubtCounts;
use super::reply::ReplyTo;
use crate::error::ServiceError;
use crate::wire::Reply;

/// A message to a shard from outside.
#[derive(Debug)]
pub(crate) enum Input {
    /// An event that needs no answer, and the participant that reported it.
    Event(Event, InstanceId),
    /// A request.
    Request(Request),
    /// An operator lets this branch of a commit stop waiting for its turn.
    Unblock(Box<DecisionRecord>, BranchId),
    /// The name and the labels of an open transaction.
    Describe(TransactionId, Arc<Details>),
    /// An operator's query of open transactions.
    Inspect(Inspect),
    /// An operator's query of the steps of a transaction.
    Steps(Gid, oneshot::Sender<Vec<PastStep>>),
    /// An operator's query of the transactions in doubt, and of the given ones.
    InDoubt(Arc<[Gid]>, oneshot::Sender<InDoubtCounts>),
    /// Asks which of these transactions an outage has stalled.
    Stalled(Arc<[Gid]>, oneshot::Sender<Stalled>),
}

/// Transactions that are open or remembered, each with the outage that stalls it.
pub(crate) type Stalled = Vec<(Gid, Option<Arc<str>>)>;

/// A request that needs exactly one answer.
#[derive(Debug)]
pub(crate) struct Request {
    pub(crate) gid: Gid,
    /// Whether it may open a transaction. It is refused while none may be opened.
    pub(crate) starts: bool,
    /// The mark of the identity for which an opened transaction counts.
    pub(crate) by: Option<[u8; 3]>,
    /// The same request id as in `name`.
    pub(crate) event: Event,
    pub(crate) name: RequestId,
    pub(crate) to: ReplyTo,
}

/// Values that a shard publishes.
#[derive(Debug, Default)]
pub(crate) struct Gauge {
    open: AtomicUsize,
    /// Recovered commits that were handed over and have not finished.
    recovering: AtomicUsize,
    violations: AtomicU64,
    out_of_order: AtomicU64,
    /// Calls that were refused because the queue was full.
    shed: AtomicU64,
    start_floor: Mutex<Option<Gid>>,
    /// Streams that are not read because they have reached their limit of calls in flight.
    held_back: AtomicUsize,
    /// Whether the shard sheds new transactions.
    overload: watch::Sender<bool>,
}

impl Gauge {
    /// Whether some stream wants more calls in flight than its limit.
    pub(super) fn is_held_back(&self) -> bool {
        self.held_back.load(Ordering::Relaxed) > 0
    }

    pub(super) fn publish_overload(&self, is_shedding: bool) {
        self.overload.send_replace(is_shedding);
    }

    /// Counts a stream as held back while it waits. Returns `true` when the shard sheds new transactions.
    pub(crate) async fn overload(&self) -> bool {
        struct HeldBack<'a>(&'a AtomicUsize);
        impl Drop for HeldBack<'_> {
            fn drop(&mut self) {
                self.0.fetch_sub(1, Ordering::Relaxed);
            }
        }
        self.held_back.fetch_add(1, Ordering::Relaxed);
        let _held_back = HeldBack(&self.held_back);
        self.overload.subscribe().wait_for(|is_shedding| *is_shedding).await.is_ok()
    }

    pub(super) fn publish(&self, open: usize, start_floor: Gid) {
        self.open.store(open, Ordering::Relaxed);
        *self.start_floor.lock() = Some(start_floor);
    }

    /// A recovered commit has finished, or was known already.
    pub(super) fn recovered(&self) {
        self.recovering.fetch_sub(1, Ordering::Relaxed);
    }

    /// A commit from the log is handed over.
    pub(super) fn recovering(&self) {
        self.recovering.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn count_violation(&self) {
        self.violations.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn count_out_of_order(&self) {
        self.out_of_order.fetch_add(1, Ordering::Relaxed);
    }
}

/// All shards.
pub(crate) struct Shards {
    inputs: Vec<mpsc::Sender<Input>>,
    /// The queue for applications' calls: see `shard.rs`.
    calls: Vec<mpsc::Sender<Input>>,
    answers: Vec<mpsc::UnboundedSender<Event>>,
    gauges: Vec<Arc<Gauge>>,
    requests: AtomicU64,
    /// The zero point of the shards' timestamps.
    origin: Instant,
}

impl fmt::Debug for Shards {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Shards({})", self.inputs.len())
    }
}

impl Shards {
    pub(crate) fn new(
        inputs: Vec<mpsc::Sender<Input>>,
        calls: Vec<mpsc::Sender<Input>>,
        answers: Vec<mpsc::UnboundedSender<Event>>,
        gauges: Vec<Arc<Gauge>>,
        origin: Instant,
    ) -> Self {
        Self { inputs, calls, answers, gauges, requests: AtomicU64::new(1), origin }
    }

    /// Whether a shard refuses new transactions because of overload.
    pub(crate) fn is_shedding(&self) -> bool {
        self.gauges.iter().any(|gauge| *gauge.overload.borrow())
    }

    /// A request id that is unique within this process.
    pub(crate) fn draw_request(&self) -> RequestId {
        RequestId(self.requests.fetch_add(1, Ordering::Relaxed))
    }

    /// The shard of a gid. It follows from random bits, unlike those of the time, and those at the end, which are the
    /// same for all transactions of one application.
    fn index(&self, gid: Gid) -> usize {
        let low = gid.as_uuid().as_u64_pair().1 >> 24;
        let shards = self.inputs.len() as u64;
        usize::try_from(low % shards).unwrap_or(0)
    }

    /// Sends a request of a unary call and waits for the answer. Sheds it if the queue is full. Requests that open no
    /// transaction do not wait behind those that do.
    pub(crate) async fn ask(&self, request: RequestId, gid: Gid, starts: bool, event: Event) -> Reply {
        self.ask_for(None, request, gid, starts, event).await
    }

    /// The same for the identity with this mark.
    pub(crate) async fn ask_for(
        &self,
        by: Option<[u8; 3]>,
        request: RequestId,
        gid: Gid,
        starts: bool,
        event: Event,
    ) -> Reply {
        let (sender, answer) = oneshot::channel();
        let to = ReplyTo::Unary(sender);
        let input = Input::Request(Request { gid, starts, by, event, name: request, to });
        let index = self.index(gid);
        let queue = if starts { &self.calls } else { &self.inputs };
        match queue[index].try_send(input) {
            Ok(()) => answer.await.unwrap_or(Err(ServiceError::Stopped)),
            Err(mpsc::error::TrySendError::Full(_)) => {
                self.gauges[index].shed.fetch_add(1, Ordering::Relaxed);
                Err(ServiceError::shed("the queue is full"))
            }
            Err(mpsc::error::TrySendError::Closed(_)) => Err(ServiceError::Stopped),
        }
    }

    /// Sends the content of a participant's message, and waits for room. Its stream is not read meanwhile, which slows
    /// it down (back-pressure).
    pub(crate) async fn send_all(&self, inputs: Vec<(Gid, Input)>) {
        self.send(&self.inputs, inputs).await;
    }

    /// The same for the calls of an application's stream, in order.
    pub(crate) async fn send_calls(&self, calls: Vec<(Gid, Input)>) {
        self.send(&self.calls, calls).await;
    }

    async fn send(&self, queues: &[mpsc::Sender<Input>], inputs: Vec<(Gid, Input)>) {
        let mut shares: Vec<Vec<Input>> = self.inputs.iter().map(|_| Vec::new()).collect();
        for (gid, input) in inputs {
            shares[self.index(gid)].push(input);
        }
        for (sender, share) in queues.iter().zip(shares) {
            let mut share = share.into_iter().peekable();
            while share.peek().is_some() {
                let count = share.len().min(sender.max_capacity());
                match sender.reserve_many(count).await {
                    Ok(permits) => permits.zip(share.by_ref()).for_each(|(permit, input)| permit.send(input)),
                    Err(_) => {
                        for input in share.by_ref() {
                            if let Input::Request(request) = input {
                                request.to.send(Err(ServiceError::Stopped));
                            }
                        }
                    }
                }
            }
        }
    }

    /// Waits while a stream is held back, until the shard of this gid sheds new transactions.
    pub(crate) async fn overload(&self, gid: Gid) -> bool {
        self.gauges[self.index(gid)].overload().await
    }

    /// Sends an internal event to every shard.
    pub(crate) fn tell_all(&self, event: &Event) {
        for answers in &self.answers {
            if answers.send(event.clone()).is_err() {
                tracing::debug!("a shard has ended");
            }
        }
    }

    /// Sends an internal event to the shard of a gid.
    pub(crate) fn tell(&self, gid: Gid, event: Event) {
        if self.answers[self.index(gid)].send(event).is_err() {
            tracing::debug!(%gid, "its shard has ended");
        }
    }

    /// Names an open transaction. A shard that is full does without it.
    pub(crate) fn describe(&self, id: TransactionId, details: Details) {
        self.inputs[self.index(id.gid)].try_send(Input::Describe(id, Arc::new(details))).ok();
    }

    /// Hands over an unfinished commit of an ended incarnation. It counts as [recovering](Self::recovering) until it
    /// has finished.
    pub(crate) fn recover(&self, record: DecisionRecord) {
        let gid = record.id.gid;
        self.gauges[self.index(gid)].recovering();
        self.tell(gid, Event::CommitRecovered { record });
    }

    /// Recovered commits that have not finished.
    pub(crate) fn recovering(&self) -> usize {
        self.gauges.iter().map(|gauge| gauge.recovering.load(Ordering::Relaxed)).sum()
    }

    /// Asks every shard, and waits for all answers.
    pub(crate) async fn inspect<T>(
        &self,
        make: impl Fn(oneshot::Sender<T>) -> Inspect,
    ) -> Result<Vec<T>, ServiceError> {
        self.ask_all(|reply| Input::Inspect(make(reply))).await
    }

    async fn ask_all<T>(&self, make: impl Fn(oneshot::Sender<T>) -> Input) -> Result<Vec<T>, ServiceError> {
        let mut answers = Vec::with_capacity(self.inputs.len());
        for sender in &self.inputs {
            let (reply, answer) = oneshot::channel();
            if sender.send(make(reply)).await.is_err() {
                return Err(ServiceError::Stopped);
            }
            answers.push(answer);
        }
        let mut all = Vec::with_capacity(answers.len());
        for answer in answers {
            all.push(answer.await.map_err(|_closed| ServiceError::Stopped)?);
        }
        Ok(all)
    }

    /// The recent steps of a transaction, oldest first, as far as its shard remembers them.
    pub(crate) async fn steps(&self, gid: Gid) -> Result<Vec<PastStep>, ServiceError> {
        let (reply, answer) = oneshot::channel();
        let asked = self.inputs[self.index(gid)].send(Input::Steps(gid, reply)).await;
        asked.map_err(|_closed| ServiceError::Stopped)?;
        answer.await.map_err(|_closed| ServiceError::Stopped)
    }

    /// What stalls these transactions. Those of other coordinators are left out.
    pub(crate) async fn stalled(&self, gids: Arc<[Gid]>) -> Stalled {
        self.ask_all(|reply| Input::Stalled(Arc::clone(&gids), reply)).await.unwrap_or_default().concat()
    }

    /// The transactions in doubt of each shard, and the given ones if they are open here.
    pub(crate) async fn in_doubt(&self, gids: Arc<[Gid]>) -> Result<Vec<InDoubtCounts>, ServiceError> {
        self.ask_all(|reply| Input::InDoubt(Arc::clone(&gids), reply)).await
    }

    /// Whole seconds since the shards' origin.
    pub(crate) fn seconds(&self) -> u64 {
        self.origin.elapsed().as_secs()
    }

    /// Calls that were refused because a queue was full.
    pub(crate) fn shed(&self) -> u64 {
        self.gauges.iter().map(|gauge| gauge.shed.load(Ordering::Relaxed)).sum()
    }

    /// The approximate number of open transactions.
    pub(crate) fn open(&self) -> usize {
        self.gauges.iter().map(|gauge| gauge.open.load(Ordering::Relaxed)).sum()
    }

    /// Broken contracts so far.
    pub(crate) fn violations(&self) -> u64 {
        self.gauges.iter().map(|gauge| gauge.violations.load(Ordering::Relaxed)).sum()
    }

    /// How many commits have given up their order.
    pub(crate) fn out_of_order(&self) -> u64 {
        self.gauges.iter().map(|gauge| gauge.out_of_order.load(Ordering::Relaxed)).sum()
    }

    /// The highest start floor of all shards.
    pub(crate) fn start_floor(&self) -> Gid {
        let floors = self.gauges.iter().map(|gauge| gauge.start_floor.lock().unwrap_or(Gid::NIL));
        floors.max().unwrap_or(Gid::NIL)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use pactum_core::id::Incarnation;
    use uuid::Uuid;

    use super::*;

    #[tokio::test]
    async fn what_is_in_flight_does_not_wait_behind_calls() {
        let gid = Gid::from_uuid(Uuid::from_u128(1));
        let id = TransactionId { incarnation: Incarnation::NIL, gid };
        let ((inputs, mut inputs_of), (calls, calls_of)) = (mpsc::channel(2), mpsc::channel(1));
        let (answers, _answers_of) = mpsc::unbounded_channel();
        let shards =
            Shards::new(vec![inputs], vec![calls], vec![answers], vec![Arc::default()], Instant::now());
        let ask = |starts| {
            let request = shards.draw_request();
            shards.ask(request, gid, starts, Event::OutcomeRequested { id, branches: None, request })
        };
        assert!(ask(true).now_or_never().is_none(), "it waits for its answer");
        let shed = ask(true).now_or_never();
        assert!(matches!(shed, Some(Err(ServiceError::Shed { .. }))), "the queue is full: {shed:?}");

        assert!(ask(false).now_or_never().is_none(), "it waits for its answer");
        let fact = (gid, Input::Event(Event::IncarnationEnded, InstanceId::NIL));
        assert_eq!(shards.send_all(vec![fact]).now_or_never(), Some(()), "there is room");
        assert!(matches!(inputs_of.try_recv(), Ok(Input::Request(Request { starts: false, .. }))));
        assert!(matches!(inputs_of.try_recv(), Ok(Input::Event(..))));
        assert_eq!((calls_of.len(), shards.shed()), (1, 1));
    }
}
