//! Tests the work for which a handle lends its connection, and the SDK's own statements on a handle.

use std::time::Duration;

use futures::future::try_join_all;
use pactum::{Lease, SessionOptions};
use sqlx::{Acquire, Executor as _, PgConnection, Postgres};

use super::{Done, TABLE, add_mariadb, add_postgres, assert_refused, insert, numbers, service};
use crate::postgres_resource::bank::Bank;

/// A helper as libraries write it. It commits the first number, and rolls the second back.
async fn helper<DB: sqlx::Database>(database: impl Acquire<'_, Database = DB>, first: i32) -> sqlx::Result<()>
where
    for<'c> &'c mut DB::Connection: sqlx::Executor<'c, Database = DB>,
{
    let mut transaction = database.begin().await?;
    transaction.execute(insert(first)).await?;
    let mut inner = transaction.begin().await?;
    inner.execute(insert(first + 1)).await?;
    inner.rollback().await?;
    transaction.commit().await
}

#[tokio::test]
async fn copy_and_helpers_that_acquire_are_a_part_of_the_transaction() {
    let (pactum, _) = service().await;
    let (postgres, pool) = add_postgres(&pactum, "postgres").await;
    let (mariadb, other_pool) = add_mariadb(&pactum, "mariadb").await;
    for commits in [false, true] {
        let done = pactum.atomic(async |tx| -> Done {
            let (a, mut b) = (postgres.on(&tx), mariadb.on(&tx));
            helper::<Postgres>(&mut postgres.on(&tx), 1).await?;
            // A transaction that is dropped rolls back.
            postgres.on(&tx).begin().await?.execute(insert(8)).await?;
            helper(&mut b, 1).await?;
            b.begin().await?.execute(insert(8)).await?;
            (&b).execute(insert(3)).await?;

            let mut connection = a.acquire().await?;
            let mut copy = connection.copy_in_raw("COPY numbers FROM STDIN").await?;
            copy.send(&b"3\n4\n"[..]).await?;
            copy.finish().await?;
            if commits { Ok(()) } else { Err("no".into()) }
        });
        assert_eq!(done.await.is_ok(), commits);
        assert_eq!(numbers(&pool).await, if commits { &[1, 3, 4][..] } else { &[] });
        assert_eq!(other_pool.fetch_all(super::ALL).await.unwrap().len(), if commits { 2 } else { 0 });
    }
}

#[tokio::test]
async fn a_lost_lease_aborts_even_if_the_error_is_ignored() {
    let (pactum, _) = service().await;
    let (database, pool) = add_postgres(&pactum, "main").await;
    Lease::install(&pool).await.unwrap();
    let acquire = async || Lease::acquire(&pool, "job", Duration::from_mins(9)).await.unwrap().unwrap();
    let lost = acquire().await;
    pool.execute("UPDATE pactum_participant.lease SET until = '-infinity'").await.unwrap();
    let job = async |lease: &Lease, number| {
        let done = pactum.atomic(async |tx| -> Done {
            database.on(&tx).execute(insert(number)).await?;
            database.on(&tx).check(lease).await.ok();
            Ok(())
        });
        done.await
    };
    job(&acquire().await, 1).await.unwrap();
    assert_refused(job(&lost, 2).await, "lease");
    assert_eq!(numbers(&pool).await, [1]);
}

/// The connection stays borrowed while the lock is taken in the other database.
#[tokio::test(flavor = "multi_thread")]
async fn a_lock_through_a_handle_guards_a_borrowed_connection() {
    async fn take_number(order: &mut PgConnection, shelf: &pactum::PostgresHandle) -> sqlx::Result<()> {
        shelf.lock("numbers").await?;
        order.execute("INSERT INTO numbers SELECT count(*) FROM numbers").await.map(drop)
    }

    let pactum = pactum::Pactum::embedded_strict(&Bank::open().await.url).await.unwrap();
    let [orders, stock] = [Bank::open().await, Bank::open().await];
    let options = || SessionOptions::new().max_connections(4);
    let a = pactum.connect_postgres_with("orders", &orders.url, options()).await.unwrap();
    let b = pactum.connect_postgres_with("stock", &stock.url, options()).await.unwrap();
    orders.run(TABLE).await;
    let client = async |uses_begin: bool| -> Done {
        for _ in 0..15 {
            let sold = pactum.atomic(async |tx| -> Done {
                if uses_begin {
                    Ok(take_number(&mut *a.begin(&tx).await?, &b.on(&tx)).await?)
                } else {
                    Ok(take_number(&mut *a.on(&tx).acquire().await?, &b.on(&tx)).await?)
                }
            });
            sold.await?;
        }
        Ok(())
    };
    try_join_all([true, false, true, false].map(client)).await.unwrap();
    assert_eq!(numbers(&orders.outside).await, (0..60).collect::<Vec<_>>());
    pactum.shutdown().await;
}
