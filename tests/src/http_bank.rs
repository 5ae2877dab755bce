//! A bank as an HTTP service, with the SDK's layer. `pactum conformance` checks it.

use std::sync::Arc;

use axum::extract::Path;
use axum::http::StatusCode;
use axum::routing::post;
use axum::{Extension, Router};
use pactum::{Context, ContextLayer, PostgresResource};
use tokio::net::TcpListener;

use crate::bank::{self, Entry};

/// Serves `POST /KEY`, which changes an account. With the key `fail` a statement fails, and the error is ignored. With
/// `end` the local transaction is committed in the middle. With `abandon` the branch is dropped without `enlist`.
pub(crate) async fn serve(listener: TcpListener, resource: PostgresResource) -> anyhow::Result<()> {
    let router = Router::new()
        .route("/{key}", post(change))
        .layer(Extension(Arc::new(resource)))
        .layer(ContextLayer::server());
    Ok(axum::serve(listener, router).await?)
}

async fn change(
    Extension(context): Extension<Context>,
    Extension(resource): Extension<Arc<PostgresResource>>,
    Path(key): Path<String>,
) -> Result<(), (StatusCode, String)> {
    let work = async {
        let mut branch = resource.begin(&context).await?;
        bank::apply(&mut branch, &Entry::new(&key, "0", 1)).await?;
        if key == "fail" {
            drop(sqlx::query("select 1 / 0").execute(&mut *branch).await);
        }
        if key == "end" {
            sqlx::raw_sql("commit; begin").execute(&mut *branch).await?;
            bank::apply(&mut branch, &Entry::new(&key, "0", 1)).await?;
        }
        if key == "abandon" {
            return Ok(());
        }
        Ok::<_, anyhow::Error>(branch.enlist().await?)
    };
    work.await.map_err(|error| (StatusCode::INTERNAL_SERVER_ERROR, format!("{error:#}")))
}
