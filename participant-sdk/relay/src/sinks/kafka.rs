//! Kafka.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use rdkafka::ClientConfig;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{DeliveryFuture, FutureProducer, FutureRecord, Producer as _};

use crate::sink::{Delivery, Outgoing, Sink};

/// After this time, no more messages of a rejected batch are tried alone. The relay would give up the whole call.
const SORT_OUT_TIME_MAX: Duration = Duration::from_secs(15);

/// Sends each message to the topic of that name, and waits for all replicas that are in sync. While the topic does not
/// exist, the message waits.
#[derive(Clone)]
pub struct Kafka {
    config: ClientConfig,
    producer: Arc<Mutex<FutureProducer>>,
}

impl Kafka {
    /// Makes a producer with these settings, such as `bootstrap.servers`. This does not connect yet. `acks` and
    /// `enable.idempotence` are replaced. By default a key has the same partition as with Java's producer.
    ///
    /// # Errors
    /// A setting is invalid.
    pub fn new(mut config: ClientConfig) -> Result<Self, KafkaError> {
        // The relay makes the batches, and repeats a message before its own time limit.
        for (name, default) in
            [("partitioner", "murmur2_random"), ("linger.ms", "1"), ("message.timeout.ms", "10000")]
        {
            if config.get(name).is_none() {
                config.set(name, default);
            }
        }
        config.remove("request.required.acks").set("acks", "all").set("enable.idempotence", "true");
        Ok(Self { producer: Arc::new(Mutex::new(config.create()?)), config })
    }

    /// An idempotent producer stops for good after some errors of a broker, and must be replaced.
    fn producer(&self) -> Result<FutureProducer, KafkaError> {
        let mut producer = self.producer.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, problem)) = producer.client().fatal_error() {
            tracing::warn!(problem, "the producer for Kafka has failed, and is replaced");
            *producer = self.config.create()?;
        }
        Ok(producer.clone())
    }
}

impl Sink for Kafka {
    async fn send(&self, batch: &[Outgoing]) -> Vec<Delivery> {
        let (producer, began) = match self.producer() {
            Ok(producer) => (producer, Instant::now()),
            Err(error) => return vec![Delivery::Again(error.to_string()); batch.len()],
        };
        let sent: Vec<_> = batch.iter().map(|message| enqueue(&producer, message)).collect();
        let mut deliveries = Vec::with_capacity(sent.len());
        for sent in sent {
            deliveries.push(stored(sent).await);
        }
        // A broker rejects a whole batch of the producer for the fault of one message, or for its size.
        for (delivery, message) in deliveries.iter_mut().zip(batch) {
            let (Delivery::Rejected(why), 2..) = (&delivery, batch.len()) else { continue };
            *delivery = if began.elapsed() < SORT_OUT_TIME_MAX {
                stored(enqueue(&producer, message)).await
            } else {
                Delivery::Again(why.clone())
            };
        }
        deliveries
    }
}

fn enqueue(producer: &FutureProducer, message: &Outgoing) -> Result<DeliveryFuture, KafkaError> {
    let id = message.id.to_string();
    let given = message.headers.iter().map(|(name, value)| (name.as_str(), value));
    let headers =
        given.chain([(Outgoing::ID_HEADER, &id)]).fold(OwnedHeaders::new(), |headers, (key, value)| {
            headers.insert(Header { key, value: Some(value) })
        });
    let mut record = FutureRecord::to(&message.topic).payload(&message.body[..]).headers(headers);
    record.key = message.key.as_deref();
    producer.send_result(record).map_err(|(error, _)| error)
}

async fn stored(sent: Result<DeliveryFuture, KafkaError>) -> Delivery {
    match sent {
        Ok(report) => match report.await {
            Ok(Ok(_)) => Delivery::Delivered,
            Ok(Err((error, _))) => failed(&error),
            Err(_dropped) => Delivery::Again("the producer has ended".into()),
        },
        Err(error) => failed(&error),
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
