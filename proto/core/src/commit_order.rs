//! The order in which branches commit: the reverse of their begin, as with nested local transactions. So a lock of an outer
//! branch guards the inner ones, and whoever sees the rows of an outer branch also sees theirs.
//!
//! The branches of [stores](BranchId::of_store) are innermost, wherever they began.
//!
//! A resource may apply its writes only when they commit, and take a branch for each. Those branches share the place of the first,
//! and commit [oldest first](crate::coordinator::Coordinator::commit_oldest_first), whatever order the request names.
//!
//! The order is a part of the decision. It is kept in a label, because released versions read no other addition to a record:
//!
//! | Where | Value of `pactum.order` |
//! |---|---|
//! | a request | `unlimited`, `bounded` or `none`; without the label it is `unlimited` |
//! | an event or a record | the same, a colon, and the branches from the outermost on: `unlimited:9f3c,71a0` |
//!
//! It is the order of the enlistments, whatever list a caller sends. Only a [late root](BranchId::LATE_ROOT) counts as the first
//! whenever it enlists. Participants know nothing of the order: they are only told later.
//! How long to wait is no setting of a coordinator, so that a successor waits as the owner would have.

use std::str::FromStr;
use std::time::Duration;

use smallvec::SmallVec;

use crate::id::BranchId;
use crate::outcome::{DecidedBranch, DecisionRecord, Details};
use crate::spelling;

/// How long a branch waits for those that were begun after it, before it commits.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
#[non_exhaustive]
pub enum CommitOrder {
    /// Up to [`WAIT`](Self::WAIT) for each. So a database that is down does not keep the locks of the others. But other
    /// transactions can then read its old rows, and lose an update.
    Bounded,
    /// Until they have committed. It keeps its locks meanwhile.
    #[default]
    Unlimited,
    /// Not at all. This is faster, but a lock in one database guards nothing in another.
    None,
}

impl CommitOrder {
    /// The key of the label.
    pub const LABEL: &'static str = spelling::ORDER_LABEL;

    /// The kind of step with which a coordinator shows operators the branch that they can unblock.
    pub const BLOCKED_STEP: &'static str = "blocked";

    /// Less than a caller waits for the branches, so that it still reads its writes in the others.
    pub const WAIT: Duration = Duration::from_secs(4);

    /// Its name in a request.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Bounded => "bounded",
            Self::Unlimited => "unlimited",
            Self::None => "none",
        }
    }
}

/// A text names no [`CommitOrder`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the commit order must be bounded, unlimited or none")]
pub struct UnknownOrder;

impl FromStr for CommitOrder {
    type Err = UnknownOrder;

    fn from_str(text: &str) -> Result<Self, UnknownOrder> {
        [Self::Bounded, Self::Unlimited, Self::None]
            .into_iter()
            .find(|order| order.name() == text)
            .ok_or(UnknownOrder)
    }
}

/// The branches of one transaction that commit in order. All others commit at once.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Nesting {
    pub(crate) order: CommitOrder,
    /// From the outermost on.
    pub(crate) branches: SmallVec<BranchId, 4>,
}

impl Nesting {
    /// Of branches that were begun in this order.
    pub fn new(order: CommitOrder, begun: impl IntoIterator<Item = BranchId>) -> Self {
        let has_turn = |id: &BranchId| order != CommitOrder::None && !id.is_remote();
        Self { order, branches: begun.into_iter().filter(has_turn).collect() }
    }

    /// Reads it. It has no branches if the label is missing, or was stored by a coordinator that does not know it.
    pub fn of(details: &Details) -> Self {
        let stored = details.labels.get(CommitOrder::LABEL).and_then(|label| spelling::read_nesting(label));
        stored.unwrap_or_else(|| Self::new(CommitOrder::None, []))
    }

    /// Replaces the label. A single branch needs none.
    pub fn store(&self, details: &mut Details) {
        let label = (self.branches.len() > 1)
            .then(|| (CommitOrder::LABEL.into(), spelling::write_nesting(self).into()));
        if label.is_none() && details.labels.get(CommitOrder::LABEL).is_none() {
            return;
        }
        let others = details.labels.iter().filter(|(key, _)| *key != CommitOrder::LABEL);
        details.labels = others.map(|(key, value)| (key.clone(), value.clone())).chain(label).collect();
    }

    /// How long its branches wait.
    pub fn order(&self) -> CommitOrder {
        self.order
    }

    /// The branches that commit before this one, the nearest first.
    pub fn inside(&self, outer: BranchId) -> impl Iterator<Item = BranchId> + use<> {
        self.branches.clone().into_iter().skip_while(move |id| *id != outer).skip(1)
    }
}

impl DecisionRecord {
    /// The prepared branches that commit before this one, the nearest first.
    pub fn inside(&self, outer: BranchId) -> impl Iterator<Item = &DecidedBranch> {
        let inside = Nesting::of(&self.details).inside(outer).filter_map(|id| self.branch(id));
        inside.filter(|decided| !decided.evidence.is_of_last_branch())
    }
}
