//! Decisions that wait for room in a participant's send queue.
//!
//! After an outage or a takeover, tens of thousands of branches of one resource may need their decision at once. What
//! fits into the send queue is sent. The rest waits here, by resource, until the participant has read more. So no stream is
//! closed because its send queue is full, new decisions do not wait behind old ones, and resources do not delay each other
//! (F5, F6).
//!
//! Dropping the backlog is harmless: the core repeats orders that were not acknowledged.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::time::Duration;

use pactum_core::id::{Branch, BranchId, Gid, InstanceId, ResourceName, TransactionId};
use pactum_core::outcome::Decision;
use pactum_core::time::Timestamp;
use pactum_core::vote::Evidence;
use pactum_timers::coordinator::IN_HAND_MAX;
use tokio::time::Instant;

use crate::registry::Sessions;
use crate::registry::session::{Sent, Session};
use crate::wire::{self, ToParticipant};

/// The most decisions of a backlog in one send queue. More would delay new decisions. With fewer than two batches, a quick
/// participant would idle until the next [`LOOK`].
const PACED_MAX: usize = 2048;

/// How often to check whether a send queue has room again.
const LOOK: Duration = Duration::from_millis(5);

/// With this many unfinished recovered commits, a participant cannot end all its branches within the first retry
/// delays. Repeated orders would only slow it down. With fewer, repeating costs little and needs no memory.
const STORM_MIN: usize = 256;

/// A decision for one branch.
#[derive(Clone, Debug)]
pub(super) struct Order {
    pub(super) id: TransactionId,
    pub(super) branch: Branch,
    /// The execution to commit; `None` to abort.
    pub(super) commit: Option<Evidence>,
    pub(super) attempt: u32,
    /// The instance that gets it if it is attached, whoever's turn it is.
    pub(super) to: Option<InstanceId>,
}

impl Order {
    pub(super) fn decision(&self) -> Decision {
        if self.commit.is_some() { Decision::Commit } else { Decision::Abort }
    }

    fn message(&self) -> ToParticipant {
        match &self.commit {
            Some(evidence) => wire::commit(self.id, &self.branch, evidence),
            None => wire::abort(self.id, &self.branch),
        }
    }

    /// Counts through the instances. The first two attempts are for the one that has enlisted the branch.
    pub(super) fn turn(&self) -> usize {
        usize::try_from(self.attempt.saturating_sub(2)).unwrap_or(0)
    }

    /// The session that gets the order.
    pub(super) fn target<'a>(&self, sessions: &'a Sessions) -> Option<&'a Session> {
        let chosen = self.to.and_then(|instance| sessions.of_instance(instance, &self.branch.resource));
        chosen.filter(|session| !session.send_queue.is_closed()).or_else(|| match self.commit {
            Some(_) => sessions.for_commit(&self.branch, self.turn()),
            None => sessions.for_abort(&self.branch, self.turn()),
        })
    }

    /// Sends the order, unless `below` or more messages wait in the send queue.
    pub(super) fn send(&self, sessions: &Sessions, below: usize) -> Sent {
        self.target(sessions).map_or(Sent::No, |session| session.send_below(self.message(), below))
    }

    pub(super) fn key(&self) -> (Gid, BranchId) {
        (self.id.gid, self.branch.id)
    }
}

/// A session that has received an order. Later sessions of the same instance are different ones.
#[derive(Clone, Copy, Debug)]
struct Recipient {
    instance: InstanceId,
    attached_at: std::time::Instant,
    until: Timestamp,
}

impl Recipient {
    fn new(session: &Session, now: Timestamp) -> Self {
        let Session { instance, attached_at, .. } = *session;
        Self { instance, attached_at, until: now + IN_HAND_MAX.get() }
    }

    /// Whether this is the session, and it may still be working on the order.
    fn is(&self, session: &Session, now: Timestamp) -> bool {
        (self.instance, self.attached_at) == (session.instance, session.attached_at) && now < self.until
    }
}

