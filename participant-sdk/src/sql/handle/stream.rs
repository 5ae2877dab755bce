//! Runs a statement of a handle that returns a stream of rows.
//!
//! Rows are read from the server one at a time, as the program asks for them. But once other work waits for the database,
//! the stream reads on by itself, and keeps the rows until the program takes them.

use std::future::poll_fn;
use std::sync::{Arc, Weak};
use std::task::Poll;

use futures::stream::BoxStream;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use pactum_timers::sdk::TASKS_PATIENCE;
use sqlx::{Database, Either, Error, Executor};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

use super::any_database::AnyBranch;
use super::executor::Owned;
use super::statement::{Outputs, Values};
use super::{CancelGuard, Handle};
use crate::context::access::owners::Job;
use crate::context::borrows::ROWS_FOR_ONE_WAIT;
use crate::sql::kept_rows::KeptRows;
use crate::sql::turn::Purpose;

/// About what a row needs in memory besides its values.
const ROW_BYTES: usize = 128;

pub(super) type Step<DB> = Either<<DB as Database>::QueryResult, <DB as Database>::Row>;

/// A step with its share of the resource's [`KeptRows`], or `None` at the end.
type Output<DB> = Result<Option<(Step<DB>, Option<OwnedSemaphorePermit>)>, Error>;

impl<DB: Database> Handle<DB>
where
    for<'c> &'c mut DB::Connection: Executor<'c, Database = DB>,
{
    pub(super) fn stream(self, query: Owned<DB>) -> BoxStream<'static, Result<Step<DB>, Error>> {
        Box::pin(async_stream::try_stream! {
            self.refuse_misuse()?;
            let context = self.context.clone();
            let mut guard = CancelGuard::new(&context);
            let outputs = Outputs::<Output<DB>>::new(|job, values| async move {
                let end = async {
                    let mut lent = self.lend_to(Weak::clone(&job), Purpose::Statement).await?;
                    let result = self.read(&mut *lent, query, &job, &values).await;
                    self.finish(lent, result).await
                };
                values.push(end.await.map(|()| None));
            });
            loop {
                let output = outputs.next().await?;
                // A program may stop reading after any row. That cancels nothing.
                guard.arm(false);
                let Some((step, _)) = output? else { break };
                yield step;
                guard.arm(true);
            }
        })
    }

    async fn read(
        &self,
        lent: &mut dyn AnyBranch<DB>,
        query: Owned<DB>,
        job: &Weak<Job>,
        values: &Values<Output<DB>>,
    ) -> Result<(), Error> {
        let query = query.admit(lent, &self.context).await?;
        let mut steps = lent.connection().fetch_many(query).fuse();
        while let Some(first) = steps.try_next().await? {
            // Each row may have taken a lock.
            let mut more = Vec::new();
            let holds_connection = self.context.holds_eager_branch();
            while holds_connection
                && more.len() < ROWS_FOR_ONE_WAIT
                && let Some(Some(step)) = steps.next().now_or_never()
            {
                more.push(step);
            }
            self.context.note_use(self.database.resource());
            self.context.catch_up_where_held().await;

            let is_awaited = job.upgrade().is_some_and(|job| job.is_detached());
            for step in [Ok(first)].into_iter().chain(more) {
                let step = step?;
                let share = match step.as_ref().right().filter(|_| is_awaited) {
                    Some(row) => Some(self.make_room(self.database.size_of(row)).await?),
                    None => None,
                };
                values.push(Ok(Some((step, share))));
            }
            if !is_awaited {
                until_next_step().await;
            }
        }
        Ok(())
    }

    /// At the limit, waits for the program to take rows. One that takes none waits for the work behind this stream.
    async fn make_room(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Error> {
        let bytes = u32::try_from(bytes + ROW_BYTES).unwrap_or(u32::MAX).min(KeptRows::BYTES_MAX);
        let room = Arc::clone(&self.database.kept_rows().0);
        if let Ok(Ok(share)) = timeout(TASKS_PATIENCE.get(), room.acquire_many_owned(bytes)).await {
            return Ok(share);
        }
        let problem = format!(
            "the streams of this process have more than {} MiB of unread rows from {}, and another statement needs that \
             database: read the rows in batches with `fetch_all`, or drop the stream first",
            KeptRows::BYTES_MAX >> 20,
            self.database.resource()
        );
        self.context.set_rollback_only(&problem);
        Err(Error::InvalidArgument(problem))
    }
}

/// Waits until the job is polled again, which its owner does when it wants a row. This needs no waker.
async fn until_next_step() {
    let mut has_waited = false;
    poll_fn(|_| if std::mem::replace(&mut has_waited, true) { Poll::Ready(()) } else { Poll::Pending }).await;
}
