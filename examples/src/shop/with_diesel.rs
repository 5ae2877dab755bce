//! The program of the README with diesel-async. Run it with
//! `cargo run -p pactum-examples --features diesel --bin shop_diesel`.

#![allow(clippy::print_stdout, reason = "the example prints its results")]

mod databases;

use self::databases::Databases;

use diesel::{ExpressionMethods, QueryDsl};
use diesel_async::pooled_connection::AsyncDieselConnectionManager;
use diesel_async::pooled_connection::deadpool::{BuildError, Pool};
use diesel_async::{AsyncPgConnection, RunQueryDsl};
use pactum::{BoxError, Pactum};

use self::schema::{items, orders};

mod schema {
    diesel::table! { orders (item) { item -> Text } }
    diesel::table! { items (name) { name -> Text, pieces -> BigInt } }
}

fn pool(url: &str) -> Result<Pool<AsyncPgConnection>, BuildError> {
    Pool::builder(AsyncDieselConnectionManager::new(url)).build()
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
            let mut order = orders.begin(&tx).await?; // has the traits of a connection
            diesel::insert_into(orders::table).values(orders::item.eq("lamp")).execute(&mut *order).await?;
            let mut shelf = stock.begin(&tx).await?;
            let lamps = diesel::update(items::table.find("lamp"));
            lamps.set(items::pieces.eq(items::pieces - 1)).execute(&mut *shelf).await?;
            Ok(())
        })
        .await?;

    pactum.shutdown().await;
    databases.report().await
}
