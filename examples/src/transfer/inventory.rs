//! The inventory service, which reserves goods in its own database. It knows no other service.

use pactum::{Pactum, PostgresResource};
use sqlx::PgPool;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use crate::service::{self, failed};
use crate::setting;
use crate::wire::inventory::inventory_service_server::{InventoryService, InventoryServiceServer};
use crate::wire::inventory::{ReserveRequest, ReserveResponse};

pub(crate) const SCHEMA: &str = "
    CREATE TABLE items (id text PRIMARY KEY, on_hand bigint NOT NULL);
    CREATE TABLE reservations (order_id text PRIMARY KEY, item text NOT NULL, quantity bigint CHECK (quantity > 0));
    INSERT INTO items VALUES ('lamp', 20);
";
const TAKE: &str =
    "UPDATE items SET on_hand = on_hand - $2 WHERE id = $1 AND on_hand >= $2 RETURNING on_hand";
const RECORD: &str = "INSERT INTO reservations VALUES ($1, $2, $3)";

/// Runs the service. A start after a crash is the same: Pactum finds what was prepared, and finishes it.
pub(crate) async fn run() -> anyhow::Result<()> {
    let pool = PgPool::connect(&setting("DATABASE_URL")?).await?;
    let pactum = service::connect().await?;
    let database = pactum.postgres("inventory", pool).await?;
    service::serve(pactum.clone(), Routes::new(InventoryServiceServer::new(Inventory { pactum, database })))
        .await
}

struct Inventory {
    pactum: Pactum,
    database: PostgresResource,
}

#[tonic::async_trait]
impl InventoryService for Inventory {
    async fn reserve(&self, request: Request<ReserveRequest>) -> Result<Response<ReserveResponse>, Status> {
        let ReserveRequest { order, item, quantity } = request.into_inner();
        // This work commits when the caller's transaction does. An error aborts all of that transaction.
        let reserved = self.pactum.participate(async |tx| {
            let take = sqlx::query_scalar(TAKE).bind(&item).bind(quantity);
            let Some(left) = take.fetch_optional(self.database.on(&tx)).await.map_err(failed)? else {
                return Err(Status::failed_precondition(format!("fewer than {quantity} are on hand")));
            };
            let record = sqlx::query(RECORD).bind(&order).bind(&item).bind(quantity);
            record.execute(self.database.on(&tx)).await.map_err(failed)?;
            Ok(Response::new(ReserveResponse { left }))
        });
        reserved.await
    }
}
