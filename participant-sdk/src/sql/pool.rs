//! Takes connections of the service's pool for branches, and makes sure that none returns in an unknown state.

use std::fmt;
use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use pactum_core::id::PreparedName;
use pactum_timers::sdk::IDLE_ANSWER_TIME_MAX;
use sqlx::pool::PoolConnection;
use sqlx::{Database, Pool};
use tokio::runtime::Handle;
use tokio::time::{timeout, timeout_at};

use super::ages::Ages;
use super::errors::{BranchError, local_failure};
use crate::context::Context;

/// How often to look at a pool's options while waiting for a connection.
const OPTIONS_LOOK: Duration = Duration::from_millis(200);

/// How many connections a pool has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PoolStatus {
    idle: usize,
    open: usize,
    pub(crate) max: u32,
    /// Whether the pool is known to test a connection before it hands it out.
    tests: bool,
    /// The same for all clones of the pool. `None` if the driver does not tell.
    pub(crate) address: Option<usize>,
}

impl PoolStatus {
    /// `open` includes the `idle` ones. `max` is the size of the pool, or without a limit the most that are expected.
    pub fn new(idle: usize, open: usize, max: usize) -> Self {
        Self { idle, open, max: u32::try_from(max).unwrap_or(u32::MAX), tests: false, address: None }
    }

    /// Names the pool by a value that all of its clones share, such as its manager. Pactum can then end a deadlock over a pool
    /// that several resources use.
    #[must_use]
    pub fn of_pool<T>(self, shared: &T) -> Self {
        Self { address: Some(std::ptr::from_ref(shared).addr()), ..self }
    }

    /// Whether the next caller must wait until a connection is returned.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.idle == 0 && self.open >= self.max as usize
    }
}

/// A service's pool.
pub(crate) trait PoolSource: Send + Sync {
    type Taken;

    fn acquire(&self) -> BoxFuture<'_, Result<Self::Taken, sqlx::Error>>;

    fn status(&self) -> PoolStatus;

    /// Closes the idle connections.
    fn drop_idle(&self);
}

/// A connection that returns to its pool when it is dropped.
pub(crate) trait Closable: Send + 'static {
    /// Closes it instead.
    fn close(self);
}

impl<D: Database> PoolSource for Pool<D> {
    type Taken = PoolConnection<D>;

    fn acquire(&self) -> BoxFuture<'_, Result<Self::Taken, sqlx::Error>> {
        Box::pin(Self::acquire(self))
    }

    fn status(&self) -> PoolStatus {
        let (max, tests) = (self.options().get_max_connections(), self.options().get_test_before_acquire());
        PoolStatus { idle: self.num_idle(), open: self.size() as usize, max, tests, address: None }
            .of_pool(self.options())
    }

    fn drop_idle(&self) {
        while let Some(idle) = self.try_acquire() {
            drop(idle.detach());
        }
    }
}

impl<D: Database> Closable for PoolConnection<D> {
    fn close(mut self) {
        // The orderly way needs a runtime.
        if Handle::try_current().is_ok() { self.close_on_drop() } else { drop(self.detach()) }
    }
}

/// Waits for a connection, and begins again if the pool gets other options meanwhile. After a failover, the former host may
/// never answer.
pub(crate) async fn again_if_moved<D: Database, F: Future>(
    pool: &Pool<D>,
    connect: impl Fn() -> F,
) -> F::Output {
    let options = pool.connect_options();
    let moved = async {
        loop {
            tokio::time::sleep(OPTIONS_LOOK).await;
            if !Arc::ptr_eq(&options, &pool.connect_options()) {
                break;
            }
        }
    };
    tokio::select! {
        biased;
        made = connect() => return made,
        () = moved => {}
    }
    connect().await
}

/// Takes a connection and begins the branch's local transaction on it.
pub(crate) async fn begin<S: PoolSource + ?Sized, L, F>(
    pool: &S,
    ages: &Arc<Ages>,
    name: &PreparedName,
    deadline: Instant,
    begin_on: impl Fn(S::Taken) -> F,
) -> Result<L, BranchError>
where
    F: Future<Output = Result<L, BranchError>>,
{
    let take = || connection_of_branch(pool, ages, name, deadline);
    // If the pool does not test its connections, the first one may be dead. Then try the next.
    if !pool.status().tests {
        let beginning = begin_on(take().await?);
        match timeout(IDLE_ANSWER_TIME_MAX.get(), beginning).await {
            Ok(begun) => return begun.inspect(|_| ages.is_of_pool(name)),
            Err(_silence) => pool.drop_idle(),
        }
    }
    begin_on(take().await?).await.inspect(|_| ages.is_of_pool(name))
}

