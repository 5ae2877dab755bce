//! A model of the decision log: write once, fence, floor, doubt.

use std::collections::{BTreeMap, BTreeSet};

use pactum_core_checked::coordinator;
use pactum_core_checked::id::{BranchId, Gid, Incarnation, TransactionId};
use pactum_core_checked::outcome::{
    Decision, DecisionRecord, HeuristicOutcome, LookUpResult, ProposalResult,
};
use pactum_core_checked::proof::{History, Proof};
use pactum_core_checked::time::Timestamp;

use super::{Scope, World};

/// A write that is under way. `run` is `None` if no coordinator waits for the answer.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Write {
    pub run: Option<usize>,
    pub record: DecisionRecord,
}

/// Faults of the log, for the checkers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum LogMutant {
    /// Ignores the floor (law 7, H1).
    FloorNotTested,
    /// Accepts commits of ended incarnations (H10).
    FenceIgnored,
    /// Raises the floor past commits that are not finished (I2).
    CollectedBeforeFinished,
    /// Lets a coordinator vouch while the result of one of its writes is unknown (B4).
    VouchesUnsettled,
    /// Forgets doubt when the incarnation is ended (B5).
    EndClearsDoubt,
    /// Writes an abort although it lacks the heartbeat that the gid names (B21).
    HeartbeatNotCompared,
}

/// The log's durable state, and the writes that are under way.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Log {
    pub rows: BTreeMap<Gid, DecisionRecord>,
    pub live: BTreeSet<Incarnation>,
    pub floor: Gid,
    pub finished: BTreeSet<Gid>,
    pub heuristics: BTreeMap<(Gid, BranchId), HeuristicOutcome>,
    pub writes: Vec<Write>,
    /// Incarnations whose commits may have been lost when the log went back in time.
    pub doubted: BTreeSet<Incarnation>,
    /// Incarnations of which the log has lost heartbeats, without knowing it yet. Their gids name these heartbeats.
    pub behind: BTreeSet<Incarnation>,
    /// Those whose doubt an operator has lifted.
    pub released: BTreeSet<Incarnation>,
    /// Every commit that was ever written. Only the checker knows this.
    pub committed: BTreeSet<TransactionId>,
    /// The commits whose record was lost. Only the checker knows this.
    pub lost: BTreeSet<TransactionId>,
    /// Commits that were acknowledged to their owner, and those whose result it does not know. By these it
    /// vouches for its incarnation. Kept only if the log may go back in time.
    acknowledged: BTreeSet<TransactionId>,
    unsettled: BTreeSet<TransactionId>,
    tracks: bool,
    mutant: Option<LogMutant>,
}

impl Log {
    pub fn new(scope: &Scope) -> Self {
        Self {
            rows: BTreeMap::new(),
            live: BTreeSet::new(),
            floor: Gid::NIL,
            finished: BTreeSet::new(),
            heuristics: BTreeMap::new(),
            writes: Vec::new(),
            doubted: BTreeSet::new(),
            behind: BTreeSet::new(),
            released: BTreeSet::new(),
            committed: BTreeSet::new(),
            lost: BTreeSet::new(),
            acknowledged: BTreeSet::new(),
            unsettled: BTreeSet::new(),
            tracks: scope.goes_back,
            mutant: scope.log_mutant,
        }
    }

    fn forgotten(&self, gid: Gid) -> bool {
        gid <= self.floor && self.mutant != Some(LogMutant::FloorNotTested)
    }

    fn lacks_heartbeat(&self, id: TransactionId) -> bool {
        self.behind.contains(&id.incarnation) && self.mutant != Some(LogMutant::HeartbeatNotCompared)
    }

