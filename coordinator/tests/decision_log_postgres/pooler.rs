//! The log behind PgBouncer with its defaults: other clients may use the same session, and change its settings.

use pactum_coordinator::decision_log::postgres::{self, PostgresLog, PostgresLogOptions};
use pactum_coordinator::decision_log::{DecisionLog as _, schema_version};
use pactum_core::outcome::{LookUpResult, ProposalResult};
use pactum_log_contract::{commit, gid};
use pactum_postgres_server::{PgBouncer, PoolMode};
use pactum_test_kit::Psql as _;
use pactum_timers::log::TRUSTED_IDLE_MAX;

use crate::decision_log_postgres::fixture::{Fixture, new_database, server};

/// An idle time after which the log checks a connection.
const PAUSE: std::time::Duration = std::time::Duration::from_millis(5);

/// The address of a database through the pooler.
fn through(pooler: &PgBouncer, url: &str) -> String {
    pooler.url(url.rsplit('/').next().unwrap())
}

#[tokio::test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs PgBouncer: tests/run all")]
async fn the_log_works_behind_pgbouncer_in_session_mode() {
    let url = new_database();
    let pooler = PgBouncer::start(server(), PoolMode::Session, &[]).unwrap();
    let url = through(&pooler, &url);
    assert_eq!(postgres::migrate(&url).await.unwrap().version, schema_version());
    let fixture = Fixture::at(url).await;
    let (own, mut writer) = fixture.started().await;
    assert_eq!(writer.write(own, &[commit(own, gid(1), 1)]).await, [ProposalResult::Won]);
    assert!(fixture.log.heartbeat(own).await.unwrap().live);
    assert!(matches!(fixture.log.look_up(&[gid(1)]).await.unwrap()[..], [LookUpResult::Stands(_)]));
}

#[tokio::test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs PgBouncer: tests/run all")]
async fn a_pooler_in_transaction_mode_is_refused_and_named() {
    let url = new_database();
    for mode in [PoolMode::Transaction, PoolMode::Statement] {
        let pooler = PgBouncer::start(server(), mode, &[]).unwrap();
        let behind = through(&pooler, &url);
        let refused = PostgresLog::open(PostgresLogOptions::from_url(&behind).unwrap()).await.unwrap_err();
        let text = format!("{refused} {:?}", std::error::Error::source(&refused));
        match mode {
            PoolMode::Transaction => assert!(text.contains("pool_mode = session"), "{text}"),
            PoolMode::Statement | PoolMode::Session => assert!(text.contains("statement pooling"), "{text}"),
        }
        postgres::migrate(&behind).await.unwrap_err();
    }
    let database = url.rsplit('/').next().unwrap();
    assert_eq!(server().sql(database, "select to_regnamespace('pactum') is null"), "t", "untouched");
}

/// Proxies and firewalls close connections that were idle for long.
#[tokio::test]
async fn a_connection_that_was_closed_while_it_was_idle_is_replaced() {
    let fixture = Fixture::new().await;
    fixture.log.look_up(&[gid(1)]).await.unwrap();
    TRUSTED_IDLE_MAX.set(PAUSE);
    tokio::time::sleep(PAUSE * 2).await;
    let close = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
                 WHERE datname = current_database() AND application_name = 'pactum log'";
    fixture.session_after(close).await;
    assert_eq!(fixture.log.look_up(&[gid(1)]).await.unwrap(), [LookUpResult::NoRecord]);
}