/// The waiting orders, by resource.
///
/// In a large recovery (a *storm*) it also remembers which session has which order. A stream loses nothing, so that
/// session does not get the order again for a while, but the next one does.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    queues: BTreeMap<ResourceName, VecDeque<Order>>,
    /// The latest attempt of each waiting order.
    waiting: HashMap<(Gid, BranchId), u32>,
    /// The sessions that have an unanswered order of a storm.
    in_hand: HashMap<(Gid, BranchId), Vec<Recipient>>,
    next_look: Option<Instant>,
    paced_max: usize,
    fresh_max: usize,
}

impl Backlog {
    /// Makes a backlog for send queues of this size.
    pub(crate) fn new(outbox_messages_max: usize) -> Self {
        let half = outbox_messages_max.div_ceil(2);
        Self { paced_max: PACED_MAX.min(half), fresh_max: half, ..Self::default() }
    }

    /// How many messages may wait in the send queue before this order. Some room is left for urgent messages. `None` if
    /// older orders for the resource wait here, and this one must not overtake them.
    pub(super) fn limit_for(&self, order: &Order, is_new: bool) -> Option<usize> {
        if is_new {
            Some(self.fresh_max)
        } else {
            (!self.queues.contains_key(&order.branch.resource)).then_some(self.paced_max)
        }
    }

    /// Keeps an order for later. If it is waiting already, only its attempt changes.
    pub(super) fn push(&mut self, order: Order, now: Instant) {
        if self.waiting.insert(order.key(), order.attempt).is_none() {
            self.queues.entry(order.branch.resource.clone()).or_default().push_back(order);
            self.next_look.get_or_insert(now + LOOK);
        }
    }

    /// Notes which session received an order of a recovered commit. `recovering` of these are unfinished.
    pub(super) fn taken(&mut self, order: &Order, sessions: &Sessions, recovering: usize, now: Timestamp) {
        if recovering < STORM_MIN {
            // The storm is over, so unanswered orders may be repeated.
            self.in_hand.clear();
        } else if let Some(session) = order.target(sessions) {
            let holders = self.in_hand.entry(order.key()).or_default();
            // Keeps only the latest session of an instance, so that reconnects do not accumulate.
            holders.retain(|holder| holder.instance != session.instance);
            holders.push(Recipient::new(session, now));
        }
    }

    /// Whether the session chosen for this attempt has the order already, and has not answered it.
    pub(super) fn is_in_hand(
        &self,
        order: &Order,
        sessions: &Sessions,
        recovering: usize,
        now: Timestamp,
    ) -> bool {
        recovering >= STORM_MIN
            && self.in_hand.get(&order.key()).is_some_and(|holders| {
                let session = order.target(sessions);
                session.is_some_and(|session| holders.iter().any(|holder| holder.is(session, now)))
            })
    }

    /// Call this when a branch has ended, or could not be ended.
    pub(super) fn answered(&mut self, gid: Gid, branch: BranchId) {
        if !self.in_hand.is_empty() {
            self.in_hand.remove(&(gid, branch));
        }
    }

    /// When to call [`release`](Self::release) next.
    pub(super) fn next_look(&self) -> Option<Instant> {
        self.next_look
    }

    /// Sends the orders for which there is room, and returns them. Orders of transactions that are not open any more are
    /// dropped.
    pub(super) fn release(
        &mut self,
        sessions: &Sessions,
        is_open: impl Fn(Gid) -> bool,
        now: Instant,
    ) -> Vec<Order> {
        if self.next_look.is_none_or(|at| now < at) {
            return Vec::new();
        }
        let mut sent = Vec::new();
        let Self { queues, waiting, paced_max, .. } = self;
        queues.retain(|_, queue| {
            while let Some(order) = queue.front_mut() {
                if is_open(order.id.gid) {
                    order.attempt = waiting.get(&order.key()).copied().unwrap_or(order.attempt);
                    match order.send(sessions, *paced_max) {
                        Sent::Yes => sent.push(order.clone()),
                        Sent::Later => return true,
                        // No instance is attached. When one attaches, the core repeats all its orders.
                        Sent::No => {}
                    }
                }
                waiting.remove(&order.key());
                queue.pop_front();
            }
            false
        });
        self.next_look = (!self.queues.is_empty()).then(|| now + LOOK);
        sent
    }
}

