//! The fixture `Bank` for tests of `PostgresResource`. A *bank* is a new database on a temporary server, together with
//! a resource for that database. Its only table is `ledger`, and a test's branches *write a key* by inserting a row
//! there.
//!
//! The *turnstile* is a deferred trigger with which a test can block a PREPARE or a COMMIT inside the server.

#![cfg_attr(not(feature = "all-tests"), allow(dead_code, reason = "a part is for tests with other features"))]

use futures::{StreamExt as _, stream};
use pactum::resource::{BeginOptions, BranchContext};
use pactum::{BranchError, Cluster, PostgresBranch, PostgresResource, Resource, Statement, testing};
use pactum_core::vote::{AbortReason, Evidence};
use pactum_postgres_server::PostgresServer;
pub(crate) use pactum_test_kit::postgres::{pool, shared as server};
use pactum_test_kit::{Database, Proxy, Sql as _, postgres};
use pactum_timers::NEVER;
use pactum_timers::sdk::CANCEL_QUEUE_MAX;
use sqlx::{PgConnection, PgPool};

pub(crate) use crate::common::*;

/// A new database with an empty table `ledger`, and a `PostgresResource` for that database.
pub(crate) struct Bank {
    pub(crate) name: String,
    pub(crate) url: String,
    port: u16,
    /// A pool for the test's own queries. The resource does not use it, so it sees only committed data.
    pub(crate) outside: PgPool,
    pub(crate) resource: PostgresResource,
    pub(crate) cluster: Cluster,
}

impl Bank {
    pub(crate) async fn open() -> Self {
        Self::open_on(server()).await
    }

    pub(crate) async fn open_on(server: &PostgresServer) -> Self {
        // Disable the limit on how long the SDK waits for a spare connection. On a slow machine it could expire, and
        // the SDK would then fail to cancel a statement.
        CANCEL_QUEUE_MAX.set(NEVER);

        let schema = "CREATE TABLE ledger (key bigint PRIMARY KEY, amount bigint NOT NULL DEFAULT 1)";
        let Database { name, url, pool: outside } = Database::create(server, "bank", schema).await;
        let cluster = Cluster::new("test").unwrap();
        Self { resource: resource(&url), outside, name, url, port: server.port(), cluster }
    }

    /// Like `open`, but also installs the marker tables, in which the SDK records whether a branch has committed.
    pub(crate) async fn open_with_marker() -> Self {
        let bank = Self::open().await;
        PostgresResource::install(&bank.outside).await.unwrap();
        bank
    }

    /// Opens a bank with one branch that has written `key` and is prepared. Also returns that branch and its evidence.
    pub(crate) async fn with_prepared(key: i64) -> (Self, BranchContext, Evidence) {
        let bank = Self::open().await;
        let (branch, evidence) = bank.prepared(key).await;
        (bank, branch, evidence)
    }

    /// Starts a separate server, which the test may stop or reconfigure, and creates the bank's database there.
    pub(crate) async fn on_own_server(settings: &[(&str, &str)]) -> (PostgresServer, Self) {
        let server = postgres::own(settings);
        let bank = Self::open_on(&server).await;
        (server, bank)
    }

    /// Returns a new resource for the same database. It knows nothing of earlier branches, as after a process restart.
    pub(crate) fn restarted(&self) -> PostgresResource {
        resource(&self.url)
    }

    /// Starts a proxy that can inject network faults. Returns it with a new resource that connects through it.
    pub(crate) async fn behind_proxy(&self) -> (Proxy, PostgresResource) {
        let proxy = Proxy::for_postgres(self.port).await;
        let resource = resource(&proxy.url(&self.url));
        (proxy, resource)
    }

    /// Returns the database's URL with other credentials. `login` has the form `user:password`.
    pub(crate) fn url_as(&self, login: &str) -> String {
        format!("postgres://{login}@{}", self.url.split_once('@').unwrap().1)
    }

    /// Creates a role without rights. Returns its name, and a new resource that logs in as that role.
    pub(crate) async fn stranger(&self) -> (String, PostgresResource) {
        let role = postgres::unique_name("stranger");
        self.run(&format!("CREATE ROLE {role} LOGIN PASSWORD 'x'")).await;
        let resource = resource(&self.url_as(&format!("{role}:x")));
        (role, resource)
    }

