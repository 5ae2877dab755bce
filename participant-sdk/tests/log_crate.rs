//! A program that logs through the `log` crate and sets no `tracing` subscriber.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on says where")]

use std::sync::Mutex;
use std::time::Duration;

use pactum::resource::{BeginOptions, Prepared};
use pactum::{Cluster, PostgresResource, Resource, testing};
use pactum_core::outcome::BranchOutcome;
use pactum_postgres_server::PostgresServer;
use sqlx::PgPool;

/// The events that reached the logger.
struct Logged(Mutex<Vec<String>>);

impl log::Log for Logged {
    fn enabled(&self, _: &log::Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &log::Record<'_>) {
        self.0.lock().unwrap().push(record.args().to_string());
    }

    fn flush(&self) {}
}

static LOGGED: Logged = Logged(Mutex::new(Vec::new()));

/// `tracing` writes to `log` only until a subscriber is set anywhere in the process.
#[tokio::test]
async fn what_libraries_report_still_reaches_the_log_after_a_branch_has_ended() {
    log::set_logger(&LOGGED).unwrap();
    log::set_max_level(log::LevelFilter::Warn);
    let server = PostgresServer::start().unwrap();
    let pool = PgPool::connect(&server.url("postgres")).await.unwrap();
    sqlx::raw_sql("CREATE TABLE ledger (key bigint)").execute(&pool).await.unwrap();
    let resource = PostgresResource::new("bank", pool).unwrap();
    let branch = testing::branch_context(&Cluster::new("test").unwrap(), Duration::from_mins(1));
    let mut work = testing::begin(&resource, &branch, BeginOptions::new()).await.unwrap();
    sqlx::raw_sql("INSERT INTO ledger (key) VALUES (1)").execute(&mut *work).await.unwrap();
    work.enlist().await.unwrap();
    let Ok(Prepared::Yes(evidence)) = resource.prepare(&branch, None).await else { panic!("not prepared") };
    let outcome = resource.commit(&branch, &evidence, Some(&evidence)).await;
    assert_eq!(outcome, Ok(BranchOutcome::Committed));

    tracing::warn!("a library warns");
    assert!(LOGGED.0.lock().unwrap().iter().any(|line| line.contains("a library warns")));
}
