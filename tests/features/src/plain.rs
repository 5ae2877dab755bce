//! What an application would do without Pactum. It commits its databases one after the other, which is not atomic.

use futures::future::try_join_all;
use pactum::{BoxError, idempotency, outbox};
use sqlx::{PgConnection, PgPool};

use crate::{Case, Feature, READ, WRITE, unique};

const TABLES: &str = "CREATE TABLE notes (n int); \
    CREATE TABLE messages (id bigserial PRIMARY KEY, topic text, body bytea); \
    CREATE TABLE keys (key text PRIMARY KEY, result text)";

pub(crate) struct Plain(Vec<PgPool>);

impl Plain {
    /// Also creates the tables of both sides.
    pub(crate) async fn start(urls: &[String]) -> Result<Self, BoxError> {
        let pools = try_join_all(urls.iter().map(|url| PgPool::connect(url))).await?;
        for pool in &pools {
            sqlx::raw_sql(TABLES).execute(pool).await?;
            outbox::install(pool).await?;
            idempotency::install(pool).await?;
        }
        Ok(Self(pools))
    }

    pub(crate) async fn run(&self, case: Case) -> Result<(), BoxError> {
        let statement = if case.feature == Feature::Snapshot { READ } else { WRITE };
        let mut open = Vec::new();
        for pool in &self.0[self.0.len() - case.databases..] {
            let mut local = pool.begin().await?;
            if open.is_empty() {
                use_feature(case, &mut local).await?;
            }
            for _ in 0..case.statements() {
                sqlx::query(statement).execute(&mut *local).await?;
            }
            open.push(local);
        }
        while let Some(local) = open.pop() {
            local.commit().await?;
        }
        Ok(())
    }
}

async fn use_feature(case: Case, first: &mut PgConnection) -> Result<(), BoxError> {
    match case.feature {
        Feature::Key => {
            let key = unique();
            let claim = sqlx::query("INSERT INTO keys VALUES ($1) ON CONFLICT DO NOTHING");
            claim.bind(&key).execute(&mut *first).await?;
            sqlx::query("UPDATE keys SET result = '1' WHERE key = $1").bind(&key).execute(first).await?;
        }
        Feature::Outbox => {
            for _ in 0..case.size {
                let publish = sqlx::query("INSERT INTO messages (topic, body) VALUES ($1, $2)");
                publish.bind("sold").bind(b"lamp").execute(&mut *first).await?;
            }
        }
        Feature::Lock => {
            for _ in 0..case.size {
                let lock = sqlx::query("SELECT pg_advisory_xact_lock(hashtextextended($1, 0))");
                lock.bind(unique()).execute(&mut *first).await?;
            }
        }
        Feature::Block | Feature::Service | Feature::Snapshot | Feature::Store => {}
    }
    Ok(())
}
