//! Where a relay sends its messages.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use uuid::Uuid;

const HOUR: Duration = Duration::from_hours(1);

/// How the reason of [`Delivery::again_after`] begins. A new variant would break programs that match all.
const PAUSE: &str = "asked to wait ";

/// A broker, or any other receiver of messages.
pub trait Sink: Send + Sync + 'static {
    /// Sends the messages in any order, or all at once, and returns one result for each, in the batch's order. No two
    /// have the same key. After the [timeout](Limits), or a panic, all count as [`Delivery::Again`]. Several calls can run at once.
    fn send(&self, batch: &[Outgoing]) -> impl Future<Output = Vec<Delivery>> + Send;

    /// The most messages in one batch. They have one topic, and wait for the slowest of them. So return 1 unless the receiver takes
    /// a batch as a whole.
    fn batch_max(&self) -> usize {
        1000
    }

    /// By default 30 s, and two batches in flight. A relay reads this when it begins to send.
    fn limits(&self) -> Limits {
        Limits::new(Duration::from_secs(30), self.batch_max().saturating_mul(2))
    }
}

/// The bounds within which a relay follows its receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    pub(crate) timeout: Duration,
    pub(crate) in_flight: usize,
}

impl Limits {
    /// How long an answer may take, from 10 ms to an hour, and the most messages that wait for one, from 1 to 4 000. Other values
    /// count as the nearest of these.
    pub fn new(timeout: Duration, in_flight: usize) -> Self {
        Self { timeout: timeout.clamp(Duration::from_millis(10), HOUR), in_flight: in_flight.clamp(1, 4000) }
    }

    /// How long an answer may take.
    pub fn timeout(self) -> Duration {
        self.timeout
    }

    /// The most messages that wait for one.
    pub fn in_flight(self) -> usize {
        self.in_flight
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
    /// The receiver blames the message, for this reason. Operators are warned, and it is sent again slowly. It holds its key
    /// until it arrives or an operator drops it.
    Rejected(String),
}

impl Delivery {
    /// [`Again`](Self::Again), and the receiver asks for a pause, as with `Retry-After`. The message waits for this time, at most
    /// an hour. The other messages wait too if several calls in a row have failed.
    pub fn again_after(pause: Duration, why: &str) -> Self {
        Self::Again(format!("{PAUSE}{} s: {why}", pause.min(HOUR).as_secs_f64()))
    }

    pub(crate) fn pause(&self) -> Option<Duration> {
        let Self::Again(why) = self else { return None };
        let (seconds, _) = why.strip_prefix(PAUSE)?.split_once(" s: ")?;
        Some(Duration::try_from_secs_f64(seconds.parse().ok()?).ok()?.min(HOUR))
    }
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