/// Takes a connection. The wait may be part of a deadlock, and ends when the branch is aborted.
///
/// When a deadlock frees a connection, a transaction that has just begun would take it, and close the next circle. So those
/// without another branch then go to the end of the pool's queue.
async fn connection_of_branch<S: PoolSource + ?Sized>(
    pool: &S,
    ages: &Arc<Ages>,
    name: &PreparedName,
    deadline: Instant,
) -> Result<S::Taken, BranchError> {
    let has_other_branch = |context: Context| context.has_other_branch(name.branch);
    let (waiting, mut taking) = (ages.wait(name), pin!(connection(pool, deadline)));
    loop {
        tokio::select! {
            biased;
            taken = &mut taking => match ages.precedence(deadline) {
                Some(snapshot) if taken.is_ok() && !Context::current().is_some_and(has_other_branch) => {
                    drop(taken);
                    snapshot.ended().await;
                    taking.set(connection(pool, deadline));
                }
                Some(_) | None => return taken,
            },
            signal = waiting.signal() => match signal {
                Ok(()) if Context::current().is_some_and(has_other_branch) => {}
                Ok(()) => taking.set(connection(pool, deadline)),
                Err(_) if Instant::now() < deadline => return Err(BranchError::ended()),
                Err(_) => return Err(BranchError::DeadlinePassed),
            },
        }
    }
}

/// Takes a connection of the service's pool before the deadline. Nothing was sent if this is dropped while waiting.
pub(crate) async fn connection<S: PoolSource + ?Sized>(
    pool: &S,
    deadline: Instant,
) -> Result<S::Taken, BranchError> {
    match timeout_at(deadline.into(), take(pool)).await {
        Ok(Ok(connection)) => Ok(connection),
        Ok(Err(error)) => Err(BranchError::NoConnection(local_failure(&error))),
        Err(_) => Err(BranchError::DeadlinePassed),
    }
}

/// Takes a connection of the service's pool.
///
/// The pool tests an idle connection first, and may wait very long for the answer. If a firewall has dropped the
/// idle connections, none of them answers. So after one silence all idle connections are closed, and another one is
/// taken beside the first. The first is not given up: it may be connecting to a busy server, and to begin that again
/// and again would keep the server busy.
async fn take<S: PoolSource + ?Sized>(pool: &S) -> Result<S::Taken, sqlx::Error> {
    let has_idle = pool.status().idle > 0;
    let mut acquiring = pool.acquire();
    if !has_idle {
        return acquiring.await;
    }
    if let Ok(taken) = timeout(IDLE_ANSWER_TIME_MAX.get(), &mut acquiring).await {
        return taken;
    }
    let PoolStatus { idle, open, max, .. } = pool.status();
    if open.saturating_sub(idle) >= max as usize {
        // Still waiting in the pool's queue. Keep the place.
        return acquiring.await;
    }
    tracing::debug!("an idle connection of the pool does not answer: closing all idle connections");
    pool.drop_idle();
    tokio::select! {
        taken = &mut acquiring => taken,
        taken = pool.acquire() => taken,
    }
}

const HELD: &str = "the connection is taken only by the calls that consume the session";

/// A session whose state is not known yet: it may be inside an unfinished BEGIN. It is closed when dropped.
#[derive(Debug)]
pub(crate) struct Doubtful<C: Closable>(Option<C>);

impl<C: Closable> Doubtful<C> {
    pub(crate) fn new(connection: C) -> Self {
        Self(Some(connection))
    }

    pub(crate) fn session(&mut self) -> &mut C {
        self.0.as_mut().expect(HELD)
    }

    /// The session's state is known.
    pub(crate) fn answered(&mut self) -> Option<C> {
        self.0.take()
    }
}

impl<C: Closable> Drop for Doubtful<C> {
    fn drop(&mut self) {
        if let Some(connection) = self.0.take() {
            connection.close();
        }
    }
}

/// How the local transaction on a session is rolled back.
pub(crate) trait RollBack: Clone + Send + 'static {
    type Connection: Closable;

    /// Returns the session to its pool if it is sound, and closes it otherwise. Returns whether the server has answered
    /// that it rolled back.
    fn roll_back(self, ending: Doubtful<Self::Connection>) -> impl Future<Output = bool> + Send;
}

/// A session of the pool with an open local transaction, which is rolled back when this is dropped.
pub(crate) struct OpenSession<R: RollBack> {
    session: Doubtful<R::Connection>,
    pub(crate) how: R,
}

impl<R: RollBack> OpenSession<R> {
    /// The transaction has begun.
    pub(crate) fn new(session: Doubtful<R::Connection>, how: R) -> Self {
        Self { session, how }
    }

    pub(crate) fn connection(&mut self) -> &mut R::Connection {
        self.session.session()
    }

    pub(crate) fn connection_ref(&self) -> &R::Connection {
        self.session.0.as_ref().expect(HELD)
    }

    /// Takes the session, whose transaction has ended.
    pub(crate) fn ended(mut self) -> R::Connection {
        self.session.answered().expect(HELD)
    }

    /// Returns whether the server has answered that it rolled back.
    pub(crate) async fn roll_back(self) -> bool {
        self.how.clone().roll_back(Doubtful::new(self.ended())).await
    }

    /// Closes the session, whose state is not known.
    pub(crate) fn close(self) {
        self.ended().close();
    }
}

impl<R: RollBack> Drop for OpenSession<R> {
    fn drop(&mut self) {
        // Without a runtime the session is closed.
        if let Ok(runtime) = Handle::try_current()
            && let Some(connection) = self.session.answered()
        {
            runtime.spawn(self.how.clone().roll_back(Doubtful::new(connection)));
        }
    }
}

impl<R: RollBack> fmt::Debug for OpenSession<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InTransaction").finish_non_exhaustive()
    }
}
