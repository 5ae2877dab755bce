//! One service with two databases and an embedded coordinator: the program at the top of the README. Run it with
//! `cargo run -p pactum-examples --bin shop`, or with the URLs of two databases of yours as arguments.

#![allow(clippy::print_stdout, reason = "the example prints its results")]

mod databases;

use std::time::Duration;

use pactum::{BoxError, Pactum};

use self::databases::Databases;

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let databases = Databases::open(std::env::args().skip(1).collect(), false).await?;
    let [orders, stock] = databases.urls();

    // The decisions are stored in a database that the service has anyway: best the one that it begins last.
    let pactum = Pactum::embedded_strict(stock).await?;
    let orders = pactum.connect_postgres("orders", orders).await?;
    let stock = pactum.connect_postgres("stock", stock).await?;
    pactum.recovered(Duration::from_secs(30)).await?; // finishes the commits of a run that has crashed

    pactum
        .atomic(async |tx| -> Result<_, BoxError> {
            sqlx::query("INSERT INTO orders VALUES ('lamp')").execute(orders.on(&tx)).await?;
            sqlx::query("UPDATE items SET pieces = pieces - 1 WHERE name = 'lamp'")
                .execute(stock.on(&tx))
                .await?;
            Ok(())
        })
        .await?; // Ok: committed in both databases. An error says whether the sale may have committed.

    pactum.shutdown().await;
    databases.report().await
}
