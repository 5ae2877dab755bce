//! The resource's own connections, and the rules for reusing them.
//!
//! They are separate from the service's pool. All of its connections may hold branches that wait for a lock
//! of a prepared branch. The order that ends this branch must not wait for one of them.
//!
//! A connection can be dead without an error: a firewall drops it when idle, or an address moves to another
//! server. The rules, for any database:
//! 1. A connection that was answered a moment ago is used without a test.
//! 2. One that was idle for longer is tested first, with a short timeout.
//! 3. After a lost answer, or an answer of a server that takes no writes, all idle connections are tested
//!    before use. If one fails, all are closed.
//! 4. Each connection is set up by statements, since poolers refuse startup parameters.
//! 5. Those that a burst has left are closed soon. The one that was used last stays, so that a branch can be ended while
//!    the server accepts no more connections. At the end of its lifetime, it is closed only after its successor is open.
//! 6. A caller whose new connection is slow or refused takes one that another caller has returned meanwhile.
//! 7. The databases of one server may share a [`Budget`].

mod budget;
mod ping;

use std::fmt;
use std::future::Future;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use pactum_timers::sdk::{
    ACQUIRE_TIME_MAX, ASK_WHY_AFTER, CONNECT_USUAL_MAX, IDLE_ANSWER_TIME_MAX, SURPLUS_IDLE_MAX,
    TIDY_PERIOD_MAX, TRUSTED_IDLE_MAX,
};
use parking_lot::{Mutex, MutexGuard};
use sqlx::pool::PoolOptions;
use sqlx::{ConnectOptions as _, Connection as _, Database, Pool};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout, timeout_at};

pub(crate) use self::budget::{Budget, Need};
pub(crate) use self::ping::Pings;
use super::ending::Failed;
use super::errors::{is_refused_login, unsettled};
use super::pool::{PoolSource, PoolStatus, again_if_moved};
use crate::participant::hook_error::HookError;

/// Fewest and most connections for ending branches, by default. Ending a branch is one forced write, and the
/// server groups writes, so that more connections gain little.
const ENDING_DEFAULT_MIN: u32 = 8;
const ENDING_DEFAULT_MAX: u32 = 32;

/// Connections that look at prepared branches for operators.
pub(crate) const MONITORING_CONNECTIONS_MAX: u32 = 2;

/// The default number of connections for ending branches: half of the service's pool. A branch uses a
/// connection of the pool for its whole work, but one of ours only for a single statement.
pub(crate) fn connections_for(pool: &(impl PoolSource + ?Sized)) -> u32 {
    (pool.status().max / 2).clamp(ENDING_DEFAULT_MIN, ENDING_DEFAULT_MAX)
}

/// What connections are for, and how they are set up.
pub(crate) trait SessionSetup: fmt::Debug + Send + Sync + 'static {
    type Database: Database;
    /// What is known of a session.
    type Known: Send + 'static;

    /// Refuses an address at which no session may be set up. After a failover it is not the one that the start has checked.
    fn admit(options: &Options<Self>) -> impl Future<Output = Result<(), sqlx::Error>> + Send {
        let _ = options;
        std::future::ready(Ok(()))
    }

    /// Gets any answer from the server, on a new connection. By default this logs in, since MySQL blocks a host that often
    /// hangs up earlier.
    fn ping(options: &Options<Self>) -> impl Future<Output = std::io::Result<()>> + Send {
        ping::log_in(options)
    }

    /// Makes a new session ready.
    fn set_up(
        &self,
        connection: &mut <Self::Database as Database>::Connection,
    ) -> impl Future<Output = Result<Self::Known, sqlx::Error>> + Send;

    /// Whether a new session is useless because of the server that it leads to.
    fn refuse(&self, known: &Self::Known) -> Option<HookError>;

    /// Whether an idle session still leads where it did. Says why if not.
    fn test(
        &self,
        connection: &mut <Self::Database as Database>::Connection,
        known: &Self::Known,
    ) -> impl Future<Output = Result<(), String>> + Send;

    /// Why a session could not be made.
    fn no_connection(
        &self,
        error: &sqlx::Error,
        options: &<<Self::Database as Database>::Connection as sqlx::Connection>::Options,
    ) -> HookError;

    /// Whether the session may be lost, so that the result of its work is unknown (law 5). False only if the server
    /// refused a statement and the session goes on.
    fn is_lost(error: &sqlx::Error) -> bool;

    /// Whether the error means that this server takes no writes, so that another one should be asked.
    fn leads_astray(error: &sqlx::Error) -> bool;

    /// Whether the pool's options name another server than those with which a session was made.
    fn has_moved(then: &Options<Self>, now: &Options<Self>) -> bool {
        let _ = (then, now);
        false
    }

    /// Whether the session should not be used again.
    fn is_used_up(known: &Self::Known) -> bool {
        let _ = known;
        false
    }

    /// Whether sqlx may log the statements. The text of declared statements contains their values.
    fn may_log_statements(&self) -> bool {
        false
    }

    /// How long the last connection may be idle. `None` if commits need it, so that it stays.
    fn idle_max(&self) -> Option<Duration> {
        None
    }
}