    /// Writes the record if there is none and the gid is above the floor. A commit also needs a live
    /// incarnation, and an abort one that is not doubted.
    pub fn apply(&mut self, record: &DecisionRecord) -> ProposalResult {
        let gid = record.id.gid;
        if self.forgotten(gid) {
            return ProposalResult::Forgotten;
        }
        if let Some(stands) = self.rows.get(&gid) {
            return ProposalResult::Lost(Box::new(stands.clone()));
        }
        match record.decision {
            Decision::Commit => {
                let open = self.live.contains(&record.id.incarnation);
                if !open && self.mutant != Some(LogMutant::FenceIgnored) {
                    return ProposalResult::Fenced;
                }
                self.committed.insert(record.id);
            }
            Decision::Abort if self.doubted.contains(&record.id.incarnation) => {
                return ProposalResult::Doubted;
            }
            Decision::Abort if self.lacks_heartbeat(record.id) => {
                self.behind.remove(&record.id.incarnation);
                self.live.remove(&record.id.incarnation);
                self.doubted.insert(record.id.incarnation);
                return ProposalResult::Doubted;
            }
            Decision::Abort => {}
        }
        self.rows.insert(gid, record.clone());
        ProposalResult::Won
    }

    /// Notes what the owner of a commit learns about it.
    pub fn note_answer(&mut self, write: &Write, answer: Option<&ProposalResult>) {
        let id = write.record.id;
        if !self.tracks || write.run.map(super::incarnation) != Some(id.incarnation) {
            return;
        }
        // The owner's abort settles its commit, if the log has a record afterwards.
        if write.record.decision == Decision::Abort {
            let is_commit =
                matches!(answer, Some(ProposalResult::Lost(stands)) if stands.decision == Decision::Commit);
            let is_settled = matches!(answer, Some(ProposalResult::Won | ProposalResult::Lost(_)));
            if is_settled && self.unsettled.remove(&id) && is_commit {
                self.acknowledged.insert(id);
            }
            return;
        }
        match answer {
            None | Some(ProposalResult::Unknown) => {
                self.unsettled.insert(id);
            }
            Some(ProposalResult::Won) => {
                self.unsettled.remove(&id);
                self.acknowledged.insert(id);
            }
            Some(ProposalResult::Lost(stands)) => {
                self.unsettled.remove(&id);
                if stands.decision == Decision::Commit {
                    self.acknowledged.insert(id);
                }
            }
            Some(ProposalResult::Forgotten) => {
                self.unsettled.remove(&id);
            }
            // An earlier attempt whose answer was lost may have been written.
            Some(ProposalResult::Fenced | ProposalResult::Doubted) => {}
        }
    }

    pub fn look_up(&self, gid: Gid) -> LookUpResult {
        if self.forgotten(gid) {
            return LookUpResult::Forgotten;
        }
        self.rows
            .get(&gid)
            .map_or(LookUpResult::NoRecord, |record| LookUpResult::Stands(Box::new(record.clone())))
    }

    pub fn proof(&self, id: TransactionId) -> Proof {
        let history = match id.incarnation {
            owner if self.doubted.contains(&owner) || self.lacks_heartbeat(id) => History::Doubted,
            owner if self.released.contains(&owner) => History::Released,
            _ => History::Whole,
        };
        Proof { history, is_finished: self.finished.contains(&id.gid) }
    }

    pub fn heuristics_of(&self, gid: Gid) -> Vec<(BranchId, HeuristicOutcome)> {
        let of_it = self.heuristics.iter().filter(|((about, _), _)| *about == gid);
        of_it.map(|((_, branch), outcome)| (*branch, *outcome)).collect()
    }

    /// Commits of ended incarnations that are not known finished.
    pub fn unfinished(&self) -> Vec<DecisionRecord> {
        self.rows
            .values()
            .filter(|record| record.decision == Decision::Commit)
            .filter(|record| !self.live.contains(&record.id.incarnation))
            .filter(|record| !self.finished.contains(&record.id.gid))
            .cloned()
            .collect()
    }

    /// An incarnation is ended: its commit proposals fail from now on. Doubt stays.
    pub fn end(&mut self, incarnation: Incarnation) {
        self.live.remove(&incarnation);
        if self.mutant == Some(LogMutant::EndClearsDoubt) {
            self.doubted.remove(&incarnation);
        }
    }

    /// This run is gone. Its writes may still be carried out, without an answer.
    pub fn orphan(&mut self, run: usize) {
        for write in &mut self.writes {
            if write.run == Some(run) {
                write.run = None;
            }
        }
    }

    /// Whether the floor may pass this gid: no commit at or under it is unfinished.
    pub fn may_forget(&self, gid: Gid) -> bool {
        let unfinished = |record: &DecisionRecord| {
            record.decision == Decision::Commit && !self.finished.contains(&record.id.gid)
        };
        self.floor < gid
            && (self.mutant == Some(LogMutant::CollectedBeforeFinished)
                || !self.rows.range(..=gid).any(|(_, record)| unfinished(record)))
    }

