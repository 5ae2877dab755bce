// src/bin/crash.rs
use std::env::var;
use std::process::Command;

use pactum::observe::{Observer, Step};
use pactum::{BoxError, Pactum};

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let pactum = Pactum::embedded_strict(var("STOCK")?).await?;
    let stock = pactum.connect_postgres("stock", &var("STOCK")?).await?;
    // An observer watches only the databases that are added after it, here `orders`.
    pactum.observe(Observer::new(kill_before_commit));
    let orders = pactum.connect_postgres("orders", &var("ORDERS")?).await?;

    let ordered = pactum.atomic(async |tx| -> Result<_, BoxError> {
        sqlx::query("INSERT INTO orders VALUES ('lamp')").execute(orders.on(&tx)).await?;
        sqlx::query("UPDATE items SET pieces = pieces - 1 WHERE name = 'lamp'").execute(stock.on(&tx)).await?;
        Ok(())
    });
    ordered.await
}

fn kill_before_commit(step: &Step) {
    if matches!(step, Step::DecisionReceived { .. }) {
        Command::new("sh").args(["-c", "kill -9 $PPID"]).status().ok();
    }
}