type Connection<P> = <<P as SessionSetup>::Database as Database>::Connection;
type Options<P> = <Connection<P> as sqlx::Connection>::Options;

/// Connections of one purpose to one database. Clones share them.
pub(crate) struct Connections<P: SessionSetup> {
    shared: Arc<ConnectionsState<P>>,
}

struct ConnectionsState<P: SessionSetup> {
    purpose: P,
    /// The service's pool. Its options may change, for instance after a new password.
    pool: Pool<P::Database>,
    /// Makes connections with the options and hooks of the service's pool. It keeps none of them.
    maker: Pool<P::Database>,
    room: Arc<Semaphore>,
    connections_max: usize,
    lifetime_max: Duration,
    idle: Mutex<IdleOnes<P>>,
    returned: Notify,
    /// The right to go on making a connection that nobody waits for any more.
    growing: Arc<Semaphore>,
    budget: Mutex<Option<Arc<Budget<P>>>>,
    need: OnceLock<Box<dyn Fn() -> Need + Send + Sync>>,
    /// Each session holds a clone.
    sessions: Arc<()>,
}

/// The right to use a connection.
struct ConnectionPermit {
    room: OwnedSemaphorePermit,
    seat: Option<OwnedSemaphorePermit>,
}

struct IdleOnes<P: SessionSetup> {
    /// The last one was used most recently and is used next.
    all: Vec<Idle<P>>,
    /// Whether a task is closing connections that were idle for too long.
    tidied: bool,
}

struct Idle<P: SessionSetup> {
    session: OwnSession<P>,
    since: Instant,
    suspect: bool,
}

struct OwnSession<P: SessionSetup> {
    connection: Connection<P>,
    options: Arc<Options<P>>,
    made: Instant,
    known: P::Known,
    _counted: Arc<()>,
}

impl<P: SessionSetup> Connections<P> {
    /// At most `connections_max` connections with the current options of the service's pool. Does not connect yet.
    pub(crate) fn like(pool: &Pool<P::Database>, connections_max: u32, purpose: P) -> Self {
        let options: PoolOptions<P::Database> = pool.options().clone();
        let lifetime_max = options.get_max_lifetime().unwrap_or(Duration::MAX);
        let connections_max = connections_max.max(1);
        let maker = options
            .min_connections(0)
            // This limits only the connections that are being made.
            .max_connections(connections_max)
            .acquire_timeout(ACQUIRE_TIME_MAX.get())
            .test_before_acquire(false)
            .connect_lazy_with((*pool.connect_options()).clone());
        let connections_max = connections_max as usize;
        Self {
            shared: Arc::new(ConnectionsState {
                purpose,
                pool: pool.clone(),
                maker,
                room: Arc::new(Semaphore::new(connections_max)),
                connections_max,
                lifetime_max,
                idle: Mutex::new(IdleOnes { all: Vec::new(), tidied: false }),
                returned: Notify::new(),
                growing: Arc::new(Semaphore::new(1)),
                budget: Mutex::new(None),
                need: OnceLock::new(),
                sessions: Arc::default(),
            }),
        }
    }

