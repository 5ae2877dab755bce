// src/bin/stock.rs
use std::env::var;

use axum::routing::{get, post};
use axum::{Extension, Router, extract::Path, http::StatusCode};
use pactum::observe::{Observer, Step};
use pactum::{BoxError, Context, ContextLayer, Participant, PostgresResource};
use sqlx::PgPool;
use tokio::net::TcpListener;

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let stock = PostgresResource::new("stock", PgPool::connect(&var("STOCK")?).await?)?;
    let mut participant = Participant::builder([var("COORDINATOR")?]).strict().resource(stock.clone());
    if var("CRASH").is_ok() {
        // Only for the tutorial: exit in the middle of a commit.
        participant = participant.observer(Observer::new(|step| {
            if matches!(step, Step::DecisionReceived { .. }) {
                std::process::exit(1);
            }
        }));
    }
    let participant = participant.start().await?;
    participant.attached().await;

    let service = Router::new()
        .route("/", get(async || "the stock service is ready\n"))
        .route("/take/{item}", post(handle))
        .layer(Extension(stock))
        .layer(ContextLayer::server());
    axum::serve(TcpListener::bind(var("STOCK_SERVICE")?).await?, service).await?;
    participant.shutdown().await;
    Ok(())
}

async fn handle(
    Extension(tx): Extension<Context>,
    Extension(stock): Extension<PostgresResource>,
    Path(item): Path<String>,
) -> Result<(), (StatusCode, String)> {
    take(&tx, &stock, &item).await.map_err(|error| (StatusCode::CONFLICT, error.to_string()))
}

async fn take(tx: &Context, stock: &PostgresResource, item: &str) -> Result<(), BoxError> {
    let mut shelf = stock.begin(tx).await?;
    let take = sqlx::query("UPDATE items SET pieces = pieces - 1 WHERE name = $1 AND pieces > 0");
    if take.bind(item).execute(&mut *shelf).await?.rows_affected() == 0 {
        return Err("sold out".into());
    }
    shelf.enlist().await?;
    Ok(())
}
