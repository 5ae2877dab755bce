//! Leaves a decided branch to one process, its *holder*, so that copies of a service do not all run its hook.
//!
//! Any instance of a resource may end a branch. It hears of the decision by a repeated order, or by an inquiry after its
//! scan. Both are kept from the others until the holder has detached, has failed, or has had its time (C5).
//!
//! This only chooses who works. To the core it looks like a lost message, so no outcome depends on it (law 6).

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

/// How long a branch of another owner is remembered after its wait. Its participant asks far more often.
const ASKED_KEPT: Duration = Duration::from_mins(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    Working,
    Failed,
    Ended,
}

/// The instance that got a branch's decision last.
#[derive(Clone, Copy, Debug)]
struct Holder {
    instance: InstanceId,
    progress: Progress,
    /// The branch is kept from other instances until then.
    until: Timestamp,
}

/// The holders of one shard's branches.
#[derive(Debug, Default)]
pub(crate) struct Holders {
    by_branch: HashMap<(Gid, BranchId), Holder, RandomState>,
    /// When a commit of another living owner was first kept from an inquirer.
    asked: HashMap<(Gid, BranchId), Timestamp, RandomState>,
    tidy_at: Timestamp,
}

impl Holders {
    /// The instance that must get this order instead of the one whose turn it is.
    pub(super) fn choose(&self, order: &Order, sessions: &Sessions, now: Timestamp) -> Option<InstanceId> {
        let holder = self.by_branch.get(&order.key())?;
        let branch = &order.branch;
        // Only the instance that has enlisted a branch can roll back its open work.
        if order.commit.is_none() && sessions.of_instance(branch.instance, &branch.resource).is_some() {
            return None;
        }
        if now < holder.until {
            return Some(holder.instance);
        }

        let next = [0, 1].into_iter().filter_map(|more| sessions.for_commit(branch, order.turn() + more));
        next.map(|session| session.instance).find(|instance| *instance != holder.instance)
    }

    /// Notes who got an order. A repetition gives a working holder no more time.
    pub(super) fn sent(&mut self, order: &Order, sessions: &Sessions, now: Timestamp) {
        let Some(instance) = order.target(sessions).map(|session| session.instance) else { return };
        let new = Holder { instance, progress: Progress::Working, until: now + LEFT_TO_HOLDER.get() };
        let holder = self.by_branch.entry(order.key()).or_insert(new);
        if holder.instance != instance || holder.progress != Progress::Working {
            *holder = new;
        }
    }

    /// An instance could not end a branch.
    pub(super) fn failed(&mut self, gid: Gid, branch: BranchId, from: InstanceId, now: Timestamp) {
        if let Some(holder) = self.by_branch.get_mut(&(gid, branch)).filter(|it| it.instance == from) {
            (holder.progress, holder.until) = (Progress::Failed, now);
        }
    }

    /// A branch has ended. If its resource `has_copies`, one of them may have listed it just before.
    pub(super) fn ended(&mut self, gid: Gid, branch: BranchId, has_copies: bool, now: Timestamp) {
        if !has_copies {
            self.by_branch.remove(&(gid, branch));
        } else if let Some(holder) = self.by_branch.get_mut(&(gid, branch)) {
            (holder.progress, holder.until) = (Progress::Ended, now + STALE_LIST.get());
        }
    }

    /// Whether an instance that has only found the branch must wait for its holder.
    pub(super) fn is_held(&self, gid: Gid, branch: BranchId, sessions: &Sessions, now: Timestamp) -> bool {
        self.by_branch.get(&(gid, branch)).is_some_and(|holder| {
            now < holder.until
                && (holder.progress == Progress::Ended || sessions.by_instance(holder.instance).is_some())
        })
    }

    /// The same for a commit of another living owner, which alone knows the holder. That owner may reach no instance, so
    /// this wait ends too.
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

    /// Drops what is no longer needed. An abort's hook may outlast its transaction.
    pub(super) fn tidy(&mut self, is_open: impl Fn(Gid) -> bool, now: Timestamp) {
        if now >= self.tidy_at {
            self.tidy_at = now + TIDY_EVERY;
            self.by_branch.retain(|(gid, _), holder| now < holder.until || is_open(*gid));
            self.asked.retain(|_, since| now < *since + LEFT_TO_HOLDER.get() + ASKED_KEPT);
        }
    }
}