    pub(crate) fn purpose(&self) -> &P {
        &self.shared.purpose
    }

    /// How many connections are idle and in use, as for a service's pool.
    pub(crate) fn status(&self) -> PoolStatus {
        let ConnectionsState { connections_max: max, room, .. } = &*self.shared;
        let idle = self.shared.lock().all.len();
        PoolStatus::new(idle, idle + max - room.available_permits(), *max)
    }

    /// Drops the idle connections, which are dead or lead to a former primary.
    pub(crate) fn drop_idle(&self) {
        let idle = std::mem::take(&mut self.shared.lock().all);
        drop(idle);
    }

    /// Chooses the connections for a short query that a commit needs. If none of these is idle, the `kept` ones save a login,
    /// which a full server would refuse. They are passed over if they are all in use, as in a wait for a standby.
    pub(crate) fn or<'a>(&'a self, kept: &'a Self) -> &'a Self {
        if self.has_idle() || kept.shared.room.available_permits() == 0 { self } else { kept }
    }

    /// Takes a connection.
    ///
    /// # Errors
    /// No connection was available in time.
    pub(crate) async fn acquire(&self) -> Result<Control<P>, HookError> {
        self.acquire_by(Instant::now() + ACQUIRE_TIME_MAX.get()).await
    }

    /// The same for an operator, who should hear that the server is down, and not wait for its return.
    pub(crate) async fn acquire_unless_down(&self) -> Result<Control<P>, HookError> {
        let options = self.shared.pool.connect_options();
        // The question below takes a connection too, so it is not asked by all who wait for one.
        let turn = self.turn(Instant::now() + ACQUIRE_TIME_MAX.get()).await?;
        let refused = async {
            sleep(CONNECT_USUAL_MAX.get()).await;
            Box::pin(options.connect()).await.err().filter(|error| matches!(error, sqlx::Error::Io(_)))
        };
        tokio::select! {
            biased;
            taken = self.take(turn) => taken,
            Some(error) = refused => Err(self.shared.purpose.no_connection(&error, &options)),
        }
    }

    /// The same, with another time limit for those that are in use.
    ///
    /// # Errors
    /// No connection was available in time.
    pub(crate) async fn acquire_by(&self, deadline: Instant) -> Result<Control<P>, HookError> {
        self.take(self.turn(deadline).await?).await
    }

    async fn turn(&self, deadline: Instant) -> Result<ConnectionPermit, HookError> {
        let room = timeout_at(deadline.into(), Arc::clone(&self.shared.room).acquire_owned()).await;
        let Ok(Ok(room)) = room else {
            return Err(HookError::new(format!(
                "no connection to the database: all {} of the resource's own are in use",
                self.shared.connections_max
            )));
        };
        Ok(ConnectionPermit { room, seat: self.seat(deadline).await? })
    }

    async fn take(&self, ConnectionPermit { room, seat }: ConnectionPermit) -> Result<Control<P>, HookError> {
        let mut control = self.control(self.session().await?, Some(room));
        control.seat = seat;
        Ok(control)
    }

    /// Makes a new connection beyond the limit, for instance to find out whether another one is dead. It is closed after
    /// use.
    ///
    /// # Errors
    /// The connection could not be made in time.
    pub(crate) async fn one_more(&self) -> Result<Control<P>, Failed> {
        Ok(self.control(self.connect().await?, None))
    }

    fn control(&self, session: OwnSession<P>, room: Option<OwnedSemaphorePermit>) -> Control<P> {
        Control { session: Some(session), answered: true, home: self.clone(), room, seat: None }
    }

