//! Gives a future its transaction.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::task::{self, Poll};

use pin_project_lite::pin_project;
use tokio::task::JoinHandle;
use tokio::task::futures::TaskLocalFuture;

use super::savepoint::inherit;
use super::state::{CURRENT, Context};
use super::tasks::{JoinedWork, Scope};

/// Runs a future inside a transaction: `client.reserve(request).with(&tx).await?`.
///
/// Calls that the future makes through [`ContextLayer::client`] carry the transaction and report the branches
/// that enlisted. If such a call fails or is dropped, its work may or may not be part of the transaction. You
/// can abort, or repeat the call: the coordinator aborts if commit does not name every branch.
///
/// [`ContextLayer::client`]: crate::ContextLayer::client
pub trait WithTransaction: Future + Sized {
    /// Runs this future inside the transaction (or a service's [`Context`]).
    fn with(self, transaction: &impl AsRef<Context>) -> InTransaction<Self> {
        let context = transaction.as_ref().clone();
        InTransaction { counted: Some(Scope::new(&context)), scoped: CURRENT.scope(context, self) }
    }
}

impl<F: Future> WithTransaction for F {}

impl Context {
    /// Runs work of this transaction in a task of its own: `tx.spawn(async move |tx| { … })`. Wait for the task before the commit.
    ///
    /// The transaction aborts unless the task returns `Ok`. So none of its work commits if it fails, panics or is aborted. A task that
    /// is started inside a handle's savepoint is a part of that savepoint.
    pub fn spawn<T, E, W>(&self, work: impl FnOnce(Self) -> W) -> JoinHandle<Result<T, E>>
    where
        E: Send + 'static, // write `async move |tx| -> Result<_, BoxError> { … }`
        T: Send + 'static,
        W: Future<Output = Result<T, E>> + Send + 'static,
    {
        let (work, task) =
            (work(self.clone()), Spawned { joined: JoinedWork::new(self), has_succeeded: false });
        tokio::spawn(inherit(async move { work.await.inspect(|_| task.succeeded()) }).with(self))
    }
}

/// A task of [`Context::spawn`]. Its transaction cannot commit while this exists.
struct Spawned {
    joined: JoinedWork,
    has_succeeded: bool,
}

impl Spawned {
    fn succeeded(mut self) {
        self.has_succeeded = true;
    }
}

impl Drop for Spawned {
    fn drop(&mut self) {
        if !self.has_succeeded {
            self.joined.0.set_rollback_only("a task of the transaction has failed, or was aborted");
        }
    }
}

pin_project! {
    /// The future of [`WithTransaction::with`].
    #[must_use = "futures do nothing unless awaited"]
    pub struct InTransaction<F> {
        #[pin]
        scoped: TaskLocalFuture<Context, F>,
        counted: Option<Scope>,
    }
}

impl<F: Future> Future for InTransaction<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut task::Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        let watch = this.counted.as_mut().map(Scope::watch);
        let output = task::ready!(this.scoped.poll(cx));
        drop(watch);
        if let Some(scope) = this.counted.take() {
            scope.finish();
        }
        Poll::Ready(output)
    }
}

impl<F> fmt::Debug for InTransaction<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InTransaction").finish_non_exhaustive()
    }
}
