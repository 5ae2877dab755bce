//! The inventory service, with its own PostgreSQL database.
//!
//! It knows no other service. It works on an ordinary connection inside the caller's transaction, and then
//! *enlists* its work. The transaction's decision commits it or rolls it back.

use std::sync::Arc;

use pactum::resource::{NoVote, PostgresResource};
use pactum::{Context, Participant};
use prost::Message as _;
use sqlx::{PgConnection, PgPool};
use tonic::{Request, Response, Status};

use crate::service::{self, Environment};
use crate::wire::inventory::inventory_service_server::{InventoryService, InventoryServiceServer};
use crate::wire::inventory::{ReserveRequest, ReserveResponse};

/// The resource's name, to which one-shot transactions send operations.
pub(crate) const NAME: &str = "inventory";

/// The one-shot operation. Its payload is a [`ReserveRequest`].
pub(crate) const RESERVE: &str = "reserve";

const SCHEMA: &str = "
    CREATE TABLE items (id text PRIMARY KEY, on_hand bigint NOT NULL CHECK (on_hand >= 0));
    CREATE TABLE reservations (
        order_id text PRIMARY KEY,
        item text NOT NULL REFERENCES items,
        quantity bigint NOT NULL CHECK (quantity > 0)
    );
    INSERT INTO items VALUES ('lamp', 5), ('chair', 20);
";

/// Creates the tables, with some goods.
pub(crate) async fn create(database: &PgPool) -> sqlx::Result<()> {
    sqlx::raw_sql(SCHEMA).execute(database).await.map(drop)
}

/// Runs the service.
pub(crate) async fn run(environment: Environment) -> anyhow::Result<()> {
    // The database as a resource. The handler serves one-shot transactions (`Pactum::submit`). Ordinary calls
    // are served below.
    let resource = PostgresResource::new(NAME, environment.database)?
        .operation(RESERVE, |connection, payload| {
            Box::pin(async move { reserve_whole(connection, payload).await })
        });
    // The participant connects to the coordinator, so this service needs no open port for it.
    let builder = Participant::builder([environment.coordinator]).strict().resource(resource.clone());
    let participant = builder.start().await?;
    service::attached(&participant).await?;
    let server = InventoryServiceServer::new(Inventory { resource });
    service::serve(tonic::service::Routes::new(server)).await?;
    participant.shutdown().await;
    Ok(())
}

#[derive(Debug)]
struct Inventory {
    resource: PostgresResource,
}

#[tonic::async_trait]
impl InventoryService for Inventory {
    async fn reserve(&self, request: Request<ReserveRequest>) -> Result<Response<ReserveResponse>, Status> {
        // The server's layer has read the context from the request's headers.
        let context = Context::current().ok_or_else(service::outside)?;
        let mut branch = self.resource.begin(&context).await.map_err(service::not_now)?;
        // On an error the branch is dropped and rolled back.
        let left = reserve(&mut branch, request.get_ref()).await.map_err(|no| service::refused(&no))?;
        branch.enlist().await.map_err(service::not_now)?;
        Ok(Response::new(ReserveResponse { left }))
    }
}

async fn reserve_whole(connection: &mut PgConnection, payload: Arc<[u8]>) -> Result<(), NoVote> {
    let request = ReserveRequest::decode(&*payload)
        .map_err(|error| NoVote::new(format!("the payload is not a reservation: {error}")))?;
    reserve(connection, &request).await.map(drop)
}

/// The work itself in plain SQL, used by calls and by the one-shot operation.
async fn reserve(connection: &mut PgConnection, request: &ReserveRequest) -> Result<i64, NoVote> {
    let ReserveRequest { order, item, quantity } = request;
    let left: Option<i64> = sqlx::query_scalar(
        "UPDATE items SET on_hand = on_hand - $2 WHERE id = $1 AND on_hand >= $2 RETURNING on_hand",
    )
    .bind(item)
    .bind(quantity)
    .fetch_optional(&mut *connection)
    .await?;
    let left = left.ok_or_else(|| NoVote::new(format!("there are not {quantity} of {item} on hand")))?;
    sqlx::query("INSERT INTO reservations VALUES ($1, $2, $3)")
        .bind(order)
        .bind(item)
        .bind(quantity)
        .execute(connection)
        .await?;
    Ok(left)
}