    async fn session(&self) -> Result<OwnSession<P>, HookError> {
        loop {
            let idle = self.shared.lock().all.pop();
            let Idle { mut session, since, suspect } = match idle {
                Some(idle) => idle,
                // The box hides the future's type, which is nested almost as deeply as the compiler allows.
                None => self.new_or_returned().boxed().await?,
            };
            // A former primary may still answer, and does not have the new branches.
            if P::has_moved(&session.options, &self.shared.pool.connect_options()) {
                continue;
            }
            if !suspect && since.elapsed() <= TRUSTED_IDLE_MAX.get() {
                return Ok(session);
            }
            let test = self.shared.purpose.test(&mut session.connection, &session.known);
            match timeout(IDLE_ANSWER_TIME_MAX.get(), test).await {
                Ok(Ok(())) => return Ok(session),
                Ok(Err(why)) => tracing::debug!("an idle connection {why}"),
                Err(_silence) => tracing::debug!("an idle connection does not answer"),
            }
            // The other idle connections are probably dead as well.
            self.drop_idle();
        }
    }

    /// Rule 6. One attempt that was overtaken goes on, so that slow logins still add connections.
    async fn new_or_returned(&self) -> Result<Idle<P>, HookError> {
        let shared = &self.shared;
        if shared.growing.available_permits() == 0
            && let Ok(idle) = timeout(CONNECT_USUAL_MAX.get(), self.returned()).await
        {
            return Ok(idle);
        }
        let _login = self.note_login();
        if let Some(budget) = self.budget() {
            budget.make_room().await;
        }
        let home = self.clone();
        let began = Instant::now();
        let mut connecting = Box::pin(async move { home.connect().await.map_err(HookError::from) });
        let returned = async {
            sleep(CONNECT_USUAL_MAX.get()).await;
            self.make_room_at_server();
            self.returned().await
        };
        let idle = tokio::select! {
            biased;
            made = &mut connecting => return match made {
                Ok(session) => Ok(Idle { session, since: Instant::now(), suspect: false }),
                Err(error) => self.returned_by(began + IDLE_ANSWER_TIME_MAX.get()).await.ok_or(error),
            },
            idle = returned => idle,
        };
        if let [Ok(growing), Ok(room)] =
            [&shared.growing, &shared.room].map(|it| Arc::clone(it).try_acquire_owned())
        {
            let home = self.clone();
            tokio::spawn(async move {
                drop((connecting.await.map(|session| home.control(session, Some(room))), growing));
            });
        }
        Ok(idle)
    }

    /// Waits only while a connection exists that could be returned.
    async fn returned_by(&self, deadline: Instant) -> Option<Idle<P>> {
        while self.shared.count() > 0 && Instant::now() < deadline {
            if let Ok(idle) = timeout(CONNECT_USUAL_MAX.get(), self.returned()).await {
                return Some(idle);
            }
        }
        None
    }

    async fn returned(&self) -> Idle<P> {
        loop {
            if let Some(idle) = self.shared.lock().all.pop() {
                return idle;
            }
            self.shared.returned.notified().await;
        }
    }

    async fn connect(&self) -> Result<OwnSession<P>, Failed> {
        // In a box, since the future is large.
        again_if_moved(&self.shared.pool, || Box::pin(self.connect_once())).await
    }

