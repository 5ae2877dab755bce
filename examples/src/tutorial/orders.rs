// src/bin/orders.rs
use std::env::{args, var};

use pactum::context::CONTEXT_HEADER;
use pactum::{BoxError, Certainty, Pactum};
use sqlx::PgPool;

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let item = args().nth(1).ok_or("name an item")?;
    let pactum = Pactum::connect(var("COORDINATOR")?).await?;
    let orders = pactum.postgres("orders", PgPool::connect(&var("ORDERS")?).await?).await?;
    let (http, take) = (reqwest::Client::new(), format!("http://{}/take/{item}", var("STOCK_SERVICE")?));

    let ordered = pactum.transaction(async |tx| {
        let mut order = orders.begin(&tx).await?;
        sqlx::query("INSERT INTO orders VALUES ($1)").bind(&item).execute(&mut *order).await?;

        let answer = http.post(&take).header(CONTEXT_HEADER, tx.header_value()).send().await?;
        tx.record_response(answer.headers());
        if !answer.status().is_success() {
            return Err(answer.text().await?.into());
        }
        Ok(())
    });
    match ordered.await {
        Ok(()) => println!("{item}: ordered"),
        Err(error) if error.certainty() == Certainty::DidNotHappen => println!("{item}: {error}"),
        Err(error) => println!("{item}: not known yet: {error}"),
    }
    pactum.shutdown().await;
    Ok(())
}
