// src/bin/shop.rs
use std::env::{args, var};
use std::time::Duration;

use pactum::{BoxError, Certainty, Pactum, TransactionError};

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let item = args().nth(1).ok_or("name an item")?;
    let pactum = Pactum::embedded_strict(var("STOCK")?).await?;
    let stock = pactum.connect_postgres("stock", &var("STOCK")?).await?;
    let orders = pactum.connect_postgres("orders", &var("ORDERS")?).await?;
    pactum.recovered(Duration::from_secs(30)).await?;

    let ordered = pactum.atomic(async |tx| -> Result<_, BoxError> {
        sqlx::query("INSERT INTO orders VALUES ($1)").bind(&item).execute(orders.on(&tx)).await?;

        let take = sqlx::query("UPDATE items SET pieces = pieces - 1 WHERE name = $1 AND pieces > 0");
        if take.bind(&item).execute(stock.on(&tx)).await?.rows_affected() == 0 {
            return Err("sold out".into());
        }
        Ok(())
    });
    match ordered.await {
        Ok(()) => println!("{item}: ordered"),
        Err(error) => match error.downcast_ref().map(TransactionError::certainty) {
            None | Some(Certainty::DidNotHappen) => println!("{item}: {error}"),
            Some(_) => println!("{item}: not known yet: {error}"),
        },
    }
    pactum.shutdown().await;
    Ok(())
}
