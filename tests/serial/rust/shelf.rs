//! A store whose changes are SQL statements. It applies them outside of the transaction, so only the commit order keeps them
//! under the program's locks.

use std::time::Duration;

use pactum::Store;
use sqlx::{AssertSqlSafe, Executor as _, PgPool};

/// A lock that is released before the store's commit has a new holder within this time.
const SLOWNESS: Duration = Duration::from_millis(20);

const TAKE: &str = "DELETE FROM shelf WHERE id = $1 RETURNING changes";

pub(crate) struct Shelf(PgPool);

impl Shelf {
    pub(crate) async fn open(url: &str) -> sqlx::Result<Self> {
        let pool = PgPool::connect(url).await?;
        pool.execute("CREATE TABLE IF NOT EXISTS shelf (id text PRIMARY KEY, changes text[])").await?;
        Ok(Self(pool))
    }
}

impl Store for Shelf {
    type Change = String;
    type Error = sqlx::Error;

    async fn prepare(&self, id: &str, changes: Vec<String>) -> sqlx::Result<()> {
        let save = sqlx::query("INSERT INTO shelf VALUES ($1, $2) ON CONFLICT DO NOTHING");
        save.bind(id).bind(changes).execute(&self.0).await.map(drop)
    }

    async fn commit(&self, id: &str) -> sqlx::Result<()> {
        tokio::time::sleep(SLOWNESS).await;
        let mut local = self.0.begin().await?;
        let changes: Option<Vec<String>> =
            sqlx::query_scalar(TAKE).bind(id).fetch_optional(&mut *local).await?;
        for change in changes.unwrap_or_default() {
            local.execute(AssertSqlSafe(change)).await?;
        }
        local.commit().await
    }

    async fn abort(&self, id: &str) -> sqlx::Result<()> {
        sqlx::query(TAKE).bind(id).execute(&self.0).await.map(drop)
    }

    async fn recover(&self) -> sqlx::Result<Vec<String>> {
        sqlx::query_scalar("SELECT id FROM shelf").fetch_all(&self.0).await
    }
}
