//! The queries of the database `stock`.

use sqlx::PgExecutor;
use sqlx::migrate::Migrator;

pub static MIGRATOR: Migrator = sqlx::migrate!();

pub async fn take(stock: impl PgExecutor<'_>, item: &str) -> sqlx::Result<()> {
    sqlx::query!("UPDATE items SET pieces = pieces - 1 WHERE name = $1", item).execute(stock).await?;
    Ok(())
}
