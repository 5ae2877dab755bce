//! `at_commit` in a service with an embedded coordinator.

use std::time::Duration;

use futures::future::join_all;
use pactum::{Pactum, PostgresResource, Statement};
use pactum_test_kit::{Sql as _, postgres};
use sqlx::postgres::PgPoolOptions;
use sqlx::{PgConnection, PgPool};

use crate::boxed::AtomicBoxed as _;
use crate::postgres_resource::bank::{Bank, PATIENCE, insert, pool, until};

tokio::task_local! {
    static TENANT: &'static str;
}

async fn set_tenant(session: &mut PgConnection) -> Result<(), sqlx::Error> {
    let tenant = TENANT.try_with(|tenant| *tenant).unwrap_or("public");
    let set = "SELECT set_config('search_path', $1, false), set_config('app.tenant', $1, false)";
    sqlx::query(set).bind(tenant).execute(session).await.map(drop)
}

fn pool_of_tenants(url: &str) -> PgPool {
    PgPoolOptions::new()
        .after_connect(|session, _| Box::pin(set_tenant(session)))
        .before_acquire(|session, _| Box::pin(async { set_tenant(session).await.map(|()| true) }))
        .connect_lazy(url)
        .unwrap()
}

#[tokio::test]
async fn statements_have_the_settings_that_the_pools_hooks_give_their_caller() {
    let (bank, other) = (Bank::open_with_marker().await, Bank::open().await);
    bank.run(
        "CREATE SCHEMA acme; CREATE TABLE acme.ledger (LIKE ledger INCLUDING ALL); \
         CREATE SCHEMA zeta; CREATE TABLE zeta.ledger (LIKE ledger INCLUDING ALL)",
    )
    .await;
    let pactum = Pactum::embedded_strict(&other.url).await.unwrap();
    let tenants = pactum.postgres("tenants", pool_of_tenants(&bank.url)).await.unwrap();
    let plain = pactum.postgres("plain", pool(&other.url, 2)).await.unwrap();
    // Tenant, key, in two phases, rows that it demands, commits.
    for (tenant, key, both, rows, commits) in [
        ("acme", 1, true, 1, true),
        ("zeta", 2, true, 1, true),
        ("acme", 3, false, 1, true),
        ("zeta", 4, true, 2, false),
        ("zeta", 5, false, 2, false),
        ("acme", 1, false, 1, false),
        ("zeta", 1, false, 1, true),
    ] {
        let work = pactum.begin().atomic_boxed(async |tx| {
            let is_mine = Statement::new("SELECT WHERE current_setting('app.tenant') = $1").bind(tenant);
            tenants.at_commit(&tx, is_mine.rows(1)).await?;
            tenants.at_commit(&tx, insert(key).rows(rows)).await?;
            if both {
                plain.at_commit(&tx, insert(key)).await?;
            }
            Ok(())
        });
        let done = TENANT.scope(tenant, work).await;
        assert_eq!(done.is_ok(), commits, "{tenant} {key}: {done:?}");
    }
    pactum.shutdown().await;
    assert_eq!(bank.outside.column::<i64>("SELECT key FROM acme.ledger ORDER BY key").await, [1, 3]);
    assert_eq!(bank.outside.column::<i64>("SELECT key FROM zeta.ledger ORDER BY key").await, [1, 2]);
    assert_eq!(bank.outside.column::<i64>("SELECT key FROM public.ledger").await, [0; 0]);
    assert_eq!(other.keys().await, [1, 2]);
    assert_eq!(bank.prepared_count().await, 0);
}

