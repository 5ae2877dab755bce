//! The queries of the database `orders`.

use sqlx::PgExecutor;
use sqlx::migrate::Migrator;

pub static MIGRATOR: Migrator = sqlx::migrate!();

pub async fn add(orders: impl PgExecutor<'_>, item: &str) -> sqlx::Result<()> {
    sqlx::query!("INSERT INTO orders VALUES ($1)", item).execute(orders).await?;
    Ok(())
}

pub async fn items(orders: impl PgExecutor<'_>) -> sqlx::Result<Vec<String>> {
    sqlx::query_scalar!("SELECT item FROM orders").fetch_all(orders).await
}
