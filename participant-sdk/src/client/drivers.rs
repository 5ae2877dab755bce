//! Adds PostgreSQL databases whose service does not use sqlx.

use super::Pactum;
use crate::participant::lifecycle::StartError;
use crate::postgres::PostgresResource;
use crate::postgres::driver::Driver;

impl Pactum {
    /// Adds a PostgreSQL database like [`postgres`](Self::postgres), with the pool of tokio-postgres, diesel-async or
    /// another [driver](crate::postgres::driver). `url` is the address of the same database: see
    /// [`PostgresResource::with_driver`].
    ///
    /// # Errors
    /// As of [`attach`](Self::attach), or the name or the URL is invalid.
    pub async fn postgres_with<D: Driver>(
        &self,
        name: &str,
        pool: D,
        url: &str,
    ) -> Result<PostgresResource<D>, StartError> {
        let resource = PostgresResource::with_driver(name, pool, url)?;
        self.attach(resource.clone()).await?;
        Ok(resource)
    }

    /// Adds a PostgreSQL database like [`postgres`](Self::postgres), with a connection of SeaORM.
    ///
    /// # Errors
    /// As of [`attach`](Self::attach), or the name is invalid, or the connection is not one to PostgreSQL.
    #[cfg(feature = "sea-orm")]
    pub async fn sea_orm(
        &self,
        name: &str,
        database: sea_orm::DatabaseConnection,
    ) -> Result<PostgresResource<sea_orm::DatabaseConnection>, StartError> {
        let resource = PostgresResource::sea_orm(name, database)?;
        self.attach(resource.clone()).await?;
        Ok(resource)
    }
}
