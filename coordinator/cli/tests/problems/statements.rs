//! Tests how failing work of a service with the Rust SDK is listed. Such transactions fail before any branch votes.

use std::time::Duration;

use pactum::{BoxError, Context, Pactum, WithTransaction as _};
use pactum_test_kit::postgres;
use pactum_test_kit::wait::until;
use pactum_timers::coordinator::FAILURES_SPAN;
use sqlx::PgPool;
use sqlx::postgres::PgConnectOptions;
use tokio::task::block_in_place;

use super::{TIMERS, until_no_problem};
use crate::support::{ask_at, document_at};

const FULL_DISK: &str = "DO 'BEGIN RAISE disk_full; END'";
const MISTAKE: &str = "DO 'BEGIN RAISE SQLSTATE ''SO001''; END'";
const WRITE: &str = "SELECT pg_current_xact_id()";

/// Repeats work that fails, until `stock` alone is listed with this severity and these words.
async fn until_listed(admin: &str, severity: &str, words: &str, fails: impl AsyncFn() -> bool) {
    let is_listed = async || {
        assert!(fails().await, "it must fail");
        let problems = block_in_place(|| document_at(admin, &["problem", "list"]))["problems"].take();
        let [only] = &problems.as_array().unwrap()[..] else { return Err(problems) };
        let is_it = only["id"] == "transactions_failing:stock" && only["severity"] == severity;
        if is_it && only["cause"].as_str().unwrap().contains(words) { Ok(()) } else { Err(problems) }
    };
    Box::pin(until(words, is_listed)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn who_ends_the_transactions_decides_whether_their_database_warns_or_pages() {
    for (timer, length) in TIMERS {
        timer.set(length);
    }

    FAILURES_SPAN.set(Duration::from_secs(1));

    let server = postgres::own(&[]);
    let pools =
        ["orders", "stock"].map(|name| PgPool::connect_lazy(&server.create_database(name).unwrap()).unwrap());
    let address = pactum_process::free_address();
    let pactum = Pactum::embedded_strict_with(server.url("postgres")).admin(address).start().await.unwrap();
    let orders = pactum.postgres("orders", pools[0].clone()).await.unwrap();
    let stock = pactum.postgres("stock", pools[1].clone()).await.unwrap();
    let admin = format!("http://{address}");

    // The statement `sql` runs in `stock`, between two begins in `orders`. So the SDK would name the wrong database if
    // it simply blamed the first or the last one that was begun.
    let work = async |tx: Context, sql: &'static str| -> Result<(), BoxError> {
        drop(orders.begin(&tx).await?);
        let mut shelf = stock.begin(&tx).await?;
        let _order = orders.begin(&tx).await?;
        sqlx::raw_sql(sql).execute(&mut *shelf).await?;
        Ok(())
    };
    let sell = async |sql: &'static str| Box::pin(pactum.atomic_once(|tx| work(tx, sql))).await;
    let cure = async || {
        sell(WRITE).await.unwrap();
        block_in_place(|| until_no_problem(&admin));
    };

    until_listed(&admin, "ticket", "SO001", async || sell(MISTAKE).await.is_err()).await;
    cure().await;

    // A called service does not pass the database's error on to its caller.
    let call = async || {
        let calling = pactum.atomic_once(async |tx| -> Result<(), BoxError> {
            let called = Context::parse(&tx.header_value())?;
            Box::pin(pactum.participate(|tx| work(tx, FULL_DISK))).with(&called).await.unwrap_err();
            Err("the call has failed".into())
        });
        Box::pin(calling).await.is_err()
    };
    until_listed(&admin, "page", "53100", call).await;
    cure().await;

    // Each transaction wants to commit, but after its timeout.
    let late = async || {
        let tx = pactum.begin().timeout(Duration::from_millis(300)).await.unwrap();
        drop(stock.begin(tx.context()).await);
        tokio::time::sleep(Duration::from_millis(400)).await;
        tx.commit().await.is_err()
    };
    until_listed(&admin, "page", "deadline", late).await;
    cure().await;

    let act = |name| {
        block_in_place(|| {
            ask_at(&admin, &["participant", name, "stock", "--reason", "test", "--yes"]).exits(0)
        })
    };
    act("drain");
    until("the drain", async || sell(WRITE).await.is_err()).await;
    until_listed(&admin, "page", "pactum participant resume stock", async || sell(WRITE).await.is_err())
        .await;
    act("resume");
    block_in_place(|| until_no_problem(&admin));

    // Make logins to `stock` fail: give its pool a wrong password, and close all of the pool's open connections.
    pools[1].set_connect_options(PgConnectOptions::clone(&pools[1].connect_options()).password("wrong"));
    while let Ok(connection) = pools[1].acquire().await {
        drop(connection.detach());
    }
    until_listed(&admin, "ticket", "28P01", async || sell(WRITE).await.is_err()).await;
}
