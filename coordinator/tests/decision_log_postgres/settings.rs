//! Settings, schema and roles.

use std::sync::Arc;

use pactum_coordinator::decision_log::postgres::{self, PostgresLog, PostgresLogOptions};
use pactum_coordinator::decision_log::{Access, DecisionLog as _, DecisionLogError};
use pactum_core::outcome::{LookUpResult, ProposalResult};
use pactum_log_contract::{commit, gid};
use pactum_test_kit::postgres::own as own_server;
use pactum_test_kit::{Psql as _, assert_fails};

use crate::decision_log_postgres::fixture::{Fixture, new_database, open, server};

#[tokio::test]
async fn settings_that_could_lose_a_commit_are_refused_by_name() {
    let refused_setting =
        async |url: &str| match PostgresLog::open(PostgresLogOptions::from_url(url).unwrap()).await {
            Err(DecisionLogError::Refused { setting, found, remedy }) => {
                assert_ne!(remedy, "");
                (setting, found)
            }
            other => panic!("{other:?}"),
        };
    let server = own_server(&[]);
    let url = server.create_database("log").unwrap();
    drop(open(&url).await);
    server.sql("postgres", "ALTER DATABASE log SET synchronous_commit = off");
    assert_eq!(refused_setting(&url).await, ("synchronous_commit", "off".into()));
    server.sql("postgres", "ALTER DATABASE log SET synchronous_commit = local");
    drop(open(&url).await);
    server.set("synchronous_standby_names", "nobody").unwrap();
    assert_eq!(refused_setting(&url).await, ("synchronous_commit", "local".into()));
    server.sql("postgres", "SET synchronous_commit = local; ALTER DATABASE log RESET synchronous_commit");
    server.set("synchronous_standby_names", "").unwrap();
    for setting in ["full_page_writes", "fsync"] {
        server.set(setting, "off").unwrap();
        assert_eq!(refused_setting(&url).await, (setting, "off".into()));
        server.set(setting, "on").unwrap();
    }
    drop(open(&url).await);
}

#[tokio::test]
async fn isolation_and_search_path_preset_for_the_database_do_not_reach_the_log() {
    let fixture = Fixture::new().await;
    let name = fixture.url.rsplit('/').next().unwrap();
    for preset in ["default_transaction_isolation = 'serializable'", "search_path = 'nowhere'"] {
        server().sql("postgres", &format!("ALTER DATABASE {name} SET {preset}"));
    }
    let (own, mut writer) = fixture.started().await;
    assert_eq!(writer.write(own, &[commit(own, gid(1), 1)]).await, [ProposalResult::Won]);
}

#[tokio::test]
async fn the_owner_of_an_empty_schema_needs_no_right_on_the_database() {
    let url = new_database();
    let name = url.rsplit('/').next().unwrap();
    let sql = format!(
        "CREATE ROLE owner_{name} LOGIN PASSWORD 'x'; CREATE SCHEMA pactum AUTHORIZATION owner_{name}"
    );
    server().sql(name, &sql);
    let owner = format!("postgres://owner_{name}:x@127.0.0.1:{}/{name}", server().port());
    let log = PostgresLog::open(PostgresLogOptions::from_url(&owner).unwrap()).await.unwrap();
    let (own, mut writer) = Fixture { log: Arc::new(log), url }.started().await;
    assert_eq!(writer.write(own, &[commit(own, gid(1), 1)]).await, [ProposalResult::Won]);
}

#[tokio::test]
async fn a_schema_that_the_role_may_not_make_is_not_ready_and_says_what_to_run() {
    let url = new_database();
    let name = url.rsplit('/').next().unwrap();
    let sql = format!("CREATE ROLE serving_{name} LOGIN PASSWORD 'serving'");
    server().sql(name, &sql);
    let serving = format!("postgres://serving_{name}:serving@127.0.0.1:{}/{name}", server().port());
    let open_serving = async || PostgresLog::open(PostgresLogOptions::from_url(&serving).unwrap()).await;
    let refused = open_serving().await.unwrap_err();
    assert!(matches!(refused, DecisionLogError::SchemaNotReady { .. }), "{refused}");
    assert!(refused.to_string().contains("pactum log migrate"));
    assert_eq!(postgres::migrate(&url).await.unwrap().applied, [1, 2, 3, 4]);
    assert_eq!(postgres::migrate(&url).await.unwrap().applied, [0; 0], "repeatable");
    let grants = format!(
        "GRANT USAGE ON SCHEMA pactum TO serving_{name};
         GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA pactum TO serving_{name}"
    );
    server().sql(name, &grants);
    let fixture = Fixture { log: Arc::new(open_serving().await.unwrap()), url: url.clone() };
    let (own, mut writer) = fixture.started().await;
    assert_eq!(writer.write(own, &[commit(own, gid(1), 1)]).await, [ProposalResult::Won]);
    fixture.log.end_incarnation(own).await.unwrap();
    fixture.log.raise_floor(gid(1)).await.unwrap();
    server().sql(name, "INSERT INTO pactum.migrations VALUES (99, 'later', now(), true, '\\x00', 0)");
    let refused = open_serving().await.unwrap_err();
    assert!(matches!(refused, DecisionLogError::SchemaNotReady { .. }), "{refused}");
}

