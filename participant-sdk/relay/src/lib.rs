//! Sends the messages that transactions have [published](pactum::outbox) to a broker. `pactum relay` runs this crate.
//!
//! ```no_run
//! # async fn example(pactum: pactum::Pactum, pool: sqlx::PgPool) -> Result<(), pactum::BoxError> {
//! use pactum_relay::{Delivery, Outgoing, Relay, Sink};
//!
//! struct Printer;
//!
//! impl Sink for Printer {
//!     async fn send(&self, batch: &[Outgoing]) -> Vec<Delivery> {
//!         batch.iter().inspect(|message| println!("{}", message.topic)).map(|_| Delivery::Delivered).collect()
//!     }
//! }
//!
//! let relay = Relay::start(&pactum, &pool, "events", Printer).await?;
//! // ...
//! relay.stop().await;
//! # Ok(())
//! # }
//! ```
//!
//! The features `kafka`, `nats` and `webhook` add the sinks of these names. [`Outbox`] shows what waits, and has the
//! operators' actions.
//!
//! # Why nothing is lost or overtaken
//! * A row is deleted only after the sink has acknowledged it, and a failure never discards one.
//! * The relay keeps no cursor. A transaction may commit long after one with a later position.
//! * `publish` locks the key before it draws the position. So a reader sees a key's messages without gaps.
//! * A message that is held back is the first of its key, and hides the later ones.
//! * A message is given to the sink only after the one before it in its key was acknowledged.
//!
//! None of this needs the lease that relays take. It only keeps two of them from sending everything twice.

mod encoding;
mod metrics;
mod outbox;
mod progress;
mod queue;
mod rejected;
mod relay;
mod scheduler;
mod sending;
mod sink;
mod sinks;
mod statement;

pub use self::outbox::{Backlog, Outbox, OutboxError, Waiting};
pub use self::progress::Progress;
pub use self::relay::Relay;
pub use self::sink::{Delivery, Limits, Outgoing, Sink};
#[cfg(feature = "kafka")]
pub use self::sinks::kafka::Kafka;
#[cfg(feature = "nats")]
pub use self::sinks::nats::Nats;
#[cfg(feature = "webhook")]
pub use self::sinks::webhook::{Webhook, WebhookError};
// The clients, in the versions that the sinks take.
#[cfg(feature = "nats")]
pub use async_nats;
#[cfg(feature = "kafka")]
pub use rdkafka;
