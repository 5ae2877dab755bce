//! Branches that work at their vote are asked in the order of their resources, so that they cause no deadlock (D15).

use pactum_core_checked::id::{Branch, BranchId, TransactionId};

use super::{World, place_of, resource};

impl World {
    fn is_ordered(&self, branch: &Branch) -> bool {
        self.scope.ordered.contains(&self.scope.home(place_of(branch.id)))
    }

    /// The branch as its participant names it.
    pub(super) fn declared(&self, branch: Branch) -> Branch {
        let works_at_vote = self.scope.ordered.contains(&place_of(branch.id)) && !self.scope.one_shot;
        if works_at_vote {
            Branch { id: BranchId::working_at_vote(branch.id.number()), ..branch }
        } else if self.scope.calls == Some(place_of(branch.id)) {
            Branch { id: BranchId::for_call(branch.id.number()), ..branch }
        } else if self.scope.store == Some(place_of(branch.id)) {
            Branch { id: BranchId::of_store(branch.id.number()), ..branch }
        } else if self.scope.has_late_root && place_of(branch.id) == 0 {
            Branch { id: BranchId::LATE_ROOT, ..branch }
        } else {
            branch
        }
    }

    /// What the shell does before a Submit.
    pub(super) fn order_operations(&mut self, place: usize) {
        if let Some(core) = self.coordinators[place].core.as_mut().filter(|_| self.scope.one_shot) {
            for home in &self.scope.ordered {
                core.order_operations(&resource(*home), true);
            }
        }
    }

    /// A participant sends a vote that is not no.
    pub(super) fn note_consent(&mut self, id: TransactionId, branch: &Branch) {
        if self.is_ordered(branch) {
            self.consented.insert((id, branch.id));
        }
    }

    /// A coordinator sends a Prepare.
    pub(super) fn check_turn(&mut self, id: TransactionId, asked: &Branch) {
        if !self.is_ordered(asked) {
            return;
        }
        let own = self.transactions.iter().filter(|transaction| transaction.id == id);
        let all: Vec<&Branch> = own.flat_map(|transaction| &transaction.branches).collect();
        let works_at_vote = |branch: &Branch| {
            let has_statements =
                |other: &&Branch| other.resource == branch.resource && other.id.works_at_vote();
            self.is_ordered(branch) && (self.scope.one_shot || all.iter().any(has_statements))
        };
        let is_missing = |branch: &&Branch| {
            branch.resource < asked.resource
                && works_at_vote(branch)
                && !self.consented.contains(&(id, branch.id))
        };
        if works_at_vote(asked) && all.iter().any(is_missing) {
            self.break_promise("D15: a branch is asked to vote before its turn".into());
        }
    }
}
