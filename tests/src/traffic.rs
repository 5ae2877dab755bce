//! The *shop*: an HTTP service in Rust that writes to the databases `orders` and `stock`, either with Pactum or with
//! plain local commits. The tests in `tests/traffic` send requests to it while they cause outages and restarts.
//!
//! `tests/traffic/shops/__init__.py` describes the requests, the responses and the environment variables.

mod workers;

use std::collections::HashMap;
use std::env::var;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::routing::post;
use http::StatusCode;
use pactum::context::CONTEXT_HEADER;
use pactum::{BoxError, Certainty, Context, ContextLayer, Pactum, PostgresResource, TransactionError};
use sqlx::postgres::PgPoolOptions;
use sqlx::{PgConnection, PgPool};

/// How long the step `pause` sleeps. It simulates a caller that keeps working after a called service has answered.
const PAUSE: Duration = Duration::from_millis(250);

/// Serves requests until SIGTERM.
///
/// # Errors
/// The shop cannot start.
pub fn run() -> anyhow::Result<()> {
    tracing_subscriber::fmt().with_ansi(false).init();
    tokio::runtime::Runtime::new()?.block_on(serve()).map_err(|error| anyhow::anyhow!(describe(&*error)))
}

async fn serve() -> Result<(), BoxError> {
    let workers: u32 = var("WORKERS")?.parse()?;
    let pactum = match (var("COORDINATORS"), var("LOG")) {
        (Ok(addresses), _) => Some(Pactum::builder_strict(addresses.split(',')).connect().await?),
        (_, Ok(log)) => Some(Pactum::embedded_strict(log).await?),
        _ => None,
    };

    let (mut pools, mut resources) = (HashMap::new(), HashMap::new());
    for name in ["orders", "stock"] {
        let Ok(url) = var(name.to_uppercase()) else { continue };
        let pool = PgPoolOptions::new().min_connections(workers).connect(&url).await?;
        if let Some(pactum) = &pactum {
            PostgresResource::install(&pool).await?;
            resources.insert(name.to_owned(), pactum.postgres(name, pool.clone()).await?);
        }
        pools.insert(name.to_owned(), pool);
    }

    let shop = Shop { pactum: pactum.clone(), pools, resources, http: reqwest::Client::new() };
    let routes = Router::new()
        .route("/{mode}/{number}/{steps}", post(answer))
        .with_state(Arc::new(shop))
        .layer(ContextLayer::server());
    workers::serve(routes, workers).await?;

    if let Some(pactum) = pactum {
        pactum.shutdown().await;
    }
    Ok(())
}

async fn answer(
    State(shop): State<Arc<Shop>>,
    Path((mode, number, steps)): Path<(String, i32, String)>,
) -> Result<(), (StatusCode, String)> {
    let work = async |tx: Context| -> Result<(), BoxError> { shop.work(Some(&tx), number, &steps).await };
    let done = match (&shop.pactum, mode.as_str()) {
        (Some(pactum), "atomic") => pactum.atomic(work).await,
        (Some(pactum), "joined") => pactum.participate(work).await,
        _ => shop.work(None, number, &steps).await,
    };

    done.map_err(|error| match error.downcast_ref().map(TransactionError::certainty) {
        None | Some(Certainty::DidNotHappen) => (StatusCode::INTERNAL_SERVER_ERROR, describe(&*error)),
        Some(_) => (StatusCode::GATEWAY_TIMEOUT, describe(&*error)),
    })
}

struct Shop {
    pactum: Option<Pactum>,
    pools: HashMap<String, PgPool>,
    resources: HashMap<String, PostgresResource>,
    http: reqwest::Client,
}

impl Shop {
    async fn work(&self, tx: Option<&Context>, number: i32, steps: &str) -> Result<(), BoxError> {
        let mut plain = Vec::new();
        for step in steps.split(',') {
            let Some((action, database)) = step.split_once('-') else {
                if step == "pause" {
                    tokio::time::sleep(PAUSE).await;
                }
                continue;
            };

            match (self.pools.get(database), tx) {
                (None, _) => self.call(tx, number, step).await?,
                (Some(_), Some(tx)) => {
                    let mut branch = self.resources[database].begin(tx).await?;
                    execute(&mut branch, action, number).await?;
                }
                (Some(pool), None) => {
                    let mut local = pool.begin().await?;
                    execute(&mut local, action, number).await?;
                    plain.push(local);
                }
            }
        }

        while let Some(local) = plain.pop() {
            local.commit().await?;
        }
        Ok(())
    }

    async fn call(&self, tx: Option<&Context>, number: i32, step: &str) -> Result<(), BoxError> {
        let mode = if tx.is_some() { "joined" } else { "local" };
        let mut request = self.http.post(format!("{}/{mode}/{number}/{step}", var("SERVICE")?));
        if let Some(tx) = tx {
            request = request.header(CONTEXT_HEADER, tx.header_value());
        }

        // Remove the URL from the error, because the URL contains a database's name. The test checks that errors name
        // the failed database, and that name must come from Pactum's message.
        let response = request.send().await.map_err(reqwest::Error::without_url)?;
        if let Some(tx) = tx {
            tx.record_response(response.headers());
        }
        if response.status().is_success() { Ok(()) } else { Err(response.text().await?.into()) }
    }
}

async fn execute(connection: &mut PgConnection, action: &str, number: i32) -> Result<(), sqlx::Error> {
    if action == "invoice" {
        sqlx::query("UPDATE invoices SET last = last + 1").execute(&mut *connection).await?;
    }

    let statement = match action {
        "invoice" => "INSERT INTO sales SELECT $1, last FROM invoices",
        "write" => "INSERT INTO sales VALUES ($1)",
        _ => "SELECT count(*) FROM sales WHERE number = $1",
    };
    sqlx::query(statement).bind(number).execute(connection).await?;
    Ok(())
}

/// Formats an error and its chain of sources as one line, separated by colons.
fn describe(error: &dyn Error) -> String {
    error.source().map_or_else(|| error.to_string(), |cause| format!("{error}: {}", describe(cause)))
}
