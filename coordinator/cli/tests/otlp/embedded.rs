//! Tests the traces of a Rust program with an embedded coordinator. The program sets up only `tracing-opentelemetry`,
//! and Pactum's spans must then appear in its traces without further configuration.

use std::sync::{Arc, Mutex};

use opentelemetry::trace::{Status, TracerProvider as _};
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{SdkTracerProvider, SpanData, SpanExporter};
use pactum::{BoxError, Pactum, PostgresResource};
use pactum_test_kit::Psql as _;
use pactum_test_kit::postgres;
use pactum_test_kit::wait;
use sqlx::PgPool;
use tracing::Instrument as _;
use tracing_subscriber::layer::SubscriberExt as _;

/// A span exporter that stores all finished spans in memory, for the test to inspect.
#[derive(Clone, Debug, Default)]
struct Kept(Arc<Mutex<Vec<SpanData>>>);

impl SpanExporter for Kept {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        self.0.lock().unwrap().extend(batch);
        Ok(())
    }
}

impl Kept {
    /// Records the spans of the current thread until the returned guard is dropped. All tasks of the test run on this
    /// thread.
    fn record(&self, activates_context: bool) -> tracing::subscriber::DefaultGuard {
        let provider = SdkTracerProvider::builder().with_simple_exporter(self.clone()).build();
        let layer = tracing_opentelemetry::layer()
            .with_tracer(provider.tracer("shop"))
            .with_context_activation(activates_context);
        tracing::subscriber::set_default(tracing_subscriber::registry().with(layer))
    }

    /// Waits until the spans `request` and `pactum transaction` have ended. Returns the spans of the request's trace as
    /// sorted lines "parent > child: resource or outcome", and clears the stored spans.
    async fn take_trace(&self) -> Vec<String> {
        let find = |name| self.0.lock().unwrap().iter().find(|span| span.name == name).cloned();
        let request =
            wait::until("the spans", async || find("pactum transaction").and(find("request"))).await;

        let mut spans = std::mem::take(&mut *self.0.lock().unwrap());
        spans.retain(|span| span.span_context.trace_id() == request.span_context.trace_id());
        let line = |span: &SpanData| {
            let parent = spans.iter().find(|it| it.span_context.span_id() == span.parent_span_id);
            let keys = ["pactum.resource", "pactum.outcome"];
            let fact = span.attributes.iter().find(|it| keys.contains(&it.key.as_str()));
            let fact = fact.map_or_default(|it| format!(": {}", it.value));
            let error = if span.status == Status::Unset { "" } else { " (error)" };
            format!("{} > {}{fact}{error}", parent.map_or("?", |it| &it.name), span.name)
        };
        let mut lines: Vec<_> = spans.iter().filter(|span| span.name != "request").map(line).collect();
        lines.sort();
        lines
    }
}

/// Inserts a number into all databases in one transaction. If `is_refused`, the closure then returns an error, which
/// aborts the transaction. Returns whether the transaction has committed.
async fn insert(pactum: &Pactum, databases: &[PostgresResource], number: i32, is_refused: bool) -> bool {
    let inserted = pactum.atomic(async |tx| -> Result<_, BoxError> {
        for database in databases {
            let insert = sqlx::query("INSERT INTO numbers VALUES ($1)").bind(number);
            insert.execute(&mut *database.begin(&tx).await?).await?;
        }
        if is_refused { Err("sold out".into()) } else { Ok(()) }
    });
    inserted.await.is_ok()
}

#[tokio::test]
async fn commits_and_aborts_are_in_the_trace_of_the_current_span() {
    let server = postgres::own(&[]);
    let pactum = Pactum::embedded_strict(server.create_database("log").unwrap()).await.unwrap();
    let mut databases = Vec::new();
    for name in ["orders", "stock"] {
        let pool = PgPool::connect(&server.create_database(name).unwrap()).await.unwrap();
        server.sql(name, "CREATE TABLE numbers (number int UNIQUE DEFERRABLE INITIALLY DEFERRED)");
        databases.push(pactum.postgres(name, pool).await.unwrap());
    }
    let request = || tracing::info_span!("request");

    for (number, activates_context) in [(1, true), (2, false)] {
        let kept = Kept::default();
        let _recording = kept.record(activates_context);

        assert!(insert(&pactum, &databases, -number, false).await);
        assert!(
            !kept.0.lock().unwrap().iter().any(|span| span.name.starts_with("pactum")),
            "it is not traced"
        );

        assert!(insert(&pactum, &databases, number, false).instrument(request()).await);
        let committed = [
            "pactum transaction > commit: orders",
            "pactum transaction > commit: stock",
            "pactum transaction > decide",
            "pactum transaction > prepare: orders",
            "pactum transaction > prepare: stock",
            "request > pactum commit: committed",
            "request > pactum transaction: committed",
        ];
        assert_eq!(kept.take_trace().await, committed);

        assert!(!insert(&pactum, &databases, 0, true).instrument(request()).await);
        let aborted = [
            "pactum transaction > abort: orders",
            "pactum transaction > abort: stock",
            "request > pactum abort: aborted",
            "request > pactum transaction: aborted",
        ];
        assert_eq!(kept.take_trace().await, aborted);

        assert!(!insert(&pactum, &databases, number, false).instrument(request()).await);
        let voted_no = kept.take_trace().await;
        assert!(voted_no.contains(&"request > pactum commit: aborted (error)".to_owned()), "{voted_no:?}");
    }
    pactum.shutdown().await;
}
