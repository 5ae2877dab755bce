//! The program of the README with tokio-postgres and deadpool. Run it with
//! `cargo run -p pactum-examples --features tokio-postgres --bin shop_tokio_postgres`.

#![allow(clippy::print_stdout, reason = "the example prints its results")]

mod databases;

use self::databases::Databases;

use deadpool_postgres::{Manager, Pool};
use pactum::{BoxError, Pactum};
use tokio_postgres::NoTls;

fn pool(url: &str) -> Result<Pool, BoxError> {
    Ok(Pool::builder(Manager::new(url.parse()?, NoTls)).build()?)
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let databases = Databases::open(std::env::args().skip(1).collect(), false).await?;
    let [orders, stock] = databases.urls();

    let pactum = Pactum::embedded_strict(stock).await?;
    let orders = pactum.postgres_with("orders", pool(orders)?, orders).await?;
    let stock = pactum.postgres_with("stock", pool(stock)?, stock).await?;

    pactum
        .atomic(async |tx| -> Result<_, BoxError> {
            let order = orders.begin(&tx).await?; // has the methods of a client
            order.execute("INSERT INTO orders VALUES ($1)", &[&"lamp"]).await?;
            let shelf = stock.begin(&tx).await?;
            shelf.execute("UPDATE items SET pieces = pieces - 1 WHERE name = $1", &[&"lamp"]).await?;
            Ok(())
        })
        .await?;

    pactum.shutdown().await;
    databases.report().await
}
