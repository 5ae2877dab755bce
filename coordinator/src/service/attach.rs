//! Serves the stream of an attached participant.
//!
//! Batches are handled in order. Each is passed on completely before the next is read, which slows down a participant
//! that sends faster than the shards can work. A participant may speak only for the resources that it registered, and
//! only as its own instance. Which resources it may register depends on its identity. A refused message does not affect
//! the stream or other messages.

mod rights;

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::join_all;
use pactum_core::coordinator::{Answer as CoreAnswer, Event, InquiryAnswer};
use pactum_core::deadlock::{Deadlock, LockWait};
use pactum_core::id::{Gid, ResourceName};
use pactum_core::vote::{AbortKind, AbortReason};
use pactum_proto::values::ParticipantMessage;
use tokio::sync::watch;
use tokio_stream::wrappers::WatchStream;

use crate::access::caller::{self, Caller};
use crate::decision_log::DecisionLog;
use crate::error::ServiceError;
use crate::examiner::Examiner;
use crate::lifecycle::{Lifecycle, Standing};
use crate::metrics::{Metrics, Shed};
use crate::registry::session::Session;
use crate::registry::{Absence, Registry, known_commits};
use crate::send_queue::SendQueue;
use crate::shard::reply::ReplyTo;
use crate::shard::{Input, Request, Shards};
use crate::stalls::Stalls;
use crate::tasks::Tasks;
use crate::wire::{self, Answer, FromParticipant, Hello, Inbound, Refused, ToParticipant};
use rights::{may_say, speaks_as_itself};

/// What all sessions' tasks use.
#[derive(Clone, Debug)]
pub(crate) struct SessionContext {
    pub(crate) log: Arc<dyn DecisionLog>,
    pub(crate) shards: Arc<Shards>,
    pub(crate) registry: Arc<Registry>,
    pub(crate) lifecycle: Arc<Lifecycle>,
    pub(crate) examiner: Examiner,
    pub(crate) stalls: Stalls,
    pub(crate) tasks: Tasks,
    pub(crate) metrics: Metrics,
    /// How long to wait for the Hello.
    pub(crate) hello_timeout: Duration,
    /// See [`Config::participant_grace`](crate::Config::participant_grace).
    pub(crate) grace: Duration,
}

impl SessionContext {
    /// Serves one stream from its Hello to its end.
    pub(crate) async fn serve(
        self,
        mut inbound: Inbound<ParticipantMessage>,
        send_queue: SendQueue<ToParticipant>,
        peer: String,
        caller: Option<Caller>,
    ) {
        let (hello, rest) = match self.hello(&mut inbound, caller.as_ref()).await {
            Ok(hello) => hello,
            Err(error) => {
                tracing::warn!(peer, %error, "a participant was refused");
                send_queue.close(Some(error));
                return;
            }
        };
        let session = Arc::new(Session::new(&hello, peer, caller, send_queue, self.metrics.clone()));
        // Dropped even if this task is cancelled or panics, so that the participant is not waited for for ever.
        let _detached = Detach { context: self.clone(), session: Arc::clone(&session) };
        let mut standing = self.lifecycle.subscribe();
        let told = standing.borrow_and_update().clone();
        session.send(wire::welcome_participant(&told));
        if let Err(error) = self.registry.attach(&session).await {
            if error == ServiceError::TooManyParticipants {
                self.metrics.shed(Shed::Participants);
            }
            let resources: Vec<&str> = session.resources.keys().map(ResourceName::as_str).collect();
            tracing::warn!(peer = session.peer, ?resources, %error, "a participant was refused");
            session.end(error);
            return;
        }
        let resources: Vec<&str> = session.resources.keys().map(ResourceName::as_str).collect();
        tracing::info!(instance = %session.instance, peer = session.peer, ?resources, "participant attached");
        for resource in session.resources.keys() {
            self.lifecycle.outages.attached(resource);
            let (resource, instance) = (resource.clone(), session.instance);
            self.shards.tell_all(&Event::InstanceAttached { resource, instance });
        }
        let by = format!("participant {} ({})", resources.join(", "), session.instance);
        let is_ours = hello.cluster == self.log.cluster().as_str();
        let committed = if is_ours { hello.committed } else { Vec::new() };
        let hearing = async {
            known_commits::hear(&*self.log, &committed, &by).await;
            session.is_heard.store(true, Ordering::Relaxed);
        };
        let error = tokio::select! {
            error = self.converse(&session, &mut inbound, rest, standing, told, hearing) => error,
            error = caller::ended(session.caller.as_ref()) => Err(error),
        };
        match &error {
            Ok(()) => tracing::info!(instance = %session.instance, ?resources, "participant left"),
            Err(error) => {
                tracing::warn!(instance = %session.instance, ?resources, %error, "participant's stream ended");
            }
        }
        session.send_queue.close(error.err());
    }

