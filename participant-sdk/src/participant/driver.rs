//! The task that owns the participant's core. It gives events to the core, and carries out the core's orders
//! in their sequence.
//!
//! The driver waits only for its inputs, so a slow coordinator or hook delays nothing else. Hooks run in
//! other tasks. Messages go into the session's outbox, and a session with a full outbox is ended. The core
//! makes all choices about votes and decisions. This file handles inputs, and `driver/orders.rs` the orders.

mod found;
mod orders;

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use pactum_core::id::{Branch, Cluster, Incarnation, ResourceName, TransactionId};
use pactum_core::outcome::{BranchOutcome, Decision};
use pactum_core::participant::{BranchKey, Event, Participant, SessionId};
use pactum_proto::headers::is_traceparent;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until};
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::WatchStream;
use tracing::{debug, info, warn};

use self::found::FoundBranches;
use super::enlister::EnlistError;
use super::enlists::Enlists;
use super::erased::DynResource;
use super::hooks::{Due, Runner};
use super::operators::Operators;
use super::recovery::inquiries::Inquiries;
use super::shutdown::{Leaving, Origin};
use super::state::{Input, ParticipantState};
use super::streams::absent::AbsentOwners;
use super::streams::batch::Outgoing;
use super::streams::owners::Owners;
use super::streams::peers::{Peer, Peers};
use super::streams::wire::{self, Clock, Incoming, Welcome};
use super::tasks::Tasks;
use crate::observe::{Observer, Step};

/// The most inputs to handle before the resulting orders are carried out.
const INPUTS_MAX: usize = 1024;

/// A resource, and the hooks that were ordered for it in this round.
struct ServedResource {
    runner: Arc<Runner>,
    round: Vec<Due>,
}

/// The driver's state.
pub(crate) struct CoreDriver {
    core: Participant,
    clock: Clock,
    /// When this round began. Everything in the round happens at this time.
    now: Instant,
    shared: Arc<ParticipantState>,
    /// The cluster's name, once it is known. It never changes.
    cluster: Option<Cluster>,
    resources: BTreeMap<ResourceName, ServedResource>,
    observer: Observer,
    peers: Peers,
    owners: Owners,
    absent: AbsentOwners,
    inquiries: Inquiries,
    found: FoundBranches,
    enlists: Enlists,
    operators: Operators,
    /// Enlisted branches for which no hook was ordered. They are ended when the participant stops.
    open: BTreeSet<BranchKey>,
    /// Trace ids of the Prepares in this round, for the spans of their hooks.
    traceparents: BTreeMap<BranchKey, String>,
    /// Results of hooks that cannot be run, to be given to the core.
    refused: Vec<Event>,
    /// Hooks that are running.
    running: usize,
    /// Whether a one-shot operation has ever come, so that more may be on their way.
    has_operations: bool,
    leaving: Option<Leaving>,
    /// Set while stopping. Notified when no hook is running.
    idle: Option<oneshot::Sender<()>>,
    stopping: bool,
}

impl CoreDriver {
    pub(crate) fn new(
        core: Participant,
        clock: Clock,
        shared: Arc<ParticipantState>,
        resources: &[Arc<dyn DynResource>],
        observer: Observer,
        tasks: Tasks,
        owner_grace: Duration,
    ) -> Self {
        let served = resources.iter().map(|resource| {
            let runner = Runner::new(Arc::clone(resource), &shared, tasks.clone());
            (runner.name().clone(), ServedResource { runner: Arc::new(runner), round: Vec::new() })
        });
        let resources_served = served.collect();
        Self {
            core,
            clock,
            now: Instant::now(),
            inquiries: Inquiries::new(Arc::clone(&shared)),
            operators: Operators::new(Arc::clone(&shared), tasks, resources),
            cluster: None,
            resources: resources_served,
            shared,
            observer,
            peers: Peers::default(),
            owners: Owners::new(owner_grace),
            absent: AbsentOwners::default(),
            enlists: Enlists::default(),
            open: BTreeSet::new(),
            traceparents: BTreeMap::new(),
            refused: Vec::new(),
            running: 0,
            found: FoundBranches::default(),
            has_operations: false,
            leaving: None,
            idle: None,
            stopping: false,
        }
    }

