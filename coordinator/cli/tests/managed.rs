//! Databases as providers run them (`docs/databases/managed.md`): without `fsync`, without a superuser, and with functions withheld.

use pactum::Pactum;
use pactum_postgres_server::PostgresServer;
use pactum_test_kit::Psql as _;
use pactum_test_kit::postgres;
use serde_json::Value;
use sqlx::PgPool;

use crate::support::{Ran, Run as _, Running, run, serve, server_with};

/// The parameter that declares the storage durable.
pub(crate) const DURABLE: &str = "options=-cpactum.durable_storage%3Don";

/// The refusal of a coordinator.
fn refusal(log: &str) -> String {
    serve(log, &[]).run().fails().stderr
}

/// A finding of `doctor`.
#[track_caller]
fn finding(doctor: &Ran, about: &str, what: &str) -> Value {
    let document = doctor.json();
    let mut findings = document["findings"].as_array().unwrap().iter();
    let found = findings.find(|finding| finding["about"] == about && finding["what"] == what);
    found.unwrap_or_else(|| panic!("no {what} of {about}: {document}")).clone()
}

fn of_log(log: &str, what: &str) -> Value {
    finding(&run(&["doctor", "--no-coordinator", "--log", log, "-o", "json"]), "log", what)
}

/// Runs the statements that a message names, as the provider would.
fn grant(server: &PostgresServer, database: &str, message: &str) {
    let (_, grants) = message.split_once("in that database: ").unwrap_or_else(|| panic!("{message}"));
    server.sql(database, grants);
}

#[test]
fn durable_storage_replaces_fsync_and_full_page_writes_of_a_log_and_nothing_else() {
    let (server, plain) = server_with("log");
    let declared = format!("{plain}?{DURABLE}");
    for setting in ["full_page_writes", "fsync"] {
        server.set(setting, "off").unwrap();
        for log in [&plain, &declared.replace("%3Don", "%3Doff")] {
            let refused = refusal(log);
            assert!(refused.contains(setting) && refused.contains(DURABLE), "{refused}");
        }
        let bad = of_log(&plain, setting);
        assert!(bad["level"] == "bad" && bad["next"].as_str().unwrap().contains(DURABLE), "{bad}");
        assert_eq!(of_log(&declared, setting)["found"], "off: left to the storage");
    }
    run(&["log", "migrate", "--log", &declared]).exits(0);
    server.sql("log", "ALTER DATABASE log SET pactum.durable_storage = on");
    run(&["log", "status", "--log", &plain]).exits(0);

    server.set("synchronous_commit", "off").unwrap();
    assert!(refusal(&declared).contains("synchronous_commit"));
}

/// Amazon Aurora does this by default.
#[test]
fn a_log_whose_server_hides_its_write_ahead_log_is_refused_with_the_setting() {
    let (server, log) = server_with("log");
    let hide = "SET allow_system_table_mods = on; \
         ALTER FUNCTION pg_catalog.pg_current_wal_lsn() RENAME TO pg_real_wal_lsn; \
         CREATE FUNCTION pg_catalog.pg_current_wal_lsn() RETURNS pg_lsn LANGUAGE plpgsql AS $$ BEGIN \
             RAISE 'wal_level must be set to ''logical''' USING ERRCODE = '55000'; END $$";
    server.sql("log", hide);
    let refused = refusal(&log);
    assert!(refused.contains("rds.logical_replication"), "{refused}");
}

/// Commits one row in each database, and aborts another. Their resources are attached until `pactum` is shut down.
async fn work(pactum: &Pactum, pools: &[PgPool; 2]) {
    let orders = pactum.postgres("orders", pools[0].clone()).await.unwrap();
    let stock = pactum.postgres("stock", pools[1].clone()).await.unwrap();
    for commits in [false, true] {
        let done = pactum.atomic(async |tx| {
            for database in [&orders, &stock] {
                let mut branch = database.begin(&tx).await?;
                sqlx::query("INSERT INTO rows VALUES (1)").execute(&mut *branch).await?;
            }
            if commits { Ok(()) } else { Err(pactum::BoxError::from("the service gives up")) }
        });
        assert_eq!(done.await.map_err(|error| error.to_string()).is_ok(), commits);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_providers_role_is_told_what_it_lacks_and_works_with_only_that() {
    let server = postgres::own(&[("fsync", "off"), ("full_page_writes", "off")]);
    let names = ["orders", "stock"];
    let urls = names.map(|name| {
        server.create_database(name).unwrap();
        server.sql(name, include_str!("../../../tests/provider.sql"));
        server.sql(name, "SET ROLE customer; CREATE TABLE rows (id int)");
        format!("postgres://customer:secret@127.0.0.1:{}/{name}?{DURABLE}", server.port())
    });
    let (log, pools) = (&urls[0], urls.each_ref().map(|url| PgPool::connect_lazy(url).unwrap()));

    let refused = refusal(log);
    assert!(refused.contains("pg_control_system()") && refused.contains("pg_stat_replication"), "{refused}");
    grant(&server, "orders", of_log(log, "withheld")["next"].as_str().unwrap());
    // The log does not need this view.
    server.sql("orders", "REVOKE SELECT ON pg_stat_activity FROM PUBLIC");
    assert_eq!(of_log(log, "connections")["level"], "ok");
    server.sql("orders", "GRANT SELECT ON pg_stat_activity TO PUBLIC");

    let embedded = Pactum::embedded_strict(log).await.unwrap();
    for (name, pool) in names.iter().zip(&pools) {
        let refused = embedded.postgres(name, pool.clone()).await.unwrap_err().to_string();
        grant(&server, name, &refused);
    }
    work(&embedded, &pools).await;
    embedded.shutdown().await;

    let coordinator = Running::coordinator(log);
    let connected = Pactum::connect_strict(coordinator.public()).await.unwrap();
    work(&connected, &pools).await;
    let doctor = coordinator.ask(&["doctor", "-o", "json"]);
    for about in ["log", "participant stock"] {
        assert_eq!(finding(&doctor, about, "durable storage")["level"], "ok");
    }
    assert_eq!(finding(&doctor, "participant stock", "fsync")["level"], "ok");
    let withheld = finding(&doctor, "participant stock", "withheld");
    assert_eq!(withheld["level"], "warn");
    assert_eq!(withheld["found"], "pg_blocking_pids, pg_cancel_backend, pg_terminate_backend");
    connected.shutdown().await;

    assert_eq!(of_log(log, "schema")["level"], "ok");
    run(&["branch", "list", "--database", &urls[1], "--log", log]).exits(0);
    for name in names {
        assert_eq!(server.sql(name, "LOCK rows; SELECT count(*) FROM rows"), "2");
    }
}
