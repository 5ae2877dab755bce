//! Messages that are sent if, and only if, a transaction commits. Needs the feature `outbox`.
//!
//! A message is a row in the branch's own database, so it needs no rule of its own for votes or recovery. A *relay* (the
//! crate `pactum-relay`, or `pactum relay`) sends the committed rows. `docs/guides/messages.md` has the guarantees.
//!
//! ```no_run
//! # async fn example(pactum: pactum::Pactum, orders: pactum::PostgresResource) -> Result<(), pactum::BoxError> {
//! use pactum::outbox::{self, Message};
//!
//! outbox::install(orders.own_pool()).await?; // once for each database
//! pactum
//!     .atomic(async |tx| -> Result<_, pactum::BoxError> {
//!         # #[cfg(feature = "executor")]
//!         sqlx::query("INSERT INTO orders VALUES ('lamp')").execute(orders.on(&tx)).await?;
//!         orders.on(&tx).publish(Message::to("events", "orders.placed").key("lamp").body("one lamp")).await?;
//!         Ok(())
//!     })
//!     .await?;
//! # Ok(())
//! # }
//! ```
//!
//! All checks and locks are in the SQL functions of `outbox/install.sql`, which clients in other languages call too.

use std::collections::BTreeMap;
use std::fmt::{self, Display};

use sqlx::PgPool;

use crate::context::Context;
use crate::locks::lease;
use crate::participant::hook_error::HookError;
use crate::postgres::branch::borrowed::PostgresBranch;
use crate::postgres::branch::required::{ask, demand};
use crate::postgres::declared::statement::Statement;
use crate::postgres::driver::Driver;
use crate::postgres::install::Tables;
use crate::postgres::state::PostgresDatabase;
use crate::sql::errors::BranchError;
use crate::sql::handle::PostgresHandle;

const TRACEPARENT: &str = "traceparent";

static TABLES: Tables = Tables::new(&[lease::INSTALL, INSTALL]);

pub(crate) const INSTALL: &str = include_str!("outbox/install.sql");

const PUBLISH: &str = "SELECT pactum_participant.publish(\
     $1::text, $2::text, pg_catalog.decode($3::text, 'hex'), $4::text, $5::text::jsonb)::text";

const FIRST_TIME: &str = "SELECT WHERE pactum_participant.first_time($1::text, $2::text)";

const NOT_PUBLISHED: &str = "a message was not published";
const NOT_RECORDED: &str = "the inbox was not written";

/// A larger body is cut before it is sent to the database. It is still too large then.
const SENT_BYTES_MAX: usize = 1 << 20;

/// Creates the outbox, the inbox and the relays' leases in the schema `pactum_participant`, if they are missing. Can be
/// repeated.
///
/// # Errors
/// The database cannot be reached, or the role may not create them. In that case run [`install_sql`] as the database's
/// owner.
pub async fn install(pool: &PgPool) -> Result<(), HookError> {
    TABLES.install(pool).await
}

/// The SQL that [`install()`] runs.
pub fn install_sql() -> String {
    TABLES.sql().to_owned()
}

/// A message for a broker. Its limits are checked when it is published.
#[derive(Clone, PartialEq, Eq)]
#[must_use = "it is sent only if it is published in a transaction"]
pub struct Message {
    destination: String,
    topic: String,
    key: Option<String>,
    headers: BTreeMap<String, String>,
    body: Vec<u8>,
}

impl Message {
    /// An empty message. The `destination` says which relay sends it: 1 to 64 characters of `a-z 0-9 - _ .`. The `topic`
    /// is Kafka's topic or NATS's subject: 1 to 249 characters of ASCII, without spaces.
    pub fn to(destination: impl Into<String>, topic: impl Into<String>) -> Self {
        let (destination, topic) = (destination.into(), topic.into());
        Self { destination, topic, key: None, headers: BTreeMap::new(), body: Vec::new() }
    }

    /// Messages of one database with the same destination and key first arrive in the order of their commits. For that,
    /// the transaction locks the key until it ends. A key has 1 to 256 bytes, and a branch can use 64 keys.
    pub fn key(self, key: impl Display) -> Self {
        Self { key: Some(key.to_string()), ..self }
    }