#[tokio::test]
async fn two_that_open_an_empty_log_at_once_agree_on_its_name() {
    let url = new_database();
    let (one, two) = futures::future::join(open(&url), open(&url)).await;
    assert_eq!(one.cluster(), two.cluster());
    assert_eq!(one.cluster().as_str().len(), 12);
}

#[tokio::test]
async fn an_ipv6_address_in_brackets_connects() {
    let server = own_server(&[("listen_addresses", "127.0.0.1,::1")]);
    let url = server.create_database("log").unwrap().replace("127.0.0.1", "[::1]");
    assert_eq!(open(&url).await.kind(), "postgres");
}

#[tokio::test]
async fn reading_a_database_without_a_log_changes_nothing_and_says_so() {
    let url = new_database();
    let name = url.rsplit('/').next().unwrap();
    let open_for = async |access| {
        PostgresLog::open(PostgresLogOptions::from_url(&url).unwrap().with_access(access)).await
    };
    for access in [Access::Read, Access::Change] {
        assert_fails(open_for(access).await, "check the address");
    }
    assert_eq!(server().sql(name, "select to_regnamespace('pactum') is null"), "t");
    // A log of the previous version can be read without a migration.
    drop(open(&url).await);
    let older =
        "ALTER TABLE pactum.log_state DROP COLUMN objects; DELETE FROM pactum.migrations WHERE version = 4";
    server().sql(name, older);
    let log = open_for(Access::Read).await.unwrap();
    assert_eq!(log.status().await.unwrap().switches, 0);
    assert_eq!(log.look_up(&[gid(1)]).await.unwrap(), [LookUpResult::NoRecord]);
    log.start_incarnation("here").await.unwrap_err();
    assert_eq!(server().sql(name, "select max(version) from pactum.migrations"), "3");
    // A reader that notices a restore reports it, but does not write it.
    drop(open(&url).await);
    server().sql(name, "UPDATE pactum.log_state SET timeline = 99");
    let log = open_for(Access::Read).await.unwrap();
    let status = log.status().await.unwrap();
    assert!(status.absent_doubted && status.events[0].detail.contains("timeline 99"), "{status:?}");
    assert_eq!(server().sql(name, "select switches from pactum.log_state"), "0");
}

#[tokio::test]
async fn each_connection_uses_the_current_credentials() {
    let url = new_database();
    let name = url.rsplit('/').next().unwrap();
    let role = format!("changing_{name}");
    server().sql(name, &format!("CREATE ROLE {role} SUPERUSER LOGIN PASSWORD 'first'"));
    let password = Arc::new(std::sync::Mutex::new(Some("first")));
    let current = Arc::clone(&password);
    let credentials = postgres::Credentials::new(move |options| {
        let password = *current.lock().unwrap();
        async move { Ok(options.password(password.ok_or("the vault is closed")?)) }
    });
    let url = format!("postgres://{role}@127.0.0.1:{}/{name}", server().port());
    let config = pactum_coordinator::Config::default();
    let log = pactum_coordinator::open_log_with_credentials(&url, &config, credentials).await.unwrap();

    server().sql(name, &format!("ALTER ROLE {role} PASSWORD 'second'"));
    log.open_writer().await.unwrap_err();
    *password.lock().unwrap() = None;
    let refused = format!("{:?}", log.open_writer().await.unwrap_err());
    assert!(refused.contains("the vault is closed"), "{refused}");
    *password.lock().unwrap() = Some("second");
    log.open_writer().await.unwrap();
}
