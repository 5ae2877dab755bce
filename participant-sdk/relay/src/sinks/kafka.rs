//! Kafka.

use std::fmt;

use futures::future::join_all;
use rdkafka::ClientConfig;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{DeliveryFuture, FutureProducer, FutureRecord};

use crate::sink::{Delivery, Outgoing, Sink};

/// Sends each message to the topic of that name, and waits for all replicas that are in sync. While the topic does not
/// exist, the message waits.
#[derive(Clone)]
pub struct Kafka(FutureProducer);

impl Kafka {
    /// Makes a producer with these settings, such as `bootstrap.servers`. This does not connect yet. `acks` and
    /// `enable.idempotence` are replaced. By default a key has the same partition as with Java's producer.
    ///
    /// # Errors
    /// A setting is invalid.
    pub fn new(mut config: ClientConfig) -> Result<Self, KafkaError> {
        // The relay makes the batches, and repeats a message before its own time limit.
        for (name, default) in
            [("partitioner", "murmur2_random"), ("linger.ms", "1"), ("message.timeout.ms", "15000")]
        {
            if config.get(name).is_none() {
                config.set(name, default);
            }
        }
        config.remove("request.required.acks").set("acks", "all").set("enable.idempotence", "true");
        config.create().map(Self)
    }

    fn enqueue(&self, message: &Outgoing) -> Result<DeliveryFuture, KafkaError> {
        let id = message.id.to_string();
        let given = message.headers.iter().map(|(name, value)| (name.as_str(), value));
        let headers =
            given.chain([(Outgoing::ID_HEADER, &id)]).fold(OwnedHeaders::new(), |headers, (key, value)| {
                headers.insert(Header { key, value: Some(value) })
            });
        let mut record = FutureRecord::to(&message.topic).payload(&message.body[..]).headers(headers);
        record.key = message.key.as_deref();
        self.0.send_result(record).map_err(|(error, _)| error)
    }
}

impl Sink for Kafka {
    async fn send(&self, batch: &[Outgoing]) -> Vec<Delivery> {
        let stored = async |sent: Result<DeliveryFuture, KafkaError>| match sent {
            Ok(report) => match report.await {
                Ok(Ok(_)) => Delivery::Delivered,
                Ok(Err((error, _))) => failed(&error),
                Err(_dropped) => Delivery::Again("the producer has ended".into()),
            },
            Err(error) => failed(&error),
        };
        let sent: Vec<_> = batch.iter().map(|message| stored(self.enqueue(message))).collect();
        let mut deliveries = join_all(sent).await;
        // A broker rejects a whole batch of the producer for the fault of one message, or for its size.
        let suspects = deliveries.iter_mut().zip(batch).filter(|(it, _)| matches!(it, Delivery::Rejected(_)));
        for (delivery, message) in suspects.filter(|_| batch.len() > 1).collect::<Vec<_>>() {
            *delivery = stored(self.enqueue(message)).await;
        }
        deliveries
    }
}

fn failed(error: &KafkaError) -> Delivery {
    use RDKafkaErrorCode::{InvalidRecord, InvalidTopic, MessageBatchTooLarge, MessageSizeTooLarge};
    let own_faults = [MessageSizeTooLarge, MessageBatchTooLarge, InvalidRecord, InvalidTopic];
    if error.rdkafka_error_code().is_some_and(|code| own_faults.contains(&code)) {
        Delivery::Rejected(error.to_string())
    } else {
        Delivery::Again(error.to_string())
    }
}

impl fmt::Debug for Kafka {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Kafka").finish_non_exhaustive()
    }
}
