//! Where a relay sends its messages.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use uuid::Uuid;

/// A broker, or any other receiver of messages.
pub trait Sink: Send + Sync + 'static {
    /// Sends the messages in any order, or all at once, and returns one result for each, in the batch's order. No two
    /// have the same key. After 30 s, or a panic, all count as [`Delivery::Again`]. Two calls can run at once: one with new
    /// messages, and one with those that are sent again.
    fn send(&self, batch: &[Outgoing]) -> impl Future<Output = Vec<Delivery>> + Send;

    /// The most messages in one batch.
    fn batch_max(&self) -> usize {
        1000
    }
}

/// What has become of one message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// The receiver has stored it. The relay deletes it now.
    Delivered,
    /// It may not have arrived, for this reason. It is sent again after a pause of at most 10 s, and holds its key until
    /// then.
    Again(String),
    /// The receiver will never take it, for this reason. It holds its key until an operator retries or drops it.
    Rejected(String),
}

/// A committed message.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Outgoing {
    /// The same each time that it is sent. Pass it on, so that consumers can recognise a repetition.
    pub id: Uuid,
    /// As it was published.
    pub topic: String,
    /// As it was published.
    pub key: Option<String>,
    /// As they were published.
    pub headers: BTreeMap<String, String>,
    /// As it was published.
    pub body: Bytes,
}

impl Outgoing {
    /// The header in which Pactum's sinks pass on the id.
    pub const ID_HEADER: &str = "pactum-id";

    /// The header in which they pass on the key, if the broker has no keys.
    pub const KEY_HEADER: &str = "pactum-key";

    /// A message with a new id and no headers, for the tests of a sink.
    pub fn new(topic: &str, key: Option<&str>, body: impl Into<Bytes>) -> Self {
        let (topic, key) = (topic.to_owned(), key.map(str::to_owned));
        Self { id: Uuid::new_v4(), topic, key, headers: BTreeMap::new(), body: body.into() }
    }
}

/// Leaves out what may be confidential.
impl fmt::Debug for Outgoing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Outgoing").field("id", &self.id).field("topic", &self.topic).finish_non_exhaustive()
    }
}