    pub(crate) fn branch(&self) -> BranchContext {
        testing::branch_context(&self.cluster, PATIENCE)
    }

    /// Begins a local transaction for the given branch, and returns its connection.
    pub(crate) async fn begin(&self, branch: &BranchContext) -> PostgresBranch {
        testing::begin(&self.resource, branch, BeginOptions::new()).await.unwrap()
    }

    /// Creates a new branch and begins it. Returns the branch's context and the connection on which to run statements.
    pub(crate) async fn work(&self) -> (BranchContext, PostgresBranch) {
        self.work_with(BeginOptions::new()).await
    }

    pub(crate) async fn work_with(&self, options: BeginOptions) -> (BranchContext, PostgresBranch) {
        self.work_on(&self.resource, options).await
    }

    /// Creates a new branch and begins it on `resource`, which may be another resource for the same database.
    pub(crate) async fn work_on(
        &self,
        resource: &PostgresResource,
        options: BeginOptions,
    ) -> (BranchContext, PostgresBranch) {
        let branch = self.branch();
        let work = testing::begin(resource, &branch, options).await.unwrap();
        (branch, work)
    }

    /// Returns a new branch that has written `key` and is ready to be prepared.
    pub(crate) async fn worked(&self, key: i64) -> BranchContext {
        self.worked_on(&self.resource, key).await
    }

    pub(crate) async fn worked_on(&self, resource: &PostgresResource, key: i64) -> BranchContext {
        let (branch, mut work) = self.work_on(resource, BeginOptions::new()).await;
        write(&mut work, key).await;
        work.enlist().await.unwrap();
        branch
    }

    /// Returns a new branch that has written `key` and is prepared, and the evidence that came with its yes vote.
    pub(crate) async fn prepared(&self, key: i64) -> (BranchContext, Evidence) {
        self.prepared_on(&self.resource, key).await
    }

    pub(crate) async fn prepared_on(
        &self,
        resource: &PostgresResource,
        key: i64,
    ) -> (BranchContext, Evidence) {
        let branch = self.worked_on(resource, key).await;
        let evidence = yes(resource.prepare(&branch, None).await);
        (branch, evidence)
    }

    /// Prepares `count` branches. The first writes the key 0, the second the key 1, and so on.
    pub(crate) async fn prepared_many(&self, count: i64) -> Vec<(BranchContext, Evidence)> {
        stream::iter(0..count).then(|key| self.prepared(key)).collect().await
    }

    /// Begins a branch that has already ended a second time, under the same name, writes `key`, and prepares the
    /// branch. Returns the evidence that came with the new yes vote.
    pub(crate) async fn prepared_again(&self, branch: &BranchContext, key: i64) -> Evidence {
        let mut work = self.begin(branch).await;
        write(&mut work, key).await;
        work.enlist().await.unwrap();
        yes(self.resource.prepare(branch, None).await)
    }

    /// Runs the statements in a new branch of a new resource, and asks that resource to prepare the branch. Returns the
    /// resource, the branch and the vote.
    pub(crate) async fn vote(
        &self,
        statements: Vec<Statement>,
    ) -> (PostgresResource, BranchContext, Result<Evidence, AbortReason>) {
        let resource = self.restarted().statements("run", move |_| Ok(statements.clone()));
        let branch = self.branch();
        let vote = resource.prepare(&branch, Some(&operation("run"))).await;
        (resource, branch, vote.map(|prepared| yes(Ok(prepared))))
    }

    /// Runs the statements in a branch of a new resource, and commits the branch.
    pub(crate) async fn commit(&self, statements: Vec<Statement>) {
        let (resource, branch, vote) = self.vote(statements).await;
        let evidence = vote.unwrap();
        assert_eq!(resource.commit(&branch, &evidence, Some(&evidence)).await, COMMITTED);
    }

    /// Creates the foreign table `far` in this database. Through `postgres_fdw`, it refers to the table `ledger` of
    /// `other`.
    pub(super) async fn lead_far_to(&self, other: &Self) {
        let database = &other.name;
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
        self.outside.value(&format!("SELECT EXISTS (SELECT FROM ledger WHERE key = {key})")).await
    }