    async fn connect_once(&self) -> Result<OwnSession<P>, Failed> {
        let (purpose, maker) = (&self.shared.purpose, &self.shared.maker);
        let options = self.shared.pool.connect_options();
        let of_session = (*options).clone();
        maker.set_connect_options(if purpose.may_log_statements() {
            of_session
        } else {
            of_session.disable_statement_logging()
        });
        let connecting = async {
            P::admit(&options).await?;
            let mut connection = maker.acquire().await?.detach();
            let known = purpose.set_up(&mut connection).await?;
            Ok::<_, sqlx::Error>((connection, known))
        };
        let mut why = None;
        let asking = async {
            sleep(ASK_WHY_AFTER.get()).await;
            why = options.connect().await.err();
            std::future::pending().await
        };
        let made = tokio::select! {
            made = timeout(ACQUIRE_TIME_MAX.get(), connecting) => made,
            never = asking => never,
        };
        let (connection, known) = match (made, why) {
            (Ok(Ok(made)), _) => made,
            (Ok(Err(sqlx::Error::PoolTimedOut)) | Err(_), None) => {
                let late = HookError::new("no connection to the database: it did not answer in time");
                return Err(Failed::Lost(late));
            }
            (Ok(Err(sqlx::Error::PoolTimedOut)) | Err(_), Some(error)) | (Ok(Err(error)), _) => {
                let failed = if is_refused_login(&error) { Failed::Refused } else { Failed::Lost };
                return Err(failed(purpose.no_connection(&error, &options)));
            }
        };
        match purpose.refuse(&known) {
            Some(refused) => Err(Failed::Refused(refused)),
            None => Ok(OwnSession {
                connection,
                options,
                made: Instant::now(),
                known,
                _counted: Arc::clone(&self.shared.sessions),
            }),
        }
    }

    /// Keeps a connection for reuse, after its last statement was answered.
    fn keep(&self, session: OwnSession<P>) {
        // Without a runtime, as at the end of the process, no connection can be reused.
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let mut idle = self.shared.lock();
        let is_replaced = self.shared.is_old(&session) && !idle.all.is_empty();
        if is_replaced || P::is_used_up(&session.known) || idle.all.len() >= self.shared.connections_max {
            drop(idle);
            runtime.spawn(close(session));
            return;
        }
        idle.all.push(Idle { session, since: Instant::now(), suspect: false });
        self.shared.returned.notify_one();
        if !idle.tidied {
            idle.tidied = true;
            runtime.spawn(tidy(Arc::downgrade(&self.shared)));
        }
    }

    /// Rule 5: replaces the connection that is used next, if it is too old and the server gives a new one.
    async fn replace_old(&self) {
        let shared = &self.shared;
        let is_due = shared.lock().all.last().is_some_and(|idle| shared.is_old(&idle.session));
        if is_due && let Ok(successor) = self.connect().await {
            for old in shared.lock().all.extract_if(.., |idle| shared.is_old(&idle.session)) {
                tokio::spawn(close(old.session));
            }
            self.keep(successor);
        }
    }

    /// After a lost or wrong answer, tests the other connections before their next use.
    fn suspect(&self) {
        for idle in &mut self.shared.lock().all {
            idle.suspect = true;
        }
    }
}

impl<P: SessionSetup> ConnectionsState<P> {
    fn is_old(&self, session: &OwnSession<P>) -> bool {
        session.made.elapsed() >= self.lifetime_max
    }

    fn lock(&self) -> MutexGuard<'_, IdleOnes<P>> {
        self.idle.lock()
    }
}

/// Closes a connection, and drops it if the server does not react in time.
async fn close<P: SessionSetup>(session: OwnSession<P>) {
    if let Ok(Err(error)) = timeout(IDLE_ANSWER_TIME_MAX.get(), session.connection.close()).await {
        tracing::debug!(%error, "closing a connection");
    }
}

/// Closes connections that were idle for too long, until none is left or the resource is gone.
fn tidy<P: SessionSetup>(shared: Weak<ConnectionsState<P>>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        loop {
            sleep(TIDY_PERIOD_MAX.get()).await;
            let Some(shared) = shared.upgrade() else { return };
            let (old, done) = {
                let mut idle = shared.lock();
                // Those that were idle longest come first.
                let idle_for = |time| idle.all.partition_point(|one| one.since.elapsed() >= time);
                let surplus = idle_for(SURPLUS_IDLE_MAX.get()).min(idle.all.len().saturating_sub(1));
                let count = shared.purpose.idle_max().map_or(0, idle_for).max(surplus);
                let old: Vec<Idle<P>> = idle.all.drain(..count).collect();
                idle.tidied = !idle.all.is_empty();
                (old, !idle.tidied)
            };

            for idle in old {
                close(idle.session).await;
            }
            if done {
                return;
            }
            Connections { shared }.replace_old().await;
        }
    })
}