    /// Raises the floor and deletes the records up to it.
    pub fn raise_floor(&mut self, gid: Gid) {
        self.floor = gid;
        self.rows.retain(|of, _| *of > gid);
    }

    /// The log is restored, or fails over to a copy that lacks the newest writes. Where the end of an
    /// incarnation is there, everything that it wrote before is there, too. So only live incarnations
    /// lose rows, and these are doubted from now on.
    pub fn go_back(&mut self) {
        self.go_back_keeping(|_| false);
    }

    /// As `go_back`, but from a copy of its disk, so that nothing shows it. The copy is older than the heartbeats that the gids
    /// name. A later copy is the window that remains.
    pub fn return_from_copy(&mut self) {
        let doubted = self.doubted.clone();
        self.go_back();
        self.doubted = doubted;
        self.behind.extend(&self.live);
        self.writes.clear();
    }

    /// As `go_back`, but the rows for which `kept` is true are not lost.
    pub fn go_back_keeping(&mut self, mut kept: impl FnMut(Gid) -> bool) {
        let live = self.live.clone();
        let (committed, lost) = (Decision::Commit, &mut self.lost);
        self.rows.retain(|gid, record| {
            let stays = !live.contains(&record.id.incarnation) || kept(*gid);
            if !stays && record.decision == committed {
                lost.insert(record.id);
            }
            stays
        });
        self.doubted.extend(live);
    }

    /// The first coordinator that connects after the log went back ends every incarnation. The abort of a
    /// transaction may be lost, too, and its owner could still commit it.
    pub fn adopt(&mut self) {
        self.live.clear();
    }

    /// Whether a coordinator may vouch for its incarnation: every commit that was acknowledged to it is still
    /// there, and it knows the result of all others.
    pub fn may_vouch(&self, incarnation: Incarnation) -> bool {
        let own = |id: &&TransactionId| id.incarnation == incarnation;
        let settled = !self.unsettled.iter().any(|id| own(&id));
        self.doubted.contains(&incarnation)
            && (settled || self.mutant == Some(LogMutant::VouchesUnsettled))
            && self.acknowledged.iter().filter(own).all(|id| self.rows.contains_key(&id.gid))
    }

    /// Whether an operator who looks at the databases would release the incarnation: it has lost no commit.
    pub fn may_release(&self, incarnation: Incarnation) -> bool {
        self.doubted.contains(&incarnation) && !self.lost.iter().any(|id| id.incarnation == incarnation)
    }
}

impl World {
    /// The log carries out a write. If it is not `answered`, the result is unknown to its coordinator.
    pub fn log_applies(&mut self, index: usize, answered: bool, now: Timestamp) {
        let write = self.log.writes.remove(index);
        let result = self.write(&write.record);
        let commit = write.record.decision == Decision::Commit;
        if commit && result == ProposalResult::Won && !self.log.live.contains(&write.record.id.incarnation) {
            self.break_promise("I3: an incarnation wrote a commit after its end".into());
        }
        self.log.note_answer(&write, if answered { Some(&result) } else { None });
        self.answer_write(&write, if answered { Some(result) } else { None }, now);
    }

    /// The log does not answer; the write may be carried out later, or never.
    pub fn log_silent(&mut self, index: usize, now: Timestamp) {
        let write = self.log.writes[index].clone();
        self.log.note_answer(&write, None);
        self.log.writes[index].run = None;
        self.answer_write(&write, None, now);
    }

    fn answer_write(&mut self, write: &Write, result: Option<ProposalResult>, now: Timestamp) {
        let Some(run) = write.run else { return };
        let place = self.coordinators.iter().position(|node| node.core.is_some() && node.run == run);
        let Some(place) = place else { return };
        let event = coordinator::Event::ProposalAnswered {
            id: write.record.id,
            proposed: write.record.decision,
            result: result.unwrap_or(ProposalResult::Unknown),
        };
        let paused = std::mem::replace(&mut self.coordinators[place].paused, false);
        self.tell_coordinator(place, event, now);
        self.coordinators[place].paused = paused;
    }
}
