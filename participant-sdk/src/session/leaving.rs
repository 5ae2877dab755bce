//! The first step of a shutdown: work that has begun comes to its end, and new work is refused.

use pactum_timers::sdk::LEAVING_HEARD;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::context::Context;

/// The transaction or call that wants a new branch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Origin {
    since: Instant,
    is_own: bool,
}

impl Origin {
    pub(super) fn of(context: &Context) -> Self {
        Self { since: context.since().into(), is_own: context.is_own() }
    }
}

/// Who refuses the transactions that this process begins during a shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Gate {
    /// The application, which still lets a closure run again after a conflict.
    Application,
    Participant,
}

/// A participant that is leaving.
#[derive(Debug)]
pub(crate) struct Leaving {
    since: Instant,
    gate: Gate,
    is_done: watch::Sender<bool>,
}

impl Leaving {
    /// Begins now. The receiver tells whether nothing is left to wait for.
    pub(crate) fn new(gate: Gate) -> (Self, watch::Receiver<bool>) {
        let (is_done, receiver) = watch::channel(false);
        (Self { since: Instant::now(), gate, is_done }, receiver)
    }

    /// Whether this work was in progress already, and so may still add branches.
    pub(super) fn admits(&self, origin: Origin) -> bool {
        origin.since <= self.since || origin.is_own && self.gate == Gate::Application
    }

    /// From this time on, the coordinators send one-shot operations to other instances.
    pub(super) fn heard_at(&self) -> Instant {
        self.since + LEAVING_HEARD.get()
    }

    pub(super) fn report(&self, is_done: bool) {
        self.is_done.send_replace(is_done);
    }
}

/// Waits until all participants are done at the same time, since a call at one of them may go on to another.
pub(crate) async fn all_done(mut participants: Vec<watch::Receiver<bool>>) {
    let is_working = |it: &&mut watch::Receiver<bool>| it.has_changed().is_ok() && !*it.borrow();
    while let Some(working) = participants.iter_mut().find(is_working) {
        // An error means that the participant has failed, so there is nothing to wait for.
        working.changed().await.ok();
    }
}
