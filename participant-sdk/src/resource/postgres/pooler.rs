//! What the check for poolers (`resource/pooler.rs`) needs of PostgreSQL.

use sqlx::PgConnection;

use super::sql::{Sql, column, simple};
use crate::resource::pooler::Served;

impl Served for PgConnection {
    const CURE: &'static str = "a pooler between here and the database runs in transaction mode, but session mode is \
         required (PgBouncer: pool_mode = session for this database or user, or connect to the server itself)";

    async fn session(&mut self, before: &'static str) -> Result<String, sqlx::Error> {
        let sql = Sql::default().text(before).text("SELECT pg_catalog.pg_backend_pid()::text");
        column(simple(self, sql).await?.first().ok_or(sqlx::Error::RowNotFound)?, 0)
    }
}
