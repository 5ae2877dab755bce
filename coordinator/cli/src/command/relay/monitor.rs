//! Health checks and metrics of a relay, at the same paths as a coordinator's.

use std::sync::Arc;

use axum::Router;
use axum::routing::get;
use http::StatusCode;
use http::header::CONTENT_TYPE;
use pactum_coordinator::decision_log::causes::chain;
use pactum_core::id::{Gid, Incarnation, TransactionId};
use pactum_relay::{Outbox, Progress};
use pactum_timers::command::RELAY_CHECK;
use tokio::net::TcpListener;
use tokio::time::timeout;
use uuid::Uuid;

use crate::failure::{Context as _, Failure};

/// Returns their URL.
pub(super) fn serve(
    listener: TcpListener,
    outbox: Outbox,
    progress: Option<Arc<dyn Progress>>,
) -> Result<String, Failure> {
    let url = format!("http://{}", listener.local_addr().context("the address for metrics is not known")?);
    let unavailable = |why: String| (StatusCode::SERVICE_UNAVAILABLE, why + "\n");
    let same = outbox.clone();
    let ready =
        async move || is_ready(&same, progress.as_deref()).await.map(|()| "ready\n").map_err(unavailable);
    let metrics = async move || match outbox.metrics().await {
        Ok(page) => Ok(([(CONTENT_TYPE, Outbox::METRICS_FORMAT)], page)),
        Err(error) => Err(unavailable(error.to_string())),
    };
    let routes =
        Router::new().route("/health/live", get(async || "live\n")).route("/health/ready", get(ready));
    tokio::spawn(axum::serve(listener, routes.route("/metrics", get(metrics))).into_future());
    Ok(url)
}

/// Whether it could send. A relay that waits for the lease is ready, and so is one whose receiver fails.
async fn is_ready(outbox: &Outbox, progress: Option<&dyn Progress>) -> Result<(), String> {
    let checked = timeout(RELAY_CHECK.get(), outbox.check())
        .await
        .ok()
        .ok_or("the outbox's database does not answer")?;
    checked.map_err(|error| chain(&error))?;
    let Some(progress) = progress else { return Ok(()) };
    let any = [TransactionId {
        incarnation: Incarnation::from_uuid(Uuid::now_v7()),
        gid: Gid::from_uuid(Uuid::now_v7()),
    }]
    .into();
    let asked = timeout(RELAY_CHECK.get(), progress.unfinished(&any))
        .await
        .unwrap_or_else(|_| Err("no answer".into()));
    asked.map(drop).map_err(|error| format!("the log or the coordinator cannot be asked: {error}"))
}
