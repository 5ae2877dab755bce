//! The resource's check of its database.

use std::time::Duration;

use pactum::{PostgresResource, Resource};
use pactum_test_kit::{Psql as _, assert_fails};
use pactum_timers::sdk::{ACQUIRE_TIME_MAX, ASK_WHY_AFTER};

use crate::postgres_resource::bank::{Bank, resource, server};

#[tokio::test]
async fn it_says_which_database_it_is_and_whether_it_keeps_markers() {
    let bank = Bank::open().await;
    let before = bank.resource.check().await.unwrap();
    let system = server().sql("postgres", "SELECT system_identifier FROM pg_control_system()");
    let told = |name: &str| before.settings.get(name).map(String::as_str);
    assert_eq!((told("max_prepared_transactions"), told("max_connections")), (Some("200"), Some("600")));
    assert_eq!((told("in_recovery"), told("pool_connections")), (Some("false"), Some("4")));
    assert!(told("server_version").is_some() && before.settings.len() <= 32, "{before:?}");
    assert_eq!(before.identity, format!("postgresql:{}/{}", system.trim(), bank.name));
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
    let (_server, bank) = Bank::on_own_server(&[("fsync", "off")]).await;
    assert_fails(bank.resource.check().await, "fsync is off");

    let bank = Bank::open().await;
    bank.run(&format!("ALTER DATABASE {} SET default_transaction_read_only = on", bank.name)).await;
    assert_fails(resource(&bank.url).check().await, "default_transaction_read_only");
}

#[tokio::test]
async fn missing_rights_on_the_marker_tables_are_named_with_their_grant() {
    let bank = Bank::open_with_marker().await;
    let (_, poor) = bank.stranger().await;
    let error = poor.check().await.unwrap_err().to_string();
    let (_, grants) = error.split_once("may not use the marker tables: ").unwrap();
    // The statements in the error message must solve the problem.
    bank.run(grants).await;
    assert!(poor.check().await.unwrap().marker);
    let answer = poor.settle(&bank.branch()).await;
    assert!(matches!(answer, pactum_core::coordinator::RegisterAnswer::Aborted(_)), "{answer:?}");
}

#[tokio::test]
async fn a_witness_without_tables_and_a_floor_without_its_row_are_refused() {
    let bank = Bank::open().await;
    assert_fails(bank.restarted().witnessed().check().await, "install");
    PostgresResource::install(&bank.outside).await.unwrap();
    bank.restarted().witnessed().check().await.unwrap();
    bank.run("DELETE FROM pactum_participant.marker_floor").await;
    assert_fails(bank.resource.check().await, "marker_floor is missing");
}

#[tokio::test]
async fn a_database_that_cannot_be_reached_is_an_error_and_not_a_wait() {
    ASK_WHY_AFTER.set(Duration::from_millis(100));
    ACQUIRE_TIME_MAX.set(Duration::from_millis(300));
    let closed = pactum_process::Port::reserve().unwrap();
    let unreachable = resource(&format!("postgres://nobody:x@{}/nothing", closed.address()));
    assert_fails(unreachable.check().await, "no connection");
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
    assert!(error.contains("set wal_level to logical"), "{error}");
    assert!(error.contains("rds.logical_replication"), "{error}");
    assert!(!error.contains("max_prepared_transactions"), "{error}");
}

#[tokio::test]
async fn too_few_prepared_transactions_are_to_be_raised_at_the_standbys_first() {
    let (_server, bank) = Bank::on_own_server(&[("max_prepared_transactions", "0")]).await;
    assert_fails(bank.resource.check().await, "standbys first");
    let branch = bank.worked(1).await;
    let vote = bank.resource.prepare(&branch, None).await;
    assert_fails(vote, "raise max_prepared_transactions, on the standbys first");
}