/// A connection in use. It is kept for reuse only if its last statement was answered.
pub(crate) struct Control<P: SessionSetup> {
    session: Option<OwnSession<P>>,
    answered: bool,
    home: Connections<P>,
    /// `None` for a connection beyond the limit.
    room: Option<OwnedSemaphorePermit>,
    /// Its part of a [`Budget`].
    seat: Option<OwnedSemaphorePermit>,
}

const TAKEN: &str = "taken only when this is dropped";

impl<P: SessionSetup> Control<P> {
    /// The session. Use it only for statements with a time limit.
    pub(crate) fn session(&mut self) -> &mut Connection<P> {
        self.working().0
    }

    /// The session, and what is known of it.
    pub(crate) fn working(&mut self) -> (&mut Connection<P>, &mut P::Known) {
        self.answered = false;
        let session = self.session.as_mut().expect(TAKEN);
        (&mut session.connection, &mut session.known)
    }

    pub(crate) fn session_ref(&self) -> &Connection<P> {
        &self.session.as_ref().expect(TAKEN).connection
    }

    /// What is known of the session.
    pub(crate) fn known(&self) -> &P::Known {
        &self.session.as_ref().expect(TAKEN).known
    }

    /// Drops the idle sessions of the same purpose, which may have become useless like this one.
    pub(crate) fn renew(&self) {
        self.home.drop_idle();
    }

    /// Call this when the right server has answered everything. The session can then be reused.
    pub(crate) fn answered(&mut self) {
        self.answered = true;
    }

    /// Closes a healthy connection whose settings have changed.
    pub(crate) fn close(mut self) {
        self.room = None;
        drop(self.seat.take());
        self.answered = true;
    }

    /// Makes this close a connection whose state is not known when it is dropped. The idle ones are tested before their next use.
    pub(crate) fn discard(&mut self) {
        self.home.suspect();
        (self.room, self.answered) = (None, true);
    }

    /// Returns the connection if the right server answered, and distinguishes refused orders from lost ones.
    pub(crate) fn conclude<T>(&mut self, result: Result<T, sqlx::Error>, doing: &str) -> Result<T, Failed> {
        match result {
            Ok(value) => {
                self.answered();
                Ok(value)
            }
            Err(error) if P::is_lost(&error) => Err(Failed::Lost(unsettled(doing, &error))),
            Err(error) => {
                if !P::leads_astray(&error) {
                    self.answered();
                }
                Err(Failed::Refused(unsettled(doing, &error)))
            }
        }
    }
}

impl<P: SessionSetup> Drop for Control<P> {
    fn drop(&mut self) {
        let Some(session) = self.session.take() else { return };
        if !self.answered {
            drop(session);
            self.home.suspect();
        } else if self.room.is_some() {
            self.home.keep(session);
        } else if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(close(session));
        }
    }
}

impl<P: SessionSetup> Clone for Connections<P> {
    fn clone(&self) -> Self {
        Self { shared: Arc::clone(&self.shared) }
    }
}

impl<P: SessionSetup> fmt::Debug for Control<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Control").field("answered", &self.answered).finish_non_exhaustive()
    }
}

impl<P: SessionSetup> fmt::Debug for Connections<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Do not print the pool: its options contain the database's password.
        f.debug_struct("Connections").field("purpose", &self.shared.purpose).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use sqlx::postgres::PgPoolOptions;

    use super::*;

    #[tokio::test]
    async fn connections_for_ending_follow_the_size_of_the_services_pool() {
        let phase_two = |max| {
            let options = PgPoolOptions::new().max_connections(max);
            connections_for(&options.connect_lazy("postgres://127.0.0.1:1/none").unwrap())
        };
        assert_eq!([1, 10, 16, 30, 64, 100, 1000].map(phase_two), [8, 8, 8, 15, 32, 32, 32]);
    }
}
