//! The benchmark program that the script `tests/checks/waiting_speed` runs. It measures the throughput of small
//! transactions, and must compile both with the current SDK and with version 0.3.0.
//!
//! The arguments are the URLs of the databases A and B. Each line of stdin starts one measurement. For example, `ABA 8`
//! runs 8 transactions at a time, each of which updates A, then B, then A. The program prints the transactions per
//! second.

use std::time::{Duration, Instant};

use pactum::{BoxError, Pactum, PostgresResource};
use sqlx::postgres::PgPoolOptions;
use tokio::task::JoinSet;

const MEASURE: Duration = Duration::from_millis(300);

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let urls: Vec<String> = std::env::args().skip(1).collect();
    let pactum = Pactum::embedded_strict(&urls[1]).await?;
    let mut databases = Vec::new();
    for (name, url) in ["a", "b"].into_iter().zip(&urls) {
        let pool = PgPoolOptions::new().max_connections(66).connect(url).await?;
        sqlx::raw_sql("CREATE TABLE accounts AS SELECT generate_series(0, 9999) AS id, 0 AS balance").execute(&pool).await?;
        sqlx::raw_sql("ALTER TABLE accounts ADD PRIMARY KEY (id)").execute(&pool).await?;
        databases.push(pactum.postgres(name, pool).await?);
    }

    for line in std::io::stdin().lines() {
        let line = line?;
        let (program, in_flight) = line.split_once(' ').ok_or("a line needs a program and a number")?;
        let (began, mut workers) = (Instant::now(), JoinSet::new());
        for worker in 0..in_flight.parse()? {
            workers.spawn(work(pactum.clone(), databases.clone(), program.to_owned(), worker * 150, began + MEASURE));
        }
        let commits: u32 = workers.join_all().await.into_iter().sum::<Result<_, _>>()?;
        println!("{}", f64::from(commits) / began.elapsed().as_secs_f64());
    }
    pactum.shutdown().await;
    Ok(())
}

/// Runs transactions one after another until the time `until`, and returns how many have committed. Like the README's
/// example, a transaction begins each database's branch once, and reuses it for later statements in that database.
async fn work(pactum: Pactum, databases: Vec<PostgresResource>, program: String, account: i32, until: Instant) -> Result<u32, BoxError> {
    let mut commits = 0;
    while Instant::now() < until {
        let transaction = pactum.atomic(async |tx| -> Result<(), BoxError> {
            let mut branches = Vec::new();
            for letter in program.bytes() {
                let place = usize::from(letter - b'A');
                if place == branches.len() {
                    branches.push(databases[place].begin(&tx).await?);
                }
                let update = sqlx::query("UPDATE accounts SET balance = balance + 1 WHERE id = $1").bind(account);
                update.execute(&mut *branches[place]).await?;
            }
            Ok(())
        });
        transaction.await?;
        commits += 1;
    }
    Ok(commits)
}
