//! Branches that are *open, yet prepared*: a gateway prepares them at their client's COMMIT, before any Prepare.
//!
//! The core still has such a branch as open, so its deadline may roll it back, and scans of its own process ignore it. Other
//! processes find it prepared. Its prepare hook only returns what the client's COMMIT has left. One lock keeps the hooks
//! waiting while that PREPARE is under way.
//!
//! In the log's database, the gateway may answer a COMMIT at once, and keep the branch open. It offers the branch as the last one in
//! the prepare hook, and rolls it back in the abort hook. If the client needs its session before that, the branch is prepared.

use pactum_core_checked::id::{Branch, BranchId};
use pactum_core_checked::participant::{BranchKey, Command, Event};
use pactum_core_checked::time::Timestamp;
use pactum_core_checked::vote::{AbortKind, AbortReason, Evidence, Vote};

use super::database::Database;
use super::participants::HookEnd;
use super::{Held, Message, Reported, TIMEOUT, ToCoordinator, World, branch_id, reason};

/// How far the client is with a branch, until a hook takes it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Early {
    Working,
    /// The COMMIT is answered, and holds the lock. Its PREPARE may begin at any time.
    Waiting,
    /// The PREPARE is under way.
    Sent,
    /// The same, and its process has died.
    Orphaned,
    Prepared(Evidence),
    RolledBack,
}

/// Faults of a gateway, for the checkers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum EarlyMutant {
    /// Votes yes although the client has not committed.
    VotesForOpenWork,
    /// Votes yes for whatever is prepared under the branch's name.
    VotesForWhatItFinds,
    /// The abort hook does not wait for the PREPARE.
    AbortOvertakes,
    /// Calls each branch withdrawn that it does not have prepared.
    WithdrawsWhatItLacks,
}

pub(super) fn withdrawal() -> AbortReason {
    AbortReason::withdrawal(&super::resource(0))
}

impl Database {
    /// The prepare hook.
    pub(super) fn vote_early(&mut self, key: BranchKey, mutant: Option<EarlyMutant>) -> Vote {
        match (self.early.remove(&key), self.branches.get(&key), mutant) {
            (Some(Early::Prepared(evidence)), ..) => Vote::Commit(evidence),
            (Some(Early::Working), _, Some(EarlyMutant::VotesForOpenWork)) => {
                Vote::Commit(Evidence::new("x1", ""))
            }
            (_, Some(Held::Prepared(found)), Some(EarlyMutant::VotesForWhatItFinds)) => {
                Vote::Commit(found.clone())
            }
            (Some(Early::RolledBack), ..) | (_, _, Some(EarlyMutant::WithdrawsWhatItLacks)) => {
                Vote::Abort(withdrawal())
            }
            (early, ..) => {
                if early.is_some() {
                    self.abort(key, None);
                }
                Vote::Abort(reason(AbortKind::LocalFailure))
            }
        }
    }

    /// Offers a branch whose COMMIT waits for its prepare hook.
    pub(super) fn offer_early(&mut self, key: BranchKey, until: Timestamp) -> Option<Evidence> {
        let evidence = (self.early.get(&key) == Some(&Early::Waiting)).then(|| self.offer(key, until))??;
        self.early.remove(&key);
        Some(evidence)
    }

    /// The process in this place has died, with all that it knew.
    pub(super) fn orphan_early(&mut self, place: usize) {
        self.early.retain(|key, early| {
            if super::place_of(key.branch) != place {
                return true;
            }
            let goes_on = matches!(early, Early::Sent | Early::Orphaned);
            *early = Early::Orphaned;
            goes_on
        });
    }

    /// Takes the branch for its abort hook. Returns false if no order can end it yet, since its PREPARE is under way.
    pub(super) fn take_early(&mut self, key: BranchKey, place: usize) -> bool {
        match self.early.get(&key) {
            Some(Early::Working | Early::Waiting | Early::Prepared(_) | Early::RolledBack)
                if super::place_of(key.branch) == place =>
            {
                self.early.remove(&key).is_some()
            }
            // Another process cannot end the client's open transaction.
            Some(Early::Working | Early::Waiting | Early::Sent | Early::Orphaned) => false,
            Some(Early::Prepared(_) | Early::RolledBack) | None => true,
        }
    }
}

