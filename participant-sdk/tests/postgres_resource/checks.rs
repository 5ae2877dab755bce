//! The resource's check of its database.

use std::time::Duration;

use pactum::resource::{PostgresResource, Resource};
use pactum_postgres_server::PostgresServer;
use pactum_timers::sdk::{ACQUIRE_TIME_MAX, ASK_WHY_AFTER};

use crate::postgres_resource::bank::{Bank, resource, server};

#[tokio::test]
async fn it_says_which_database_it_is_and_whether_it_keeps_markers() {
    let bank = Bank::open().await;
    let before = bank.resource.check().await.unwrap();
    let database = bank.url.rsplit('/').next().unwrap();
    let system = server().psql("postgres", "SELECT system_identifier FROM pg_control_system()").unwrap();
    let told = |name: &str| before.settings.get(name).map(String::as_str);
    assert_eq!((told("max_prepared_transactions"), told("max_connections")), (Some("200"), Some("300")));
    assert_eq!((told("in_recovery"), told("pool_connections")), (Some("false"), Some("4")));
    assert!(told("server_version").is_some() && before.settings.len() <= 32, "{before:?}");
    assert_eq!(before.identity, format!("postgresql:{}/{database}", system.trim()));
    assert!(!before.marker);
    PostgresResource::install(&bank.outside).await.unwrap();
    let after = bank.resource.check().await.unwrap();
    assert_eq!(after.identity, before.identity);
    assert!(after.marker);
}

#[tokio::test]
async fn the_printed_statements_install_as_well() {
    let bank = Bank::open().await;
    bank.run(PostgresResource::install_sql()).await;
    bank.run(PostgresResource::install_sql()).await;
    assert!(bank.resource.check().await.unwrap().marker);
}

#[tokio::test]
async fn a_setting_that_breaks_a_promise_is_named() {
    let server = PostgresServer::start_with(&[("fsync", "off")]).unwrap();
    let bank = Bank::open_on(&server).await;
    let error = bank.resource.check().await.unwrap_err().to_string();
    assert!(error.contains("fsync is off"), "{error}");

    let bank = Bank::open().await;
    let sql = format!(
        "ALTER DATABASE {} SET default_transaction_read_only = on",
        bank.url.rsplit('/').next().unwrap()
    );
    server_psql(&sql);
    let error = resource(&bank.url).check().await.unwrap_err().to_string();
    assert!(error.contains("default_transaction_read_only"), "{error}");
}

fn server_psql(sql: &str) {
    server().psql("postgres", sql).unwrap();
}

#[tokio::test]
async fn missing_rights_on_the_marker_tables_are_named_with_their_grant() {
    let bank = Bank::open_with_marker().await;
    let role = format!("poor_{:08x}", rand::random::<u32>());
    server_psql(&format!("CREATE ROLE {role} LOGIN PASSWORD 'x'"));
    let (_, address) = bank.url.split_once('@').unwrap();
    let poor = resource(&format!("postgres://{role}:x@{address}"));
    let error = poor.check().await.unwrap_err().to_string();
    let (_, grants) = error.split_once("may not use the marker tables: ").unwrap();
    // The statements in the error message must solve the problem.
    sqlx::raw_sql(sqlx::AssertSqlSafe(grants.to_owned())).execute(&bank.outside).await.unwrap();
    assert!(poor.check().await.unwrap().marker);
    let answer = poor.settle(&bank.branch()).await;
    assert!(matches!(answer, pactum_core::coordinator::RegisterAnswer::Aborted(_)), "{answer:?}");
}

#[tokio::test]
async fn a_witness_without_tables_and_a_floor_without_its_row_are_refused() {
    let bank = Bank::open().await;
    let error = bank.restarted().witnessed().check().await.unwrap_err().to_string();
    assert!(error.contains("install"), "{error}");
    PostgresResource::install(&bank.outside).await.unwrap();
    bank.restarted().witnessed().check().await.unwrap();
    bank.run("DELETE FROM pactum_participant.marker_floor").await;
    let error = bank.resource.check().await.unwrap_err().to_string();
    assert!(error.contains("marker_floor is missing"), "{error}");
}

#[tokio::test]
async fn a_database_that_cannot_be_reached_is_an_error_and_not_a_wait() {
    ASK_WHY_AFTER.set(Duration::from_millis(100));
    ACQUIRE_TIME_MAX.set(Duration::from_millis(300));
    let closed = pactum_process::Port::reserve().unwrap();
    let unreachable = resource(&format!("postgres://nobody:x@{}/nothing", closed.address()));
    let error = unreachable.check().await.unwrap_err().to_string();
    assert!(error.contains("no connection"), "{error}");
    assert!(!format!("{unreachable:?}").contains("127.0.0.1"), "options hold the password");
}

/// Amazon Aurora does this by default. The test replaces the function in this database only.
#[tokio::test]
async fn a_server_that_hides_its_log_is_refused_at_the_start_with_the_setting() {
    let bank = Bank::open().await;
    bank.run(
        "SET allow_system_table_mods = on; \
         ALTER FUNCTION pg_catalog.pg_current_wal_lsn() RENAME TO pg_real_wal_lsn; \
         CREATE FUNCTION pg_catalog.pg_current_wal_lsn() RETURNS pg_lsn LANGUAGE plpgsql AS $$ BEGIN \
             RAISE 'wal_level must be set to ''logical''' USING ERRCODE = '55000', \
                 HINT = 'WAL control functions cannot be executed when wal_level < logical.'; END $$; \
         RESET allow_system_table_mods",
    )
    .await;
    let error = bank.resource.check().await.unwrap_err().to_string();
    assert!(
        error.contains("set wal_level to logical") && error.contains("rds.logical_replication"),
        "{error}"
    );
    assert!(!error.contains("max_prepared_transactions"), "{error}");
}

#[tokio::test]
async fn too_few_prepared_transactions_are_to_be_raised_at_the_standbys_first() {
    let server = PostgresServer::start_with(&[("max_prepared_transactions", "0")]).unwrap();
    let bank = Bank::open_on(&server).await;
    let error = bank.resource.check().await.unwrap_err().to_string();
    assert!(error.contains("standbys first"), "{error}");
    let branch = bank.worked(1).await;
    let reason = bank.resource.prepare(&branch, None).await.unwrap_err().to_string();
    assert!(reason.contains("raise max_prepared_transactions, on the standbys first"), "{reason}");
}
