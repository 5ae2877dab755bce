//! What the owner remembers of transactions that have ended: a gid starts once (law 10).

use std::collections::BTreeMap;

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

/// The ended transactions, and the start floor: a gid at or below it that is not remembered is never started, but
/// answered from the log.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Memory {
    ended: BTreeMap<Gid, Ended>,
    start_floor: Gid,
    remembered_max: usize,
}

impl Memory {
    pub(super) fn new(remembered_max: usize) -> Self {
        Self { ended: BTreeMap::new(), start_floor: Gid::NIL, remembered_max }
    }

    pub(super) fn get(&self, gid: Gid) -> Option<&Ended> {
        self.ended.get(&gid)
    }

    pub(super) fn dispute(&mut self, id: TransactionId) {
        if let Some(ended) = self.ended.get_mut(&id.gid).filter(|ended| ended.id == id) {
            ended.is_disputed = true;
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
        self.ended.insert(ended.id.gid, ended);
        while self.ended.len() > self.remembered_max
            && let Some((smallest, ended)) = self.ended.pop_first()
        {
            if Some(ended.id.incarnation) == own {
                self.start_floor = self.start_floor.max(smallest);
            }
        }
    }
}
