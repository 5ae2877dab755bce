// src/bin/stock.rs
use std::env::var;
use std::sync::OnceLock;

use axum::extract::{Path, State};
use axum::routing::{get, post};
use axum::{Router, http::StatusCode};
use pactum::observe::{Observer, Step};
use pactum::{BoxError, ContextLayer, Pactum, PostgresResource};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let pactum = Pactum::connect_strict(var("COORDINATOR")?).await?;
    if var("CRASH").is_ok() {
        pactum.observe(exit_before_commit());
    }
    let stock = pactum.connect_postgres("stock", &var("STOCK")?).await?;

    let service = Router::new()
        .route("/", get(async || "the stock service is ready\n"))
        .route("/take/{item}", post(take))
        .with_state((pactum.clone(), stock))
        .layer(ContextLayer::server());

    // On SIGTERM the server answers its requests, and then Pactum waits for their transactions.
    let mut terminate = signal(SignalKind::terminate())?;
    let stop = async move { terminate.recv().await.unwrap_or_default() };
    axum::serve(TcpListener::bind(var("STOCK_SERVICE")?).await?, service)
        .with_graceful_shutdown(stop)
        .await?;
    pactum.shutdown().await;
    Ok(())
}

async fn take(
    State((pactum, stock)): State<(Pactum, PostgresResource)>,
    Path(item): Path<String>,
) -> Result<(), (StatusCode, String)> {
    let taken = pactum.participate(async |tx| -> Result<_, BoxError> {
        let take = sqlx::query("UPDATE items SET pieces = pieces - 1 WHERE name = $1 AND pieces > 0");
        if take.bind(&item).execute(stock.on(&tx)).await?.rows_affected() == 0 {
            return Err("sold out".into());
        }
        Ok(())
    });
    taken.await.map_err(|error| (StatusCode::CONFLICT, error.to_string()))
}

/// Only the tutorial's experiment needs this. It exits when the first branch that this process has prepared is told to
/// commit. Other decisions do not count, because the coordinator may repeat those of earlier transactions.
fn exit_before_commit() -> Observer {
    let prepared = OnceLock::new();
    Observer::new(move |step| {
        if matches!(step, Step::Prepared { .. }) {
            prepared.get_or_init(|| step.gid());
        }
        if matches!(step, Step::DecisionReceived { .. }) && prepared.get() == Some(&step.gid()) {
            std::process::exit(1);
        }
    })
}
