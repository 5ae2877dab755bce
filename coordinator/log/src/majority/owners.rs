//! The incarnations of this process, and which servers have heard of each.
//!
//! The start of an incarnation is sent to a server at most once, even if the answer was lost. A server that gets it again
//! after it has lost it would vote on transactions that it may have voted on before.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use pactum_core::id::Incarnation;
use pactum_timers::majority::{LATE_START, START_ARRIVES_WITHIN};
use parking_lot::Mutex;
use tokio::time::Instant;
use uuid::Uuid;

use super::founding;
use super::merging::Live;
use super::server::{Server, Servers};
use crate::DecisionLogError;
use crate::postgres::PostgresLog;
use crate::postgres::member::was_refused;

/// What a server knows of an incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Start {
    /// It has nothing, because it could not be reached or refused it.
    Waits,
    /// It may have received the start, which was sent at that time.
    Sent(Instant),
    /// It was seen to accept commits.
    Votes,
}

#[derive(Debug)]
struct Owner {
    address: String,
    starts: Vec<Start>,
}

/// See the module's documentation.
#[derive(Clone, Debug, Default)]
pub(super) struct Owners {
    own: Arc<Mutex<BTreeMap<Incarnation, Owner>>>,
}

impl Owners {
    /// Starts an incarnation on a majority of the servers or more.
    pub(super) async fn start(
        &self,
        servers: &Servers,
        address: &str,
    ) -> Result<Incarnation, DecisionLogError> {
        let incarnation = Incarnation::from_uuid(Uuid::now_v7());
        let starts = vec![Start::Waits; servers.count()];
        self.own.lock().insert(incarnation, Owner { address: address.to_owned(), starts });
        let started = self.send(servers, incarnation, LATE_START.get()).await;
        if started < servers.majority() {
            // Others would end it on all servers. Most of them lack its start, and would then report that as a loss.
            for place in self.not_waiting(incarnation) {
                let end = |log: Arc<PostgresLog>| async move { log.end_for_ever(incarnation).await };
                drop(servers.all()[place].ask(end).await);
            }
            self.forget(incarnation);
            return Err(DecisionLogError::Database(
                "too few servers of the log accept a new incarnation".into(),
            ));
        }
        Ok(incarnation)
    }

    /// Sends the starts of all incarnations to the servers that were away before.
    pub(super) async fn introduce(&self, servers: &Servers) {
        let waiting: Vec<Incarnation> = {
            let own = self.own.lock();
            let waits = own.iter().filter(|(_, owner)| owner.starts.contains(&Start::Waits));
            waits.map(|(incarnation, _)| *incarnation).collect()
        };
        for incarnation in waiting {
            self.send(servers, incarnation, Duration::ZERO).await;
        }
    }

    /// Sends a start to each server that waits for it. Returns how many accept the incarnation when a majority has
    /// answered, and the others as well or their time is up. One that hangs gets its start later.
    async fn send(&self, servers: &Servers, incarnation: Incarnation, patience: Duration) -> usize {
        let owners = self.clone();
        let ask = move |log: Arc<PostgresLog>, server: Arc<Server>| {
            let owners = owners.clone();
            async move { owners.send_to(&log, &server, incarnation).await }
        };
        // Too few answers show in the count.
        let all = servers.count();
        drop(servers.ask_until(ask, move |told| told.len() >= all, patience).await);
        let own = self.own.lock();
        let starts = own.get(&incarnation).map_or(&[][..], |owner| &owner.starts);
        starts.iter().filter(|start| **start == Start::Votes).count()
    }

    async fn send_to(
        &self,
        log: &PostgresLog,
        server: &Server,
        incarnation: Incarnation,
    ) -> Result<(), DecisionLogError> {
        let waits = |own: &BTreeMap<Incarnation, Owner>| {
            own.get(&incarnation).is_some_and(|owner| owner.starts[server.place()] == Start::Waits)
        };
        if !waits(&self.own.lock()) {
            return Ok(());
        }
        // Connecting first, so that a server which cannot be reached gets the start later.
        log.membership().await?;
        let address = {
            let mut own = self.own.lock();
            if !waits(&own) {
                return Ok(());
            }
            let Some(owner) = own.get_mut(&incarnation) else { return Ok(()) };
            owner.starts[server.place()] = Start::Sent(Instant::now());
            owner.address.clone()
        };
        let started = log.start(incarnation, &address).await;
        let now = match &started {
            Ok(true) => Start::Votes,
            Ok(false) => Start::Waits,
            Err(error) if was_refused(error) => Start::Waits,
            Err(_lost) => return started.map(drop),
        };
        if let Some(owner) = self.own.lock().get_mut(&incarnation) {
            owner.starts[server.place()] = now;
        }
        if started? { Ok(()) } else { Err(founding::not_admitted()) }
    }

    /// The servers that are known to accept commits of `incarnation`.
    pub(super) fn voters(&self, incarnation: Incarnation) -> Vec<usize> {
        self.places(incarnation, |start| start == Start::Votes)
    }

    /// The servers that may have received its start.
    fn not_waiting(&self, incarnation: Incarnation) -> Vec<usize> {
        self.places(incarnation, |start| start != Start::Waits)
    }

    fn places(&self, incarnation: Incarnation, is: impl Fn(Start) -> bool) -> Vec<usize> {
        let own = self.own.lock();
        let starts = own.get(&incarnation).map_or(&[][..], |owner| &owner.starts);
        (0..starts.len()).filter(|place| is(starts[*place])).collect()
    }

    /// Notes who accepts commits of `incarnation`. Returns whether a server has lost its start, or never got it. `voters`
    /// are those of before `live` was asked for: a start may have arrived after the server had answered.
    pub(super) fn lost_a_vote(
        &self,
        incarnation: Incarnation,
        voters: &[usize],
        live: &[(usize, Live)],
    ) -> bool {
        let mut own = self.own.lock();
        let Some(owner) = own.get_mut(&incarnation) else { return false };
        let mut lost = false;
        for (place, live) in live {
            let start = &mut owner.starts[*place];
            match (live.contains(&incarnation), *start) {
                (true, _) => *start = Start::Votes,
                (false, Start::Votes) => lost |= voters.contains(place),
                (false, Start::Sent(at)) => lost |= at.elapsed() > START_ARRIVES_WITHIN.get(),
                (false, Start::Waits) => {}
            }
        }
        lost
    }

    pub(super) fn forget(&self, incarnation: Incarnation) {
        self.own.lock().remove(&incarnation);
    }
}
