//! The gauntlet for effects outside of databases: each order has a payment and a message, while everything is killed.
//!
//! ```text
//!  two shops ── reserve, confirm, cancel ──▶ payment service, which refuses, loses answers and is late
//!     │ two databases on two servers
//!     ▼
//!  outbox ──▶ relay ──▶ NATS JetStream
//! ```
//!
//! A shop is written as the README teaches: with owned sessions, turns between the databases, and a store with four hooks.
//!
//! Shops, relay, both database servers and the broker are killed in turn. Afterwards the orders are compared with the
//! answers, the receipts, the payments and the stream.

mod checker;
pub mod keys;
mod provider;
mod receipts;
pub mod roles;

use std::collections::BTreeMap;
use std::fs::File;

use anyhow::{Context as _, ensure};
use futures::{StreamExt as _, TryStreamExt as _};
use pactum::Store as _;
use pactum_postgres_server::{Broker, PostgresServer};
use pactum_process::Child;
use pactum_relay::async_nats::{self, jetstream};
use pactum_test_kit::postgres;
use pactum_test_kit::wait::{SOON, until};
use sqlx::PgPool;
use tempfile::{NamedTempFile, TempDir};
use tokio::process::Command;
use tokio::sync::watch;
use tokio::task::block_in_place;
use tokio::time::{sleep, timeout};

use self::checker::{Facts, Order};
use self::provider::Provider;
use self::receipts::Receipts;
use self::roles::{CUSTOMERS, SHELVES, Setup};
use crate::dice::Dice;
use crate::process;
use crate::rewrite::{Rewriter, Rule};

const ORDERS: &str = "CREATE TABLE customers (id int PRIMARY KEY, orders int NOT NULL DEFAULT 0); \
     CREATE TABLE orders (id text PRIMARY KEY, customer int NOT NULL, number int NOT NULL); \
     CREATE TABLE tickets (shelf int, number int); CREATE INDEX ON tickets (shelf, number)";

const UNFINISHED: &str = "SELECT (SELECT count(*) FROM pg_prepared_xacts), (SELECT count(*) FROM pactum_participant.outbox), \
     (SELECT count(*) FROM pactum_participant.journal WHERE ended_at IS NULL)";

#[derive(Clone, Copy, Debug)]
enum Victim {
    Shop(usize),
    Relay,
    Database(usize),
    Broker,
}

const VICTIMS: [Victim; 6] = [
    Victim::Shop(0),
    Victim::Relay,
    Victim::Database(1),
    Victim::Shop(1),
    Victim::Broker,
    Victim::Database(0),
];

struct Stage {
    setup: Setup,
    servers: [PostgresServer; 2],
    broker: Broker,
    /// Two shops and the relay.
    children: Vec<Child>,
    /// What each child has said when it was ready: the address of a shop with keys.
    ready: watch::Sender<[String; 3]>,
    log: NamedTempFile,
    receipts: TempDir,
}

/// Runs until so many transactions have got an answer, and all victims were killed. Returns counters.
///
/// # Errors
/// A guarantee is broken, or a server does not start.
pub async fn run(transactions: usize, seed: u64) -> anyhow::Result<BTreeMap<&'static str, usize>> {
    let (provider, answers) = (Provider::start(seed).await?, NamedTempFile::new()?);
    let mut stage = Stage::new(&provider, &answers).await?;
    stage.start().await?;
    let (mut dice, mut counters) = (Dice::new(seed), BTreeMap::new());
    let told = || std::fs::read_to_string(&answers);
    for (turn, victim) in VICTIMS.into_iter().cycle().enumerate() {
        // Each kill must hit work.
        let before = told()?.matches("committed").count();
        let goes_on = async || {
            let commits = told().is_ok_and(|told| told.matches("committed").count() >= before + 20);
            commits.then_some(()).with_context(|| stage.tail())
        };
        until("commits", goes_on).await;
        if turn >= VICTIMS.len() && told()?.lines().count() >= transactions {
            break;
        }
        sleep(dice.time(0..transactions as u64 / 5)).await;
        *counters.entry(stage.kill(victim, &mut dice).await?).or_default() += 1;
    }
    let facts = stage.finish(&provider, told).await?;
    counters.extend(facts.check()?);
    Ok(counters)
}

/// Makes a few orders without kills, while a proxy changes the statements that go to `stock`.
///
/// # Errors
/// A guarantee is broken, as it should be with a faulty statement.
pub async fn run_with_fault(fault: Rule) -> anyhow::Result<()> {
    let (provider, answers) = (Provider::start(0).await?, NamedTempFile::new()?);
    let mut stage = Stage::new(&provider, &answers).await?;
    let proxy = Rewriter::start(stage.servers[1].port(), &[fault]).await;
    stage.setup.databases[1] = proxy.url(&stage.setup.databases[1]);
    stage.start().await?;

    let told = || std::fs::read_to_string(&answers);
    let has_decided = |told: String| told.lines().filter(|line| !line.starts_with("failed")).count() >= 20;
    until("answers", async || told().is_ok_and(has_decided).then_some(()).with_context(|| stage.tail()))
        .await;
    stage.finish(&provider, told).await?.check().map(drop)
}

