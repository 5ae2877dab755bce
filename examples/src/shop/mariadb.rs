//! The same service with its stock in MariaDB: the program in `docs/rust/mysql.md`. Run it with
//! `cargo run -p pactum-examples --bin shop_mariadb`, or with the URLs of two databases of yours as arguments.

#![allow(clippy::print_stdout, reason = "the example prints its results")]

mod databases;

use pactum::{BoxError, Pactum};
use sqlx::{MySqlPool, PgPool};

use self::databases::Databases;

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let databases = Databases::open(std::env::args().skip(1).collect(), true).await?;
    let [orders, stock] = databases.urls();

    let pactum = Pactum::embedded_strict(orders).await?;
    let orders = pactum.postgres("orders", PgPool::connect(orders).await?).await?;
    let stock = pactum.mysql("stock", MySqlPool::connect(stock).await?).await?;

    pactum
        .atomic(async |tx| -> Result<_, BoxError> {
            sqlx::query("INSERT INTO orders VALUES ('lamp')").execute(orders.on(&tx)).await?;
            sqlx::query("UPDATE items SET pieces = pieces - 1 WHERE name = 'lamp'")
                .execute(stock.on(&tx))
                .await?;
            Ok(())
        })
        .await?; // Ok: committed in both databases.

    pactum.shutdown().await;
    databases.report().await
}
