//! The test data: a temporary server, and for each test a database with a ledger.

use std::sync::OnceLock;
use std::time::Duration;

use pactum::Cluster;
use pactum::resource::{BeginOptions, BranchContext, PostgresBranch, PostgresResource, Prepared, Resource};
use pactum::testing;
use pactum_core::vote::{AbortReason, Evidence};
use pactum_postgres_server::PostgresServer;
use pactum_timers::NEVER;
use pactum_timers::sdk::{CANCEL_QUEUE_MAX, MANUAL_END_QUEUE};
use sqlx::postgres::PgPoolOptions;
use sqlx::{PgConnection, PgPool};

/// The time limit for each condition. A healthy machine is faster, however busy.
pub(crate) const PATIENCE: Duration = Duration::from_mins(1);

/// The server for all tests that do not stop it or change its settings.
pub(crate) fn server() -> &'static PostgresServer {
    static SERVER: OnceLock<PostgresServer> = OnceLock::new();
    SERVER.get_or_init(|| {
        PostgresServer::start_with(&[("max_connections", "300"), ("max_prepared_transactions", "200")])
            .unwrap()
    })
}

/// A database with an empty ledger, and a resource over it.
pub(crate) struct Bank {
    pub(crate) url: String,
    /// A separate pool, which sees only committed data.
    pub(crate) outside: PgPool,
    pub(crate) resource: PostgresResource,
    pub(crate) cluster: Cluster,
}

impl Bank {
    pub(crate) async fn open() -> Self {
        Self::open_on(server()).await
    }

    pub(crate) async fn open_on(server: &PostgresServer) -> Self {
        // On a slow machine these would run out, and a statement would not be cancelled or a lone commit not be found.
        CANCEL_QUEUE_MAX.set(NEVER);
        MANUAL_END_QUEUE.set(NEVER);
        let name = format!("bank_{:016x}", rand::random::<u64>());
        let url = server.create_database(&name).unwrap();
        let outside = pool(&url, 4);
        sqlx::raw_sql("CREATE TABLE ledger (key bigint PRIMARY KEY, amount bigint NOT NULL DEFAULT 1)")
            .execute(&outside)
            .await
            .unwrap();
        Self { resource: resource(&url), outside, url, cluster: Cluster::new("test").unwrap() }
    }

    /// The same with the marker tables.
    pub(crate) async fn open_with_marker() -> Self {
        let bank = Self::open().await;
        PostgresResource::install(&bank.outside).await.unwrap();
        bank
    }

    /// A new resource without memory, as after a restart.
    pub(crate) fn restarted(&self) -> PostgresResource {
        resource(&self.url)
    }

    pub(crate) fn branch(&self) -> BranchContext {
        testing::branch_context(&self.cluster, PATIENCE)
    }

    /// Begins a branch.
    pub(crate) async fn begin(&self, branch: &BranchContext) -> PostgresBranch {
        testing::begin(&self.resource, branch, BeginOptions::new()).await.unwrap()
    }

    /// A branch that has written `key` and was handed to the resource.
    pub(crate) async fn worked(&self, key: i64) -> BranchContext {
        let branch = self.branch();
        let mut work = self.begin(&branch).await;
        write(&mut work, key).await;
        work.enlist().await.unwrap();
        branch
    }

    /// A branch that has written `key` and is prepared.
    pub(crate) async fn prepared(&self, key: i64) -> (BranchContext, Evidence) {
        let branch = self.worked(key).await;
        let evidence = yes(self.resource.prepare(&branch, None).await);
        (branch, evidence)
    }

    /// Makes the foreign table `far`, which is the ledger of that bank.
    pub(super) async fn lead_far_to(&self, other: &Self) {
        let database = other.url.rsplit('/').next().unwrap();
        let password = other.url.split([':', '@']).nth(2).unwrap();
        self.run(&format!(
            "CREATE EXTENSION postgres_fdw; \
             CREATE SERVER other FOREIGN DATA WRAPPER postgres_fdw \
             OPTIONS (host '127.0.0.1', port '{}', dbname '{database}'); \
             CREATE USER MAPPING FOR CURRENT_USER SERVER other OPTIONS (user 'postgres', password '{password}'); \
             CREATE FOREIGN TABLE far (key bigint) SERVER other OPTIONS (table_name 'ledger')",
            server().port()
        ))
        .await;
    }