impl Stage {
    async fn new(provider: &Provider, answers: &NamedTempFile) -> anyhow::Result<Self> {
        let (servers, broker) = ([(); 2].map(|()| postgres::own(&[])), Broker::nats()?);
        let databases = [servers[0].create_database("orders")?, servers[1].create_database("stock")?];
        servers[0].psql(
            "orders",
            &format!("{ORDERS}; INSERT INTO customers SELECT generate_series(0, {CUSTOMERS})"),
        )?;
        servers[1].psql("stock", "CREATE TABLE taken (id text PRIMARY KEY)")?;
        servers[1]
            .psql("stock", &format!("CREATE TABLE shelves AS SELECT generate_series(0, {SHELVES}) AS id"))?;
        let receipts = TempDir::new()?;
        Receipts(receipts.path().into()).create()?;
        // It must not hide the repetitions.
        let duplicate_window = std::time::Duration::from_millis(100);
        let stream =
            jetstream::stream::Config { name: "orders".into(), duplicate_window, ..Default::default() };
        jetstream::new(async_nats::connect(broker.address()).await?).create_stream(stream).await?;
        let setup = Setup {
            databases,
            provider: provider.url.clone(),
            broker: broker.address(),
            answers: answers.path().into(),
            receipts: receipts.path().into(),
            has_keys: false,
        };
        Ok(Self {
            setup,
            servers,
            broker,
            children: Vec::new(),
            ready: watch::Sender::default(),
            log: NamedTempFile::new()?,
            receipts,
        })
    }

    async fn start(&mut self) -> anyhow::Result<()> {
        for place in 0..3 {
            self.children.push(self.child(place).await?);
        }
        Ok(())
    }

    async fn child(&self, place: usize) -> anyhow::Result<Child> {
        let role = if place < 2 { "shop" } else { "relay" };
        let mut command = Command::new(process::program());
        command
            .args([role, &serde_json::to_string(&self.setup)?])
            .stderr(File::options().append(true).open(&self.log)?);
        let mut child = Child::start(&mut command)?;
        let said = timeout(SOON, child.hear())
            .await??
            .with_context(|| format!("a {role} has not started:\n{}", self.tail()))?;
        let said = serde_json::from_str(&said)?;
        self.ready.send_modify(|all| all[place] = said);
        Ok(child)
    }

    /// Kills a victim, and starts it again after a while. Returns the name of its counter.
    async fn kill(&mut self, victim: Victim, dice: &mut Dice) -> anyhow::Result<&'static str> {
        let away = dice.time(0..1000);
        let (place, counter) = match victim {
            Victim::Shop(place) => (place, "service_kills"),
            Victim::Relay => (2, "relay_kills"),
            Victim::Database(place) => {
                block_in_place(|| self.servers[place].kill())?;
                sleep(away).await;
                block_in_place(|| self.servers[place].restart())?;
                return Ok("database_kills");
            }
            Victim::Broker => {
                self.broker.kill()?;
                sleep(away).await;
                block_in_place(|| self.broker.restart())?;
                return Ok("broker_kills");
            }
        };
        self.children[place].kill().await?;
        sleep(away).await;
        self.children[place] = self.child(place).await?;
        Ok(counter)
    }

    /// Stops the orders, waits until all has ended, and reads what has happened.
    async fn finish(
        &mut self,
        provider: &Provider,
        told: impl Fn() -> std::io::Result<String>,
    ) -> anyhow::Result<Facts> {
        for shop in &mut self.children[..2] {
            shop.tell("null")?;
            ensure!(timeout(SOON, shop.hear()).await??.is_some(), "a shop has ended");
        }
        let pool = |place: usize, name| PgPool::connect_lazy(&self.servers[place].url(name));
        let (orders, stock) = (pool(0, "orders")?, pool(1, "stock")?);
        until("the end of all branches, messages and reservations", async || {
            let left = sqlx::query_as::<_, (i64, i64, i64)>(UNFINISHED).fetch_one(&orders).await.ok();
            let prepared =
                sqlx::query_scalar("SELECT count(*) FROM pg_prepared_xacts").fetch_one(&stock).await.ok();
            let is_over = (left, prepared) == (Some((0, 0, 0)), Some(0_i64));
            is_over
                .then_some(())
                .with_context(|| format!("{left:?} and {prepared:?} are left:\n{}", self.tail()))
        })
        .await;
        let receipts = Receipts(self.receipts.path().into());
        until("the end of the store's branches", async || {
            receipts.recover().await.is_ok_and(|ids| ids.iter().all(|id| id.starts_with("pactum_store_")))
        })
        .await;
        let mut stream =
            jetstream::new(async_nats::connect(&self.setup.broker).await?).get_stream("orders").await?;
        let count = usize::try_from(stream.info().await?.state.messages)?;
        let consumer = stream.create_consumer(jetstream::consumer::pull::OrderedConfig::default()).await?;
        let arrivals = consumer
            .messages()
            .await?
            .take(count)
            .map_ok(|it| String::from_utf8_lossy(&it.payload).into_owned());
        let rows = sqlx::query_as("SELECT id, customer, number FROM orders").fetch_all(&orders).await?;
        Ok(Facts {
            orders: rows.into_iter().map(|(id, customer, number)| (id, Order { customer, number })).collect(),
            taken: sqlx::query_scalar("SELECT id FROM taken").fetch_all(&stock).await?.into_iter().collect(),
            tickets: sqlx::query_as("SELECT shelf, number FROM tickets")
                .fetch_all(&orders)
                .await?
                .into_iter()
                .collect(),
            receipts: receipts.read()?,
            arrivals: timeout(SOON, arrivals.try_collect()).await??,
            payments: provider.payments(),
            told: told()?,
        })
    }

    fn tail(&self) -> String {
        process::tail(&self.log, 40)
    }
}
