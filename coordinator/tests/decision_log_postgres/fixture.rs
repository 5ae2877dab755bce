//! One server for most tests, a database for each test, and helpers to inspect it.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use pactum_coordinator::decision_log::postgres::{PostgresLog, PostgresLogOptions, migrate};
use pactum_coordinator::decision_log::{DecisionLog, DecisionWriter, LogView, Proposal};
use pactum_core::id::{Gid, Incarnation};
use pactum_core::outcome::{LookUpResult, ProposalResult};
use pactum_log_contract::{commit, gid};
use pactum_postgres_server::PostgresServer;
use pactum_test_kit::wait::within;
use pactum_test_kit::{Sql as _, postgres};
use sqlx::PgConnection;
use tokio::sync::OnceCell;

pub(crate) use pactum_test_kit::postgres::shared as server;

/// Longer than any test needs, so reaching it is a failure.
pub(crate) const LIMIT: Duration = Duration::from_mins(1);

pub(crate) fn new_database() -> String {
    postgres::database(server(), "log")
}

/// A database that has the tables already. A copy costs less than the migrations.
async fn migrated_database() -> String {
    static TEMPLATE: OnceCell<()> = OnceCell::const_new();
    let make = async || {
        migrate(&server().create_database("migrated").unwrap()).await.unwrap();
    };
    TEMPLATE.get_or_init(make).await;
    server().copy_database("migrated", &postgres::unique_name("log")).unwrap()
}

/// Tests hold locks while they take further steps. With the usual limit, a statement waits less than two seconds for one.
pub(crate) async fn open(url: &str) -> PostgresLog {
    PostgresLog::open(PostgresLogOptions::from_url(url).unwrap().with_answer_limit(LIMIT)).await.unwrap()
}

pub(crate) struct Fixture {
    pub(crate) url: String,
    pub(crate) log: Arc<PostgresLog>,
}

impl Fixture {
    pub(crate) async fn new() -> Self {
        Self::at(migrated_database().await).await
    }

    /// A log on a server of its own, which has these settings.
    pub(crate) async fn on_own_server(settings: &[(&str, &str)]) -> (PostgresServer, Self) {
        let server = postgres::own(settings);
        let url = server.create_database("log").unwrap();
        (server, Self::at(url).await)
    }

    pub(crate) async fn at(url: String) -> Self {
        Self { log: Arc::new(open(&url).await), url }
    }

    pub(crate) fn log(&self) -> Arc<dyn DecisionLog> {
        self.log.clone()
    }

    pub(crate) async fn started(&self) -> (Incarnation, Box<dyn DecisionWriter>) {
        start_at(&self.log, "here").await
    }

    /// A new log, with the incarnation and the writer of a coordinator on it.
    pub(crate) async fn running() -> (Self, Incarnation, Box<dyn DecisionWriter>) {
        let fixture = Self::new().await;
        let (own, writer) = fixture.started().await;
        (fixture, own, writer)
    }

    pub(crate) async fn connection(&self) -> PgConnection {
        postgres::connect(&self.url).await
    }

    /// Opens another session, and runs statements there. Their transaction and their locks stay with the session.
    pub(crate) async fn session_after(&self, sql: &str) -> PgConnection {
        let mut session = self.connection().await;
        session.run(sql).await;
        session
    }

    /// Waits until this many of the log's connections to this database wait for a lock.
    pub(crate) async fn until_waiting(&self, count: i64) {
        self.until(postgres::WAITS_FOR_LOCK, count).await;
    }

    pub(crate) async fn until(&self, condition: &str, count: i64) {
        let sql = format!(
            "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() \
             AND application_name = 'pactum log' AND {condition}"
        );
        let mut watcher = self.connection().await;
        within(LIMIT, condition, async || watcher.value::<i64>(&sql).await >= count).await;
    }
}

/// Starts an incarnation with this address, and opens a writer.
pub(crate) async fn start_at(log: &PostgresLog, address: &str) -> (Incarnation, Box<dyn DecisionWriter>) {
    let incarnation = log.start_incarnation(address).await.unwrap();
    (incarnation, log.open_writer().await.unwrap())
}

/// Writes a commit for each number, each in a batch of its own, and checks that the log accepts it.
pub(crate) async fn commit_each(
    writer: &mut dyn DecisionWriter,
    own: Incarnation,
    numbers: RangeInclusive<u64>,
) {
    for n in numbers {
        assert_eq!(writer.write(own, &[commit(own, gid(n), n)]).await, [ProposalResult::Won]);
    }
}

/// A task that returns its writer, and the results of its batch.
type Writing = tokio::task::JoinHandle<(Box<dyn DecisionWriter>, Vec<ProposalResult>)>;

/// Writes in a separate task, as a lane does.
pub(crate) fn write(mut writer: Box<dyn DecisionWriter>, by: Incarnation, batch: Vec<Proposal>) -> Writing {
    tokio::spawn(async move {
        let results = writer.write(by, &batch).await;
        (writer, results)
    })
}

pub(crate) async fn results(task: Writing) -> Vec<ProposalResult> {
    tokio::time::timeout(LIMIT, task).await.unwrap().unwrap().1
}

pub(crate) fn lost(proposal: &Proposal) -> ProposalResult {
    ProposalResult::Lost(Box::new(proposal.record.clone()))
}

/// An insert of another coordinator, in an open transaction.
pub(crate) const HOLD_GID_1: &str = "BEGIN; INSERT INTO pactum.decisions (gid, incarnation, number, decision, reason_kind, \
    reason_message) VALUES ('0199c3d0-0000-7000-8000-000000000001', gen_random_uuid(), 0, 'abort', \
    'owner-ended', 'closed')";

/// Sends heartbeats until the log answers. Connections that broke in a restart are found one by one.
pub(crate) async fn beat(log: &PostgresLog, own: Incarnation) -> LogView {
    within(LIMIT, "a heartbeat", async || log.heartbeat(own).await).await
}

/// Repeats a look-up until the log answers.
pub(crate) async fn look_up(log: &PostgresLog, gids: &[Gid]) -> Vec<LookUpResult> {
    within(LIMIT, "a look-up", async || log.look_up(gids).await).await
}