    /// Reads the first request, which must begin with a Hello, and checks that the caller may register its resources.
    async fn hello(
        &self,
        inbound: &mut Inbound<ParticipantMessage>,
        caller: Option<&Caller>,
    ) -> Result<(Hello, Vec<wire::Read>), ServiceError> {
        let first = tokio::time::timeout(self.hello_timeout, inbound.next())
            .await
            .map_err(|_elapsed| ServiceError::malformed("messages", "no hello in time"))?
            .transpose()
            .map_err(|status| ServiceError::from_stream(&status))?
            .ok_or_else(|| ServiceError::malformed("messages", "the stream ended before a hello"))?;
        let (hello, rest) = wire::opening(first)?;
        caller.map_or(Ok(()), |caller| caller.speaks_for(hello.resources.keys()))?;
        Ok((hello, rest))
    }

    /// Handles batches until one side ends the stream, and runs `hearing` at the same time.
    async fn converse(
        &self,
        session: &Arc<Session>,
        inbound: &mut Inbound<ParticipantMessage>,
        rest: Vec<wire::Read>,
        standing: watch::Receiver<Standing>,
        mut told: Standing,
        hearing: impl Future<Output = ()>,
    ) -> Result<(), ServiceError> {
        let (mut hearing, mut ended) = (pin!(hearing), pin!(session.ended.cancelled()));
        let mut changes = WatchStream::from_changes(standing);
        self.hand_on(session, rest).await;
        loop {
            tokio::select! {
                biased;
                () = &mut ended => return Ok(()),
                () = &mut hearing, if !session.is_heard.load(Ordering::Relaxed) => {}
                Some(standing) = changes.next() => {
                    if standing.of_participants() != told.of_participants() {
                        session.send(wire::welcome_participant(&standing));
                    }
                    told = standing;
                }
                batch = inbound.next() => match batch {
                    Some(Ok(batch)) => self.hand_on(session, wire::participant_messages(batch)?).await,
                    Some(Err(status)) => return Err(ServiceError::from_stream(&status)),
                    None => return Ok(()),
                },
            }
        }
    }

    /// Passes on the messages of one frame. Each can be refused without affecting the others.
    async fn hand_on(&self, session: &Arc<Session>, messages: Vec<wire::Read>) {
        let mut inputs = Vec::with_capacity(messages.len());
        let owner = |message: &wire::Read| {
            if let Ok(FromParticipant::Inquiry { id, .. }) = message { Some(id.incarnation) } else { None }
        };
        let owners: BTreeSet<_> = messages.iter().filter_map(owner).collect();
        if !owners.is_empty() {
            join_all(owners.into_iter().map(|owner| self.lifecycle.look_for(owner))).await;
        }
        for message in messages {
            match message.and_then(|message| self.handed_on(session, message)) {
                Ok(HandedOn::Input(gid, input)) => inputs.push((gid, input)),
                Ok(HandedOn::Notice(notice)) => self.noticed(session, notice),
                Ok(HandedOn::Nowhere) => {}
                Err(refused) => inputs.extend(refuse(session, &refused)),
            }
        }
        // Stop waiting for room if the stream is ended meanwhile.
        tokio::select! {
            biased;
            () = self.shards.send_all(inputs) => {}
            () = session.ended.cancelled() => {}
        }
    }

    /// Handles messages that concern no single transaction.
    fn noticed(&self, session: &Arc<Session>, notice: Notice) {
        match notice {
            Notice::Answer { call_id, answer } => {
                if !self.examiner.answered(session, call_id, answer) {
                    tracing::debug!(instance = %session.instance, call_id, "an answer without a question");
                }
            }
            Notice::Draining(draining) => {
                if session.set_draining(draining) {
                    tracing::info!(instance = %session.instance, draining, "participant drains or resumes");
                    if !draining {
                        let is_its = |name: &str| session.resources.keys().any(|it| it.as_str() == name);
                        self.metrics.failures().forget(|series| is_its(series.resource()));
                    }
                }
            }
            Notice::LockWaits(resource, waits) => {
                if self.stalls.has_outages() {
                    self.tasks.spawn(self.stalls.clone().abort_waiters(resource.clone(), waits.clone()));
                }
                for deadlock in self.registry.lock_waits.report(session.instance, &resource, waits) {
                    let Deadlock { gid, branch, reason } = deadlock;
                    tracing::debug!(%gid, %reason, "found a deadlock");
                    self.shards.tell(gid, Event::DeadlockFound { gid, branch, reason });
                }
            }
        }
    }

