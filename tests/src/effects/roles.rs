//! The processes of that gauntlet: a shop with an embedded coordinator, and a relay.

use std::fs::File;
use std::io::Write as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::routing::post;
use pactum::idempotency::{self, Key};
use pactum::journal::{self, Call, Confirmation, Journaled, Reservation};
use pactum::outbox::Message;
use pactum::{
    BoxError, Certainty, Context, Pactum, PostgresResource, Statement, StoreResource, TransactionError,
};
use pactum_process::{Parent, report};
use pactum_proto::headers::{EnlistedHeader, format_enlisted};
use pactum_relay::{Delivery, Nats, Outgoing, Relay, Sink, async_nats};
use reqwest::{Client, StatusCode};
use serde::{Deserialize, Serialize};
use sqlx::PgPool;
use sqlx::postgres::PgPoolOptions;
use uuid::Uuid;

use super::receipts::Receipts;

pub(super) const CUSTOMERS: u32 = 200;

/// So few that orders often wait for the lock of their shelf.
pub(super) const SHELVES: u32 = 10;

/// How many orders a shop has in flight.
const CLERKS: usize = 8;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Setup {
    /// Orders and stock. The first has the log, the outbox and the journal too.
    pub(super) databases: [String; 2],
    pub(super) provider: String,
    pub(super) broker: String,
    /// The file that gets a line for each answer, and for each message that is sent too early.
    pub(super) answers: PathBuf,
    /// The folder of the store that both shops share.
    pub(super) receipts: PathBuf,
    /// Shops take requests with idempotency keys over HTTP, and make no orders of their own.
    pub(super) has_keys: bool,
}

/// Runs the role `shop` or `relay`.
///
/// # Errors
/// The setup is invalid, or the role cannot start.
pub fn run(role: &str, setup: &str) -> anyhow::Result<()> {
    let filter = tracing_subscriber::EnvFilter::new("warn");
    tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).with_ansi(false).init();
    let setup: Setup = serde_json::from_str(setup)?;
    tokio::runtime::Runtime::new()?.block_on(async {
        let (mut parent, answers) =
            (Parent::listen(Duration::ZERO), File::options().append(true).open(&setup.answers)?);
        let pool = |place: usize| {
            pactum::follow_primary(
                PgPoolOptions::new().acquire_timeout(Duration::from_secs(2)),
                &setup.databases[place],
            )
        };
        let (orders, stock) = (pool(0).await?, pool(1).await?);
        let pactum = Pactum::embedded_strict(&setup.databases[0]).await?;
        if role == "relay" {
            let sink =
                Checking { nats: Nats::new(async_nats::connect(&setup.broker).await?), stock, answers };
            let _relay = Relay::start(&pactum, &orders, "events", sink).await?;
            report(&"ready");
            parent.gone().await;
            return Ok(());
        }
        let (shop, is_open) =
            (Arc::new(Shop::open(pactum, orders, &setup).await?), AtomicBool::new(!setup.has_keys));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
        report(&listener.local_addr()?);
        let routes = Router::new().route("/{key}", post(once)).with_state(Arc::clone(&shop));
        tokio::spawn(axum::serve(listener, routes).into_future());
        let clerk = async |_| {
            while is_open.load(Ordering::Relaxed) {
                (&answers).write_all(shop.order().await.as_bytes()).ok();
            }
        };
        let closing = async {
            parent.order::<()>().await.ok();
            is_open.store(false, Ordering::Relaxed);
        };
        tokio::join!(futures::future::join_all((0..CLERKS).map(clerk)), closing);
        report(&"closed");
        parent.gone().await;
        Ok(())
    })
}

/// Makes an order, unless there is one with this key. The answer is the context and the branches of its transaction.
async fn once(
    State(shop): State<Arc<Shop>>,
    Path(key): Path<String>,
) -> Result<String, (StatusCode, String)> {
    let ordered = async {
        let (shop, id) = (&shop, key.parse()?);
        let work = move |tx: Context| async move {
            shop.work(&tx, id).await?;
            let branches =
                format_enlisted(&EnlistedHeader { branches: tx.enlisted(), ..EnlistedHeader::default() });
            Ok::<_, BoxError>(format!("{}/{}", tx.header_value(), branches.unwrap_or_default()))
        };
        shop.pactum
            .begin()
            .timeout(Duration::from_secs(3))
            .idempotent(&shop.orders, &Key::new("all", id, "order")?, work)
            .await
    };
    ordered.await.map_err(|error| (StatusCode::SERVICE_UNAVAILABLE, error.to_string()))
}

struct Shop {
    pactum: Pactum,
    orders: PostgresResource,
    stock: PostgresResource,
    receipts: StoreResource<Receipts>,
    payments: Journaled<String, ()>,
}