#[cfg(test)]
mod tests {
    use pactum_core::id::Incarnation;
    use uuid::Uuid;

    use super::*;
    use crate::registry::Registry;
    use crate::send_queue::{Drain, SendQueue, SendQueueLimits};

    fn bank() -> ResourceName {
        ResourceName::new("bank-a").unwrap()
    }

    fn instance(number: u128) -> InstanceId {
        InstanceId::from_uuid(Uuid::from_u128(number))
    }

    /// Attaches a participant that reads nothing.
    async fn attach(registry: &Registry, number: u128) -> (std::sync::Arc<Session>, Drain<ToParticipant>) {
        let (send_queue, unread) = SendQueue::new(SendQueueLimits { messages_max: 16, bytes_max: 1 << 20 });
        let session = Session::scripted(instance(number), &[&bank()], send_queue);
        registry.attach(&session).await.unwrap();
        (session, unread)
    }

    fn order(attempt: u32) -> Order {
        let id = TransactionId { incarnation: Incarnation::NIL, gid: Gid::from_uuid(Uuid::from_u128(1)) };
        let branch = Branch { id: BranchId::new(1), resource: bank(), instance: instance(1), marker: false };
        Order { id, branch, commit: Some(Evidence::new("1", "here")), attempt, to: None }
    }

    #[tokio::test]
    async fn f5_in_a_storm_nobody_is_told_again_what_he_has_and_others_are() {
        let registry = Registry::new(8);
        let first = attach(&registry, 1).await;
        let mut backlog = Backlog::new(16);
        let now = Timestamp::default();
        let in_hand_at = |backlog: &Backlog, attempt, recovering, now| {
            backlog.is_in_hand(&order(attempt), &registry.sessions(), recovering, now)
        };
        let in_hand = |backlog: &Backlog, attempt, recovering| in_hand_at(backlog, attempt, recovering, now);
        assert!(!in_hand(&backlog, 1, STORM_MIN));
        backlog.taken(&order(1), &registry.sessions(), STORM_MIN, now);
        assert!(in_hand(&backlog, 2, STORM_MIN));
        assert!(!in_hand(&backlog, 2, STORM_MIN - 1), "a few are told again whatever was before");
        // The third attempt goes to another instance, the fourth to the first one again.
        let second = attach(&registry, 2).await;
        assert!(!in_hand(&backlog, 3, STORM_MIN));
        backlog.taken(&order(3), &registry.sessions(), STORM_MIN, now);
        assert_eq!([2, 3, 4].map(|attempt| in_hand(&backlog, attempt, STORM_MIN)), [true; 3]);
        // The order may have been lost with the stream.
        for (gone, _unread) in [first, second] {
            registry.detach(&gone);
        }
        let _again = attach(&registry, 1).await;
        assert!(!in_hand(&backlog, 5, STORM_MIN));
        backlog.taken(&order(5), &registry.sessions(), STORM_MIN, now);
        assert!(in_hand(&backlog, 6, STORM_MIN));
        // The branch has ended, or the order failed and must be repeated.
        backlog.answered(order(5).id.gid, order(5).branch.id);
        assert!(!in_hand(&backlog, 6, STORM_MIN));
        // A participant that drops an order does not block the branch for ever.
        backlog.taken(&order(6), &registry.sessions(), STORM_MIN, now);
        let nearly = now + IN_HAND_MAX.get() * 9 / 10;
        assert!(in_hand_at(&backlog, 7, STORM_MIN, nearly));
        assert!(!in_hand_at(&backlog, 7, STORM_MIN, now + IN_HAND_MAX.get()));
        // Unanswered orders are forgotten when the storm is over.
        backlog.taken(&order(6), &registry.sessions(), STORM_MIN, now);
        backlog.taken(&order(6), &registry.sessions(), STORM_MIN - 1, now);
        assert!(backlog.in_hand.is_empty());
    }
}