    /// Runs until the participant has stopped.
    pub(crate) async fn run(mut self, mut inputs: mpsc::Receiver<Input>) {
        let stop = self.shared.stop.clone();
        let mut stopped = pin!(stop.cancelled());
        let mut draining = WatchStream::from_changes(self.shared.draining.subscribe());
        let mut alarm = pin!(sleep_until(Instant::now()));
        let mut taken = Vec::new();
        loop {
            let due = self.next_due();
            // Deadlines change with every branch, and resetting the timer each time costs more than waking up
            // too early once.
            if let Some(due) = due
                && (due < alarm.deadline() || alarm.is_elapsed())
            {
                alarm.as_mut().reset(due);
            }
            let mut changed = false;
            tokio::select! {
                () = &mut stopped => break,
                _ = inputs.recv_many(&mut taken, INPUTS_MAX) => {}
                () = &mut alarm, if due.is_some() => {}
                Some(_) = draining.next() => changed = true,
            }
            self.now = Instant::now();
            for input in taken.drain(..) {
                self.take_in(input);
            }
            if changed {
                self.tell_draining(self.shared.is_draining());
            }
            self.alarm();
            self.carry_out();
            // Trace ids are left over if a Prepare ran no hook.
            self.traceparents.clear();
            self.found.fresh.clear();
            if let Some(leaving) = &self.leaving {
                leaving.report(self.may_leave());
            }
            if self.running == 0
                && let Some(idle) = self.idle.take()
            {
                // The caller of the shutdown may have gone.
                idle.send(()).ok();
            }
        }
        self.enlists.stop();
    }

