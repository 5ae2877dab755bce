//! The test data: a temporary server, and for each test a database with a ledger.

#![cfg_attr(not(feature = "all-tests"), allow(dead_code, reason = "a part is for tests with other features"))]

use futures::{StreamExt as _, stream};
use pactum::Cluster;
use pactum::resource::{
    BeginOptions, BranchContext, BranchError, PostgresBranch, PostgresResource, Resource, Statement,
};
use pactum::testing;
use pactum_core::vote::{AbortReason, Evidence};
use pactum_postgres_server::PostgresServer;
pub(crate) use pactum_test_kit::postgres::{pool, shared as server};
use pactum_test_kit::{Database, Proxy, Sql as _, postgres};
use pactum_timers::NEVER;
use pactum_timers::sdk::{CANCEL_QUEUE_MAX, MANUAL_END_QUEUE};
use sqlx::{PgConnection, PgPool};

pub(crate) use crate::common::*;

/// A database with an empty ledger, and a resource over it.
pub(crate) struct Bank {
    pub(crate) name: String,
    pub(crate) url: String,
    port: u16,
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

        let schema = "CREATE TABLE ledger (key bigint PRIMARY KEY, amount bigint NOT NULL DEFAULT 1)";
        let Database { name, url, pool: outside } = Database::create(server, "bank", schema).await;
        let cluster = Cluster::new("test").unwrap();
        Self { resource: resource(&url), outside, name, url, port: server.port(), cluster }
    }

    /// The same with the marker tables.
    pub(crate) async fn open_with_marker() -> Self {
        let bank = Self::open().await;
        PostgresResource::install(&bank.outside).await.unwrap();
        bank
    }

    /// Opens a bank on a server that the test may stop or reconfigure.
    pub(crate) async fn on_own_server(settings: &[(&str, &str)]) -> (PostgresServer, Self) {
        let server = postgres::own(settings);
        let bank = Self::open_on(&server).await;
        (server, bank)
    }

    /// A new resource without memory, as after a restart.
    pub(crate) fn restarted(&self) -> PostgresResource {
        resource(&self.url)
    }

    /// A new resource whose connections lead through a proxy.
    pub(crate) async fn behind_proxy(&self) -> (Proxy, PostgresResource) {
        let proxy = Proxy::for_postgres(self.port).await;
        let resource = resource(&proxy.url(&self.url));
        (proxy, resource)
    }

    /// The URL of the database for another `user:password`.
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

    /// Begins a branch.
    pub(crate) async fn begin(&self, branch: &BranchContext) -> PostgresBranch {
        testing::begin(&self.resource, branch, BeginOptions::new()).await.unwrap()
    }

    /// Begins a new branch.
    pub(crate) async fn work(&self) -> (BranchContext, PostgresBranch) {
        self.work_with(BeginOptions::new()).await
    }

    pub(crate) async fn work_with(&self, options: BeginOptions) -> (BranchContext, PostgresBranch) {
        self.work_on(&self.resource, options).await
    }

    /// Begins a new branch at another resource over the same database.
    pub(crate) async fn work_on(
        &self,
        resource: &PostgresResource,
        options: BeginOptions,
    ) -> (BranchContext, PostgresBranch) {
        let branch = self.branch();
        let work = testing::begin(resource, &branch, options).await.unwrap();
        (branch, work)
    }

    /// A branch that has written `key` and was handed to the resource.
    pub(crate) async fn worked(&self, key: i64) -> BranchContext {
        self.worked_on(&self.resource, key).await
    }

    pub(crate) async fn worked_on(&self, resource: &PostgresResource, key: i64) -> BranchContext {
        let (branch, mut work) = self.work_on(resource, BeginOptions::new()).await;
        write(&mut work, key).await;
        work.enlist().await.unwrap();
        branch
    }

    /// A branch that has written `key` and is prepared.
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

    /// Prepares this many branches, which have written the keys from 0 on.
    pub(crate) async fn prepared_many(&self, count: i64) -> Vec<(BranchContext, Evidence)> {
        stream::iter(0..count).then(|key| self.prepared(key)).collect().await
    }

    /// Prepares another execution of a branch that has ended.
    pub(crate) async fn prepared_again(&self, branch: &BranchContext, key: i64) -> Evidence {
        let mut work = self.begin(branch).await;
        write(&mut work, key).await;
        work.enlist().await.unwrap();
        yes(self.resource.prepare(branch, None).await)
    }

    /// Runs the statements in a branch of a new resource, up to the vote.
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

    /// Makes the foreign table `far`, which is the ledger of that bank.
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

    /// The committed keys of the ledger.
    pub(crate) async fn keys(&self) -> Vec<i64> {
        self.outside.column("SELECT key FROM ledger ORDER BY key").await
    }

    /// Counts the rows of `rows`, which is what follows FROM in a query.
    pub(crate) async fn count(&self, rows: &str) -> i64 {
        self.outside.value(&format!("SELECT count(*) FROM {rows}")).await
    }

    /// Counts the sessions of this database that meet a condition on `pg_stat_activity`.
    pub(crate) async fn sessions(&self, condition: &str) -> usize {
        postgres::sessions(&self.outside, condition).await.len()
    }

    /// Waits until exactly `count` sessions of this database meet the condition.
    pub(crate) async fn until_sessions(&self, condition: &str, count: usize) {
        postgres::until_sessions(&self.outside, condition, count).await;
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

    /// Ends a prepared branch by hand, as an operator could.
    pub(crate) async fn by_hand(&self, verb: &str, branch: &BranchContext) {
        self.run(&format!("{verb} PREPARED '{}'", branch.name)).await;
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
        let mut session = postgres::connect(&self.url).await;
        session.run("SELECT pg_advisory_lock(42)").await;
        session
    }

    /// Waits until a server process of this database waits in the trigger. Returns its process id.
    pub(crate) async fn stuck_backend(&self) -> i32 {
        self.until_session("wait_event = 'advisory'").await
    }

    /// Waits until a server process waits in the trigger, and terminates that process.
    pub(crate) async fn kill_stuck_backend(&self) {
        self.run(&format!("SELECT pg_terminate_backend({})", self.stuck_backend().await)).await;
    }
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

pub(crate) fn insert(key: i64) -> Statement {
    Statement::new("INSERT INTO ledger (key) VALUES ($1)").bind(key)
}

/// Returns why a branch has ended.
#[track_caller]
pub(crate) fn refused(result: Result<(), BranchError>) -> AbortReason {
    match result {
        Err(BranchError::Ended(reason)) => reason,
        other => panic!("a refusal was expected, not {other:?}"),
    }
}
