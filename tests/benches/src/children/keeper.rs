//! A participant with a PostgreSQL database, as in a service with the SDK.

use std::str::FromStr as _;

use pactum::PostgresResource;
use pactum_bench::harness::wire::DatabaseOrders;
use pactum_bench::participant::{NOT_STARTED, participate};
use pactum_process::Parent;
use pactum_terminal::{Context as _, Failure};
use sqlx::postgres::{PgConnectOptions, PgPoolOptions};

/// Size of the service's own pool, which does no work here.
const SERVICE_CONNECTIONS: u32 = 2;

/// Attaches, reports that it is ready, and serves until stdin ends.
pub(crate) async fn run(orders: DatabaseOrders, parent: &mut Parent) -> Result<(), Failure> {
    let options = PgConnectOptions::from_str(&orders.database).context(NOT_STARTED)?;
    let pool = PgPoolOptions::new().max_connections(SERVICE_CONNECTIONS).connect_lazy_with(options);
    let resource = PostgresResource::new(&orders.resource, pool).context(NOT_STARTED)?;
    let resource = resource.ending_connections(orders.connections);
    participate(None, resource, orders.coordinator, parent).await
}
