//! The first step of a participant's shutdown: transactions and incoming calls from other services that have already
//! begun may finish, and new ones are refused.

use pactum_timers::sdk::LEAVING_HEARD;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::context::Context;

/// Describes the transaction or call that wants a new branch: when it began, and whether this process began it.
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

/// Which part of the SDK refuses the transactions that this process begins during its shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Gate {
    /// The application's handle (`Pactum`) refuses new transactions. It still retries a closure after a conflict, so
    /// the participant must accept the branches of such a retry.
    Application,
    Participant,
}

/// The state of a participant whose shutdown has begun.
#[derive(Debug)]
pub(crate) struct Leaving {
    since: Instant,
    gate: Gate,
    is_done: watch::Sender<bool>,
}

impl Leaving {
    /// Starts the shutdown. The returned receiver holds true while the participant has no work left to wait for.
    pub(crate) fn new(gate: Gate) -> (Self, watch::Receiver<bool>) {
        let (is_done, receiver) = watch::channel(false);
        (Self { since: Instant::now(), gate, is_done }, receiver)
    }

    /// Whether this transaction or incoming call may still add branches. It may if it began before the shutdown. With
    /// `Gate::Application`, any transaction that this process has begun may too.
    pub(super) fn admits(&self, origin: Origin) -> bool {
        origin.since <= self.since || origin.is_own && self.gate == Gate::Application
    }

    /// The time by which the coordinators should have heard of the shutdown. From then on, they send the operations of
    /// submitted transactions to other instances of the service.
    pub(super) fn heard_at(&self) -> Instant {
        self.since + LEAVING_HEARD.get()
    }

    pub(super) fn report(&self, is_done: bool) {
        self.is_done.send_replace(is_done);
    }
}

/// Waits for a moment at which none of the participants has work left. Waiting for each in turn would not do, because a
/// call that uses one participant may go on to use another.
pub(crate) async fn all_done(mut participants: Vec<watch::Receiver<bool>>) {
    let is_working = |it: &&mut watch::Receiver<bool>| it.has_changed().is_ok() && !*it.borrow();
    while let Some(working) = participants.iter_mut().find(is_working) {
        // An error means that the participant has failed, so there is nothing to wait for.
        working.changed().await.ok();
    }
}
