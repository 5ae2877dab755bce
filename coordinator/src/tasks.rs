//! The coordinator's tasks. They are tracked, so that a drain can wait for them, and aborted together when the
//! coordinator is killed.
//!
//! If one of them panics, the coordinator *fails*: its work stops as in a crash. Otherwise it would go on renewing its lease,
//! and no other coordinator would finish its transactions. Only the admin port stays open, to report the failure.

use std::future::Future;
use std::sync::Arc;

use futures::future::BoxFuture;
use pactum_guards::panics::on_panic;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::lifecycle::Lifecycle;

/// Spawns tasks that callers cannot cancel, and that end when the coordinator is killed or fails.
#[derive(Clone, Debug)]
pub(crate) struct Tasks {
    tracker: TaskTracker,
    /// Ends the tasks that are spawned here. It is one of the tokens of `ends`.
    killed: CancellationToken,
    ends: Arc<Ends>,
}

#[derive(Debug)]
struct Ends {
    lifecycle: Arc<Lifecycle>,
    at_kill: CancellationToken,
    at_kill_or_failure: CancellationToken,
}

impl Ends {
    fn fail(&self, task: &'static str, panic: Option<&str>) {
        // The line comes last, since a subscriber may block.
        self.lifecycle.fail(task);
        self.at_kill_or_failure.cancel();
        tracing::error!(task, panicked = panic.is_some(), panic, "a task has ended unexpectedly");
    }
}

impl Tasks {
    pub(crate) fn new(lifecycle: Arc<Lifecycle>) -> Self {
        let at_kill = CancellationToken::new();
        let killed = at_kill.child_token();
        let ends = Arc::new(Ends { lifecycle, at_kill, at_kill_or_failure: killed.clone() });
        Self { tracker: TaskTracker::new(), killed, ends }
    }

    /// For the tasks that report a failure, and so must not end with it.
    pub(crate) fn outlasting_failure(&self) -> Self {
        Self { killed: self.ends.at_kill.clone(), ..self.clone() }
    }

    /// Runs a task to its end, or until [`kill`](Self::kill).
    pub(crate) fn spawn<F>(&self, future: F) -> tokio::task::JoinHandle<Option<F::Output>>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        self.spawn_boxed("a task", Box::pin(future))
    }

    /// Runs a task without which the coordinator cannot work. It also fails if this task returns, unless that is `expected`.
    pub(crate) fn spawn_necessary(
        &self,
        name: &'static str,
        expected: impl Fn() -> bool + Send + 'static,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        let ends = Arc::clone(&self.ends);
        let task = Box::pin(task);
        let watched = async move {
            task.await;
            if !ends.at_kill_or_failure.is_cancelled() && !expected() {
                ends.fail(name, None);
            }
        };
        self.spawn_boxed(name, Box::pin(watched));
    }

    /// tokio's task is compiled once for each output, and not for each future.
    fn spawn_boxed<T: Send + 'static>(
        &self,
        name: &'static str,
        future: BoxFuture<'static, T>,
    ) -> tokio::task::JoinHandle<Option<T>> {
        let killed = self.killed.clone();
        let ends = Arc::clone(&self.ends);
        let future = on_panic(future, move |panic| ends.fail(name, Some(panic)));
        self.tracker.spawn(async move { killed.run_until_cancelled(future).await })
    }

    /// Aborts every task, as a crash would.
    pub(crate) fn kill(&self) {
        self.ends.at_kill.cancel();
    }

    /// Cancelled when these tasks are aborted.
    pub(crate) fn killed(&self) -> CancellationToken {
        self.killed.clone()
    }

    /// Waits until every task has ended. No task may be spawned after that.
    pub(crate) async fn ended(&self) {
        self.tracker.close();
        self.tracker.wait().await;
    }
}