impl World {
    fn unnamed(&self, number: usize) -> Option<(usize, BranchKey)> {
        let place = self.scope.unnamed?;
        let branch = BranchId::withdrawable(branch_id(number, place).number());
        Some((place, BranchKey { id: self.transactions[number].id, branch }))
    }

    /// A called service joins. Its caller does not include the branch.
    pub(super) fn begin_unnamed(&mut self, number: usize, run: usize, now: Timestamp) {
        let Some((place, key @ BranchKey { id, .. })) = self.unnamed(number) else { return };
        let node = &mut self.participants[place];
        let branch = Branch { id: key.branch, ..node.branch(number, false) };
        node.database.begin(key);
        node.database.early.insert(key, Early::Working);
        self.tell_participant(
            place,
            Event::Enlisted { branch: branch.clone(), id, deadline: now + TIMEOUT },
            now,
        );
        let enlist =
            Message::ToCoordinator { to: run, from: place, body: ToCoordinator::Enlist { id, branch } };
        self.send(enlist.clone());
        self.deliver(&enlist, false, now);
    }

    /// Law 9: a commit leaves out only work that its own client has rolled back.
    pub(super) fn left_out_rightly(&self, number: usize, has_committed: bool) -> Option<String> {
        let (place, key) = self.unnamed(number)?;
        let commits = has_committed
            || self.logged_commit(number)
            || self.transactions[number].was_reported(Reported::ReadOnly);
        (commits && !self.participants[place].database.withdrawn.contains(&key))
            .then(|| "law 9: it commits without a branch that was not withdrawn".into())
    }

    /// The client sends ROLLBACK.
    pub fn roll_back_early(&mut self, home: usize, key: BranchKey) {
        let database = &mut self.participants[home].database;
        database.early.insert(key, Early::RolledBack);
        database.withdrawn.insert(key);
        database.abort(key, None);
    }

    /// The client sends COMMIT.
    pub fn commit_early(&mut self, home: usize, key: BranchKey) {
        self.participants[home].database.early.insert(key, Early::Sent);
    }

    /// The client sends COMMIT, and has promised that the root's follows.
    pub fn commit_with_root(&mut self, home: usize, key: BranchKey) {
        self.participants[home].database.early.insert(key, Early::Waiting);
    }

    /// The server executes that PREPARE, or refuses it.
    pub fn prepare_early(&mut self, home: usize, key: BranchKey, end: HookEnd) {
        let database = &mut self.participants[home].database;
        let is_heard = database.early.remove(&key) == Some(Early::Sent);
        if end == HookEnd::Fails {
            database.abort(key, None);
            return;
        }
        let Some(evidence) = database.prepare(key) else { return };
        if end == HookEnd::RefusesPrepared {
            database.refused.insert(evidence);
        } else if is_heard {
            database.early.insert(key, Early::Prepared(evidence));
        }
        if is_heard && self.participants[super::place_of(key.branch)].aborted.contains(&key) {
            self.break_promise("E3: a branch is prepared after its abort was acknowledged".into());
        }
    }

    /// Whether a hook of this participant waits for the lock.
    pub fn waits_for_early(&self, place: usize, command: &Command) -> bool {
        let overtakes = self.scope.early_mutant == Some(EarlyMutant::AbortOvertakes);
        let (Command::RunPrepare { id, branch, .. } | Command::RunAbort { id, branch, .. }) = command else {
            return false;
        };
        let key = BranchKey { id: *id, branch: branch.id };
        let home = self.scope.home(place);
        let is_locked = super::place_of(key.branch) == place
            && match self.participants[home].database.early.get(&key) {
                Some(Early::Waiting) => {
                    matches!(command, Command::RunPrepare { .. }) && !self.may_offer(home, key)
                }
                early => early == Some(&Early::Sent),
            };
        is_locked && !(overtakes && matches!(command, Command::RunAbort { .. }))
    }
}
