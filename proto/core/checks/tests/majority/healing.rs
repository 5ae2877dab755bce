//! How a server without a vote on an ended owner gets one.
//!
//! 1. The servers that vote *bind* their votes to a list of servers. From then on they accept only what servers of that list
//!    have promised. Another server that the first one has replaced may still vote for somebody with the old list.
//! 2. Every record on the servers of the list is decided. What has none can only be aborted now.
//! 3. The server copies what was decided, and votes.

use pactum_core_checked::majority::{majority, together};
use smallvec::SmallVec;

use crate::faults::Fault;
use crate::scope::{List, Scope};
use crate::server::{Owner, Record, Vote};
use crate::state::{Server, State};

/// Counts the losses in a scope.
type Time = u8;

/// A server between two losses.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Identity {
    from: Time,
    until: Time,
}

impl Default for Identity {
    fn default() -> Self {
        Self { from: 0, until: Time::MAX }
    }
}

/// The servers that a list named at some time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Voters {
    list: List,
    at: Time,
}

impl Voters {
    pub fn after_all_losses(scope: &Scope) -> Self {
        Self { list: 0, at: Time::try_from(scope.losses).unwrap() }
    }

    fn contain(self, server: &Server, identity: Identity) -> bool {
        server.listed[self.list] && (identity.from..identity.until).contains(&self.at)
    }
}

impl State {
    /// A server has lost data, the first one, the second one and so on.
    pub fn is_another(&mut self, place: usize, losses: usize) {
        let now = Time::try_from(losses).unwrap();
        let server = &mut self.servers[place];
        server.identity = Identity { from: now, ..Identity::default() };
        for (_, identity) in server.promises.iter_mut().flatten() {
            identity.until = identity.until.min(now);
        }
    }

    /// The servers of a list that vote together, if they are enough to give another one a vote.
    fn voters(&self, list: List, scope: &Scope) -> Option<SmallVec<Server, 5>> {
        let has_vote = |place: &usize| {
            let server = &self.servers[*place];
            server.listed[list] && server.disk.votes(Owner::First, scope.faults)
        };
        let all: SmallVec<usize, 5> = (0..self.servers.len()).filter(has_vote).collect();
        let knows = |one: usize, other: usize| {
            let other = &self.servers[other];
            self.servers[one].disk.voters().is_none_or(|voters| voters.contain(other, other.identity))
        };
        let voters = together(&all, knows);
        let is_enough = voters.len() >= majority(self.listed(list).count());
        is_enough.then(|| voters.into_iter().map(|place| self.servers[place]).collect())
    }

    /// A server binds its vote. If it has done so before, it must know all other voters.
    pub fn bind(&mut self, place: usize, list: List, scope: &Scope) {
        let Some(voters) = self.voters(list, scope) else { return };
        let at = Time::try_from(scope.losses - self.losses_left).unwrap();
        let Server { listed, disk, .. } = &mut self.servers[place];
        let knows = |known: Voters| voters.iter().all(|server| known.contain(server, server.identity));
        let knows_all = disk.voters().is_none_or(knows);
        if listed[list] && disk.votes(Owner::First, scope.faults) && disk.has_ended(Owner::First) && knows_all
        {
            disk.bind(Voters { list, at });
        }
    }

    /// Whether a server may accept what these servers have promised to a closing.
    pub fn knows_promisers(&self, place: usize, closing: usize, scope: &Scope) -> bool {
        let Some(voters) = self.servers[place].disk.voters() else { return true };
        let known = |server: &Server| {
            server.promises[closing].is_none_or(|(_, identity)| voters.contain(server, identity))
        };
        self.servers.iter().all(known) || scope.faults.has(Fault::VotersIgnored)
    }

    /// A server without a vote gets one.
    pub fn heal(&mut self, place: usize, list: List, scope: &Scope) {
        let Some(voters) = self.voters(list, scope) else { return };
        let at = Time::try_from(scope.losses - self.losses_left).unwrap();
        let are_bound = voters.iter().all(|server| server.disk.voters() == Some(Voters { list, at }));
        let has_ended = self.listed(list).all(|server| server.disk.has_ended(Owner::First));
        let lacks_vote = !voters.contains(&self.servers[place]);
        if !self.servers[place].listed[list] || !lacks_vote || !has_ended {
            return;
        }
        let servers = self.listed(list).count();
        let held = || self.listed(list).filter_map(|server| server.disk.holds());
        let decision =
            held().find(|vote: &Vote| held().filter(|held| held == vote).count() >= majority(servers));
        let is_forgotten = voters.iter().any(|server| server.disk.is_forgotten());
        let unfinished = voters.iter().any(|server| server.disk.is_unfinished());
        let is_commit = |(_, record): &Vote| matches!(record, Record::Commit(_));
        let is_settled =
            decision.is_some() || !held().any(|vote| is_commit(&vote)) || (is_forgotten && !unfinished);
        // Without a commit there can only be an abort.
        let decision = decision.filter(is_commit);
        if (!are_bound && !scope.faults.has(Fault::VotersNotBound))
            || (!is_settled && !scope.faults.has(Fault::HealedEarly))
        {
            return;
        }
        let unfinished = unfinished && !scope.faults.has(Fault::CopiedAsFinished);
        let disk = &mut self.servers[place].disk;
        disk.heal(decision, unfinished, Voters { list, at });
        if is_forgotten && !scope.faults.has(Fault::FloorNotCopied) {
            disk.raise_floor(scope.faults);
        }
        if let Some(decision) = decision {
            self.accepted(place, decision, scope);
        }
    }
}
