//! An operator releases an owner on which too few servers vote.
//!
//! 1. Every server ends the owner, and binds its vote to the present servers.
//! 2. All of them are read. The record of the highest ballot is copied to all, and so is the floor.
//! 3. Each server votes again.
//!
//! The operator answers for a decision that no server has any more. So that case is left out.

use pactum_core_checked::majority::{Choice, choose, majority};
use smallvec::SmallVec;

use crate::faults::Fault;
use crate::healing::Voters;
use crate::scope::Scope;
use crate::server::{Disk, Owner, Record, Vote, wide};
use crate::state::{Server, State};

/// How far the release has come on one server.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Stage {
    Waits,
    Bound,
    Read(Survived),
    Copied,
    Released,
}

/// What is copied.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Survived {
    vote: Option<Vote>,
    unfinished: bool,
    forgotten: bool,
}

impl State {
    /// The next step of the release on one server.
    pub fn release(&mut self, place: usize, scope: &Scope) {
        let faults = scope.faults;
        let have_reached = |stage| self.servers.iter().all(|server| server.release >= stage);
        let voting = self.servers.iter().filter(|server| server.disk.votes(Owner::First, faults)).count();
        match self.servers[place].release {
            Stage::Waits if self.losses_left == 0 && voting < majority(self.servers.len()) => {
                let server = &mut self.servers[place];
                server.disk.end(Owner::First, faults);
                if !faults.has(Fault::ReleaseNotBound) {
                    server.disk.bind(Voters::after_all_losses(scope));
                }
                server.release = Stage::Bound;
            }
            Stage::Bound if have_reached(Stage::Bound) && self.has_survived() => {
                let survived = self.survived(faults.has(Fault::ReleaseReadsMajority).then_some(place), scope);
                for server in &mut self.servers {
                    server.release = Stage::Read(survived);
                }
            }
            Stage::Read(survived) => {
                let server = &mut self.servers[place];
                server.disk.copy(survived.vote, survived.unfinished);
                if survived.forgotten && !faults.has(Fault::FloorNotCopied) {
                    server.disk.raise_floor(faults);
                }
                server.release = Stage::Copied;
                if let Some(vote) = survived.vote {
                    self.accepted(place, vote, scope);
                }
            }
            Stage::Copied if have_reached(Stage::Copied) => {
                self.servers[place].disk.vote_again();
                self.servers[place].release = Stage::Released;
            }
            Stage::Waits | Stage::Bound | Stage::Copied | Stage::Released => {}
        }
    }

    /// Whether the decision, if there is one, is still on some server, or was finished and lies below its floor.
    fn has_survived(&self) -> bool {
        let accepted =
            |vote: Vote| self.servers.iter().filter(|server| server.accepted.contains(vote)).count();
        let has_it = |server: &Server| {
            server.disk.holds().is_some_and(|(held, record)| {
                (0..=held).any(|ballot| accepted((ballot, record)) >= majority(self.servers.len()))
            })
        };
        let is_forgotten = self.finished && self.servers.iter().any(|server| server.disk.is_forgotten());
        self.told.is_none() || is_forgotten || self.servers.iter().any(has_it)
    }

    fn survived(&self, unread: Option<usize>, scope: &Scope) -> Survived {
        let read = (0..self.servers.len()).filter(|place| Some(*place) != unread);
        let disks = || read.clone().map(|place| &self.servers[place].disk);
        let votes = || disks().filter_map(Disk::holds);
        let held: SmallVec<_, 5> = disks().map(|disk| disk.holds().map(wide)).collect();
        let commit = votes().find(|(_, record)| *record != Record::Abort);
        let vote = match choose(self.servers.len(), &held.iter().collect::<SmallVec<_, 5>>()) {
            _ if commit.is_none() && scope.faults.has(Fault::ReleaseSkipsAborts) => None,
            _ if scope.faults.has(Fault::ReleaseCopiesNothing) => None,
            _ if scope.faults.has(Fault::ReleaseIgnoresBallots) && commit.is_some() => commit,
            Choice::Adopt(chosen) => votes().filter(|(_, record)| record == chosen).max(),
            Choice::Abort | Choice::Wait => None,
        };
        Survived {
            vote,
            unfinished: disks().any(Disk::is_unfinished) && !scope.faults.has(Fault::CopiedAsFinished),
            forgotten: disks().any(Disk::is_forgotten),
        }
    }
}
