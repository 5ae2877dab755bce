//! Health checks and metrics over HTTP, at the same paths as a coordinator's.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::Router;
use axum::routing::get;
use http::StatusCode;
use http::header::CONTENT_TYPE;

const METRICS_FORMAT: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// What is shown.
pub(crate) trait Monitored: Send + Sync + 'static {
    fn failure(&self) -> Option<String>;

    fn start_probes(&self);

    fn not_ready(&self) -> Vec<String>;

    /// Those of single databases.
    fn problems(&self) -> Vec<String>;

    fn metrics(&self) -> String;
}

pub(crate) fn routes(gateway: Arc<dyn Monitored>, is_watched: Arc<AtomicBool>) -> Router {
    let same = Arc::clone(&gateway);
    let probed = Arc::clone(&gateway);
    let live = move || match probed.failure() {
        None => (StatusCode::OK, String::from("live\n")),
        Some(failure) => (StatusCode::SERVICE_UNAVAILABLE, failure + "\n"),
    };
    let ready = move || {
        is_watched.store(true, Ordering::Relaxed);
        gateway.start_probes();
        match &gateway.not_ready()[..] {
            [] => (
                StatusCode::OK,
                gateway.problems().iter().fold(String::from("ready\n"), |text, it| text + it + "\n"),
            ),
            reasons => (StatusCode::SERVICE_UNAVAILABLE, reasons.join("\n") + "\n"),
        }
    };
    Router::new()
        .route("/health/live", get(move || std::future::ready(live())))
        .route("/health/ready", get(move || std::future::ready(ready())))
        .route(
            "/metrics",
            get(move || std::future::ready(([(CONTENT_TYPE, METRICS_FORMAT)], same.metrics()))),
        )
}