impl Shop {
    async fn open(pactum: Pactum, orders: PgPool, setup: &Setup) -> anyhow::Result<Self> {
        idempotency::install(&orders).await?;
        journal::install(&orders).await?;
        let (http, provider) = (Client::builder().no_proxy().build()?, setup.provider.clone());
        // Tells whether the answer is yes.
        let post = move |step: &'static str, call: Call, order: String| {
            let answer = http.post(format!("{provider}/{step}/{}/{order}", call.key())).send();
            async move {
                match answer.await?.status() {
                    StatusCode::OK => Ok(true),
                    StatusCode::PAYMENT_REQUIRED | StatusCode::GONE => Ok(false),
                    other => Err(BoxError::from(other.to_string())),
                }
            }
        };
        let [first, second, third] = [(); 3].map(|()| post.clone());
        let payments = Journaled::builder("payments", orders.clone())
            .reserve(move |call, order| {
                let held = first("reserve", call, order);
                async {
                    Ok(if held.await? {
                        Reservation::Reserved(())
                    } else {
                        Reservation::Refused("declined".into())
                    })
                }
            })
            .confirm(move |call, order, ()| {
                let captured = second("confirm", call, order);
                async { Ok(if captured.await? { Confirmation::Done } else { Confirmation::Gone }) }
            })
            .cancel(move |call, order, _| {
                let released = third("cancel", call, order);
                async { released.await.map(drop) }
            })
            .late_for(Duration::from_secs(2))
            .build()?;
        pactum.attach(payments.clone()).await?;
        let orders = pactum.connect_postgres("orders", &setup.databases[0]).await?;
        let stock = pactum.connect_postgres("stock", &setup.databases[1]).await?;
        let receipts = pactum.store("receipts", Receipts(setup.receipts.clone())).await?;
        Ok(Self { pactum, orders, stock, receipts, payments })
    }

    /// Returns the line of its answer.
    async fn order(&self) -> String {
        let id = Uuid::new_v4();
        let ordered = self
            .pactum
            .begin()
            .timeout(Duration::from_secs(3))
            .atomic(async |tx| self.work(&tx, id).await)
            .await;
        let answer = match ordered.as_ref().map_err(|error| error.downcast_ref::<TransactionError>()) {
            Ok(()) => "committed",
            Err(Some(TransactionError::Heuristic { .. })) => "heuristic",
            Err(Some(error)) if error.certainty() != Certainty::DidNotHappen => "unknown",
            Err(_) => "failed",
        };
        if ordered.is_err() {
            // An outage must not fill the count.
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        format!("{answer} {id}\n")
    }

    async fn work(&self, tx: &Context, id: Uuid) -> Result<(), BoxError> {
        let (customer, fate, id) =
            (id.as_fields().0 % CUSTOMERS, Uuid::new_v4().as_fields().1 % 100, id.to_string());
        self.payments.reserve(tx, id.clone()).await?;
        let (orders, stock) = (self.orders.on(tx), self.stock.on(tx));
        // Before the customer's row is locked, so that only the key's lock puts the messages in order.
        self.orders
            .begin(tx)
            .await?
            .publish(Message::to("events", "orders").key(customer).body(id.clone()))
            .await?;
        let insert = "WITH counted AS (UPDATE customers SET orders = orders + 1 WHERE id = $2 RETURNING id, orders) \
                      INSERT INTO orders SELECT $1, id, orders FROM counted";
        sqlx::query(insert).bind(&id).bind(i64::from(customer)).execute(&orders).await?;

        // A lock in `stock` guards the next ticket in `orders`, which commits later. That needs the waiting rule.
        let place = i64::from(customer % SHELVES);
        // Half of the orders hold their connection meanwhile, so that the server must wait for them.
        let held = if fate % 2 == 0 { Some(self.orders.begin(tx).await?) } else { None };
        sqlx::query("SELECT FROM shelves WHERE id = $1 FOR UPDATE").bind(place).execute(&stock).await?;
        let ticket =
            "INSERT INTO tickets SELECT $1, coalesce(max(number), 0) + 1 FROM tickets WHERE shelf = $1";
        match held {
            Some(mut order) => sqlx::query(ticket).bind(place).execute(&mut *order).await?,
            None => sqlx::query(ticket).bind(place).execute(&orders).await?,
        };

        // Some vote no, and some fail before the commit.
        let take = "INSERT INTO taken VALUES ($1)";
        if fate < 30 {
            self.stock.at_commit(tx, Statement::new(take).bind(&id).rows(u64::from(fate >= 4))).await?;
        } else {
            sqlx::query(take).bind(&id).execute(&stock).await?;
        }
        self.receipts.add(tx, id).await?;
        if fate >= 96 { Err("sold out".into()) } else { Ok(()) }
    }
}

/// Looks into the other database before it sends, as a consumer would afterwards.
struct Checking {
    nats: Nats,
    stock: PgPool,
    answers: File,
}

impl Sink for Checking {
    async fn send(&self, batch: &[Outgoing]) -> Vec<Delivery> {
        let ids: Vec<_> =
            batch.iter().map(|message| String::from_utf8_lossy(&message.body).into_owned()).collect();
        let missing = "SELECT id FROM unnest($1::text[]) wanted (id) WHERE NOT EXISTS (SELECT FROM taken WHERE id = wanted.id)";
        match sqlx::query_scalar::<_, String>(missing).bind(ids).fetch_all(&self.stock).await {
            Ok(missing) => {
                for id in missing {
                    (&self.answers).write_all(format!("early {id}\n").as_bytes()).ok();
                }
                self.nats.send(batch).await
            }
            Err(error) => vec![Delivery::Again(error.to_string()); batch.len()],
        }
    }
}
