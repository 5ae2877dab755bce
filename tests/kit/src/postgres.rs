//! Starts PostgreSQL servers and creates databases for tests. Also lists their sessions and prepared transactions.

use std::ops::Deref;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

pub use pactum_postgres_server::PostgresServer;
use sqlx::postgres::PgPoolOptions;
use sqlx::{Connection as _, PgConnection, PgPool};

use crate::{Sql as _, wait};

/// An SQL condition on `pg_stat_activity` that matches the sessions that wait for a lock.
pub const WAITS_FOR_LOCK: &str = "wait_event_type = 'Lock'";

/// An SQL condition on `pg_stat_activity` that matches the sessions whose commit waits for a synchronous standby.
pub const WAITS_FOR_STANDBY: &str = "wait_event = 'SyncRep'";

/// The password `secret` for `CREATE ROLE`, hashed once. With the usual 4096 rounds, a debug build spends so much time on
/// each login that many logins at once run into their time limits.
pub const STORED_PASSWORD: &str = "SCRAM-SHA-256$1:c2FsdCBmb3IgYSB0ZXN0Lg==$\
    OnYYUUjqrDMAWSZjihVQRUFRLbHVsX57Ee5a4p8oTw0=:JsvCBZtP0nifNL4H9KEtMW6gjy5pAtM7DrKGGY52Puo=";

/// The server that all tests of a process share. A test must not stop it or change its settings.
pub fn shared() -> &'static PostgresServer {
    // Rust never drops a static, so no destructor stops this server. Instead, a watchdog that was started with the
    // server stops it when the test process exits.
    static SHARED: LazyLock<PostgresServer> = LazyLock::new(|| own(&[("max_connections", "600")]));
    &SHARED
}

/// Starts a server that the test may stop, kill or reconfigure.
pub fn own(settings: &[(&str, &str)]) -> PostgresServer {
    let defaults = [("max_connections", "300"), ("max_prepared_transactions", "200")];
    PostgresServer::start_with(&[&defaults, settings].concat()).unwrap_or_else(|error| panic!("{error}"))
}

/// Returns a database name that is unique within this process. It consists of the prefix `what` and a number.
pub fn unique_name(what: &str) -> String {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    format!("{}_{}", what.replace('-', "_"), NEXT.fetch_add(1, Ordering::Relaxed))
}

/// Creates an empty database whose name starts with `what`, and returns its URL.
pub fn database(server: &PostgresServer, what: &str) -> String {
    server.create_database(&unique_name(what)).unwrap_or_else(|error| panic!("{error}"))
}

/// Creates a pool that connects only when it is first used. Its timeout for getting a connection is long enough for a
/// busy machine.
pub fn pool(url: &str, connections: u32) -> PgPool {
    let options = PgPoolOptions::new().max_connections(connections).acquire_timeout(Duration::from_mins(1));
    options.connect_lazy(url).expect("the URL is valid")
}

/// Opens a single connection to the database at `url`.
pub async fn connect(url: &str) -> PgConnection {
    PgConnection::connect(url).await.expect("the server accepts a session")
}

/// Lists the names of the prepared transactions in the pool's database.
pub async fn prepared(pool: &PgPool) -> Vec<String> {
    pool.column("SELECT gid FROM pg_prepared_xacts WHERE database = current_database() ORDER BY gid").await
}

/// Lists the process ids of the sessions in the pool's database that meet a condition on `pg_stat_activity`.
pub async fn sessions(pool: &PgPool, condition: &str) -> Vec<i32> {
    let sql =
        format!("SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND ({condition})");
    pool.column(&sql).await
}

/// Waits until exactly `count` [`sessions`] meet the condition, and returns their process ids.
pub async fn until_sessions(pool: &PgPool, condition: &str, count: usize) -> Vec<i32> {
    wait::until(&format!("{count} sessions with {condition}"), async || {
        let found = sessions(pool, condition).await;
        if found.len() == count { Ok(found) } else { Err(found) }
    })
    .await
}

/// A database that was created for one test. It dereferences to its pool, so it has the methods of [`Sql`](crate::Sql).
#[derive(Clone, Debug)]
pub struct Database {
    /// The database's name on the server.
    pub name: String,
    /// The URL with which to connect to the database as the superuser.
    pub url: String,
    /// A pool for the test's own queries, such as checks of what has been committed.
    pub pool: PgPool,
}

impl Database {
    /// Creates a database whose name starts with `what`, and runs the statements of `schema` in it.
    pub async fn create(server: &PostgresServer, what: &str, schema: &str) -> Self {
        let name = unique_name(what);
        let url = server.create_database(&name).unwrap_or_else(|error| panic!("{error}"));
        let pool = pool(&url, 10);
        pool.run(schema).await;
        Self { name, url, pool }
    }
}

impl Deref for Database {
    type Target = PgPool;

    fn deref(&self) -> &PgPool {
        &self.pool
    }
}
