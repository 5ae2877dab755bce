//! NATS JetStream.

use std::error::Error as _;

use async_nats::HeaderMap;
use async_nats::connection::State;
use async_nats::header::NATS_MESSAGE_ID;
use async_nats::jetstream::context::{PublishAckFuture, PublishError, PublishErrorKind};
use async_nats::jetstream::{self, ErrorCode};
use futures::future::join_all;

use crate::sink::{Delivery, Outgoing, Sink};

/// Sends each message to the subject of its topic, and waits until a stream has stored it. The id is also the
/// `Nats-Msg-Id`, so the stream drops a repetition within its window. While no stream has the subject, the message waits.
#[derive(Clone, Debug)]
pub struct Nats(jetstream::Context);

impl Nats {
    /// Uses this client. With `retry_on_initial_connect`, it can be made while the server is down.
    pub fn new(client: async_nats::Client) -> Self {
        Self(jetstream::new(client))
    }

    async fn publish(&self, message: &Outgoing) -> Result<PublishAckFuture, Delivery> {
        // These are commands to the server: `$JS.API.STREAM.DELETE.orders`, `Nats-Rollup: all`.
        let is_plain = |token: &str| !matches!(token, "" | "*" | ">");
        if message.topic.starts_with('$') || !message.topic.split('.').all(is_plain) {
            return Err(Delivery::Rejected(
                "a subject must not begin with $, nor have a wildcard or an empty part".into(),
            ));
        }
        let mut headers = HeaderMap::new();
        for (name, value) in &message.headers {
            if name.get(..5).is_some_and(|start| start.eq_ignore_ascii_case("nats-")) {
                return Err(Delivery::Rejected(format!("the header {name} is reserved by NATS")));
            }
            headers.insert(name.as_str(), value.as_str());
        }
        let id = message.id.to_string();
        headers.insert(Outgoing::ID_HEADER, id.as_str());
        headers.insert(NATS_MESSAGE_ID, id);
        if let Some(key) = &message.key {
            headers.insert(Outgoing::KEY_HEADER, key.as_str());
        }
        let published = self.0.publish_with_headers(message.topic.clone(), headers, message.body.clone());
        published.await.map_err(|error| failed(&error))
    }
}

impl Sink for Nats {
    async fn send(&self, batch: &[Outgoing]) -> Vec<Delivery> {
        // The client would keep them, and send each try of an outage when it is over.
        if self.0.client().connection_state() != State::Connected {
            return vec![
                Delivery::Again("not connected to NATS: the log of the relay says why".into());
                batch.len()
            ];
        }
        let mut sent = Vec::with_capacity(batch.len());
        for message in batch {
            sent.push(self.publish(message).await);
        }
        let stored = async |sent: Result<PublishAckFuture, Delivery>| match sent {
            Ok(ack) => ack.await.map_or_else(|error| failed(&error), |_| Delivery::Delivered),
            Err(delivery) => delivery,
        };
        join_all(sent.into_iter().map(stored).collect::<Vec<_>>()).await
    }
}

fn failed(error: &PublishError) -> Delivery {
    let code = error.source().and_then(|source| source.downcast_ref()).map(jetstream::Error::error_code);
    let too_large = [ErrorCode::STREAM_MESSAGE_EXCEEDS_MAXIMUM, ErrorCode::STREAM_HEADER_EXCEEDS_MAXIMUM];
    if error.kind() == PublishErrorKind::MaxPayloadExceeded
        || code.is_some_and(|code| too_large.contains(&code))
    {
        Delivery::Rejected(error.to_string())
    } else {
        Delivery::Again(error.to_string())
    }
}
