//! What the check for poolers (`resource/pooler.rs`) needs of PostgreSQL.

use pactum_guards::pooler::postgres_session;
use sqlx::PgConnection;

use crate::resource::pooler::Served;

impl Served for PgConnection {
    const CURE: &'static str = "a pooler between here and the database runs in transaction mode, but session mode is \
         required (PgBouncer: pool_mode = session for this database or user, or connect to the server itself)";

    async fn session(&mut self, before: &'static str) -> Result<String, sqlx::Error> {
        postgres_session(self, before).await
    }
}
