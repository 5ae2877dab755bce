//! A bank account in PostgreSQL, as an HTTP service: `bank COORDINATOR PORT DATABASE`.
//!
//! `GET /` returns the balance. `POST /-5` takes 5 away, within the transaction of the caller. `bank.py` is the
//! same in Python. docs/reference/http.md starts both, and transfers money between them with curl.

use std::time::Duration;

use anyhow::bail;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Extension, Router};
use pactum::{BoxError, ContextLayer, Pactum, PostgresResource};
use sqlx::PgPool;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [coordinator, port, database] = arguments.as_slice() else {
        bail!("usage: bank COORDINATOR PORT DATABASE");
    };
    let database = PgPool::connect(database).await?;
    sqlx::raw_sql("CREATE TABLE IF NOT EXISTS account AS SELECT 100::bigint AS balance")
        .execute(&database)
        .await?;

    // It is started together with its coordinator, so it waits longer than usual.
    let pactum =
        Pactum::builder_strict([coordinator]).connect_timeout(Duration::from_mins(2)).connect().await?;
    let bank = pactum.postgres("bank-a", database.clone()).await?;
    let service = Router::new()
        .route("/", get(balance))
        .route("/{amount}", post(change))
        .layer(Extension(database))
        .layer(Extension(pactum.clone()))
        .layer(Extension(bank))
        .layer(ContextLayer::server()); // finds out in which transaction a request is

    // On SIGTERM the server answers its requests, and then Pactum waits for their transactions.
    let mut terminate = signal(SignalKind::terminate())?;
    let stop = async move { terminate.recv().await.unwrap_or_default() };
    axum::serve(TcpListener::bind(format!("127.0.0.1:{port}")).await?, service)
        .with_graceful_shutdown(stop)
        .await?;
    pactum.shutdown().await;
    Ok(())
}

async fn balance(Extension(database): Extension<PgPool>) -> Result<String, (StatusCode, String)> {
    let balance = sqlx::query_scalar::<_, i64>("SELECT balance FROM account").fetch_one(&database).await;
    balance.map(|balance| format!("{balance}\n")).map_err(|error| refused(&error.into()))
}

async fn change(
    Extension(pactum): Extension<Pactum>,
    Extension(bank): Extension<PostgresResource>,
    Path(amount): Path<i64>,
) -> Result<(), (StatusCode, String)> {
    let changed = pactum.participate(async |tx| -> Result<_, BoxError> {
        sqlx::query("UPDATE account SET balance = balance + $1").bind(amount).execute(bank.on(&tx)).await?;
        Ok(())
    });
    changed.await.map_err(|error| refused(&error))
}

fn refused(error: &BoxError) -> (StatusCode, String) {
    (StatusCode::CONFLICT, format!("{error}\n"))
}