    pub(crate) async fn sees(&self, key: i64) -> bool {
        sqlx::query_scalar("SELECT EXISTS (SELECT FROM ledger WHERE key = $1)")
            .bind(key)
            .fetch_one(&self.outside)
            .await
            .unwrap()
    }

    pub(crate) async fn run(&self, sql: &str) {
        sqlx::raw_sql(sqlx::AssertSqlSafe(sql)).execute(&self.outside).await.unwrap();
    }

    /// The number of prepared branches in this database.
    pub(crate) async fn prepared_count(&self) -> i64 {
        sqlx::query_scalar("SELECT count(*) FROM pg_prepared_xacts WHERE database = current_database()")
            .fetch_one(&self.outside)
            .await
            .unwrap()
    }

    /// Ends a prepared branch by hand, as an operator could.
    pub(crate) async fn by_hand(&self, verb: &str, branch: &BranchContext) {
        let sql = format!("{verb} PREPARED '{}'", branch.name);
        sqlx::raw_sql(sqlx::AssertSqlSafe(sql)).execute(&self.outside).await.unwrap();
    }

    /// Installs a deferred trigger that waits at the end of a transaction until the lock 42 is free.
    pub(crate) async fn install_turnstile(&self) {
        self.run(
            "CREATE FUNCTION turnstile() RETURNS trigger LANGUAGE plpgsql AS \
             'BEGIN PERFORM pg_advisory_xact_lock(42); RETURN NULL; END'; \
             CREATE CONSTRAINT TRIGGER turnstile AFTER INSERT ON ledger \
             DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION turnstile()",
        )
        .await;
    }

    /// Takes the trigger's lock until the connection is closed.
    pub(crate) async fn block_turnstile(&self) -> PgConnection {
        let mut session = <PgConnection as sqlx::Connection>::connect(&self.url).await.unwrap();
        sqlx::raw_sql("SELECT pg_advisory_lock(42)").execute(&mut session).await.unwrap();
        session
    }

    /// Waits until a server process of this database waits in the trigger. Returns its process id.
    pub(crate) async fn stuck_backend(&self) -> i32 {
        until("a backend waits at the turnstile", async || {
            sqlx::query_scalar(
                "SELECT pid FROM pg_stat_activity \
                  WHERE datname = current_database() AND wait_event = 'advisory'",
            )
            .fetch_optional(&self.outside)
            .await
            .unwrap()
        })
        .await
    }
}

pub(crate) fn pool(url: &str, connections: u32) -> PgPool {
    PgPoolOptions::new().max_connections(connections).acquire_timeout(PATIENCE).connect_lazy(url).unwrap()
}

pub(crate) fn resource(url: &str) -> PostgresResource {
    PostgresResource::new("bank", pool(url, 4)).unwrap()
}

/// A resource that opens its sessions itself.
pub(crate) fn owned(url: &str, sessions: u32) -> PostgresResource {
    let options = pactum::SessionOptions::new().max_connections(sessions).acquire_timeout(PATIENCE);
    PostgresResource::from_url("bank", url, options).unwrap()
}

pub(crate) async fn write(session: &mut PgConnection, key: i64) {
    sqlx::query("INSERT INTO ledger (key) VALUES ($1)").bind(key).execute(session).await.unwrap();
}

pub(crate) fn yes(vote: Result<Prepared, AbortReason>) -> Evidence {
    match vote {
        Ok(Prepared::Yes(evidence)) => evidence,
        other => panic!("a yes was expected, not {other:?}"),
    }
}

/// How often a test repeats its race: usually, and in `tests/full`.
pub(crate) fn rounds(ordinary: i64, full: i64) -> i64 {
    if std::env::var("PACTUM_SCALE").is_ok_and(|scale| scale == "full") { full } else { ordinary }
}

/// Waits for a condition.
pub(crate) async fn until<T>(what: &str, condition: impl AsyncFn() -> Option<T>) -> T {
    pactum_process::wait::within(PATIENCE, what, condition).await
}
