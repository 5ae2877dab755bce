//! The waiting rule in Rust: a lock in the database that commits first guards the one that commits last.

use std::sync::atomic::{AtomicI32, Ordering::Relaxed};

use futures::future::join_all;
use pactum::{Context, Pactum, PostgresResource};
use pactum_postgres_server::{MysqlKind, MysqlServer};
use pactum_test_kit::postgres;
use sqlx::{AssertSqlSafe, MySqlPool, PgPool};

const TABLE: &str = "CREATE TABLE counter (value INT); INSERT INTO counter VALUES (0)";
const READ: &str = "SELECT value FROM counter";

fn write(value: i32) -> AssertSqlSafe<String> {
    AssertSqlSafe(format!("UPDATE counter SET value = {value}"))
}

fn database() -> String {
    postgres::database(postgres::shared(), "catch_up")
}

async fn lock(locks: &PostgresResource, tx: &Context) -> anyhow::Result<()> {
    sqlx::query("SELECT pg_advisory_xact_lock(1)").execute(&mut *locks.begin(tx).await?).await?;
    Ok(())
}

/// Counts from three tasks until five transactions had to wait. Each of those would have lost an update.
macro_rules! check_that_all_count {
    ($pactum:ident, $counter:ident, $pool:ident) => {
        sqlx::raw_sql(TABLE).execute(&$pool).await.unwrap();
        let locks = $pactum.postgres("locks", PgPool::connect(&database()).await.unwrap()).await.unwrap();
        let (commits, waits) = (AtomicI32::new(0), AtomicI32::new(0));
        let count = async |_| {
            while waits.load(Relaxed) < 5 {
                // Otherwise the SDK would wait by itself, before the call by hand.
                let counted = $pactum.begin().without_waiting_rule().atomic(async |tx| {
                    let mut work = $counter.begin(&tx).await?;
                    lock(&locks, &tx).await?;
                    let waited = $pactum.catch_up(&$counter).after(&locks).await?;
                    let value: i32 = sqlx::query_scalar(READ).fetch_one(&mut *work).await?;
                    sqlx::raw_sql(write(value + 1)).execute(&mut *work).await?;
                    anyhow::Ok(waited)
                });
                waits.fetch_add(i32::from(!counted.await.unwrap().is_zero()), Relaxed);
                assert!(commits.fetch_add(1, Relaxed) < 10_000, "hardly any transaction has waited");
            }
        };
        join_all((0..3).map(count)).await;
        $pactum.catch_up(&$counter).await.unwrap();
        let value: i32 = sqlx::query_scalar(READ).fetch_one(&$pool).await.unwrap();
        assert_eq!(value, commits.load(Relaxed));
        $pactum.shutdown().await;
    };
}

#[tokio::test]
async fn no_update_is_lost_in_postgres_with_a_log_on_three_servers() {
    let pactum = Pactum::embedded_strict([database(), database(), database()].join(" ")).await.unwrap();
    let pool = PgPool::connect(&database()).await.unwrap();
    let counter = pactum.postgres("counter", pool.clone()).await.unwrap();
    check_that_all_count!(pactum, counter, pool);
}

#[tokio::test]
async fn no_update_is_lost_in_mariadb_with_a_log_in_a_file() {
    let (server, folder) = (MysqlServer::start(MysqlKind::MariaDb).unwrap(), tempfile::tempdir().unwrap());
    let pactum = Pactum::embedded_strict(format!("sqlite:{}/log.db", folder.path().display())).await.unwrap();
    let admin = MySqlPool::connect(&server.url("")).await.unwrap();
    sqlx::raw_sql("CREATE DATABASE counter").execute(&admin).await.unwrap();
    let pool = MySqlPool::connect(&server.url("counter")).await.unwrap();
    let counter = pactum.mysql("counter", pool.clone()).await.unwrap();
    check_that_all_count!(pactum, counter, pool);
}
