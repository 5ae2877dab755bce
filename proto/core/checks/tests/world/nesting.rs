//! A branch commits only after those that were begun after it, unless a coordinator has reported otherwise (D20).
//! The branches of a resource that applies its writes at the commit always commit oldest first. A store commits first.

use std::sync::Arc;

use pactum_core_checked::commit_order::{CommitOrder, Nesting};
use pactum_core_checked::coordinator::Event;
use pactum_core_checked::id::{Branch, TransactionId};
use pactum_core_checked::outcome::Details;
use pactum_core_checked::participant::BranchKey;
use pactum_core_checked::time::Timestamp;

use super::{Held, World, place_of};

impl World {
    /// The branches of a transaction, in the order of their begin.
    pub(super) fn begun(&self, number: usize) -> impl Iterator<Item = &Branch> {
        let places = &self.scope.transactions[number % self.scope.transactions.len()];
        let branches = &self.transactions[number].branches;
        places.iter().filter_map(|place| branches.iter().find(|branch| place_of(branch.id) == *place))
    }

    /// What the shell makes of a request.
    pub(super) fn details(&self, number: usize) -> Arc<Details> {
        let mut details = Details::default();
        Nesting::new(self.scope.commit_order, self.begun(number).map(|branch| branch.id)).store(&mut details);
        Arc::new(details)
    }

    fn commits_oldest_first(&self, branch: &Branch) -> bool {
        self.scope.oldest_first == Some(self.scope.home(place_of(branch.id)))
    }

    /// What the shell does when it hands a Prepare to a participant.
    pub(super) fn tell_kind(&mut self, place: usize, id: TransactionId, branch: &Branch) {
        if self.commits_oldest_first(branch)
            && let Some(core) = self.coordinators[place].core.as_mut()
        {
            core.commit_oldest_first(id.gid, branch.id);
        }
    }

    /// An operator unblocks the outermost branch. A coordinator that does not drive the commit first takes it from the log.
    pub fn unblock(&mut self, number: usize, place: usize, now: Timestamp) {
        let id = self.transactions[number].id;
        let Some(outermost) = self.begun(number).next().map(|branch| branch.id) else { return };
        if let Some(record) = self.log.rows.get(&id.gid).filter(|record| record.branch(outermost).is_some()) {
            self.tell_coordinator(place, Event::CommitRecovered { record: record.clone() }, now);
            self.unblocked.insert(id);
        }
        if let Some(core) = self.coordinators[place].core.as_mut() {
            core.unblock(id, outermost, now);
            self.drain_coordinator(place, now);
        }
    }

    /// A coordinator reports that it has given up the order.
    pub(super) fn note_overtaken(&mut self, id: TransactionId) {
        if self.scope.commit_order != CommitOrder::Bounded && !self.unblocked.contains(&id) {
            self.break_promise("D20: a wait without a limit was given up".into());
        }
        self.overtaken.insert(id);
    }

    /// The invariant. People, and databases that lose commits, are beyond it.
    pub(super) fn committed_in_order(&self, number: usize) -> Option<String> {
        let id = self.transactions[number].id;
        let mut writes: Vec<&Branch> =
            self.begun(number).filter(|it| self.commits_oldest_first(it)).collect();
        writes.reverse();
        if self.is_out_of_order(id, &writes) {
            return Some("D20: a later write has committed before an earlier one".into());
        }
        if self.scope.commit_order == CommitOrder::None || self.overtaken.contains(&id) {
            return None;
        }
        let mut nested = Vec::new();
        for branch in self.begun(number) {
            if self.commits_oldest_first(branch) {
                nested.append(&mut writes);
            } else {
                nested.push(branch);
            }
        }
        nested.sort_by_key(|branch| self.scope.store == Some(place_of(branch.id)));
        self.is_out_of_order(id, &nested).then(|| "D20: a branch has committed before one inside it".into())
    }

    /// Whether one of these branches has committed while a later one in the list is prepared.
    fn is_out_of_order(&self, id: TransactionId, nested: &[&Branch]) -> bool {
        let mut from_first_commit = nested
            .iter()
            .filter_map(|branch| {
                let database = &self.participants[self.scope.home(place_of(branch.id))].database;
                let key = BranchKey { id, branch: branch.id };
                let is_excused = database.by_hand.contains(&key)
                    || database.reappeared.contains(&key)
                    || database.earlier.contains_key(&key);
                database.branches.get(&key).filter(|_| !is_excused)
            })
            .skip_while(|held| !matches!(held, Held::Committed(_)));
        from_first_commit.any(|held| matches!(held, Held::Prepared(_)))
    }
}
