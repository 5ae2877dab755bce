//! Runs one statement of a handle, as a [`Job`] that never makes other statements wait for its owner.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::{Arc, Weak};
use std::task::Poll;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use sqlx::{Database, Error};

use super::any_database::AnyBranch;
use super::{CancelGuard, Handle};
use crate::context::access::owners::{Job, Owner};
use crate::context::tasks::note_use_on_thread;
use crate::sql::turn::Purpose;

/// The owner's side of a job that hands out values. Dropping it cancels the job.
pub(super) struct Outputs<T> {
    job: Arc<Job>,
    values: Values<T>,
}

/// The values that a job has handed out, and its owner has not taken yet.
pub(super) struct Values<T>(Arc<Mutex<VecDeque<T>>>);

impl<T> Values<T> {
    pub(super) fn push(&self, value: T) {
        self.lock().push_back(value);
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<T>> {
        self.0.lock()
    }
}

impl<T> Outputs<T> {
    pub(super) fn new<F>(work: impl FnOnce(Weak<Job>, Values<T>) -> F) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let values = Values(Arc::default());
        Self { job: Job::new(|job| work(job, Values(Arc::clone(&values.0))).boxed()), values }
    }

    /// Returns the next value. The job gets a step only while no value is left.
    ///
    /// # Errors
    /// The job has panicked in its task.
    pub(super) async fn next(&self) -> Result<T, Error> {
        let take = || self.values.lock().pop_front();
        let value = poll_fn(|cx| {
            if let Some(value) = take() {
                return Poll::Ready(Ok(value));
            }
            let progress = self.job.poll(cx);
            take()
                .map_or_else(|| progress.map(|()| Err(Error::WorkerCrashed)), |value| Poll::Ready(Ok(value)))
        })
        .await;
        // A task may have run the statement, but it is the owner's work that is now half done.
        if self.job.is_detached() {
            note_use_on_thread();
        }
        value
    }
}

impl<T> Drop for Outputs<T> {
    fn drop(&mut self) {
        self.job.cancel();
    }
}

impl<DB: Database> Handle<DB> {
    /// Runs a statement that has one result.
    pub(super) async fn run<T, C>(self, purpose: Purpose, call: C) -> Result<T, Error>
    where
        T: Send + 'static,
        C: for<'a> FnOnce(&'a mut dyn AnyBranch<DB>) -> BoxFuture<'a, Result<T, Error>> + Send + 'static,
    {
        self.refuse_misuse()?;
        let context = self.context.clone();
        let mut guard = CancelGuard::new(&context);
        let outputs = Outputs::new(|job, values| async move {
            let result = async {
                let mut lent = self.lend_to(job, purpose).await?;
                let result = call(&mut *lent).await;
                self.finish(lent, result).await
            };
            values.push(result.await);
        });
        let result = outputs.next().await?;
        guard.arm(false);
        result
    }

    pub(super) async fn lend_to(
        &self,
        job: Weak<Job>,
        purpose: Purpose,
    ) -> Result<Box<dyn AnyBranch<DB>>, Error> {
        Owner::Job(job).of(self.lend(purpose)).await
    }

    /// Hands the branch back, before the program sees the statement's result.
    pub(super) async fn finish<T>(
        &self,
        lent: Box<dyn AnyBranch<DB>>,
        result: Result<T, Error>,
    ) -> Result<T, Error> {
        let is_doomed = result.as_ref().err().map(|error| self.database.is_doomed_by(error));
        self.context.handles().note_statement(self.database.resource(), is_doomed);
        self.context.note_use(self.database.resource());
        lent.hand_back();
        self.context.catch_up_where_held().await;
        result
    }
}
