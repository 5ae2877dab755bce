//! Tests that a database is listed as a problem when the statements or logins of a service with the Rust SDK fail
//! there. Such transactions fail before any branch votes, so the coordinator cannot learn of the problem from a vote.

use pactum::context::WithTransaction as _;
use pactum::{BoxError, Context, Pactum};
use pactum_test_kit::postgres;
use sqlx::PgPool;
use sqlx::postgres::PgConnectOptions;
use tokio::task::block_in_place;

use super::{TIMERS, only_problem, until_no_problem};
use crate::support::document_at;

const FULL_DISK: &str = "DO 'BEGIN RAISE disk_full; END'";
const MISTAKE: &str = "DO 'BEGIN RAISE object_not_in_prerequisite_state; END'";
const WRITE: &str = "SELECT pg_current_xact_id()";

#[tokio::test(flavor = "multi_thread")]
async fn errors_that_describe_a_server_are_a_problem_of_its_database_alone() {
    for (timer, length) in TIMERS {
        timer.set(length);
    }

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
    let until_listed = |code: &str| {
        let problem = block_in_place(|| only_problem(&admin, |it| it["id"] == "database_unfit:stock"));
        assert!(problem["cause"].as_str().unwrap().contains(code), "{problem}");
    };
    let cure = async || {
        sell(WRITE).await.unwrap();
        block_in_place(|| until_no_problem(&admin));
    };

    // Two kinds of errors must not be listed as a problem: an error in the program's own SQL, and an error on a
    // connection that is not part of the transaction.
    for _ in 0..3 {
        sell(MISTAKE).await.unwrap_err();
        let outside = pactum.atomic_once(async |tx| -> Result<_, BoxError> {
            work(tx, WRITE).await?;
            Ok(sqlx::raw_sql(FULL_DISK).execute(&pools[0]).await?)
        });
        Box::pin(outside).await.unwrap_err();
    }
    assert_eq!(
        block_in_place(|| document_at(&admin, &["problem", "list"]))["problems"],
        serde_json::json!([])
    );

    for _ in 0..3 {
        sell(FULL_DISK).await.unwrap_err();
    }
    until_listed("53100");
    cure().await;

    // The statement now fails in a called service, which does not pass the database's error on to its caller. The
    // problem must be listed all the same.
    for _ in 0..3 {
        let call = pactum.atomic_once(async |tx| -> Result<(), BoxError> {
            let called = Context::parse(&tx.header_value())?;
            Box::pin(pactum.participate(|tx| work(tx, FULL_DISK))).with(&called).await.unwrap_err();
            Err("the call has failed".into())
        });
        Box::pin(call).await.unwrap_err();
    }
    until_listed("53100");
    cure().await;

    // Make logins to `stock` fail: give its pool a wrong password, and close all of the pool's open connections.
    pools[1].set_connect_options(PgConnectOptions::clone(&pools[1].connect_options()).password("wrong"));
    while let Ok(connection) = pools[1].acquire().await {
        drop(connection.detach());
    }
    for _ in 0..3 {
        sell(WRITE).await.unwrap_err();
    }
    until_listed("28P01");
}
