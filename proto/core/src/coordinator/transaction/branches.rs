//! The branches of one transaction, as its coordinator knows them.
//!
//! There are mostly two, and at most 64. They are stored in the transaction itself, sorted by id: two need no
//! allocation. Those for calls are beside them (`calls.rs`).

use std::collections::BTreeMap;
use std::sync::Arc;

use smallvec::SmallVec;

use crate::coordinator::event::Operation;
use crate::id::{Branch, BranchId};
use crate::outcome::BranchOutcome;
use crate::vote::{Evidence, Vote};

/// One branch, as the coordinator knows it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they do not depend on each other")]
pub(super) struct BranchState {
    pub(super) branch: Branch,
    ballot: Ballot,
    /// A thin pointer, since most branches have none.
    pub(super) last_error: Option<Arc<String>>,
    pub(super) attempts: u16,
    pub(super) outcome: Option<BranchOutcome>,
    /// No session could take its Prepare so far.
    pub(super) not_attached: bool,
    /// It is asked to vote only in its turn (`order.rs`).
    pub(super) is_ordered: bool,
    /// How many branches are around it in the commit order (`nesting.rs`).
    pub(super) depth: Option<u8>,
    /// How many branches with work had enlisted before it, or are before it in a Submit.
    pub(super) rank: Option<u8>,
    /// Its resource needs its branches committed oldest first.
    pub(super) is_oldest_first: bool,
    /// Outer branches do not wait for it any longer.
    pub(super) is_overtaken: bool,
}

/// A vote or, until it is there, the operation to execute.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum Ballot {
    /// No vote yet. The operation of a one-shot transaction is executed at Prepare.
    Awaited(Option<Operation>),
    /// The commit does not name the branch, so it is asked whether it was withdrawn (`withdrawal.rs`).
    Unnamed,
    In(Vote),
}

impl BranchState {
    pub(super) fn new(branch: Branch, operation: Option<Operation>) -> Self {
        Self {
            branch,
            ballot: Ballot::Awaited(operation),
            last_error: None,
            attempts: 0,
            outcome: None,
            not_attached: false,
            is_ordered: false,
            depth: None,
            rank: None,
            is_oldest_first: false,
            is_overtaken: false,
        }
    }

    pub(super) fn vote(&self) -> Option<&Vote> {
        match &self.ballot {
            Ballot::In(vote) => Some(vote),
            Ballot::Awaited(_) | Ballot::Unnamed => None,
        }
    }

    pub(super) fn has_voted(&self) -> bool {
        matches!(self.ballot, Ballot::In(_))
    }

    pub(super) fn is_unnamed(&self) -> bool {
        matches!(self.ballot, Ballot::Unnamed)
    }

    pub(super) fn mark_unnamed(&mut self) {
        self.ballot = Ballot::Unnamed;
    }

    /// Stores the vote. The operation is not needed any more.
    pub(super) fn votes(&mut self, vote: Vote) {
        self.ballot = Ballot::In(vote);
    }

    /// The operation to execute at Prepare, if the branch has one and has not voted.
    pub(super) fn operation(&self) -> Option<&Operation> {
        match &self.ballot {
            Ballot::Awaited(operation) => operation.as_ref(),
            Ballot::Unnamed | Ballot::In(_) => None,
        }
    }

    /// The evidence of a commit vote.
    pub(super) fn evidence(&self) -> Option<&Evidence> {
        match self.vote() {
            Some(Vote::Commit(evidence)) => Some(evidence),
            Some(Vote::ReadOnly | Vote::Abort(_)) | None => None,
        }
    }
}

/// The branches of one transaction, sorted by id.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Branches {
    work: SmallVec<BranchState, 2>,
    #[expect(clippy::box_collection, reason = "most transactions have none, and pay only for the pointer")]
    calls: Option<Box<BTreeMap<BranchId, BranchState>>>,
}

impl Branches {
    fn place(&self, id: BranchId) -> Result<usize, usize> {
        self.work.binary_search_by_key(&id, |state| state.branch.id)
    }

    pub(super) fn get(&self, id: BranchId) -> Option<&BranchState> {
        match self.place(id) {
            Ok(place) => Some(&self.work[place]),
            Err(_) => self.calls.as_ref()?.get(&id),
        }
    }

    pub(super) fn get_mut(&mut self, id: BranchId) -> Option<&mut BranchState> {
        match self.place(id) {
            Ok(place) => Some(&mut self.work[place]),
            Err(_) => self.calls.as_mut()?.get_mut(&id),
        }
    }

    /// Adds a branch with work, unless there is one with its id already. Returns the one that is there now.
    pub(super) fn add(&mut self, state: BranchState) -> &mut BranchState {
        let place = match self.place(state.branch.id) {
            Ok(place) => place,
            Err(place) => {
                let taken_for_call = self.drop_call(state.branch.id);
                self.work.insert(place, taken_for_call.unwrap_or(state));
                place
            }
        };
        &mut self.work[place]
    }

    /// Whether this new branch is to be taken for a call.
    pub(super) fn is_continued_by(&self, branch: &Branch) -> bool {
        branch.id.is_for_call() && self.work().any(|state| state.branch.resource == branch.resource)
    }

    /// Adds a branch for a call, unless there is any with its id already.
    pub(super) fn add_call(&mut self, branch: Branch) {
        if self.get(branch.id).is_none() {
            self.calls.get_or_insert_default().insert(branch.id, BranchState::new(branch, None));
        }
    }

    pub(super) fn is_call(&self, id: BranchId) -> bool {
        self.calls.as_ref().is_some_and(|calls| calls.contains_key(&id))
    }

    /// Does nothing to a branch with work.
    pub(super) fn drop_call(&mut self, id: BranchId) -> Option<BranchState> {
        self.calls.as_mut()?.remove(&id)
    }

    pub(super) fn retain(&mut self, mut keep: impl FnMut(&BranchState) -> bool) {
        self.work.retain(|state| keep(state));
        if let Some(calls) = &mut self.calls {
            calls.retain(|_, state| keep(state));
        }
    }

    /// All of them. Code that runs for each vote or acknowledgement must not go through all calls.
    pub(super) fn iter(&self) -> impl Iterator<Item = &BranchState> {
        self.work().chain(self.calls())
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut BranchState> {
        self.work.iter_mut().chain(self.calls.iter_mut().flat_map(|calls| calls.values_mut()))
    }

    pub(super) fn work(&self) -> std::slice::Iter<'_, BranchState> {
        self.work.iter()
    }

    pub(super) fn work_mut(&mut self) -> std::slice::IterMut<'_, BranchState> {
        self.work.iter_mut()
    }

    pub(super) fn calls(&self) -> impl ExactSizeIterator<Item = &BranchState> {
        self.calls.as_deref().map_or_default(BTreeMap::values)
    }
}
