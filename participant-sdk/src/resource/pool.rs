//! Takes connections of the service's pool for branches.

use std::fmt;
use std::future::Future;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use sqlx::pool::PoolConnection;
use sqlx::{Connection, Database, Pool};
use sqlx_core::transaction::TransactionManager as _;
use tokio::time::{timeout, timeout_at};

use super::BranchError;

/// How long to wait for the answer to a test. A healthy server under load is faster.
pub(super) const IDLE_ANSWER_TIME_MAX: Duration = Duration::from_secs(2);

/// Takes a connection and begins a local transaction on it.
pub(super) async fn begin<D: Database, L, F>(
    pool: &Pool<D>,
    deadline: Instant,
    begin_on: impl Fn(PoolConnection<D>) -> F,
) -> Result<L, BranchError>
where
    F: Future<Output = Result<L, BranchError>>,
{
    // If the pool does not test its connections, the first one may be dead. Then try the next.
    if !pool.options().get_test_before_acquire() {
        let beginning = begin_on(connection(pool, deadline).await?);
        match timeout(IDLE_ANSWER_TIME_MAX, beginning).await {
            Ok(begun) => return begun,
            Err(_silence) => drop_idle(pool),
        }
    }
    begin_on(connection(pool, deadline).await?).await
}

/// Takes a connection of the service's pool before the deadline. Nothing was sent if this is dropped while waiting.
pub(super) async fn connection<D: Database>(
    pool: &Pool<D>,
    deadline: Instant,
) -> Result<PoolConnection<D>, BranchError> {
    match timeout_at(deadline.into(), take(pool)).await {
        Ok(Ok(connection)) => Ok(connection),
        Ok(Err(error)) => Err(BranchError::NoConnection { message: super::describe(&error).into() }),
        Err(_) => Err(BranchError::DeadlinePassed),
    }
}

/// Takes a connection of the service's pool.
///
/// The pool tests an idle connection first, and may wait very long for the answer. If a firewall has dropped the
/// idle connections, none of them answers. So after one silence all idle connections are closed, and another one is
/// taken beside the first. The first is not given up: it may be connecting to a busy server, and to begin that again
/// and again would keep the server busy.
async fn take<D: Database>(pool: &Pool<D>) -> Result<PoolConnection<D>, sqlx::Error> {
    let has_idle = pool.num_idle() > 0;
    // In a box, since this future is much larger than the rest.
    let mut acquiring = Box::pin(pool.acquire());
    if !has_idle {
        return acquiring.await;
    }
    if let Ok(taken) = timeout(IDLE_ANSWER_TIME_MAX, &mut acquiring).await {
        return taken;
    }
    let in_use = (pool.size() as usize).saturating_sub(pool.num_idle());
    if in_use >= pool.options().get_max_connections() as usize {
        // Still waiting in the pool's queue. Keep the place.
        return acquiring.await;
    }
    tracing::debug!("an idle connection of the pool does not answer: closing all idle connections");
    drop_idle(pool);
    tokio::select! {
        taken = &mut acquiring => taken,
        taken = Box::pin(pool.acquire()) => taken,
    }
}

/// Closes the pool's idle connections.
pub(super) fn drop_idle<D: Database>(pool: &Pool<D>) {
    while let Some(idle) = pool.try_acquire() {
        drop(idle.detach());
    }
}

/// Whether a statement's answer was not read to its end, or is an error that nobody has seen. Only for PostgreSQL: at
/// MySQL, `fetch_one` leaves the rest of its answer unread.
pub(super) fn is_interrupted(connection: &mut impl Connection) -> bool {
    // Unsent data is the rollback of a nested transaction, which also undoes the interrupted statement.
    !connection.should_flush() && !matches!(connection.flush().now_or_never(), Some(Ok(())))
}

/// A session whose state is not known yet: it may be inside an unfinished BEGIN. It is closed when dropped.
#[derive(Debug)]
pub(super) struct Doubtful<D: Database>(Option<PoolConnection<D>>);

impl<D: Database> Doubtful<D> {
    pub(super) fn new(connection: PoolConnection<D>) -> Self {
        Self(Some(connection))
    }

    pub(super) fn session(&mut self) -> &mut D::Connection {
        self.0.as_mut().expect("taken only once it is answered")
    }

    /// The session's state is known.
    pub(super) fn answered(&mut self) -> Option<PoolConnection<D>> {
        self.0.take()
    }
}

impl<D: Database> Drop for Doubtful<D> {
    fn drop(&mut self) {
        if let Some(connection) = &mut self.0 {
            connection.close_on_drop();
        }
    }
}

/// Returns the session to the pool, which rolls back before it uses the session again. For a session in whose transaction
/// nothing has happened. sqlx counts nested begins, and its rollback ends the whole transaction only at a depth of one.
/// At any other depth (a nested transaction was leaked) the session is closed.
pub(super) fn let_go<D: Database>(mut connection: PoolConnection<D>) {
    if D::TransactionManager::get_transaction_depth(&connection) == 1 {
        D::TransactionManager::start_rollback(&mut connection);
    } else {
        connection.close_on_drop();
    }
}

/// How the local transaction on a session is rolled back.
pub(super) trait RollBack: Clone + Send + 'static {
    type Database: Database;

    /// Returns the session to its pool if it is sound, and closes it otherwise. Returns whether the server has answered
    /// that it rolled back.
    fn roll_back(self, connection: PoolConnection<Self::Database>) -> impl Future<Output = bool> + Send;
}

/// A session of the pool with an open local transaction, which is rolled back when this is dropped.
pub(super) struct InTransaction<R: RollBack> {
    /// `None` once it was taken.
    connection: Option<PoolConnection<R::Database>>,
    how: R,
}

const HELD: &str = "the connection is taken only by the calls that consume the session";

impl<R: RollBack> InTransaction<R> {
    /// The transaction has begun.
    pub(super) fn new(mut begun: Doubtful<R::Database>, how: R) -> Self {
        Self { connection: begun.answered(), how }
    }

    pub(super) fn connection(&mut self) -> &mut <R::Database as Database>::Connection {
        self.connection.as_mut().expect(HELD)
    }

    pub(super) fn connection_ref(&self) -> &<R::Database as Database>::Connection {
        self.connection.as_ref().expect(HELD)
    }

    pub(super) fn how(&self) -> &R {
        &self.how
    }

    /// Takes the session, whose transaction has ended.
    pub(super) fn ended(mut self) -> PoolConnection<R::Database> {
        self.connection.take().expect(HELD)
    }

    /// Returns whether the server has answered that it rolled back.
    pub(super) async fn roll_back(mut self) -> bool {
        match self.connection.take() {
            Some(connection) => self.how.clone().roll_back(connection).await,
            None => false,
        }
    }

    /// Closes the session, whose state is not known.
    pub(super) fn close(mut self) {
        self.close_afterwards();
        self.connection = None;
    }

    /// The session does not go back to the pool.
    pub(super) fn close_afterwards(&mut self) {
        if let Some(connection) = &mut self.connection {
            connection.close_on_drop();
        }
    }
}

impl<R: RollBack> Drop for InTransaction<R> {
    fn drop(&mut self) {
        let Some(connection) = self.connection.take() else { return };
        // Without a runtime, the pool cannot take the connection back either.
        match tokio::runtime::Handle::try_current() {
            Ok(runtime) => drop(runtime.spawn(self.how.clone().roll_back(connection))),
            Err(_) => drop(connection.detach()),
        }
    }
}

impl<R: RollBack> fmt::Debug for InTransaction<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InTransaction").finish_non_exhaustive()
    }
}
