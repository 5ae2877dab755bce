//! The code of docs/rust/sqlx.md. To run its test, set `ORDERS_URL` and `STOCK_URL` to migrated databases, and `DATABASE_URL` to
//! a login that may create databases.

use pactum::{BoxError, Pactum, PostgresResource};

pub struct Shop {
    pub pactum: Pactum,
    pub orders: PostgresResource,
    pub stock: PostgresResource,
}

impl Shop {
    pub async fn sell(&self, item: &str) -> Result<(), BoxError> {
        let sold = self.pactum.atomic(async |tx| -> Result<_, BoxError> {
            orders::add(self.orders.on(&tx), item).await?;
            stock::take(self.stock.on(&tx), item).await?;
            Ok(())
        });
        sold.await
    }
}

#[cfg(test)]
mod tests {
    use sqlx::{AssertSqlSafe, Executor as _, PgPool};

    use super::*;

    /// Makes a second database for the test that owns this pool. The test's next run replaces it.
    async fn second_database(first: &PgPool) -> sqlx::Result<PgPool> {
        let name = sqlx::query_scalar("SELECT 'second_' || md5(current_database())");
        let name: String = name.fetch_one(first).await?;
        first.execute(AssertSqlSafe(format!("DROP DATABASE IF EXISTS {name} WITH (FORCE)"))).await?;
        first.execute(AssertSqlSafe(format!("CREATE DATABASE {name}"))).await?;
        PgPool::connect_with(first.connect_options().as_ref().clone().database(&name)).await
    }

    #[sqlx::test(migrator = "orders::MIGRATOR")]
    async fn the_last_lamp_is_sold_once(orders: PgPool) -> Result<(), BoxError> {
        let stock = second_database(&orders).await?;
        stock::MIGRATOR.run(&stock).await?;
        let (pactum, _faults) = pactum::testing::start_strict().await?;
        let shop = Shop {
            orders: pactum.postgres("orders", orders.clone()).await?,
            stock: pactum.postgres("stock", stock).await?,
            pactum,
        };

        shop.sell("lamp").await?;
        shop.sell("lamp").await.unwrap_err();
        assert_eq!(orders::items(&orders).await?, ["lamp"]);

        shop.pactum.shutdown().await; // sqlx can drop a database only if nobody is connected to it
        Ok(())
    }
}
