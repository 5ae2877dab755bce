//! Reserves a decided branch for one process, its *holder*, so that the instances of a service do not all try to commit
//! or roll back the branch.
//!
//! Any instance of a resource may finish a branch. An instance learns the decision in two ways: the coordinator sends
//! it an *order* to commit or abort, or the instance finds the prepared branch in its database and asks. The
//! coordinator withholds both from other instances until the holder has disconnected, has failed, or has used up its
//! time (case C5 in `docs/evidence/failures.md`).
//!
//! This only chooses which instance does the work. To the protocol's state machine, a withheld order or answer looks
//! like a lost message, which it tolerates. So no outcome depends on this module (law 6 of the protocol).

use std::collections::HashMap;
use std::time::Duration;

use foldhash::fast::RandomState;
use pactum_core::id::{BranchId, Gid, InstanceId, TransactionId};
use pactum_core::time::Timestamp;
use pactum_timers::coordinator::{LEFT_TO_HOLDER, LEFT_TO_STILL_OWNER, STALE_LIST};

use super::backlog::Order;
use crate::lifecycle::{Lifecycle, Member};
use crate::registry::Sessions;

/// How often old entries are dropped.
const TIDY_EVERY: Duration = Duration::from_secs(1);

/// For how long an entry of `Holders::asked` is kept after the commit is no longer withheld. A participant repeats its
/// question much more often than that, so it gets its answer before the entry is dropped and the delay starts over.
const ASKED_KEPT: Duration = Duration::from_mins(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HolderState {
    Working,
    Failed,
    Ended,
}

/// The instance to which a branch's decision was last sent.
#[derive(Clone, Copy, Debug)]
struct Holder {
    instance: InstanceId,
    progress: HolderState,
    /// Until this time, the decision is withheld from other instances.
    until: Timestamp,
}

/// The holders of one shard's branches.
#[derive(Debug, Default)]
pub(crate) struct Holders {
    by_branch: HashMap<(Gid, BranchId), Holder, RandomState>,
    /// The time at which we first withheld a branch's commit from an instance that asked. This is recorded only for
    /// transactions that another running coordinator owns.
    asked: HashMap<(Gid, BranchId), Timestamp, RandomState>,
    tidy_at: Timestamp,
}

impl Holders {
    /// Returns the instance that must get this order, or `None` if the coordinator may choose the instance as usual.
    pub(super) fn choose(&self, order: &Order, sessions: &Sessions, now: Timestamp) -> Option<InstanceId> {
        let holder = self.by_branch.get(&order.key())?;
        let branch = &order.branch;
        // An abort goes to the instance that added the branch to the transaction, as long as that instance is
        // connected. Only that instance can roll back work that is not prepared yet.
        if order.commit.is_none() && sessions.of_instance(branch.instance, &branch.resource).is_some() {
            return None;
        }
        if now < holder.until {
            return Some(holder.instance);
        }

        let next = [0, 1].into_iter().filter_map(|more| sessions.for_commit(branch, order.turn() + more));
        next.map(|session| session.instance).find(|instance| *instance != holder.instance)
    }

    /// Records the instance that got an order as the holder. Resending an order does not extend the time of a holder
    /// that is still working.
    pub(super) fn sent(&mut self, order: &Order, sessions: &Sessions, now: Timestamp) {
        let Some(instance) = order.target(sessions).map(|session| session.instance) else { return };
        let new = Holder { instance, progress: HolderState::Working, until: now + LEFT_TO_HOLDER.get() };
        let holder = self.by_branch.entry(order.key()).or_insert(new);
        if holder.instance != instance || holder.progress != HolderState::Working {
            *holder = new;
        }
    }

    /// Records that an instance could not commit or roll back a branch. If that instance was the holder, other
    /// instances may now try.
    pub(super) fn failed(&mut self, gid: Gid, branch: BranchId, from: InstanceId, now: Timestamp) {
        if let Some(holder) = self.by_branch.get_mut(&(gid, branch)).filter(|it| it.instance == from) {
            (holder.progress, holder.until) = (HolderState::Failed, now);
        }
    }

    /// Notes that a branch has ended. If its resource has several instances (`has_copies`), the entry is kept briefly,
    /// because another instance may have just seen the branch as prepared, and be about to ask for the decision.
    pub(super) fn ended(&mut self, gid: Gid, branch: BranchId, has_copies: bool, now: Timestamp) {
        if !has_copies {
            self.by_branch.remove(&(gid, branch));
        } else if let Some(holder) = self.by_branch.get_mut(&(gid, branch)) {
            (holder.progress, holder.until) = (HolderState::Ended, now + STALE_LIST.get());
        }
    }

    /// Whether the decision must be withheld from an instance that has found the branch in its database, because the
    /// branch has a holder.
    pub(super) fn is_held(&self, gid: Gid, branch: BranchId, sessions: &Sessions, now: Timestamp) -> bool {
        self.by_branch.get(&(gid, branch)).is_some_and(|holder| {
            now < holder.until
                && (holder.progress == HolderState::Ended || sessions.by_instance(holder.instance).is_some())
        })
    }

    /// Like `is_held`, for a committed transaction that another running coordinator owns. Only that coordinator knows
    /// the holder, so we withhold the commit for a fixed time. The time is limited because that coordinator may be
    /// unable to reach any instance.
    pub(super) fn is_held_elsewhere(
        &mut self,
        id: TransactionId,
        branch: BranchId,
        lifecycle: &Lifecycle,
        now: Timestamp,
    ) -> bool {
        let is_among = |members: &[Member]| members.iter().any(|member| member.incarnation == id.incarnation);
        if lifecycle.own() == Some(id.incarnation) || !is_among(&lifecycle.members()) {
            return false;
        }

        let beats = is_among(&lifecycle.standing().coordinators);
        let patience = if beats { LEFT_TO_HOLDER } else { LEFT_TO_STILL_OWNER };
        now < *self.asked.entry((id.gid, branch)).or_insert(now) + patience.get()
    }

    /// Drops entries that are no longer needed. A holder is kept until its time is over, even if the coordinator is
    /// done with the transaction, because the holder may still be rolling the branch back.
    pub(super) fn tidy(&mut self, is_open: impl Fn(Gid) -> bool, now: Timestamp) {
        if now >= self.tidy_at {
            self.tidy_at = now + TIDY_EVERY;
            self.by_branch.retain(|(gid, _), holder| now < holder.until || is_open(*gid));
            self.asked.retain(|_, since| now < *since + LEFT_TO_HOLDER.get() + ASKED_KEPT);
        }
    }
}
