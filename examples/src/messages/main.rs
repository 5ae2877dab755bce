//! An order in two databases, with a message to NATS and a consumer that acts on it once: the program of `docs/guides/messages.md`.
//! Run it with `cargo run -p pactum-examples --features messages --bin messages`. It starts PostgreSQL and `nats-server`.

#![allow(clippy::print_stdout, reason = "the example prints its results")]

#[path = "../shop/databases.rs"]
mod databases;

use pactum::outbox::{self, Message};
use pactum::{Pactum, PostgresResource};
use pactum_postgres_server::Broker;
use pactum_relay::async_nats::jetstream::{self, consumer, stream};
use pactum_relay::{Nats, Outgoing, Relay, async_nats};
use sqlx::PgPool;
use tokio_stream::StreamExt as _;

use self::databases::Databases;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let plain = anyhow::Error::from_boxed;
    let (databases, broker) = (Databases::open(Vec::new(), false).await.map_err(plain)?, Broker::nats()?);
    let [orders, stock] = databases.urls();
    let nats = async_nats::connect(broker.address()).await?;
    let events =
        stream::Config { name: "orders".into(), subjects: vec!["orders.>".into()], ..Default::default() };
    let events = jetstream::new(nats.clone()).create_stream(events).await?;

    let pactum = Pactum::embedded_strict(stock).await?;
    let pool = PgPool::connect(orders).await?;
    outbox::install(&pool).await?;
    let relay = Relay::start(&pactum, &pool, "events", Nats::new(nats)).await?;
    let orders = pactum.postgres("orders", pool).await?;
    let stock = pactum.postgres("stock", PgPool::connect(stock).await?).await?;

    pactum
        .atomic(async |tx| -> anyhow::Result<_> {
            sqlx::query("INSERT INTO orders VALUES ('lamp')").execute(orders.on(&tx)).await?;
            let placed = Message::to("events", "orders.placed").key("customer-7").body("lamp");
            orders.on(&tx).publish(placed).await?;
            let take = sqlx::query("UPDATE items SET pieces = pieces - 1 WHERE name = 'lamp'");
            take.execute(stock.on(&tx)).await?;
            Ok(())
        })
        .await?; // Ok: the message will arrive, even if the broker is down now.

    sqlx::query("CREATE TABLE invoices (item text)").execute(orders.own_pool()).await?;
    let mut messages = events.create_consumer(consumer::pull::Config::default()).await?.messages().await?;
    let message = messages.next().await.ok_or_else(|| anyhow::anyhow!("no message"))??;
    // The second time, as if the acknowledgement was lost.
    bill(&pactum, &orders, &message).await?;
    bill(&pactum, &orders, &message).await?;
    let invoices: i64 =
        sqlx::query_scalar("SELECT count(*) FROM invoices").fetch_one(orders.own_pool()).await?;
    println!("message: {}\ninvoices: {invoices}", message.subject);

    relay.stop().await;
    pactum.shutdown().await;
    databases.report().await.map_err(plain)
}

async fn bill(
    pactum: &Pactum,
    billing: &PostgresResource,
    message: &jetstream::Message,
) -> anyhow::Result<()> {
    let id = message.headers.as_ref().and_then(|headers| headers.get(Outgoing::ID_HEADER));
    let (id, item) = (id.ok_or_else(|| anyhow::anyhow!("it has no id"))?, str::from_utf8(&message.payload)?);
    pactum
        .atomic(async |tx| -> anyhow::Result<_> {
            if billing.on(&tx).first_time("billing", id).await? {
                sqlx::query("INSERT INTO invoices VALUES ($1)").bind(item).execute(billing.on(&tx)).await?;
            }
            Ok(())
        })
        .await?;
    message.ack().await.map_err(anyhow::Error::from_boxed) // only after a known commit
}
