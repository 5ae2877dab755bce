//! A job that must not run twice: two banks pay interest. The process that does it is paused, and another one takes over.
//! When the first one goes on, the database refuses its commit. Run it with
//! `cargo run -p pactum-examples --bin job`.

#![allow(clippy::print_stdout, reason = "the example prints its results")]

mod databases;

use std::future::{Future, ready};
use std::time::Duration;

use pactum::{BoxError, Lease, Pactum};
use pactum_process::{Child, Parent, Signal, report};
use sqlx::PgPool;

use self::databases::Databases;

const PAY: &str = "UPDATE accounts SET balance = balance + $1";

async fn pay_interest(urls: &[String; 2], compute: impl Future<Output = i64>) -> Result<(), BoxError> {
    let pool = PgPool::connect(&urls[0]).await?;
    let lease = loop {
        match Lease::acquire(&pool, "interest", Duration::from_secs(1)).await? {
            Some(lease) => break lease,
            None => tokio::time::sleep(Duration::from_millis(100)).await, // another process has it
        }
    };
    // This may take longer than the lease lasts. `Lease::hold` would renew it, unless the process is paused.
    let interest = compute.await;

    let pactum = Pactum::embedded_strict(&urls[0]).await?;
    let a = pactum.postgres("bank-a", pool).await?;
    let b = pactum.postgres("bank-b", PgPool::connect(&urls[1]).await?).await?;
    let paid = pactum
        .atomic(async |tx| -> Result<_, BoxError> {
            a.on(&tx).check(&lease).await?; // fails if another process has taken over; until the commit, none can
            sqlx::query(PAY).bind(interest).execute(a.on(&tx)).await?;
            sqlx::query(PAY).bind(interest).execute(b.on(&tx)).await?;
            Ok(())
        })
        .await;
    pactum.shutdown().await;
    paid?;
    Ok(lease.release().await?)
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    if std::env::args().nth(1).is_some() {
        return first_process().await;
    }
    let databases = Databases::open().await?;
    let pool = PgPool::connect(&databases.urls[0]).await?;
    Lease::install(&pool).await?;

    let mut first = Child::again(["first"])?;
    first.order(&databases.urls)?;
    println!("first process: {}", first.report::<String>().await?.unwrap_or_default());
    first.signal(Signal::STOP)?;
    first.order(&10)?;

    pay_interest(&databases.urls, ready(10)).await?;
    println!("second process: paid");

    first.signal(Signal::CONT)?;
    println!("first process: {}", first.report::<String>().await?.unwrap_or_default());
    let balance: i64 = sqlx::query_scalar("SELECT balance FROM accounts").fetch_one(&pool).await?;
    println!("balance: {balance}");
    first.stop(Duration::from_secs(10)).await?;
    databases.close().await
}

/// Gets the URLs and the interest from the other process.
async fn first_process() -> Result<(), BoxError> {
    let mut parent = Parent::listen(Duration::from_secs(10));
    let urls = parent.order().await?.ok_or("no URLs")?;
    let compute = async {
        report(&"has the lease");
        parent.order().await.ok().flatten().unwrap_or_default()
    };
    match pay_interest(&urls, compute).await {
        Ok(()) => report(&"paid"),
        Err(error) => report(&error.to_string()),
    }
    Ok(())
}
