//! A service with an outbox, and a sink that tests control.

use std::sync::{Arc, Mutex};

use pactum::embedded::Config;
use pactum::outbox::{self, Message};
use pactum::{BoxError, Pactum, PostgresResource};
use pactum_relay::{Delivery, Outbox, Outgoing, Relay, Sink, Waiting};
use pactum_test_kit::wait::until;
use pactum_test_kit::{Psql as _, postgres};
use sqlx::PgPool;

pub(crate) fn database() -> String {
    postgres::database(postgres::shared(), "shop")
}

pub(crate) fn message(key: &str, body: &str) -> Message {
    Message::to("events", "orders.placed").key(key).body(body)
}

pub(crate) struct Shop {
    pub(crate) log: String,
    pub(crate) pactum: Pactum,
    pub(crate) pool: PgPool,
    pub(crate) orders: PostgresResource,
    pub(crate) outbox: Outbox,
}

impl Shop {
    pub(crate) async fn open() -> Self {
        Self::with_config(Config::default()).await
    }

    pub(crate) async fn with_config(config: Config) -> Self {
        Self::at(&database(), config).await
    }

    pub(crate) async fn with_encoding(encoding: &str) -> Self {
        let create = format!("CREATE DATABASE {encoding} ENCODING {encoding} LOCALE 'C' TEMPLATE template0");
        postgres::shared().sql("postgres", &create);
        Self::at(&postgres::shared().url(encoding), Config::default()).await
    }

    async fn at(url: &str, config: Config) -> Self {
        let (log, pool) = (database(), PgPool::connect(url).await.unwrap());
        outbox::install(&pool).await.unwrap();
        let pactum = Pactum::embedded_strict_with(&log).config(config).start().await.unwrap();
        let orders = pactum.postgres("orders", pool.clone()).await.unwrap();
        Self { log, pactum, outbox: Outbox::new(pool.clone()), pool, orders }
    }

    pub(crate) async fn relay(&self, sink: impl Sink) -> Relay {
        Relay::start(&self.pactum, &self.pool, "events", sink).await.unwrap()
    }

    /// In one transaction.
    pub(crate) async fn publish(&self, messages: &[Message]) -> Result<(), BoxError> {
        let published = self.pactum.atomic(async |tx| -> Result<_, BoxError> {
            let mut branch = self.orders.begin(&tx).await?;
            for message in messages {
                branch.publish(message.clone()).await?;
            }
            Ok(())
        });
        published.await
    }

    pub(crate) async fn drained(&self) {
        until("an empty outbox", async || self.outbox.list(None, 1).await.unwrap().is_empty()).await;
    }

    /// Waits until a message is held back for a reason with these words.
    pub(crate) async fn held(&self, words: &str) -> Waiting {
        let is_held = |message: &Waiting| message.error.as_ref().is_some_and(|error| error.contains(words));
        until(words, async || self.outbox.list(None, 100).await.unwrap().into_iter().find(is_held)).await
    }
}

type Answer = dyn Fn(&Outgoing) -> Delivery + Send;

/// Keeps what it delivers.
#[derive(Clone, Default)]
pub(crate) struct Memory {
    pub(crate) arrived: Arc<Mutex<Vec<Outgoing>>>,
    answer: Arc<Mutex<Option<Box<Answer>>>>,
}

impl Memory {
    pub(crate) fn answer(&self, answer: impl Fn(&Outgoing) -> Delivery + Send + 'static) {
        *self.answer.lock().unwrap_or_else(std::sync::PoisonError::into_inner) = Some(Box::new(answer));
        self.answer.clear_poison();
    }

    pub(crate) fn bodies(&self) -> Vec<String> {
        self.arrived.lock().unwrap().iter().map(|it| String::from_utf8_lossy(&it.body).into_owned()).collect()
    }

    pub(crate) async fn gets(&self, expected: &[&str]) {
        until(&format!("{expected:?}"), async || self.bodies().len() >= expected.len()).await;
        assert_eq!(self.bodies(), expected);
    }
}

impl Sink for Memory {
    async fn send(&self, batch: &[Outgoing]) -> Vec<Delivery> {
        let answer = self.answer.lock().unwrap();
        let deliveries: Vec<_> =
            batch.iter().map(|it| answer.as_ref().map_or(Delivery::Delivered, |answer| answer(it))).collect();
        // A sink may send in any order.
        let delivered = batch.iter().zip(&deliveries).rev().filter(|(_, it)| **it == Delivery::Delivered);
        self.arrived.lock().unwrap().extend(delivered.map(|(message, _)| message.clone()));
        deliveries
    }
}