    fn next_due(&self) -> Option<Instant> {
        let core = self.core.poll_timeout().map(|at| self.clock.instant(at));
        [
            core,
            self.enlists.next_due(),
            self.owners.next_due(),
            self.absent.next_due(),
            self.operations_until(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Until when a participant that leaves must expect one-shot operations.
    fn operations_until(&self) -> Option<Instant> {
        self.leaving.as_ref().map(Leaving::heard_at).filter(|at| self.has_operations && self.now < *at)
    }

    /// Whether the branches of this process have ended, or no coordinator is left that could end them.
    fn may_leave(&self) -> bool {
        let is_alone = self.peers.sessions().is_empty() && self.owners.next_due().is_none();
        is_alone || !self.core.has_work_of(self.shared.instance) && self.operations_until().is_none()
    }

    /// Whether a shutdown keeps this work from adding a branch.
    fn is_too_late(&self, id: TransactionId, origin: Origin) -> bool {
        self.stopping
            || self.leaving.as_ref().is_some_and(|it| !it.admits(origin) && !self.core.takes_part_in(id))
    }

    /// Handles what is due.
    fn alarm(&mut self) {
        let now = self.now;
        for due in self.enlists.take_due(now) {
            match due {
                Ok(key) => self.send_enlist(key),
                Err(key) => self.tell(Event::EnlistRefused { key }),
            }
        }
        while let Some(owner) = self.absent.take_due(now) {
            self.fail_enlists(owner);
        }
        if self.owners.take_due(now) {
            // The scan finds prepared branches, and the core asks about all of them.
            debug!(
                "an owner has been disconnected for too long: asking for the decisions of prepared branches"
            );
            self.shared.attached.send_modify(|times| *times += 1);
        }
        if self.core.poll_timeout().is_some_and(|at| at <= self.clock.at(now)) {
            self.core.handle_timeout(self.clock.at(now));
        }
    }

    fn take_in(&mut self, input: Input) {
        match input {
            Input::Attached { session, place, welcome, outbox } => {
                let Welcome { incarnation, .. } = welcome;
                self.peers.insert(session, Peer { place, incarnation, outbox });
                if self.shared.is_draining() || self.leaving.is_some() {
                    self.send(session, wire::operators::draining(true));
                }
                self.welcomed(place, &welcome);
            }
            // Ignore messages of a session that has ended.
            Input::Came { session, messages } => {
                for message in messages {
                    if self.peers.contains(session) {
                        self.message(session, message);
                    }
                }
            }
            Input::Detached { session } => self.detached(session),
            Input::HooksEnded(events) => {
                for event in events {
                    self.hook_ended(event);
                }
            }
            Input::Found(events) => {
                for event in events {
                    self.found(event);
                }
            }
            Input::Listed { resource, keys } => self.listed(&resource, &keys),
            Input::OwnerGone(gone) => self.owner_gone(gone),
            Input::Lost { id, branch, outcome } => {
                if let Some(to) =
                    self.peers.owner(id.incarnation).or_else(|| self.peers.other_than(id.incarnation))
                {
                    self.send(to, Outgoing::finished(id, branch, BranchOutcome::Heuristic(outcome)));
                }
            }
            Input::LockWaits { resource, waits } => {
                let message = wire::lock_waits(&resource, waits);
                for session in self.peers.sessions() {
                    self.send(session, message.clone());
                }
            }
            Input::Answered { to, message } => self.send(to, message),
            Input::Enlist { id, resource, branch, deadline, origin, reply } => {
                let key = BranchKey { id, branch };
                let Some(marker) = self.shared.has_marker(&resource) else {
                    reply.send(Err(EnlistError::UnknownResource { resource })).ok();
                    return;
                };
                if self.is_too_late(id, origin) {
                    reply.send(Err(EnlistError::Stopping)).ok();
                    return;
                }
                if self.shared.is_draining() {
                    reply.send(Err(EnlistError::Draining)).ok();
                    return;
                }
                let branch = Branch { id: branch, resource, instance: self.shared.instance, marker };
                if self.enlists.add(key, branch.clone(), deadline, reply) {
                    self.open.insert(key);
                    self.tell(Event::Enlisted { branch, id, deadline: self.clock.at(deadline) });
                    self.send_enlist(key);
                }
            }
            Input::Declare { id, branch, deadline, origin } => {
                let is_too_late = self.is_too_late(id, origin);
                let key = BranchKey { id, branch: branch.id };
                self.tell(Event::Enlisted { branch, id, deadline: self.clock.at(deadline) });
                if is_too_late {
                    self.tell(Event::EnlistRefused { key });
                } else {
                    self.open.insert(key);
                }
            }
            Input::Leave(leaving) => {
                self.leaving = Some(leaving);
                self.tell_draining(true);
            }
            Input::Stop { idle } => {
                self.stopping = true;
                self.idle = Some(idle);
                self.enlists.stop();
                for key in std::mem::take(&mut self.open) {
                    self.tell(Event::EnlistRefused { key });
                }
            }
        }
    }

    fn message(&mut self, session: SessionId, message: Incoming) {
        match message {
            Incoming::Welcome(welcome) => {
                if let Some(place) = self.peers.renamed(session, welcome.incarnation) {
                    self.welcomed(place, &welcome);
                }
            }
            Incoming::EnlistAnswer { call_id, refusal } => {
                if let Some(key) = self.enlists.answered(session, call_id, refusal, self.now) {
                    self.tell(Event::EnlistRefused { key });
                }
            }
            Incoming::Prepare { key, event, traceparent } => {
                if is_traceparent(&traceparent) {
                    self.traceparents.insert(key, traceparent);
                }
                self.message(session, Incoming::Fact(event));
            }
            Incoming::Fact(event) => {
                if let Event::CommitReceived { id, .. } = &event {
                    self.shared.note_committed(*id);
                } else if let Event::AbortReceived { id, branch, .. } = &event {
                    self.shared.reported.aborted(&branch.resource, id.gid);
                }
                if self.observer.looks() {
                    self.see_fact(&event);
                }
                self.tell(event);
            }
            Incoming::Examine(examine) => {
                let open = &self.open;
                if let Some(answer) = self.operators.examine(session, examine, |key| open.contains(key)) {
                    self.send(session, answer);
                }
            }
            Incoming::Overrule(overrule) => {
                if let Some(answer) = self.operators.overrule(session, overrule) {
                    self.send(session, answer);
                }
            }
            Incoming::Refused(wire::RefusedMessage { kind, id, branch, why }) => {
                let resource = branch.as_ref().map(|branch| branch.resource.as_str());
                let gid = id.map(|id| tracing::field::display(id.gid));
                let branch = branch.as_ref().map(|branch| tracing::field::display(branch.id));
                warn!(kind, resource, gid, branch, %why, "the coordinator refused a message");
            }
            Incoming::SetDraining(draining) => {
                // A change is reported on every stream, including the one that asked for it.
                let before = self.shared.is_draining();
                self.shared.set_draining(draining);
                if before == draining {
                    self.send(session, wire::operators::draining(draining || self.leaving.is_some()));
                }
            }
        }
    }

    fn hook_ended(&mut self, event: Event) {
        self.running -= 1;
        self.tell(event);
    }

    /// Reports on every stream whether new branches are taken.
    fn tell_draining(&mut self, draining: bool) {
        let draining = draining || self.leaving.is_some();
        info!(draining, "draining was switched on or off");
        for session in self.peers.sessions() {
            self.send(session, wire::operators::draining(draining));
        }
    }

    fn see_fact(&self, event: &Event) {
        let step = match event {
            Event::PrepareReceived { id, branch, .. } => {
                Step::PrepareReceived { gid: id.gid, branch: branch.id }
            }
            Event::CommitReceived { id, branch, .. } => {
                Step::DecisionReceived { gid: id.gid, branch: branch.id, decision: Decision::Commit }
            }
            Event::AbortReceived { id, branch, .. } => {
                Step::DecisionReceived { gid: id.gid, branch: branch.id, decision: Decision::Abort }
            }
            Event::Enlisted { .. }
            | Event::EnlistRefused { .. }
            | Event::SettleReceived { .. }
            | Event::InquiryAnswered { .. }
            | Event::FoundPrepared { .. }
            | Event::PrepareFinished { .. }
            | Event::RegisterRead { .. }
            | Event::BranchEnded { .. }
            | Event::HookFailed { .. } => return,
        };
        self.observer.see(&step);
    }

    /// Gives an event to the core. Its orders are carried out at the end of the round.
    fn tell(&mut self, event: Event) {
        // An illegal event changes nothing. It is caused by messages that overtake each other, or by a peer
        // that breaks the protocol. Neither may stop the participant.
        if let Err(illegal) = self.core.handle_event(event, self.clock.at(self.now)) {
            debug!(%illegal, "ignored an event that does not fit the state");
        }
    }

    /// Handles a Welcome. The coordinator at this address may have a new incarnation, and then the old one
    /// has ended. Incarnations that are no longer named have ended as well. Their undecided transactions will
    /// not commit, so nothing waits for them.
    fn welcomed(&mut self, place: usize, welcome: &Welcome) {
        let mut gone = Vec::new();
        if let Some(incarnation) = welcome.incarnation {
            self.owners.attached(incarnation);
            self.absent.attached(incarnation);
            gone.extend(self.peers.served(place, incarnation));
        }
        // Consider what all coordinators name, since one may be behind another by a heartbeat.
        let told = self.shared.told.borrow().clone();
        gone.extend(self.owners.named(told.values().flatten().map(|member| member.incarnation)));
        for gone in gone {
            if !self.peers.lead_to(gone) {
                self.owner_gone(gone);
            }
        }
        let waiting = welcome.incarnation.map(|incarnation| self.enlists.waiting_for(incarnation));
        for key in waiting.into_iter().flatten() {
            self.send_enlist(key);
        }
    }

    /// Ends the open branches of an incarnation that has ended, so that they release their locks.
    fn owner_gone(&mut self, gone: Incarnation) {
        self.fail_enlists(gone);
        let of_it = self.open.extract_if(.., |key| key.id.incarnation == gone);
        for key in of_it.collect::<Vec<_>>() {
            self.tell(Event::EnlistRefused { key });
        }
    }

    fn fail_enlists(&mut self, owner: Incarnation) {
        for key in self.enlists.owner_gone(owner) {
            self.tell(Event::EnlistRefused { key });
        }
    }

    fn detached(&mut self, session: SessionId) {
        let Some(peer) = self.peers.remove(session) else { return };
        self.enlists.session_ended(session);
        let Some(incarnation) = peer.incarnation else { return };
        if self.peers.lead_to(incarnation) {
            // Two addresses led to the owner, and the stream that ended still owed these answers. Send the
            // requests again on the other stream.
            for key in self.enlists.waiting_for(incarnation) {
                self.send_enlist(key);
            }
        } else {
            self.owners.detached(incarnation, self.now);
            self.absent.detached(incarnation, self.now + self.shared.availabilities.patience.get());
        }
    }

    fn send_enlist(&mut self, key: BranchKey) {
        let owner = key.id.incarnation;
        let Some(session) = self.peers.owner(owner) else {
            self.shared.owner_wanted.notify_waiters();
            if self.absent.is_down(owner) {
                self.fail_enlists(owner);
            }
            return;
        };
        if let Some(message) = self.enlists.call(key, session, self.now) {
            self.send(session, message);
        }
    }
}
