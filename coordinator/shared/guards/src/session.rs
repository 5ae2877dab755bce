//! Opens Pactum's own sessions on PostgreSQL. `tests/runner/sessions.py` forbids other ways to connect.
//!
//! The options come from an [`Address`], which has applied [TLS](crate::tls), or from a service's pool. No setting is changed
//! before a [pooler](crate::pooler) is ruled out, since it would reach the pooler's other clients. Then the time limits of the
//! role, the database and the server are lifted: they are meant for the application, and would end a backup or a wait for a
//! standby. A caller that wants a limit sets its own afterwards.

use std::collections::BTreeMap;
use std::time::Instant;

use futures::future::BoxFuture;
use pactum_timers::guards::POOLER_TRUSTED;
use parking_lot::{Mutex, MutexGuard};
use sqlx::postgres::{PgConnectOptions, PgPoolOptions};
use sqlx::{ConnectOptions as _, Connection as _, Executor as _, PgConnection, PgPool};

use crate::address::Address;
use crate::pooler::{postgres_session, shares_sessions, shares_sessions_in};

/// The settings by which a server ends a statement or a session, as an array in SQL. The last came with version 17.
#[macro_export]
macro_rules! time_limits {
    () => {
        "'{statement_timeout,lock_timeout,idle_in_transaction_session_timeout,idle_session_timeout,transaction_timeout}'::text[]"
    };
}

/// A statement that lifts all time limits that the server knows, for the session or only for the transaction.
#[macro_export]
macro_rules! no_time_limits {
    (is_local = $is_local:literal) => {
        concat!(
            "SELECT pg_catalog.set_config(name, '0', ",
            $is_local,
            ") FROM pg_catalog.unnest(",
            $crate::time_limits!(),
            ") name WHERE pg_catalog.current_setting(name, true) IS NOT NULL"
        )
    };
}

/// Under READ COMMITTED a statement that has waited for a lock reads the row again, and does not fail.
const SET_UP: &str =
    concat!(no_time_limits!(is_local = false), "; SET default_transaction_isolation = 'read committed'");

/// The limits with which each new session of this login begins.
const PRESET_LIMITS: &str = concat!(
    "SELECT name FROM pg_catalog.pg_settings WHERE reset_val <> '0' AND name = ANY (",
    time_limits!(),
    ")"
);

/// What to do about [`SharedSessions`].
pub const POOLER_CURE: &str =
    "connect to the server itself, or use session mode (PgBouncer: pool_mode = session)";

/// How to treat a pooler that gives a session to another client after each transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pooler {
    /// It is an error. So the session belongs to the caller, who may change its settings.
    Refused,
    /// The session stays as it is. The caller leaves nothing in it, and lifts the limits in each transaction that may take
    /// long, with [`no_time_limits`].
    Tolerated,
}

/// The error for a [refused](Pooler::Refused) pooler, inside [`sqlx::Error::Configuration`].
#[derive(Debug, thiserror::Error)]
#[error("the address leads to a pooler that shares sessions: {POOLER_CURE}")]
pub struct SharedSessions;

impl SharedSessions {
    /// Whether it is this error.
    pub fn caused(error: &sqlx::Error) -> bool {
        matches!(error, sqlx::Error::Configuration(cause) if cause.is::<Self>())
    }
}

/// Opens a session.
///
/// # Errors
/// The connection has failed, or has [`SharedSessions`].
pub fn open(options: &PgConnectOptions, pooler: Pooler) -> BoxFuture<'_, sqlx::Result<PgConnection>> {
    Box::pin(async move {
        if pooler == Pooler::Refused {
            refuse_pooler(options).await?;
        }
        let mut session = options.connect().await?;
        set_up(&mut session, pooler).await?;
        Ok(session)
    })
}

/// Makes a pool of such sessions, on one host. This replaces its hook `after_connect`.
///
/// # Errors
/// As [`open`].
pub async fn pool(pool: PgPoolOptions, options: PgConnectOptions, pooler: Pooler) -> sqlx::Result<PgPool> {
    if pooler == Pooler::Refused {
        refuse_pooler(&options).await?;
    }
    Ok(pool.after_connect(move |session, _| Box::pin(set_up(session, pooler))).connect_lazy_with(options))
}