    /// Sets a header. Names consist of `A-Z a-z 0-9 - _ .`, and values have no control characters. At most 16 KiB in all.
    pub fn header(mut self, name: impl Into<String>, value: impl Display) -> Self {
        self.headers.insert(name.into(), value.to_string());
        self
    }

    /// Sets the body: at most 900 KiB, so that the message fits the default limits of Kafka and NATS.
    pub fn body(self, body: impl Into<Vec<u8>>) -> Self {
        Self { body: body.into(), ..self }
    }
}

/// Leaves out what may be confidential.
impl fmt::Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { destination, topic, .. } = self;
        f.debug_struct("Message")
            .field("destination", destination)
            .field("topic", topic)
            .finish_non_exhaustive()
    }
}

impl<D: Driver> PostgresBranch<D> {
    /// Adds a message to the branch's work. It is sent at least once if the transaction commits, and never otherwise.
    /// If another transaction has published with the same key, this waits until that one has ended.
    ///
    /// # Errors
    /// [`BranchError::Ended`] if the message is over a limit, or the outbox is not [installed](install()). The branch then
    /// votes no, and also if you drop the future.
    pub async fn publish(&mut self, message: Message) -> Result<(), BranchError> {
        let (local, watch) = self.for_statement();
        watch.run(demand(local, Statement::publish(message), NOT_PUBLISHED)).await
    }

    /// Records in the inbox that `consumer` handles the message `id`. Returns false if it has done so before: skip the
    /// effect then. The record commits with the transaction, so acknowledge the message only after a known commit. If
    /// another transaction is handling the same message, this waits until that one has ended.
    ///
    /// # Errors
    /// [`BranchError::Ended`]: the message must be delivered again. The branch votes no, and also if you drop the future.
    pub async fn first_time(&mut self, consumer: &str, id: impl Display) -> Result<bool, BranchError> {
        let statement = first_time(consumer, &id);
        let (local, watch) = self.for_statement();
        watch.run(ask(local, statement, NOT_RECORDED)).await
    }
}

impl PostgresHandle {
    /// Adds a message to the transaction, as [`PostgresBranch::publish`] describes it.
    ///
    /// # Errors
    /// The message is over a limit, or the outbox is not [installed](install()). The transaction then cannot commit.
    pub async fn publish(&self, message: Message) -> Result<(), sqlx::Error> {
        self.demand(Statement::publish(message), NOT_PUBLISHED).await
    }

    /// Records in the inbox that `consumer` handles the message `id`, as [`PostgresBranch::first_time`] describes it. Returns
    /// false if it has done so before.
    ///
    /// # Errors
    /// The transaction cannot commit, so the message must be delivered again.
    pub async fn first_time(&self, consumer: &str, id: impl Display) -> Result<bool, sqlx::Error> {
        let statement = first_time(consumer, &id);
        self.run_in::<PostgresDatabase, _, _>(|local| ask(local, statement, NOT_RECORDED)).await
    }
}

fn first_time(consumer: &str, id: &dyn Display) -> Statement {
    Statement::new(FIRST_TIME).bind(consumer).bind(id.to_string())
}

impl Statement {
    /// Publishes a message like [`PostgresBranch::publish`], at the commit. One that is over a limit aborts the
    /// transaction then.
    pub fn publish(message: Message) -> Self {
        let Message { destination, topic, key, mut headers, mut body } = message;
        if let Some(traceparent) = Context::current().as_ref().and_then(Context::traceparent)
            && !headers.keys().any(|name| name.eq_ignore_ascii_case(TRACEPARENT))
        {
            headers.insert(TRACEPARENT.to_owned(), traceparent.to_owned());
        }
        body.truncate(SENT_BYTES_MAX);
        let headers = (!headers.is_empty()).then(|| serde_json::json!(headers).to_string());
        Self::new(PUBLISH)
            .bind(destination)
            .bind(topic)
            .bind(hex::encode(body))
            .bind(key)
            .bind(headers)
            .rows(1)
    }
}
