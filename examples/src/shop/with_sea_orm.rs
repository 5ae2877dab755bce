//! The program of the README with SeaORM. Run it with
//! `cargo run -p pactum-examples --features sea-orm --bin shop_sea_orm`.

#![allow(clippy::print_stdout, reason = "the example prints its results")]

mod databases;
mod entities;

use self::databases::Databases;

use pactum::{BoxError, Pactum};
use sea_orm::sea_query::{Expr, ExprTrait};
use sea_orm::{ActiveModelTrait, ColumnTrait, Database, EntityTrait, QueryFilter, Set};

use self::entities::{item, order};

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let databases = Databases::open(std::env::args().skip(1).collect(), false).await?;
    let [orders, stock] = databases.urls();

    let pactum = Pactum::embedded_strict(stock).await?;
    let orders = pactum.sea_orm("orders", Database::connect(orders).await?).await?;
    let stock = pactum.sea_orm("stock", Database::connect(stock).await?).await?;

    pactum
        .atomic(async |tx| -> Result<_, BoxError> {
            let order = orders.begin(&tx).await?; // has the traits of a connection
            order::ActiveModel { item: Set("lamp".into()) }.insert(&*order).await?;
            let shelf = stock.begin(&tx).await?;
            let lamps = item::Entity::update_many().filter(item::Column::Name.eq("lamp"));
            lamps
                .col_expr(item::Column::Pieces, Expr::col(item::Column::Pieces).sub(1))
                .exec(&*shelf)
                .await?;
            Ok(())
        })
        .await?;

    pactum.shutdown().await;
    databases.report().await
}
