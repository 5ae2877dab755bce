//! The ledger service, which charges accounts in its own database, and publishes invoices as files. The directory is a
//! resource of our own, whose hooks are in `full_resource`.

use std::path::Path;

use pactum::{Pactum, PostgresResource};
use pactum_examples::full_resource::FileResource;
use sqlx::PgPool;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use crate::service::{self, failed};
use crate::setting;
use crate::wire::ledger::ledger_service_server::{LedgerService, LedgerServiceServer};
use crate::wire::ledger::{ChargeRequest, ChargeResponse};

pub(crate) const SCHEMA: &str = "
    CREATE TABLE accounts (id text PRIMARY KEY, balance bigint NOT NULL);
    CREATE TABLE charges (order_id text PRIMARY KEY, account text NOT NULL, amount bigint CHECK (amount > 0));
    INSERT INTO accounts VALUES ('ada', 100000), ('blaise', 10000);
";
const DEBIT: &str =
    "UPDATE accounts SET balance = balance - $2 WHERE id = $1 AND balance >= $2 RETURNING balance";
const RECORD: &str = "INSERT INTO charges VALUES ($1, $2, $3)";

pub(crate) const INVOICE_BYTES_MAX: usize = 1024;

pub(crate) async fn run() -> anyhow::Result<()> {
    let pool = PgPool::connect(&setting("DATABASE_URL")?).await?;
    let invoices = FileResource::open("invoices", Path::new(&setting("INVOICES")?), INVOICE_BYTES_MAX)?;
    let pactum = service::connect().await?;
    let database = pactum.postgres("ledger", pool).await?;
    pactum.attach(invoices.clone()).await?;
    service::serve(
        pactum.clone(),
        Routes::new(LedgerServiceServer::new(Ledger { pactum, database, invoices })),
    )
    .await
}

struct Ledger {
    pactum: Pactum,
    database: PostgresResource,
    invoices: FileResource,
}

#[tonic::async_trait]
impl LedgerService for Ledger {
    async fn charge(&self, request: Request<ChargeRequest>) -> Result<Response<ChargeResponse>, Status> {
        let ChargeRequest { order, account, amount } = request.into_inner();
        let charged = self.pactum.participate(async |tx| {
            // Like the rows, the file appears only if the transaction commits.
            let invoice = format!("{account} has paid {amount} cents\n");
            self.invoices.publish(&tx, &order, invoice.into_bytes()).await.map_err(failed)?;

            let debit = sqlx::query_scalar(DEBIT).bind(&account).bind(amount);
            let Some(balance) = debit.fetch_optional(self.database.on(&tx)).await.map_err(failed)? else {
                return Err(Status::failed_precondition(format!("{account} has less than {amount} cents")));
            };
            let record = sqlx::query(RECORD).bind(&order).bind(&account).bind(amount);
            record.execute(self.database.on(&tx)).await.map_err(failed)?;
            Ok(Response::new(ChargeResponse { balance }))
        });
        charged.await
    }
}