    /// Returns the keys of all committed rows of `ledger`, in ascending order.
    pub(crate) async fn keys(&self) -> Vec<i64> {
        self.outside.column("SELECT key FROM ledger ORDER BY key").await
    }

    /// Runs `SELECT count(*) FROM {rows}`. So `rows` is a table's name, optionally followed by a WHERE clause.
    pub(crate) async fn count(&self, rows: &str) -> i64 {
        self.outside.value(&format!("SELECT count(*) FROM {rows}")).await
    }

    /// Counts the sessions of this database that meet a condition on `pg_stat_activity`.
    pub(crate) async fn sessions(&self, condition: &str) -> usize {
        postgres::sessions(&self.outside, condition).await.len()
    }

    /// Waits until exactly `count` sessions of this database meet the condition.
    pub(crate) async fn until_sessions(&self, condition: &str, count: usize) {
        until(condition, async || self.sessions(condition).await == count).await;
    }

    /// Waits until a session of this database meets the condition, and returns its process id.
    pub(crate) async fn until_session(&self, condition: &str) -> i32 {
        until(condition, async || postgres::sessions(&self.outside, condition).await.pop()).await
    }

    pub(crate) async fn run(&self, sql: &str) {
        self.outside.run(sql).await;
    }

    /// The number of prepared branches in this database.
    pub(crate) async fn prepared_count(&self) -> i64 {
        self.count("pg_prepared_xacts WHERE database = current_database()").await
    }

    /// Ends a prepared branch with plain SQL, as an operator could. `verb` is `COMMIT` or `ROLLBACK`.
    pub(crate) async fn by_hand(&self, verb: &str, branch: &BranchContext) {
        self.run(&format!("{verb} PREPARED '{}'", branch.name)).await;
    }

    /// Installs the turnstile: a deferred trigger on inserts into `ledger` that takes the advisory lock 42. While
    /// another session holds that lock, the PREPARE or COMMIT of a transaction with such an insert blocks.
    pub(crate) async fn install_turnstile(&self) {
        self.run(
            "CREATE FUNCTION turnstile() RETURNS trigger LANGUAGE plpgsql AS \
             'BEGIN PERFORM pg_advisory_xact_lock(42); RETURN NULL; END'; \
             CREATE CONSTRAINT TRIGGER turnstile AFTER INSERT ON ledger \
             DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION turnstile()",
        )
        .await;
    }

    /// Takes the advisory lock for which the turnstile trigger waits. Closing the returned connection releases the
    /// lock.
    pub(crate) async fn block_turnstile(&self) -> PgConnection {
        let mut session = postgres::connect(&self.url).await;
        session.run("SELECT pg_advisory_lock(42)").await;
        session
    }

    /// Waits until a server process of this database is blocked in the turnstile trigger. Returns its process id.
    pub(crate) async fn stuck_backend(&self) -> i32 {
        self.until_session("wait_event = 'advisory'").await
    }

    /// Waits until a server process is blocked in the turnstile trigger, and terminates that process.
    pub(crate) async fn kill_stuck_backend(&self) {
        self.run(&format!("SELECT pg_terminate_backend({})", self.stuck_backend().await)).await;
    }
}

pub(crate) fn resource(url: &str) -> PostgresResource {
    PostgresResource::new("bank", pool(url, 4)).unwrap()
}

/// Returns a resource that opens up to `sessions` connections itself, instead of borrowing them from a pool.
pub(crate) fn owned(url: &str, sessions: u32) -> PostgresResource {
    let options = pactum::SessionOptions::new().max_connections(sessions).acquire_timeout(PATIENCE);
    PostgresResource::from_url("bank", url, options).unwrap()
}

pub(crate) async fn write(session: &mut PgConnection, key: i64) {
    sqlx::query("INSERT INTO ledger (key) VALUES ($1)").bind(key).execute(session).await.unwrap();
}

pub(crate) fn insert(key: i64) -> Statement {
    Statement::new("INSERT INTO ledger (key) VALUES ($1)").bind(key)
}

/// Checks that a call has failed because its branch had already ended, and returns the reason for that abort.
#[track_caller]
pub(crate) fn refused(result: Result<(), BranchError>) -> AbortReason {
    match result {
        Err(BranchError::Ended(reason)) => reason,
        other => panic!("a refusal was expected, not {other:?}"),
    }
}
