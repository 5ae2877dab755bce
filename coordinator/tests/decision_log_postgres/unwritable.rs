//! A log that is full or read-only (B3): commits are refused at once, outcomes are answered, and service resumes by
//! itself.

use std::sync::Arc;
use std::time::Duration;

use pactum_coordinator::decision_log::DecisionLog as _;
use pactum_coordinator::decision_log::postgres;
use pactum_coordinator::decision_log::writer::{Answer, LogWriter, Reply, WriterConfig};
use pactum_core::id::Incarnation;
use pactum_core::outcome::{LookUpResult, ProposalResult};
use pactum_log_contract::{abort, commit, gid};
use pactum_test_kit::wait::within;
use pactum_test_kit::{Psql as _, Sql as _, assert_fails};
use pactum_timers::log::{IDLE_CHECK, TRY_WRITE_PERIOD};
use tokio::sync::mpsc;

use crate::decision_log_postgres::fixture::{Fixture, LIMIT, beat, look_up, new_database, open, server};

/// A coordinator's writer on a log.
struct Lanes {
    writer: LogWriter,
    own: Incarnation,
    reply: Reply,
    answers: mpsc::UnboundedReceiver<Vec<Answer>>,
}

impl Lanes {
    async fn on(fixture: &Fixture) -> Self {
        let own = fixture.log.start_incarnation("here").await.unwrap();
        let writer = LogWriter::start(fixture.log(), WriterConfig::default());
        let (sender, answers) = mpsc::unbounded_channel();
        let reply: Reply = Arc::new(move |answers| drop(sender.send(answers)));
        let lanes = Self { writer, own, reply, answers };
        lanes.until(true).await;
        lanes
    }

    async fn until(&self, available: bool) {
        let mut watch = self.writer.available();
        tokio::time::timeout(LIMIT, watch.wait_for(|now| *now == available)).await.unwrap().unwrap();
    }

    async fn commit(&mut self, number: u64) -> ProposalResult {
        let proposal = commit(self.own, gid(number), number);
        self.writer.try_submit(self.own, vec![proposal], &self.reply).unwrap();
        let mut answers = tokio::time::timeout(LIMIT, self.answers.recv()).await.unwrap().unwrap();
        answers.remove(0).result
    }
}

/// Outcomes and unfinished commits can be read even if nothing can be written.
async fn outcomes_are_told(fixture: &Fixture, own: Incarnation) {
    let found = look_up(&fixture.log, &[gid(1), gid(2)]).await;
    let stands = LookUpResult::Stands(Box::new(commit(own, gid(1), 1).record));
    assert_eq!(found, [stands, LookUpResult::NoRecord]);
    let left = fixture.log.unfinished_commits(own, None, 10).await.unwrap();
    assert_eq!(left.iter().map(|commit| commit.number).collect::<Vec<_>>(), [1], "it is not forgotten");
}

#[tokio::test]
async fn b3_a_full_log_refuses_commits_at_once_and_comes_back_by_itself() {
    let fixture = Fixture::new().await;
    let mut lanes = Lanes::on(&fixture).await;
    let own = lanes.own;
    assert_eq!(lanes.commit(1).await, ProposalResult::Won);
    let full = "CREATE FUNCTION full_disk() RETURNS trigger LANGUAGE plpgsql AS
         $$ BEGIN RAISE 'could not extend file' USING ERRCODE = '53100'; END $$;
         CREATE TRIGGER full_disk BEFORE INSERT ON pactum.decisions FOR EACH ROW EXECUTE FUNCTION full_disk()";
    let mut owner = fixture.session_after(full).await;
    assert_eq!(lanes.commit(2).await, ProposalResult::Unknown);
    // The other lane's connection still works.
    lanes.until(false).await;
    let why = lanes.writer.last_error().unwrap();
    assert!(why.contains("could not extend file"), "{why}");
    outcomes_are_told(&fixture, own).await;
    owner.run("DROP TRIGGER full_disk ON pactum.decisions").await;
    lanes.until(true).await;
    assert_eq!(lanes.commit(2).await, ProposalResult::Won);
}

#[tokio::test]
async fn b3_a_read_only_log_that_answers_select_is_not_taken_for_available() {
    IDLE_CHECK.set(Duration::from_millis(50));
    let fixture = Fixture::new().await;
    let mut lanes = Lanes::on(&fixture).await;
    let own = lanes.own;
    assert_eq!(lanes.commit(1).await, ProposalResult::Won);
    let name = fixture.url.rsplit('/').next().unwrap();
    // Hosted databases do this when the disk is full. It affects only new sessions, so terminate the others.
    let end = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
               WHERE datname = current_database() AND application_name = 'pactum log'";
    let set = format!("ALTER DATABASE {name} SET default_transaction_read_only = on");
    server().sql("postgres", &set);
    fixture.session_after(end).await;
    lanes.until(false).await;
    outcomes_are_told(&fixture, own).await;
    assert!(fixture.log.heartbeat(own).await.is_err(), "a beat is a write");
    assert!(fixture.log.open_writer().await.is_err());
    within(LIMIT, "the reason", async || lanes.writer.last_error().filter(|why| why.contains("read-only")))
        .await;
    server().sql("postgres", &format!("ALTER DATABASE {name} RESET default_transaction_read_only"));
    lanes.until(true).await;
    assert!(beat(&fixture.log, own).await.live);
    assert_eq!(lanes.commit(2).await, ProposalResult::Won);
    let mut other = fixture.log.open_writer().await.unwrap();
    assert_eq!(other.write(own, &[abort(own, gid(3))]).await, [ProposalResult::Won]);
}

/// The log still answers every SELECT that an idle coordinator makes.
#[tokio::test]
async fn a_log_whose_table_was_dropped_or_whose_rights_were_revoked_is_not_available() {
    IDLE_CHECK.set(Duration::from_millis(50));
    TRY_WRITE_PERIOD.set(Duration::from_millis(100));
    let url = new_database();
    let name = url.rsplit('/').next().unwrap();
    postgres::migrate(&url).await.unwrap();
    let rights = format!(
        "CREATE ROLE writes_{name} LOGIN PASSWORD 'writes'; GRANT USAGE ON SCHEMA pactum TO writes_{name};
         GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA pactum TO writes_{name}"
    );
    server().sql(name, &rights);
    let serving = format!("postgres://writes_{name}:writes@127.0.0.1:{}/{name}", server().port());
    let fixture = Fixture { log: Arc::new(open(&serving).await), url: url.clone() };
    let lanes = Lanes::on(&fixture).await;
    server().sql(name, &format!("REVOKE INSERT ON pactum.decisions FROM writes_{name}"));
    lanes.until(false).await;
    let why = lanes.writer.last_error().unwrap();
    assert!(why.contains("permission denied for table decisions"), "{why}");
    assert_fails(fixture.log.probe().await, "migrations/README.md");
    server().sql(name, &format!("GRANT INSERT ON pactum.decisions TO writes_{name}"));
    lanes.until(true).await;
    server().sql(name, "DROP TABLE pactum.decisions CASCADE");
    lanes.until(false).await;
    let error = postgres::migrate(&fixture.url).await.unwrap_err().to_string();
    assert!(error.contains("\"pactum.decisions\" does not exist") && error.contains("backup"), "{error}");
}
