//! The branches of one transaction, as its coordinator knows them.
//!
//! There are mostly two, and at most 64. They are stored in the transaction itself, sorted by id: two need no
//! allocation.

use std::sync::Arc;

use smallvec::SmallVec;

use crate::coordinator::event::Operation;
use crate::id::{Branch, BranchId};
use crate::outcome::BranchOutcome;
use crate::vote::{Evidence, Vote};

/// One branch, as the coordinator knows it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct BranchState {
    pub(super) branch: Branch,
    ballot: Ballot,
    pub(super) last_error: Option<Arc<str>>,
    pub(super) attempts: u16,
    pub(super) outcome: Option<BranchOutcome>,
    /// No session could take its Prepare so far.
    pub(super) not_attached: bool,
    /// It is asked to vote only in its turn (`order.rs`).
    pub(super) is_ordered: bool,
    /// How many branches are around it in the commit order (`nesting.rs`). Until commit is requested: how many had enlisted.
    pub(super) depth: Option<u8>,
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
pub(super) struct Branches(SmallVec<[BranchState; 2]>);

impl Branches {
    fn place(&self, id: BranchId) -> Result<usize, usize> {
        self.0.binary_search_by_key(&id, |state| state.branch.id)
    }

    pub(super) fn get(&self, id: BranchId) -> Option<&BranchState> {
        self.place(id).ok().map(|place| &self.0[place])
    }

    pub(super) fn get_mut(&mut self, id: BranchId) -> Option<&mut BranchState> {
        self.place(id).ok().map(|place| &mut self.0[place])
    }

    /// Adds a branch, unless there is one with its id already. Returns the one that is there now.
    pub(super) fn add(&mut self, state: BranchState) -> &mut BranchState {
        let place = match self.place(state.branch.id) {
            Ok(place) => place,
            Err(place) => {
                self.0.insert(place, state);
                place
            }
        };
        &mut self.0[place]
    }

    pub(super) fn retain(&mut self, mut keep: impl FnMut(&BranchState) -> bool) {
        self.0.retain(|state| keep(state));
    }

    pub(super) fn iter(&self) -> std::slice::Iter<'_, BranchState> {
        self.0.iter()
    }

    pub(super) fn iter_mut(&mut self) -> std::slice::IterMut<'_, BranchState> {
        self.0.iter_mut()
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }
}
