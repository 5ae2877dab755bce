//! One attached participant: what it registered, and its send queue. `service/attach.rs` reads its messages.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Instant, SystemTime};

use pactum_core::id::{InstanceId, ResourceName};
use pactum_proto::features;
use pactum_proto::settings::{DATABASE_HOST, PROCESS};
use pactum_proto::v1::{self, Feature};
use pactum_timers::coordinator::FAILURES_SPAN;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::access::caller::Caller;
use crate::error::ServiceError;
use crate::metrics::{Metrics, Reject};
use crate::send_queue::{BATCH_MESSAGES_MAX, NotTaken, SendQueue};
use crate::status::kind::{host_of, plain_name};
use crate::status::note::Attached;
use crate::wire::{self, Hello, Refused, Registration, ToParticipant};

/// One attached participant.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) instance: InstanceId,
    pub(crate) resources: BTreeMap<ResourceName, Registration>,
    pub(crate) version: String,
    pub(crate) peer: String,
    /// Who opened the stream; `None` without identities.
    pub(crate) caller: Option<Caller>,
    pub(crate) attached_at: Instant,
    /// The same by the calendar.
    attached_since: SystemTime,
    pub(crate) send_queue: SendQueue<ToParticipant>,
    features: Vec<i32>,
    /// The number of its refused messages.
    refused: AtomicU64,
    /// Whether it reported that it takes no new branches.
    draining: AtomicBool,
    /// When it last began to drain.
    drained_at: Mutex<Instant>,
    /// Whether the log was checked for the commits that it knows of. Its inquiries wait for that.
    pub(crate) is_heard: AtomicBool,
    pub(crate) metrics: Metrics,
    /// Cancelled to end the session.
    pub(crate) ended: CancellationToken,
    /// Cancelled when the session has ended, is no longer listed, and handles no more messages.
    pub(crate) gone: CancellationToken,
}

impl Session {
    pub(crate) fn new(
        hello: &Hello,
        peer: String,
        caller: Option<Caller>,
        send_queue: SendQueue<ToParticipant>,
        metrics: Metrics,
    ) -> Self {
        Self {
            instance: hello.instance,
            resources: hello.resources.clone(),
            version: hello.version.clone(),
            peer,
            caller,
            attached_at: Instant::now(),
            attached_since: SystemTime::now(),
            send_queue,
            features: hello.features.clone(),
            refused: AtomicU64::new(0),
            draining: AtomicBool::new(false),
            drained_at: Mutex::new(Instant::now()),
            is_heard: AtomicBool::new(false),
            metrics,
            ended: CancellationToken::new(),
            gone: CancellationToken::new(),
        }
    }

    /// Its process, for operators.
    pub(crate) fn node(&self) -> v1::Node {
        let process = self.resources.values().find_map(|registration| registration.settings.get(PROCESS));
        let name = plain_name(process.unwrap_or(&self.peer));
        v1::Node {
            host: host_of(&name),
            name,
            role: "participant".to_owned(),
            version: self.version.replace(char::is_control, " "),
            since: Some(self.attached_since.into()),
            ..v1::Node::default()
        }
    }

    /// Its resources, for operators.
    pub(crate) fn attached(&self) -> impl Iterator<Item = Attached> {
        self.resources.iter().map(|(resource, registration)| Attached {
            instance: self.instance.as_uuid().as_bytes().to_vec(),
            resource: resource.to_string(),
            database_host: registration.settings.get(DATABASE_HOST).map_or_default(|host| plain_name(host)),
            node: self.node(),
            // A process that stops drains too, but not for so long.
            is_drained: self.is_draining() && self.drained_at.lock().elapsed() >= 3 * FAILURES_SPAN.get(),
        })
    }

    /// Notes whether it takes no new branches. Returns whether that is news.
    pub(crate) fn set_draining(&self, draining: bool) -> bool {
        if draining && !self.is_draining() {
            *self.drained_at.lock() = Instant::now();
        }
        self.draining.swap(draining, Ordering::Relaxed) != draining
    }

    /// Puts a message into the send queue. Returns whether it was taken. If not, the participant will certainly not get it.
    pub(crate) fn send(&self, message: ToParticipant) -> bool {
        self.send_queue.push(message).inspect_err(|why| self.not_taken(*why)).is_ok()
    }

    /// Ends the session. A send queue that was closed already is no cut: its participant has left, as at each deploy.
    fn not_taken(&self, why: NotTaken) {
        if why == NotTaken::Full {
            self.metrics.outbox_rejected(Reject::Cut);
        }
        self.ended.cancel();
    }

