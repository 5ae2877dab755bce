//! What the owner remembers of transactions that have ended: a gid starts once (law 10).

mod gids;

use std::collections::BTreeMap;

use self::gids::GidSet;
use super::command::TransactionOutcome;
use crate::id::{Gid, Incarnation, TransactionId};
use crate::outcome::HeuristicOutcome;
use crate::vote::AbortReason;

/// How a transaction ended.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) enum Ending {
    /// Committed, every branch finished.
    Committed { read_only: bool, heuristic: Option<HeuristicOutcome> },
    /// Aborted.
    Aborted { reason: AbortReason, heuristic: Option<HeuristicOutcome> },
    /// The floor passed its gid before its outcome was known.
    Forgotten,
}

impl Ending {
    /// The ending as an answer.
    pub(super) fn outcome(&self) -> TransactionOutcome {
        match self {
            Self::Committed { read_only, heuristic } => TransactionOutcome::Committed {
                read_only: *read_only,
                unfinished: Vec::new(),
                heuristic: *heuristic,
            },
            Self::Aborted { reason, heuristic } => TransactionOutcome::Aborted {
                reason: reason.clone(),
                unfinished: Vec::new(),
                heuristic: *heuristic,
            },
            Self::Forgotten => TransactionOutcome::Forgotten,
        }
    }
}

/// One ended transaction.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Ended {
    pub(super) id: TransactionId,
    pub(super) ending: Ending,
    /// The digest of a one-shot request. Another body under the same gid is refused (I8).
    pub(super) digest: Option<[u8; 16]>,
    /// Whether a branch has reported a heuristic outcome since the end.
    pub(super) is_disputed: bool,
    /// Whether it did not begin here.
    pub(super) is_adopted: bool,
}

impl Ended {
    /// The ending as an answer. The branches are not remembered, so a later report makes the whole a hazard.
    pub(super) fn outcome(&self) -> TransactionOutcome {
        let mut outcome = self.ending.outcome();
        if let TransactionOutcome::Committed { heuristic, .. } | TransactionOutcome::Aborted { heuristic, .. } =
            &mut outcome
            && self.is_disputed
        {
            heuristic.get_or_insert(HeuristicOutcome::Hazard);
        }
        outcome
    }
}

/// All that is known of an ordinary commit, besides its gid. Most transactions end like this.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
struct PlainCommit {
    incarnation: Incarnation,
    read_only: bool,
}

impl PlainCommit {
    /// Returns `None` if there is more to remember.
    fn of(ended: &Ended) -> Option<Self> {
        let Ending::Committed { read_only, .. } = ended.ending else { return None };
        let plain = Self { incarnation: ended.id.incarnation, read_only };
        (plain.ended(ended.id.gid) == *ended).then_some(plain)
    }

    fn ended(self, gid: Gid) -> Ended {
        Ended {
            id: TransactionId { incarnation: self.incarnation, gid },
            ending: Ending::Committed { read_only: self.read_only, heuristic: None },
            digest: None,
            is_disputed: false,
            is_adopted: false,
        }
    }
}

/// The ended transactions, and the start floor: a gid at or below it that is not remembered is never started, but
/// answered from the log.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Memory {
    /// These sets are few, since only our own incarnations have any. None is empty.
    commits: BTreeMap<PlainCommit, GidSet>,
    others: BTreeMap<Gid, Ended>,
    start_floor: Gid,
    remembered_max: usize,
}

impl Memory {
    pub(super) fn new(remembered_max: usize) -> Self {
        Self { commits: BTreeMap::new(), others: BTreeMap::new(), start_floor: Gid::NIL, remembered_max }
    }

    pub(super) fn get(&self, gid: Gid) -> Option<Ended> {
        match self.commits.iter().find(|(_, gids)| gids.contains(gid)) {
            Some((plain, _)) => Some(plain.ended(gid)),
            None => self.others.get(&gid).cloned(),
        }
    }

    pub(super) fn dispute(&mut self, id: TransactionId) {
        if let Some(ended) = self.get(id.gid).filter(|ended| ended.id == id) {
            self.store(Ended { is_disputed: true, ..ended });
        }
    }

    pub(super) fn may_start(&self, gid: Gid) -> bool {
        gid > self.start_floor
    }

    /// Gids up to this one are not started any more, unless they are open already.
    pub(super) fn start_floor(&self) -> Gid {
        self.start_floor
    }

    /// Remembers an ended transaction. If there are too many, the smallest gid is removed. If it was of our `own`
    /// incarnation, the start floor rises to it in the same step, so that it cannot start again.
    ///
    /// The smallest, not the one that ended first: a clock that is ahead makes gids above all others, and the floor
    /// must not follow them.
    pub(super) fn insert(&mut self, ended: Ended, own: Option<Incarnation>) {
        self.store(ended);
        if self.len() > self.remembered_max
            && let Some(smallest) = self.pop_smallest()
            && Some(smallest.incarnation) == own
        {
            self.start_floor = self.start_floor.max(smallest.gid);
        }
    }

    fn len(&self) -> usize {
        self.others.len() + self.commits.values().map(GidSet::len).sum::<usize>()
    }

    /// Replaces what is known of this gid.
    fn store(&mut self, ended: Ended) {
        let gid = ended.id.gid;
        self.remove_commit(gid);
        if let Some(plain) = PlainCommit::of(&ended) {
            self.others.remove(&gid);
            self.commits.entry(plain).or_default().insert(gid);
        } else {
            self.others.insert(gid, ended);
        }
    }

    fn pop_smallest(&mut self) -> Option<TransactionId> {
        let commits = self.commits.iter().filter_map(|(plain, gids)| Some(plain.ended(gids.first()?).id));
        let other = self.others.values().next().map(|ended| ended.id);
        let smallest = commits.chain(other).min_by_key(|id| id.gid)?;
        self.remove_commit(smallest.gid);
        self.others.remove(&smallest.gid);
        Some(smallest)
    }

    fn remove_commit(&mut self, gid: Gid) {
        self.commits.retain(|_, gids| {
            gids.remove(gid);
            gids.first().is_some()
        });
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn plain_commits_and_other_endings_are_one_map() {
        let gid = |number| Gid::from_uuid(Uuid::from_u128(number));
        let incarnation = |number| Incarnation::from_uuid(Uuid::from_u128(number));
        let own = incarnation(0);
        let mut memory = Memory::new(20);
        let mut expected = BTreeMap::new();
        let mut floor = Gid::NIL;
        for step in 0..1000 {
            let plain = PlainCommit { incarnation: incarnation(step % 2), read_only: step % 3 == 0 };
            // Most gids end several times, and in different ways.
            let mut ended = plain.ended(gid(step / 10 + step * step % 31));
            match step % 7 {
                0 => ended.digest = Some([1; 16]),
                1 => ended.is_adopted = true,
                2 => ended.ending = Ending::Forgotten,
                _ => {}
            }
            memory.insert(ended.clone(), Some(own));
            if step % 11 == 0 {
                memory.dispute(ended.id);
                ended.is_disputed = true;
            }
            expected.insert(ended.id.gid, ended);
            if expected.len() > 20
                && let Some((smallest, ended)) = expected.pop_first()
                && ended.id.incarnation == own
            {
                floor = floor.max(smallest);
            }
            assert_eq!(memory.start_floor(), floor);
            for gid in (0..131).map(gid) {
                assert_eq!(memory.get(gid).as_ref(), expected.get(&gid));
            }
        }
    }
}
