//! Keeps a pool of sqlx on the primary, if its address lists several hosts.
//!
//! A pool has one host, and no hook that runs before it connects. So a task watches the primary over a connection of its own.
//! If that fails, the task searches the hosts, and writes the new one into the pool's options. All other options stay the
//! pool's, so a new password holds for the search too.
//!
//! As in libpq, the first host that claims to be the primary is taken. Only synchronous replication keeps a
//! former primary that still makes this claim from acknowledging writes.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use sqlx::postgres::{PgConnectOptions, PgPoolOptions};
use sqlx::{ConnectOptions as _, PgConnection, PgPool, Row as _};
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};

use crate::address::{AddressError, HOSTS_MAX, connect_options, one_each};
use crate::hosts::{Searches, first};
use crate::parameters;

/// The pause between two questions to the primary, and between two searches.
const LOOK_AGAIN: Duration = Duration::from_millis(500);

/// How long the primary may be silent before the hosts are searched. If it is only slow, the search finds it again.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(2);

/// How long the attempt at one host may take.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(5);

/// A connection to the former host that was being made during a move can join the pool after it. For this long, each
/// connection that returns to the pool is asked where it leads.
const AFTER_MOVE: Duration = Duration::from_secs(10);

const STATE: &str = "SELECT pg_catalog.pg_is_in_recovery(), pg_catalog.current_setting('default_transaction_read_only') = 'on'";

/// Why a host that answers is not taken.
#[derive(Debug, thiserror::Error)]
#[error("none of the hosts that answer is a primary that takes writes")]
struct NoPrimary;

/// The hosts of one database, and what is asked of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hosts {
    places: Vec<(String, u16)>,
    is_read_write: bool,
}

impl Hosts {
    /// Reads an address, and returns the options for its first host too.
    fn read(url: &str) -> Result<(Self, PgConnectOptions), AddressError> {
        let each = one_each(url);
        if each.len() > HOSTS_MAX {
            return Err(AddressError::new("it has more than 16 hosts"));
        }
        let (first, mut places) = (connect_options(&each[0])?, Vec::new());
        for url in &each {
            // One warning of unknown parameters is enough.
            let options = connect_options(&parameters::known(url).0)?;
            // sqlx cannot take a socket out of its options again.
            if each.len() > 1 && options.get_socket().is_some() {
                return Err(AddressError::new("one of several hosts is the directory of a socket"));
            }
            places.push((options.get_host().to_owned(), options.get_port()));
        }
        Ok((Self { places, is_read_write: parameters::asks_for_read_write(url) }, first))
    }

    /// Whether a server in this state is taken.
    fn accepts(&self, is_standby: bool, is_read_only: bool) -> bool {
        !(is_standby || is_read_only && self.is_read_write)
    }

    fn at(&self, host: usize, options: &PgConnectOptions) -> PgConnectOptions {
        let (name, port) = &self.places[host];
        options.clone().host(name).port(*port)
    }

    async fn attempt(&self, host: usize, pool: &PgPool) -> Result<(usize, PgConnection), sqlx::Error> {
        let options = self.at(host, &pool.connect_options());
        let options = options.application_name("pactum primary").disable_statement_logging();
        let connecting = async {
            let mut connection = options.connect().await?;
            check(&mut connection, self).await?;
            Ok((host, connection))
        };
        limited(CONNECT_TIME_MAX, connecting).await
    }
}

async fn check(connection: &mut PgConnection, hosts: &Hosts) -> Result<(), sqlx::Error> {
    let row = sqlx::Executor::fetch_one(connection, STATE).await?;
    let is_accepted = hosts.accepts(row.try_get(0)?, row.try_get(1)?);
    if is_accepted { Ok(()) } else { Err(std::io::Error::other(NoPrimary).into()) }
}

async fn limited<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, sqlx::Error>>,
) -> Result<T, sqlx::Error> {
    timeout(limit, work).await.map_err(std::io::Error::from)?
}

/// A server's refusal tells more than a standby, and that more than a closed port.
fn farther(earlier: sqlx::Error, later: sqlx::Error) -> sqlx::Error {
    let rank = |error: &sqlx::Error| {
        let sqlx::Error::Io(error) = error else { return 2 };
        u8::from(error.kind() == std::io::ErrorKind::Other)
    };
    if rank(&later) > rank(&earlier) { later } else { earlier }
}

/// The result of the last search, once there is one.
type Found = Option<Result<(), String>>;

/// When the pool was last led to another host.
type Moved = Arc<Mutex<Option<Instant>>>;

/// Keeps a pool on the primary, until this is dropped or the pool is closed. With one host it does nothing.
#[derive(Debug, Default)]
pub struct Follower(Option<Task>);

#[derive(Debug)]
struct Task {
    handle: AbortHandle,
    hosts: Arc<Hosts>,
    found: watch::Receiver<Found>,
}

