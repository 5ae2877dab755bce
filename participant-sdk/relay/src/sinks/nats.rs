//! NATS JetStream.
//!
//! Only a sequence number proves that a stream has a message. From version 2.10 on, the leader of a replicated stream notes a
//! `Nats-Msg-Id` before it stores the message, and keeps the note if that fails. Until its `duplicate_window` is over, it
//! answers each repetition with "duplicate" and the number 0, or in later versions with error 10158 (nats-server, pull
//! requests 5827 and 6415).

use std::collections::HashSet;
use std::error::Error as _;
use std::sync::Arc;
use std::time::Duration;

use async_nats::connection::State;
use async_nats::header::NATS_MESSAGE_ID;
use async_nats::jetstream::context::{PublishAckFuture, PublishError, PublishErrorKind};
use async_nats::jetstream::{self, ErrorCode};
use async_nats::{HeaderMap, HeaderName};
use futures::future::join_all;
use parking_lot::Mutex;
use uuid::Uuid;

use crate::sink::{Delivery, Limits, Outgoing, Sink};

/// How many refused messages are remembered. A forgotten one may have to wait for the stream's window.
const REFUSED_MAX: usize = 100_000;

/// Sends each message to the subject of its topic, and waits until a stream has stored it. While no stream has the subject,
/// the message waits.
///
/// The id is also the `Nats-Msg-Id`, so the stream drops a repetition within its window. Only if a stream has refused the
/// message and still blocks its id, it gets another `Nats-Msg-Id`.
#[derive(Clone, Debug)]
pub struct Nats {
    client: async_nats::Client,
    context: jetstream::Context,
    limits: Limits,
    /// The messages whose last try was refused, and so cannot be stored later.
    refused: Arc<Mutex<HashSet<Uuid>>>,
}

impl Nats {
    /// Uses this client. With `retry_on_initial_connect`, it can be made while the server is down.
    pub fn new(client: async_nats::Client) -> Self {
        let limits = Limits::new(Duration::from_secs(5), 2000);
        Self { context: jetstream::new(client.clone()), client, limits, refused: Arc::default() }
            .with_limits(limits)
    }

    /// Default: 5 s, and 2 000 messages.
    #[must_use]
    pub fn with_limits(mut self, limits: Limits) -> Self {
        self.context.set_timeout(limits.timeout);
        Self { limits, ..self }
    }

    async fn publish(&self, message: &Outgoing, nats_id: Uuid) -> Result<PublishAckFuture, Delivery> {
        // These are commands to the server: `$JS.API.STREAM.DELETE.orders`, `Nats-Rollup: all`.
        let is_plain = |token: &str| !matches!(token, "" | "*" | ">");
        if message.topic.starts_with('$') || !message.topic.split('.').all(is_plain) {
            return Err(Delivery::Rejected(
                "a subject must not begin with $, nor have a wildcard or an empty part".into(),
            ));
        }
        super::check_blanks(message).map_err(Delivery::Rejected)?;
        let mut headers = HeaderMap::new();
        for (name, value) in &message.headers {
            if name.get(..5).is_some_and(|start| start.eq_ignore_ascii_case("nats-")) {
                return Err(Delivery::Rejected(format!("the header {name} is reserved by NATS")));
            }
            headers.insert(name.as_str(), value.as_str());
        }
        headers.insert(HeaderName::from_static(Outgoing::ID_HEADER), message.id.to_string());
        headers.insert(NATS_MESSAGE_ID, nats_id.to_string());
        if let Some(key) = &message.key {
            headers.insert(HeaderName::from_static(Outgoing::KEY_HEADER), key.as_str());
        }
        let published =
            self.context.publish_with_headers(message.topic.clone(), headers, message.body.clone());
        published.await.map_err(|error| failed(&error))
    }

    async fn deliver(&self, message: &Outgoing) -> Delivery {
        // This future is large and ends at once. In a box, it takes no memory while the answer is awaited.
        let sent = Box::pin(self.publish(message, message.id)).await;
        let was_refused = self.refused.lock().remove(&message.id);
        let mut answer = Answer::to(sent).await;
        if was_refused && matches!(answer, Answer::IdBlocked) {
            answer = Answer::to(Box::pin(self.publish(message, Uuid::new_v4())).await).await;
        }
        match answer {
            Answer::Stored => Delivery::Delivered,
            Answer::IdBlocked => Delivery::Again(
                "the stream knows the message's id, but has not stored it; it takes the message after its duplicate_window"
                    .into(),
            ),
            Answer::Refused(delivery) => {
                let mut refused = self.refused.lock();
                if refused.len() >= REFUSED_MAX {
                    refused.clear();
                }
                refused.insert(message.id);
                delivery
            }
            Answer::Missing(delivery) => delivery,
        }
    }
}

impl Sink for Nats {
    async fn send(&self, batch: &[Outgoing]) -> Vec<Delivery> {
        // The client would keep them, and send each try of an outage when it is over.
        if self.client.connection_state() != State::Connected {
            return vec![
                Delivery::Again("not connected to NATS: the log of the relay says why".into());
                batch.len()
            ];
        }
        if let [message] = batch {
            return vec![self.deliver(message).await];
        }
        join_all(batch.iter().map(|message| self.deliver(message)).collect::<Vec<_>>()).await
    }

    fn batch_max(&self) -> usize {
        1
    }

    fn limits(&self) -> Limits {
        self.limits
    }
}

/// What a stream has said about one try.
enum Answer {
    Stored,
    /// An earlier try has failed, or is still being replicated.
    IdBlocked,
    Refused(Delivery),
    /// It was not sent, or no stream has answered.
    Missing(Delivery),
}

impl Answer {
    async fn to(sent: Result<PublishAckFuture, Delivery>) -> Self {
        let acknowledged = match sent {
            Ok(ack) => ack.await,
            Err(delivery) => return Self::Missing(delivery),
        };
        match acknowledged {
            Ok(ack) if ack.sequence > 0 => Self::Stored,
            Ok(_) => Self::IdBlocked,
            Err(error) => match code(&error) {
                Some(ErrorCode::STREAM_DUPLICATE_MESSAGE_CONFLICT) => Self::IdBlocked,
                Some(_) => Self::Refused(failed(&error)),
                None => Self::Missing(failed(&error)),
            },
        }
    }
}

fn code(error: &PublishError) -> Option<ErrorCode> {
    error.source()?.downcast_ref().map(jetstream::Error::error_code)
}

fn failed(error: &PublishError) -> Delivery {
    let too_large = [ErrorCode::STREAM_MESSAGE_EXCEEDS_MAXIMUM, ErrorCode::STREAM_HEADER_EXCEEDS_MAXIMUM];
    if error.kind() == PublishErrorKind::MaxPayloadExceeded
        || code(error).is_some_and(|code| too_large.contains(&code))
    {
        Delivery::Rejected(error.to_string())
    } else if error.kind() == PublishErrorKind::TimedOut {
        Delivery::Again(
            "no stream has answered in time; NATS is also silent if this user may not publish to the subject"
                .into(),
        )
    } else {
        Delivery::Again(error.to_string())
    }
}
