//! The servers, and what everybody else has heard from them.

use pactum_core_checked::majority::{Answer, Reading, majority, read};
use smallvec::SmallVec;

use crate::faults::Fault;
use crate::healing::Identity;
use crate::release::Stage;
use crate::scope::{List, Scope};
use crate::server::{Blank, Disk, Promise, Record, Standing, Vote, wide};
use crate::votes::Votes;

/// The most closings in a scope.
const CLOSINGS_MAX: usize = 3;

/// A server with all that others know of it. So it does not matter in which order the servers are.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Server {
    /// Which lists of servers name it.
    pub listed: [bool; 2],
    pub disk: Disk,
    pub backup: Option<Disk>,
    /// Every record that it ever accepted.
    pub accepted: Votes,
    /// The owners that have introduced themselves.
    pub introduced: [bool; 2],
    /// Who it is. It is somebody else after it has lost data.
    pub identity: Identity,
    /// Its promise to each closing that heard of it, and who it was then.
    pub promises: [Option<(Promise, Identity)>; CLOSINGS_MAX],
    /// Whether recovery found a commit here.
    pub recovery: Option<bool>,
    /// An answer that a slow reader got after a decision was told. Only an answer without a record can mislead it.
    pub earlier: Option<Blank>,
    pub release: Stage,
}

/// One state of the protocol.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct State {
    pub servers: SmallVec<Server, 3>,
    /// What each closing writes.
    pub chosen: [Option<Record>; CLOSINGS_MAX],
    /// The decision that somebody may have been told.
    pub told: Option<Record>,
    /// Somebody else may have been told another one.
    pub contradicted: bool,
    /// All branches of the commit have ended.
    pub finished: bool,
    /// How many servers may still lose data.
    pub losses_left: usize,
}

impl State {
    pub fn new(scope: &Scope) -> Self {
        let server = |listed: [bool; 2]| {
            let introduced = listed[0] && !scope.starts;
            Server {
                listed,
                disk: Disk::new(if introduced { Standing::Live } else { Standing::Absent }),
                backup: None,
                accepted: Votes::default(),
                introduced: [introduced; 2],
                identity: Identity::default(),
                promises: [None; CLOSINGS_MAX],
                recovery: None,
                earlier: None,
                release: Stage::Waits,
            }
        };
        Self {
            servers: scope.servers.iter().copied().map(server).collect(),
            chosen: [None; CLOSINGS_MAX],
            told: None,
            contradicted: false,
            finished: false,
            losses_left: scope.losses,
        }
    }

    /// The servers that a list names.
    pub fn listed(&self, list: List) -> impl Iterator<Item = &Server> {
        self.servers.iter().filter(move |server| server.listed[list])
    }

    /// Whether recovery has read enough servers.
    pub fn is_recovered(&self, scope: &Scope) -> bool {
        let list = scope.recovery_list();
        let read = self.listed(list).filter(|server| server.recovery.is_some()).count();
        read >= majority(self.listed(list).count())
    }

    /// Whether recovery has read enough servers, and found no commit.
    pub fn nothing_recovered(&self, scope: &Scope) -> bool {
        self.is_recovered(scope) && self.servers.iter().all(|server| server.recovery != Some(true))
    }

    /// Whether nothing is left to do for the transaction.
    pub fn is_settled(&self) -> bool {
        self.finished || self.told == Some(Record::Abort)
    }

    /// A server has accepted a record. Whoever can read a decision from this is told it.
    pub fn accepted(&mut self, place: usize, vote: Vote, scope: &Scope) {
        if self.servers[place].accepted.contains(vote) {
            return;
        }
        self.servers[place].accepted.insert(vote);
        for list in scope.lists() {
            // Without this vote, everything was read before.
            let votes = |(other, server): (usize, &Server)| {
                server.listed[list].then_some(if other == place {
                    Votes::only(vote)
                } else {
                    server.accepted
                })
            };
            let votes: SmallVec<Votes, 5> = self.servers.iter().enumerate().filter_map(votes).collect();
            self.read_all(&votes, &mut Vec::with_capacity(votes.len()), scope);
        }
    }

    /// Completes the answers of the first servers in every way. Each of the others is silent, or tells something that it
    /// has accepted at some time.
    fn read_all(&mut self, accepted: &[Votes], answers: &mut Vec<Answer<Record>>, scope: &Scope) {
        let Some(votes) = accepted.get(answers.len()) else {
            if let Reading::Stands(decision) = read(accepted.len(), answers) {
                self.tell(*decision);
            }
            return;
        };
        let silent = Answer { holds: None, votes: false, forgotten: false };
        let answer = |(ballot, record)| {
            let ballot = if scope.faults.has(Fault::BallotsMixed) { 0 } else { ballot };
            Answer { holds: Some(wide((ballot, record))), ..silent.clone() }
        };
        for answer in votes.iter().map(answer).chain([silent.clone()]) {
            answers.push(answer);
            self.read_all(accepted, answers, scope);
            answers.pop();
        }
    }

    /// Somebody is told a decision.
    pub fn tell(&mut self, decision: Record) {
        self.contradicted |= self.told.is_some_and(|told| told != decision);
        self.told = Some(decision);
    }

    /// The same state for every order of the servers.
    pub fn sorted(&self) -> Self {
        let mut sorted = self.clone();
        sorted.servers.sort_unstable();
        sorted
    }
}
