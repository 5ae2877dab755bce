//! The coordinator's tasks. They are tracked, so that a drain can wait for them, and aborted together when the
//! coordinator is killed.

use std::future::Future;

use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Spawns tasks that callers cannot cancel, and that end when the coordinator is killed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tasks {
    tracker: TaskTracker,
    killed: CancellationToken,
}

impl Tasks {
    /// Runs a task to its end, or until [`kill`](Self::kill).
    pub(crate) fn spawn<F>(&self, future: F) -> tokio::task::JoinHandle<Option<F::Output>>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        self.spawn_boxed(Box::pin(future))
    }

    /// tokio's task is compiled once for each output, and not for each future.
    fn spawn_boxed<T: Send + 'static>(
        &self,
        future: BoxFuture<'static, T>,
    ) -> tokio::task::JoinHandle<Option<T>> {
        let killed = self.killed.clone();
        self.tracker.spawn(async move { killed.run_until_cancelled(future).await })
    }

    /// Aborts every task, as a crash would.
    pub(crate) fn kill(&self) {
        self.killed.cancel();
    }

    /// Cancelled by [`kill`](Self::kill).
    pub(crate) fn killed(&self) -> CancellationToken {
        self.killed.clone()
    }

    /// Waits until every task has ended. No task may be spawned after that.
    pub(crate) async fn ended(&self) {
        self.tracker.close();
        self.tracker.wait().await;
    }
}
