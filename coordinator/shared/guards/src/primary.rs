//! Keeps a pool of sqlx on the primary, if its address lists several hosts.
//!
//! A pool has one host, and no hook that runs before it connects. So a task writes the host that the [`Survey`] has chosen into
//! the pool's options. All other options stay the pool's, so a new password holds for the survey too.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use pactum_timers::guards::AFTER_MOVE;
use parking_lot::Mutex;
use sqlx::PgPool;
use sqlx::postgres::{PgConnectOptions, PgPoolOptions};
use tokio::task::AbortHandle;
use tokio::time::timeout;

use crate::address::{Address, AddressError, Host};
use crate::panics::keep_running;
use crate::survey::{Login, RIVALS_CURE, Survey};

/// How often the pool's options are checked, since the service may set them with the host of an earlier moment.
const LOOK_AGAIN: Duration = Duration::from_millis(500);

/// The hosts of one database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hosts(Vec<Host>);

/// When the pool was last led to another host, and by which survey.
type Moved = Arc<Mutex<Option<(Instant, Weak<Survey>)>>>;

/// Keeps a pool on the primary, until this is dropped or the pool is closed. With one host it does nothing.
#[derive(Debug, Default)]
pub struct Follower(Option<Task>);

#[derive(Debug)]
struct Task {
    handle: AbortHandle,
    hosts: Hosts,
    following: Weak<Following>,
}

struct Following {
    address: Address,
    pool: PgPool,
    survey: Arc<Survey>,
    moved: Moved,
}

// Programs may keep a `Follower` across `catch_unwind`. A panic cannot leave the pool half changed: its options are replaced as a whole.
impl std::panic::RefUnwindSafe for Following {}

impl Follower {
    /// Makes a pool without connections. With several hosts, this replaces its hook `after_release`.
    ///
    /// # Errors
    /// The address is malformed.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn start(pool: PgPoolOptions, url: &str) -> Result<(PgPool, Self), AddressError> {
        Self::start_as(pool, url, false)
    }

    /// The same for one of many databases. Those of one server share the connection that watches it.
    ///
    /// # Errors
    /// The address is malformed.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn start_shared(pool: PgPoolOptions, url: &str) -> Result<(PgPool, Self), AddressError> {
        Self::start_as(pool, url, true)
    }

    fn start_as(pool: PgPoolOptions, url: &str, is_shared: bool) -> Result<(PgPool, Self), AddressError> {
        let address = Address::parse(url)?;
        address.warn();
        let (hosts, moved) = (address.hosts().to_vec(), Moved::default());
        let options = address.options(&hosts[0]);
        if hosts.len() == 1 {
            return Ok((pool.connect_lazy_with(options), Self(None)));
        }
        let pool = closing_strays(pool, Arc::clone(&moved)).connect_lazy_with(options);
        let login: Login = Arc::new({
            let (address, pool) = (address.clone(), pool.clone());
            move |host| {
                Box::pin(std::future::ready(Ok(address.lead((*pool.connect_options()).clone(), &host))))
            }
        });
        let survey = Survey::start_as(&hosts, address.asks_for_read_write(), &login, is_shared);
        let running = Arc::new(Following { address, pool: pool.clone(), survey, moved });
        let (mut closed, following) = (pool.close_event(), Arc::downgrade(&running));
        let task = tokio::spawn(async move {
            let search = keep_running("the search for the primary", || running.follow());
            closed.do_until(search).await.ok()
        });
        Ok((pool, Self(Some(Task { handle: task.abort_handle(), hosts: Hosts(hosts), following }))))
    }

    /// The hosts, if there are several.
    pub fn hosts(&self) -> Option<&Hosts> {
        self.0.as_ref().map(|task| &task.hosts)
    }

    /// Their survey.
    pub fn survey(&self) -> Option<Arc<Survey>> {
        Some(Arc::clone(&self.0.as_ref()?.following.upgrade()?.survey))
    }

    /// Waits until the pool leads to the primary for the first time.
    ///
    /// # Errors
    /// There is no primary now.
    pub fn found(&self) -> BoxFuture<'static, Result<(), sqlx::Error>> {
        let following = self.0.as_ref().map(|task| task.following.upgrade().ok_or(sqlx::Error::PoolClosed));
        Box::pin(async move {
            if let Some(following) = following.transpose()? {
                following.survey.primary().await?;
                following.lead();
            }
            Ok(())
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
    Ok(locate_with_rivals(url).await?.0)
}

/// The same, with its [rivals](Survey::rivals).
///
/// # Errors
/// As [`locate`].
pub async fn locate_with_rivals(url: &str) -> Result<(PgConnectOptions, Option<String>), sqlx::Error> {
    let (pool, follower) = Follower::start(PgPoolOptions::new(), url)
        .map_err(|error| sqlx::Error::Configuration(error.into()))?;
    follower.found().await?;
    Ok((
        PgConnectOptions::clone(&pool.connect_options()),
        follower.survey().and_then(|survey| survey.rivals()),
    ))
}

/// Closes the connections to a former host when they return.
fn closing_strays(pool: PgPoolOptions, moved: Moved) -> PgPoolOptions {
    pool.after_release(move |connection, known| {
        let moved = moved.lock().clone();
        Box::pin(async move {
            let Some((since, Some(survey))) = moved.map(|(at, survey)| (at.elapsed(), survey.upgrade()))
            else {
                return Ok(true);
            };
            Ok(known.age < since && (since > AFTER_MOVE.get() || survey.accepts(connection).await))
        })
    })
}

impl Following {
    async fn follow(&self) {
        let (mut had_primary, mut had_rivals) = (false, false);
        loop {
            let (problem, rivals) = (self.survey.primary().await.err(), self.survey.rivals());
            self.lead();
            if let Some(problem) = problem.as_ref().filter(|_| had_primary) {
                tracing::warn!(%problem, "the database has no primary; the search goes on");
            }
            if let Some(rivals) = rivals.as_ref().filter(|_| !had_rivals) {
                tracing::error!("the database has {rivals}: {RIVALS_CURE}");
            }
            (had_primary, had_rivals) = (problem.is_none(), rivals.is_some());
            timeout(LOOK_AGAIN, self.survey.left(&self.pool.connect_options())).await.ok();
        }
    }

    /// Leads new connections to the chosen host, and closes the idle ones to another.
    fn lead(&self) {
        let (pool, mut moved) = (&self.pool, self.moved.lock());
        let options = pool.connect_options();
        let Some(host) = self.survey.chosen().filter(|host| !host.is_in(&options)) else { return };
        tracing::info!(host = host.name, port = host.port, "the primary of the database is at this host");
        pool.set_connect_options(self.address.lead((*options).clone(), host));
        // The size counts connections that are being made, too.
        if pool.size() > 0 {
            *moved = Some((Instant::now(), Arc::downgrade(&self.survey)));
        }
        while let Some(idle) = pool.try_acquire() {
            drop(idle.detach());
        }
    }
}
