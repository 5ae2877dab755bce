//! Runs the hooks that one round of the driver orders for one resource, in a single task if they are quick.
//!
//! ```text
//!  driver ──all hooks that a round ordered──▶ one task: polls each once ──those that ended──▶ driver
//!                                               │ what waits: a task of its own ──its end──▶ driver
//!                                               └ the last one stays in this task
//! ```
//!
//! A hook that does not wait ends at its first poll, and a task of its own would cost more than the hook. The
//! driver never runs code of the user itself. A hook that waits moves to a task of its own and delays no
//! other. If hooks compute for too long, those behind them get tasks of their own as well. Hooks of other
//! resources are in other tasks.

use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use pactum_core::id::ResourceName;
use pactum_core::participant::Event;
use tokio::sync::{Semaphore, mpsc};
use tracing::{Instrument as _, Span};

use super::{DynResource, Hook, run};
use crate::observe::Observer;
use crate::participant::resource::BranchContext;
use crate::participant::state::{CallContexts, Input, ParticipantState};
use crate::participant::tasks::Tasks;

/// The most prepare hooks of one resource at a time. Commits and aborts are not limited, because a prepare may
/// wait for a lock that one of them releases.
const PREPARES_MAX: usize = 1024;

/// Hooks share a task as long as the first poll takes no longer than this on average. That is a few times the
/// cost of a task.
const QUICK: Duration = Duration::from_micros(5);

/// They always share a task for this long, since a short interruption can distort the average.
const SHARED_MIN: Duration = Duration::from_micros(100);

/// A hook that should run now.
#[derive(Debug)]
pub(crate) struct Due {
    pub(crate) hook: Hook,
    pub(crate) branch: BranchContext,
    pub(crate) span: Span,
}

/// Runs the hooks of one resource. Each resource has its own, so that hooks that hang do not delay other
/// resources.
pub(crate) struct Runner {
    resource: Arc<dyn DynResource>,
    prepares: Arc<Semaphore>,
    observer: Observer,
    calls: CallContexts,
    tasks: Tasks,
    inputs: mpsc::Sender<Input>,
}

impl Runner {
    pub(crate) fn new(resource: Arc<dyn DynResource>, shared: &ParticipantState, tasks: Tasks) -> Self {
        let (observer, calls, inputs) =
            (shared.observer.clone(), shared.calls.clone(), shared.inputs.clone());
        let prepares = Arc::new(Semaphore::new(PREPARES_MAX));
        Self { resource, prepares, observer, calls, tasks, inputs }
    }

    pub(crate) fn name(&self) -> &ResourceName {
        self.resource.name()
    }

    /// Runs the hooks, and reports their results to the driver.
    pub(crate) fn start(self: &Arc<Self>, round: Vec<Due>) {
        self.tasks.spawn(Arc::clone(self).share(round));
    }

    /// Lets a running hook wait for no lock any more.
    pub(crate) fn stop_waiting(&self, branch: BranchContext) {
        let resource = Arc::clone(&self.resource);
        self.tasks.spawn(async move {
            if let Err(panic) = super::caught(async { resource.stop_waiting(&branch).await }).await {
                tracing::warn!(branch = %branch.name, panic, "the stop_waiting hook panicked");
            }
        });
    }

    async fn share(self: Arc<Self>, mut round: Vec<Due>) {
        let Some(last) = round.pop() else { return };
        let mut ended = Vec::with_capacity(round.len() + 1);
        let (began, mut allowed) = (Instant::now(), SHARED_MIN);
        for due in round {
            let mut work = Box::pin(Arc::clone(&self).work(due));
            let quick = began.elapsed() < allowed;
            allowed += QUICK;
            match if quick { futures::poll!(work.as_mut()) } else { Poll::Pending } {
                Poll::Ready(event) => ended.extend(event),
                Poll::Pending => self.part(work),
            }
        }
        let mut work = Box::pin(Arc::clone(&self).work(last));
        match futures::poll!(work.as_mut()) {
            Poll::Ready(event) => {
                ended.extend(event);
                self.tell(ended).await;
            }
            Poll::Pending => {
                self.tell(ended).await;
                self.tell(work.await.into_iter().collect()).await;
            }
        }
    }

    /// Moves a hook that has already started into a task of its own.
    fn part(self: &Arc<Self>, work: Pin<Box<impl Future<Output = Option<Event>> + Send + 'static>>) {
        let this = Arc::clone(self);
        self.tasks.spawn(async move { this.tell(work.await.into_iter().collect()).await });
    }

    /// If the driver has ended, the result is dropped. The next scan finds what is prepared.
    async fn tell(&self, ended: Vec<Event>) {
        if !ended.is_empty() {
            self.inputs.send(Input::HooksEnded(ended)).await.ok();
        }
    }

    /// One hook, including its wait for a free place.
    fn work(self: Arc<Self>, due: Due) -> impl Future<Output = Option<Event>> + Send + 'static {
        let Due { hook, branch, span } = due;
        let work = async move {
            let call = self.calls.take(branch.name.id, branch.name.branch);
            let is_vote = matches!(hook, Hook::Prepare { .. } | Hook::OnePhase { .. });
            let objection = match &call {
                Some(call) if is_vote => Box::pin(call.context.objection()).await,
                Some(_) | None => None,
            };
            self.calls.own_resources.close(self.resource.name(), &branch.name).await;
            if let Some(objection) = objection {
                return Some(Box::pin(super::refuse(&*self.resource, &hook, &branch, &objection)).await);
            }
            if call.is_some_and(|call| call.is_empty)
                && let Some(event) = super::without_work(&hook, &branch)
            {
                return Some(event);
            }
            let _permit = match hook {
                Hook::Prepare { .. } | Hook::OnePhase { .. } => {
                    match Arc::clone(&self.prepares).try_acquire_owned() {
                        Ok(permit) => Some(permit),
                        // The semaphore is never closed.
                        Err(_none_is_free) => Arc::clone(&self.prepares).acquire_owned().await.ok(),
                    }
                }
                Hook::Settle | Hook::Commit { .. } | Hook::Abort { .. } | Hook::Forget => None,
            };
            run(&*self.resource, hook, &branch, &self.observer).await
        };
        work.instrument(span)
    }
}
