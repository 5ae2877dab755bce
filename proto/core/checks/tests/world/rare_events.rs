//! Rare events: an instance is lost, a branch is ended by hand or reappears after its end, the floor is
//! raised, or the log goes back in time.

use pactum_core_checked::coordinator::Event;
use pactum_core_checked::id::{Gid, Incarnation};
use pactum_core_checked::outage::Outages;
use pactum_core_checked::participant::BranchKey;
use pactum_core_checked::time::Timestamp;

use super::{Held, Message, World, incarnation, instance};

impl World {
    /// A coordinator counts an instance as lost. The stream between them is gone with all its messages, but
    /// the instance may still run.
    pub fn lose_instance(&mut self, place: usize, coordinator: usize, now: Timestamp) {
        let run = self.coordinators[coordinator].run;
        self.network.retain(|message, _| match message {
            Message::ToParticipant { to, from, .. } => *to != place || *from != run,
            Message::ToCoordinator { to, from, .. } => *from != place || *to != run,
            Message::Commit { .. } | Message::Ask { .. } => true,
        });
        let node = &self.participants[place];
        let life = if node.up() { node.life } else { node.life - 1 };
        let event =
            Event::InstanceLost { resource: node.resource().clone(), instance: instance(place, life) };
        self.tell_coordinator(coordinator, event, now);
    }

    /// A coordinator takes a participant's resource for down, or else the log. The part goes on working, which is the worst
    /// case, since whatever was proposed can still commit.
    pub fn declare_outage(&mut self, participant: Option<usize>, coordinator: usize, now: Timestamp) {
        let mut outages = Outages::default();
        match participant {
            Some(place) => {
                let node = &self.participants[place];
                outages.add_resource(node.resource(), instance(place, node.life), "no answer");
            }
            None => outages.add_log("no answer"),
        }
        if let Some(core) = self.coordinators[coordinator].core.as_mut() {
            core.set_outages(outages, now);
            self.drain_coordinator(coordinator, now);
        }
    }

    /// A person ends a prepared branch in its database (D8, G2).
    pub fn end_by_hand(&mut self, place: usize, key: BranchKey, commit: bool) {
        let database = &mut self.participants[place].database;
        let Some(held) = database.branches.get_mut(&key) else { return };
        let Held::Prepared(evidence) = held.clone() else { return };
        *held = if commit { Held::Committed(evidence) } else { Held::Aborted };
        database.by_hand.insert(key);
    }

    /// The database fails over and loses the end of a branch: it is prepared again (D5, D6).
    pub fn reappear(&mut self, place: usize, key: BranchKey) {
        let database = &mut self.participants[place].database;
        let Some(held) = database.branches.get_mut(&key) else { return };
        let Held::Committed(evidence) = held.clone() else { return };
        if evidence.is_of_last_branch() {
            return;
        }
        *held = Held::Prepared(evidence);
        database.reappeared.insert(key);
    }

    /// The floor is raised. The coordinators learn of it only if it is `announced`.
    pub fn raise_floor(&mut self, gid: Gid, announced: bool, now: Timestamp) {
        self.log.raise_floor(gid);
        if announced {
            for place in 0..self.coordinators.len() {
                self.tell_coordinator(place, Event::FloorRaised { floor: gid }, now);
            }
        }
    }

    /// The coordinator in this place vouches for its doubted incarnation, or ends it if it cannot.
    pub fn vouch(&mut self, place: usize, now: Timestamp) {
        let own = incarnation(self.coordinators[place].run);
        if self.log.may_vouch(own) {
            self.log.doubted.remove(&own);
        } else {
            self.end_incarnation(self.coordinators[place].run, place, now);
        }
    }

    /// The machine with the log and all coordinators returns from a copy of its disk. No process remembers the log (B21).
    pub fn return_from_copy(&mut self) {
        for place in 0..self.coordinators.len() {
            self.crash_coordinator(place);
        }
        self.log.return_from_copy();
        self.lose_last_branches();
    }

    /// An operator releases the incarnation.
    pub fn release(&mut self, released: Incarnation) {
        self.log.doubted.remove(&released);
        self.log.released.insert(released);
    }

    /// Whether an operator would release an incarnation that has lost commits, since no branch of these is left to see (B20).
    /// No statement and no message lasts from before a restore until then.
    pub fn looks_settled(&self, owner: Incarnation) -> bool {
        let mut lost = self.log.lost.iter().filter(|id| id.incarnation == owner);
        lost.all(|id| self.log.finished.contains(&id.gid))
            && self.log.writes.is_empty()
            && self.network.is_empty()
    }
}