async fn set_up(session: &mut PgConnection, pooler: Pooler) -> sqlx::Result<()> {
    match pooler {
        Pooler::Refused => session.execute(SET_UP).await.map(drop),
        Pooler::Tolerated => Ok(()),
    }
}

/// The environment in which a program of libpq gets a session like this one, which was opened with these options.
/// A certificate or a key may be [text](crate::tls::is_pem), for which libpq needs a file.
///
/// # Errors
/// The server could not be asked.
pub async fn variables(
    address: &Address,
    options: &PgConnectOptions,
    session: &mut PgConnection,
) -> sqlx::Result<BTreeMap<String, String>> {
    let host = address.hosts().iter().find(|host| host.is_in(options)).unwrap_or(&address.hosts()[0]);
    let mut variables = BTreeMap::from_iter(address.variables(host));
    // A role's own encoding may lack characters of the rows.
    let encoding = sqlx::query_scalar("SHOW server_encoding").fetch_one(&mut *session).await?;
    variables.insert(String::from("PGCLIENTENCODING"), encoding);

    let preset: Vec<String> = sqlx::query_scalar(PRESET_LIMITS).fetch_all(session).await?;
    let unlimited = options.clone().options(preset.iter().map(|name| (name, 0)));
    if !preset.is_empty() && takes_options(&unlimited).await? {
        variables.insert(String::from("PGOPTIONS"), unlimited.get_options().unwrap_or_default().to_owned());
    }
    Ok(variables)
}

/// PgBouncer refuses a login with options, also in session mode. Programs are then left to lift the limits that they know.
async fn takes_options(options: &PgConnectOptions) -> sqlx::Result<bool> {
    match open(options, Pooler::Tolerated).await {
        Ok(session) => session.close().await.map(|()| true),
        Err(sqlx::Error::Database(_)) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Looks for a pooler, unless this process has found none there lately: a look takes two connections and many round trips.
///
/// # Errors
/// As [`open`].
pub async fn refuse_pooler(options: &PgConnectOptions) -> sqlx::Result<()> {
    let passed_at = passed().get(&Place::of(options)).copied();
    let shares = match passed_at {
        None => has_pooler(options).await?,
        Some(at) if at.elapsed() < POOLER_TRUSTED.get() => false,
        Some(at) => has_pooler_since(options, at).await?,
    };

    if shares {
        return Err(sqlx::Error::Configuration(SharedSessions.into()));
    }
    Ok(())
}

/// Repeats a look that has expired. A commit may be waiting, so this has one round, and other callers go on meanwhile.
async fn has_pooler_since(options: &PgConnectOptions, passed_at: Instant) -> sqlx::Result<bool> {
    passed().insert(Place::of(options), Instant::now());
    let shares = shares_sessions_in(1, options, postgres_session).await;

    match shares {
        Ok(shares) => remember(options, shares),
        Err(_) => {
            passed().entry(Place::of(options)).and_modify(|at| *at = passed_at);
        }
    }
    shares
}

/// Looks for a pooler now. The answer holds for the sessions of the next seconds.
///
/// # Errors
/// As [`shares_sessions`].
pub async fn has_pooler(options: &PgConnectOptions) -> sqlx::Result<bool> {
    shares_sessions(options, postgres_session).await.inspect(|shares| remember(options, *shares))
}

fn remember(options: &PgConnectOptions, shares: bool) {
    if shares {
        passed().remove(&Place::of(options));
    } else {
        passed().insert(Place::of(options), Instant::now());
    }
}

/// A pooler can have another mode for each database and each user.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    host: String,
    port: u16,
    database: Option<String>,
    user: String,
}

impl Place {
    fn of(options: &PgConnectOptions) -> Self {
        Self {
            host: options
                .get_socket()
                .map_or(options.get_host().to_owned(), |path| path.display().to_string()),
            port: options.get_port(),
            database: options.get_database().map(str::to_owned),
            user: options.get_username().to_owned(),
        }
    }
}

fn passed() -> MutexGuard<'static, BTreeMap<Place, Instant>> {
    static PASSED: Mutex<BTreeMap<Place, Instant>> = Mutex::new(BTreeMap::new());
    PASSED.lock()
}