#[tokio::test]
async fn a_transaction_that_does_not_commit_returns_its_connection() {
    let bank = Bank::open().await;
    let pactum = Pactum::embedded_strict(&bank.url).await.unwrap();
    let resource =
        PostgresResource::new("bank", pool_of_tenants(&bank.url)).unwrap().statement_connections(1);
    pactum.attach(resource.clone()).await.unwrap();
    let begin = async |key| {
        let tx = pactum.begin().timeout(10 * PATIENCE).await.unwrap();
        resource.at_commit(tx.context(), insert(key)).await.unwrap();
        tx
    };
    let _aborted = begin(1).await.abort().await.unwrap();
    drop(begin(2).await);
    begin(3).await.commit().await.unwrap();
    pactum.shutdown().await;
    assert_eq!(bank.keys().await, [3]);
}

/// Otherwise the second transaction would wait for the only connection.
#[tokio::test]
async fn without_such_hooks_no_connection_is_used_before_the_commit() {
    let bank = Bank::open().await;
    let pactum = Pactum::embedded_strict(&bank.url).await.unwrap();
    let resource = PostgresResource::new("bank", pool(&bank.url, 1)).unwrap().statement_connections(1);
    pactum.attach(resource.clone()).await.unwrap();
    let (first, second) = (pactum.begin().await.unwrap(), pactum.begin().await.unwrap());
    resource.at_commit(first.context(), insert(1)).await.unwrap();
    resource.at_commit(second.context(), insert(2)).await.unwrap();
    assert!(
        second.commit().outcome().await.unwrap().is_committed()
            && first.commit().outcome().await.unwrap().is_committed()
    );
    pactum.shutdown().await;
}

/// Both databases share the room of one server.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn more_transactions_than_can_be_prepared_wait_their_turn() {
    let server = postgres::own(&[("max_prepared_transactions", "100")]);
    let (a, b) = (Bank::open_on(&server).await, Bank::open_on(&server).await);
    let pactum = Pactum::embedded_strict(&a.url).await.unwrap();
    let one = pactum.postgres("a", pool(&a.url, 4)).await.unwrap();
    let two = pactum.postgres("b", pool(&b.url, 4)).await.unwrap();
    // One database falls behind, so that the branches of the other could take all the room.
    let mut holder = b.outside.begin().await.unwrap();
    holder.run("LOCK TABLE ledger").await;
    let transfer = async |key| {
        let work = async |tx| {
            one.at_commit(&tx, insert(key)).await?;
            two.at_commit(&tx, insert(key)).await?;
            Ok(())
        };
        pactum.begin().timeout(PATIENCE).atomic_boxed(work).await
    };
    let catch_up = async {
        until("the first database is ahead", async || a.prepared_count().await > 40).await;
        holder.rollback().await.unwrap();
    };
    let (done, ()) = tokio::join!(join_all((0..300).map(transfer)), catch_up);
    let failed: Vec<_> = done.into_iter().filter_map(Result::err).collect();
    assert!(failed.is_empty(), "{} failed: {:?}", failed.len(), failed.first());
    pactum.shutdown().await;
    for bank in [a, b] {
        assert_eq!(bank.count("ledger").await, 300);
    }
}

#[tokio::test]
async fn values_are_not_in_the_services_log() {
    let bank = Bank::open().await;
    let (log, read) = crate::logged::log(tracing::Level::TRACE);
    let _log = tracing::subscriber::set_default(log);
    let pactum = Pactum::embedded_strict(&bank.url).await.unwrap();
    let other = Bank::open().await;
    for (name, pool) in [("plain", pool(&bank.url, 2)), ("tenants", pool_of_tenants(&other.url))] {
        let resource = pactum.postgres(name, pool).await.unwrap();
        for (sql, commits) in [("SELECT length($1)", true), ("SELECT 1 / (length($1) - 6)", false)] {
            let work = async |tx| Ok(resource.at_commit(&tx, Statement::new(sql).bind("canary")).await?);
            assert_eq!(
                pactum.begin().timeout(Duration::from_mins(1)).atomic_boxed(work).await.is_ok(),
                commits
            );
        }
    }
    pactum.shutdown().await;
    let told = read();
    assert!(told.contains("division by zero"), "the log has the hooks' events");
    assert_eq!(told.lines().find(|line| line.contains("canary")), None);
}