    fn handed_on(&self, session: &Session, message: FromParticipant) -> Result<HandedOn, Box<Refused>> {
        may_say(session, &message).map_err(|error| Refused::of(&message, error))?;
        let (gid, input) = match message {
            FromParticipant::Fact(gid, event) => (gid, Input::Event(event, session.instance)),
            FromParticipant::Enlist { call_id, id, branch, time_left } => {
                let request = self.shards.draw_request();
                let to = ReplyTo::Enlist { call_id, send_queue: session.send_queue.clone() };
                let event = Event::EnlistRequested { id, branch, time_left, request };
                let by = session.caller.as_ref().map(Caller::mark);
                (id.gid, Input::Request(Request { gid: id.gid, starts: true, by, event, name: request, to }))
            }
            FromParticipant::Inquiry { id, branch, evidence } => {
                let is_only_found = branch.instance != session.instance;
                let to = ReplyTo::Inquiry {
                    id,
                    branch: branch.id,
                    is_only_found,
                    send_queue: session.send_queue.clone(),
                };
                if !session.is_heard.load(Ordering::Relaxed) {
                    // The log may have lost a commit, and would then answer abort. So the participant must ask again.
                    to.send(Ok(CoreAnswer::Inquiry(InquiryAnswer::Wait { owner: id.incarnation })));
                    return Ok(HandedOn::Nowhere);
                }
                let request = self.shards.draw_request();
                let event = Event::InquiryReceived { id, branch, evidence, request };
                let by = None;
                (id.gid, Input::Request(Request { gid: id.gid, starts: false, by, event, name: request, to }))
            }
            FromParticipant::Answer { call_id, answer } => {
                return Ok(HandedOn::Notice(Notice::Answer { call_id, answer }));
            }
            FromParticipant::Draining(draining) => {
                return Ok(HandedOn::Notice(Notice::Draining(draining)));
            }
            FromParticipant::LockWaits { resource, waits } => {
                return Ok(HandedOn::Notice(Notice::LockWaits(resource, waits)));
            }
        };
        Ok(HandedOn::Input(gid, input))
    }
}

/// Refuses one message. After a refused vote, its transaction is aborted at once with that reason, instead of at its
/// deadline.
fn refuse(session: &Session, refused: &Refused) -> Option<(Gid, Input)> {
    session.refuse(refused);
    let Refused { kind: "vote", id: Some(id), branch: Some(branch), error, .. } = refused else {
        return None;
    };
    speaks_as_itself(session, branch).ok()?;
    let why = format!("{}: its vote was refused: {error}", branch.resource);
    let reason = AbortReason::new(AbortKind::VotedNo, &why);
    let event = Event::VoteRefused { id: *id, branch: branch.clone(), reason };
    Some((id.gid, Input::Event(event, session.instance)))
}

/// Where a participant's message goes.
enum HandedOn {
    /// To the shard of this gid.
    Input(Gid, Input),
    /// To the session itself.
    Notice(Notice),
    /// Nowhere: it has been answered.
    Nowhere,
}

/// A message for the session itself.
enum Notice {
    /// The answer to an operator's question or order.
    Answer { call_id: u64, answer: Answer },
    /// Whether the participant accepts new branches.
    Draining(bool),
    /// The branches that wait for a lock at a resource.
    LockWaits(ResourceName, Vec<LockWait>),
}

/// Removes the session from the list when its task ends, for whatever reason.
struct Detach {
    context: SessionContext,
    session: Arc<Session>,
}

impl Drop for Detach {
    fn drop(&mut self) {
        self.session.send_queue.close(None);
        let SessionContext { shards, registry, lifecycle, tasks, grace, .. } = &self.context;
        // Without a runtime the whole process is ending, and nothing needs to be told.
        if let Some(absence) = registry.detach(&self.session)
            && tokio::runtime::Handle::try_current().is_ok()
        {
            for resource in self.session.resources.keys() {
                lifecycle.outages.may_be_absent(resource);
            }
            // A coordinator that stops ends the streams itself.
            if !lifecycle.is_draining() {
                let remaining = |resource: &_| registry.sessions().of_resource(resource).count();
                registry.departures.ended(&self.session, remaining);
            }
            let lost = Lost {
                shards: Arc::clone(shards),
                registry: Arc::clone(registry),
                session: Arc::clone(&self.session),
                grace: *grace,
            };
            tasks.spawn(lost.unless_back(absence));
        }
    }
}

/// An instance whose stream has ended.
struct Lost {
    shards: Arc<Shards>,
    registry: Arc<Registry>,
    session: Arc<Session>,
    grace: Duration,
}

impl Lost {
    /// Reports the instance as lost to the shards, unless it reconnects within the grace. They then stop waiting for
    /// its votes.
    async fn unless_back(self, absence: Absence) {
        tokio::time::sleep(self.grace).await;
        let instance = self.session.instance;
        if self.registry.is_back(instance, absence) {
            return;
        }
        tracing::info!(%instance, "a participant has disconnected and not come back");
        for resource in self.session.resources.keys() {
            self.shards.tell_all(&Event::InstanceLost { resource: resource.clone(), instance });
        }
    }
}