    /// Repeats a message. Returns whether it was taken, now or before. If more than a batch waits, the first copy is
    /// probably still in the send queue, and nothing is added: streams lose nothing, and a slow participant would get
    /// everything twice.
    pub(crate) fn repeat(&self, message: ToParticipant) -> bool {
        self.send_below(message, BATCH_MESSAGES_MAX) != Sent::No
    }

    /// Puts a message into the send queue, unless this many are waiting.
    pub(crate) fn send_below(&self, message: ToParticipant, messages: usize) -> Sent {
        match self.send_queue.push_below(message, messages) {
            Ok(()) => Sent::Yes,
            Err(NotTaken::Later) => Sent::Later,
            Err(why @ (NotTaken::Full | NotTaken::Closed)) => {
                self.not_taken(why);
                Sent::No
            }
        }
    }

    /// Logs a refused message, and tells the participant if it supports that. After many refusals, only some are
    /// logged, so that a faulty participant does not fill the log.
    pub(crate) fn refuse(&self, refused: &Refused) {
        let Refused { kind, id, branch, enlist, error } = refused;
        let before = self.refused.fetch_add(1, Ordering::Relaxed);
        if before < REFUSED_LOGGED || before.is_multiple_of(REFUSED_LOGGED) {
            let resource = branch.as_ref().map(|branch| branch.resource.as_str());
            let (gid, branch) = (id.map(|id| id.gid), branch.as_ref().map(|branch| branch.id));
            tracing::warn!(
                instance = %self.instance, peer = self.peer, version = self.version,
                resource, gid = gid.map(tracing::field::display), branch = branch.map(tracing::field::display),
                kind, %error, refused = before + 1, "a message of a participant was refused"
            );
        }
        // Neither message may close the stream, so both are left out if much is waiting.
        if let Some(call_id) = enlist {
            self.send(wire::enlist_answer(*call_id, Err(error.clone())));
        } else if features::names(&self.features, Feature::Refused) {
            self.send_below(wire::refused(refused), BATCH_MESSAGES_MAX);
        }
    }

    /// The identity of its database for the resource; empty if it sent none.
    pub(crate) fn identity(&self, resource: &ResourceName) -> &str {
        self.resources.get(resource).map_or("", |registration| registration.identity.as_str())
    }

    /// Whether the resource needs the branches of a transaction committed oldest first.
    pub(crate) fn commits_oldest_first(&self, resource: &ResourceName) -> bool {
        self.resources.get(resource).is_some_and(Registration::commits_oldest_first)
    }

    /// Whether it may work on that database for the resource. This is so if it sent no identity.
    pub(crate) fn works_on(&self, resource: &ResourceName, identity: &str) -> bool {
        let own = self.identity(resource);
        own.is_empty() || identity.is_empty() || own == identity
    }

    /// Whether its database for the resource has permanently replaced that one.
    pub(crate) fn replaces(&self, resource: &ResourceName, identity: &str) -> bool {
        let registration = self.resources.get(resource);
        registration.is_some_and(|own| own.replaces.iter().any(|replaced| identity.starts_with(replaced)))
    }

    /// Whether it reported that it takes no new branches.
    pub(crate) fn is_draining(&self) -> bool {
        self.draining.load(Ordering::Relaxed)
    }

    /// Ends the stream with this error.
    pub(crate) fn end(&self, error: ServiceError) {
        self.send_queue.close(Some(error));
        self.ended.cancel();
    }
}

#[cfg(any(test, feature = "bench"))]
impl Session {
    /// A session without a stream. The caller reads its send queue.
    pub(crate) fn scripted(
        instance: InstanceId,
        resources: &[&ResourceName],
        send_queue: SendQueue<ToParticipant>,
    ) -> std::sync::Arc<Self> {
        let registered = |name: &&ResourceName| ((*name).clone(), Registration::default());
        let hello = Hello {
            committed: Vec::new(),
            cluster: String::new(),
            instance,
            resources: resources.iter().map(registered).collect(),
            version: String::new(),
            features: Vec::new(),
        };
        let session = Self::new(&hello, String::new(), None, send_queue, Metrics::default());
        session.is_heard.store(true, Ordering::Relaxed);
        std::sync::Arc::new(session)
    }

    /// Stores its report whether it takes new branches.
    #[cfg(test)]
    pub(crate) fn says_draining(&self, draining: bool) {
        self.draining.store(draining, Ordering::Relaxed);
    }
}

/// The first this many refused messages of a stream are logged, and after that, one in this many.
const REFUSED_LOGGED: u64 = 100;

/// The result of sending a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sent {
    /// It will be sent, unless the stream ends.
    Yes,
    /// Not taken, because too much is waiting.
    Later,
    /// The stream has ended.
    No,
}