impl Follower {
    /// Makes a pool without connections. With several hosts, this replaces its hook `after_release`.
    ///
    /// # Errors
    /// The address is malformed.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn start(pool: PgPoolOptions, url: &str) -> Result<(PgPool, Self), AddressError> {
        let (hosts, options) = Hosts::read(url)?;
        if hosts.places.len() == 1 {
            return Ok((pool.connect_lazy_with(options), Self(None)));
        }
        let (hosts, moved) = (Arc::new(hosts), Moved::default());
        let pool = pool.after_release({
            let (hosts, moved) = (Arc::clone(&hosts), Arc::clone(&moved));
            move |connection, known| {
                let moved = *moved.lock().unwrap_or_else(PoisonError::into_inner);
                let (hosts, since) = (Arc::clone(&hosts), moved.map_or(Duration::MAX, |at| at.elapsed()));
                Box::pin(async move {
                    Ok(known.age < since && (since > AFTER_MOVE || check(connection, &hosts).await.is_ok()))
                })
            }
        });
        let (pool, (found, receiver)) = (pool.connect_lazy_with(options), watch::channel(None));
        let (mut closed, following) =
            (pool.close_event(), follow(Arc::clone(&hosts), pool.clone(), moved, found));
        let task = tokio::spawn(async move { closed.do_until(following).await.ok() });
        Ok((pool, Self(Some(Task { handle: task.abort_handle(), hosts, found: receiver }))))
    }

    /// The hosts, if there are several.
    pub fn hosts(&self) -> Option<&Hosts> {
        self.0.as_ref().map(|task| &*task.hosts)
    }

    /// Waits for the first search.
    ///
    /// # Errors
    /// The last search has found no primary.
    pub fn found(&self) -> BoxFuture<'static, Result<(), sqlx::Error>> {
        let found = self.0.as_ref().map(|task| task.found.clone());
        Box::pin(async move {
            let Some(mut found) = found else { return Ok(()) };
            let last =
                found.wait_for(Option::is_some).await.map_err(|_ended| sqlx::Error::PoolClosed)?.clone();
            last.unwrap_or(Ok(())).map_err(|error| std::io::Error::other(error).into())
        })
    }

    /// Lets it go on until the pool is closed.
    pub fn detach(mut self) {
        self.0 = None;
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        if let Some(task) = &self.0 {
            task.handle.abort();
        }
    }
}

/// The options for the host of this address that is the primary now. With one host this does not connect.
///
/// # Errors
/// The address is malformed ([`sqlx::Error::Configuration`]), or none of its hosts is a primary that can be reached.
pub async fn locate(url: &str) -> Result<PgConnectOptions, sqlx::Error> {
    let (pool, follower) = Follower::start(PgPoolOptions::new(), url)
        .map_err(|error| sqlx::Error::Configuration(error.into()))?;
    follower.found().await?;
    Ok(PgConnectOptions::clone(&pool.connect_options()))
}

/// The text of an error, without the words that sqlx puts before one of the connection.
fn cause(error: &sqlx::Error) -> String {
    if let sqlx::Error::Io(error) = error { error.to_string() } else { error.to_string() }
}

async fn follow(hosts: Arc<Hosts>, pool: PgPool, moved: Moved, found: watch::Sender<Found>) {
    let searches = Searches::default();
    loop {
        match first(hosts.places.len(), &searches, |host| hosts.attempt(host, &pool), farther).await {
            Ok((host, mut connection)) => loop {
                // Each time, since the service may set options with the host of an earlier moment.
                lead(&pool, &hosts, host, &moved);
                found.send_replace(Some(Ok(())));
                sleep(LOOK_AGAIN).await;
                if limited(ANSWER_TIME_MAX, check(&mut connection, &hosts)).await.is_err() {
                    break;
                }
            },
            Err(error) => {
                let problem = cause(&error);
                if matches!(found.send_replace(Some(Err(problem.clone()))), Some(Ok(()))) {
                    tracing::warn!(problem, "the database has no primary; the search goes on");
                }
                sleep(LOOK_AGAIN).await;
            }
        }
    }
}

/// Leads new connections to this host, and closes the idle ones to another.
fn lead(pool: &PgPool, hosts: &Hosts, host: usize, moved: &Moved) {
    let (options, (name, port)) = (pool.connect_options(), &hosts.places[host]);
    if options.get_host() == name && options.get_port() == *port {
        return;
    }
    tracing::info!(host = name, port, "the primary of the database is at this host");
    pool.set_connect_options(hosts.at(host, &options));
    // The size counts connections that are being made, too.
    if pool.size() > 0 {
        *moved.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }
    while let Some(idle) = pool.try_acquire() {
        drop(idle.detach());
    }
}
