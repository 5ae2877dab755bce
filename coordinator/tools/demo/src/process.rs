//! Starts and stops the demo's child processes, reads their reports, and restarts a child that killed itself as
//! ordered.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use pactum_process::Child;
use pactum_terminal::Failure;
use tokio::sync::{Notify, mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::wire::{Orders, Report, StepReport, micros};

/// How long a child may take to stop before it is killed. A child ends itself sooner than that.
const STOP_WITHIN: Duration = Duration::from_secs(10);

/// The state of a child.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// Not ready yet, or killed.
    Down,
    /// Serving.
    Up {
        /// The address for applications.
        public: SocketAddr,
        /// The address for operators.
        admin: Option<SocketAddr>,
    },
    /// Ended unexpectedly.
    Failed(String),
}

/// When a child that killed itself is restarted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Life {
    /// At once.
    AtOnce,
    /// After a call of [`Process::again`].
    WhenTold,
}

/// An event of a child.
#[derive(Clone, Debug)]
pub(super) struct Seen {
    /// The child's name.
    pub(super) who: String,
    pub(super) event: Event,
}

/// What happened in a child.
#[derive(Clone, Debug)]
pub(super) enum Event {
    /// The child reported a step.
    Step(StepReport),
    /// The child was restarted and is ready.
    Back {
        /// The time from [`micros`].
        at_us: u64,
    },
}

/// A child, which is stopped when this is dropped. Its task ends after it.
#[derive(Debug)]
pub(super) struct Process {
    name: String,
    state: watch::Receiver<State>,
    again: Arc<Notify>,
    stop: CancellationToken,
}

impl Drop for Process {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

impl Process {
    /// Starts a child. [`Self::up`] waits until it is ready.
    pub(super) fn start(
        name: &str,
        orders: Orders,
        life: Life,
        seen: &mpsc::UnboundedSender<Seen>,
        tasks: &TaskTracker,
    ) -> Self {
        let (sender, state) = watch::channel(State::Down);
        let (stop, again) = (CancellationToken::new(), Arc::new(Notify::new()));
        let keeper = Keeper {
            name: name.to_owned(),
            orders,
            life,
            was_ready: false,
            seen: seen.clone(),
            state: sender,
            again: Arc::clone(&again),
            stop: stop.clone(),
        };
        tasks.spawn(keeper.keep());
        Self { name: name.to_owned(), state, again, stop }
    }

    /// Waits until the child is ready, and returns its addresses for applications and for operators.
    pub(super) async fn up(&self) -> Result<(SocketAddr, Option<SocketAddr>), Failure> {
        let mut state = self.state.clone();
        let ended = || Failure::failed(format!("{} has ended", self.name));
        let found = state.wait_for(|state| *state != State::Down).await.map_err(|_closed| ended())?;
        match &*found {
            State::Up { public, admin } => Ok((*public, *admin)),
            State::Failed(error) => Err(ended().cause(error)),
            State::Down => Err(ended()),
        }
    }

    /// Waits until the child has killed itself or failed.
    pub(super) async fn down(&self) {
        let is_up = |state: &State| matches!(state, State::Up { .. });
        drop(self.state.clone().wait_for(|state| !is_up(state)).await);
    }

    /// Restarts a child with [`Life::WhenTold`] that has killed itself.
    pub(super) fn again(&self) {
        self.again.notify_one();
    }

    /// A receiver for the child's state.
    pub(super) fn state(&self) -> watch::Receiver<State> {
        self.state.clone()
    }
}

/// The task that runs one child.
struct Keeper {
    name: String,
    orders: Orders,
    life: Life,
    was_ready: bool,
    seen: mpsc::UnboundedSender<Seen>,
    state: watch::Sender<State>,
    again: Arc<Notify>,
    stop: CancellationToken,
}

impl Keeper {
    async fn keep(mut self) {
        loop {
            match self.once().await {
                Ok(Ended::Asked) => return,
                Ok(Ended::KilledItself) => {
                    self.state.send_replace(State::Down);
                    self.orders.without_crash();
                    if self.life == Life::WhenTold {
                        tokio::select! {
                            () = self.again.notified() => {}
                            () = self.stop.cancelled() => return,
                        }
                    }
                }
                Err(error) => {
                    self.state.send_replace(State::Failed(error.to_string()));
                    return;
                }
            }
        }
    }

    /// Runs the child once, until it ends.
    async fn once(&mut self) -> io::Result<Ended> {
        let mut child = Child::again([self.orders.subcommand()])?;
        child.order(&self.orders)?;
        let (mut killed, mut problem) = (false, None);
        loop {
            let report = tokio::select! {
                report = child.report() => report?,
                () = self.stop.cancelled() => {
                    child.stop(STOP_WITHIN).await?;
                    return Ok(Ended::Asked);
                }
            };
            match report {
                Some(Report::Ready { public, admin }) => self.ready(public, admin),
                Some(Report::Step(step)) => {
                    killed |= step.fatal;
                    self.tell(Event::Step(step));
                }
                Some(Report::Failed { error }) => problem = Some(error),
                // The child has ended, since its stdout is closed.
                None => break,
            }
        }
        let status = child.ended().await?;
        if killed {
            return Ok(Ended::KilledItself);
        }
        Err(io::Error::other(problem.unwrap_or_else(|| status.to_string())))
    }

    fn ready(&mut self, public: SocketAddr, admin: Option<SocketAddr>) {
        if std::mem::replace(&mut self.was_ready, true) {
            self.tell(Event::Back { at_us: micros() });
        }
        self.state.send_replace(State::Up { public, admin });
    }

    fn tell(&self, event: Event) {
        // An error means that the demo is over.
        drop(self.seen.send(Seen { who: self.name.clone(), event }));
    }
}

enum Ended {
    Asked,
    KilledItself,
}

impl Orders {
    /// The hidden subcommand that runs a child with these orders.
    fn subcommand(&self) -> &'static str {
        match self {
            Self::Coordinator(_) => "demo-coordinator",
            Self::Bank(_) => "demo-bank",
        }
    }

    /// Prevents another crash after the restart.
    fn without_crash(&mut self) {
        let reporting = match self {
            Self::Coordinator(orders) => &mut orders.reporting,
            Self::Bank(orders) => &mut orders.reporting,
        };
        reporting.kill_at = None;
    }
}
