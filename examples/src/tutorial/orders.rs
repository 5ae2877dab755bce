// src/bin/orders.rs
use std::env::{args, var};

use pactum::context::CONTEXT_HEADER;
use pactum::{BoxError, Certainty, Pactum, TransactionError};

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let item = args().nth(1).ok_or("name an item")?;
    let pactum = Pactum::connect_strict(var("COORDINATOR")?).await?;
    let orders = pactum.connect_postgres("orders", &var("ORDERS")?).await?;
    let (http, take) = (reqwest::Client::new(), format!("http://{}/take/{item}", var("STOCK_SERVICE")?));

    let ordered = pactum.atomic(async |tx| -> Result<_, BoxError> {
        sqlx::query("INSERT INTO orders VALUES ($1)").bind(&item).execute(orders.on(&tx)).await?;

        let answer = http.post(&take).header(CONTEXT_HEADER, tx.header_value()).send().await?;
        tx.record_response(answer.headers());
        if !answer.status().is_success() {
            return Err(answer.text().await?.into());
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
