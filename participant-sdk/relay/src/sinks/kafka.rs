//! Kafka.

mod connection_errors;

use std::fmt;
use std::sync::Arc;

use futures::future::join_all;
use parking_lot::Mutex;
use rdkafka::ClientConfig;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{DeliveryFuture, FutureProducer, FutureRecord, Producer as _};

use self::connection_errors::ConnectionErrors;
use super::kafka_settings::{TIMEOUT, missing_defaults, timeout};
use crate::sink::{Delivery, Limits, Outgoing, Sink};

type Producer = FutureProducer<ConnectionErrors>;

/// Sends each message to the topic of that name, and waits for all replicas that are in sync. While the topic does not
/// exist, the message waits.
#[derive(Clone)]
pub struct Kafka {
    config: ClientConfig,
    limits: Limits,
    /// The usual one, and one that makes no batches. Each is made when it is needed.
    producers: Arc<Mutex<[Option<Producer>; 2]>>,
    errors: ConnectionErrors,
}

// Its locks guard nothing that a panic could leave half changed.
impl std::panic::UnwindSafe for Kafka {}
impl std::panic::RefUnwindSafe for Kafka {}

impl Kafka {
    /// Makes a producer with these settings, such as `bootstrap.servers`. This does not connect yet. `acks` and
    /// `enable.idempotence` are replaced. By default a key has the same partition as with Java's producer.
    ///
    /// # Errors
    /// A setting is invalid.
    pub fn new(mut config: ClientConfig) -> Result<Self, KafkaError> {
        for (name, default) in missing_defaults(|name| config.get(name).is_some()) {
            config.set(name, default);
        }
        config.remove("request.required.acks").set("acks", "all").set("enable.idempotence", "true");
        let limits = Limits::new(timeout(|name| config.get(name)), 2000);
        let errors = ConnectionErrors::default();
        let producer = config.create_with_context(errors.clone())?;
        Ok(Self { producers: Arc::new(Mutex::new([Some(producer), None])), config, limits, errors })
    }

    /// Default: the setting `delivery.timeout.ms` or else 10 s, and 2 000 messages.
    ///
    /// # Errors
    /// The timeout does not fit the other settings.
    pub fn with_limits(mut self, limits: Limits) -> Result<Self, KafkaError> {
        if limits.timeout != self.limits.timeout {
            self.config.remove(TIMEOUT[1]).set(TIMEOUT[0], limits.timeout.as_millis().to_string());
            self = Self::new(self.config)?;
        }
        Ok(Self { limits, ..self })
    }

    fn enqueue(&self, message: &Outgoing, is_alone: bool) -> Result<DeliveryFuture, KafkaError> {
        let slot = &mut self.producers.lock()[usize::from(is_alone)];
        let create = |config: &ClientConfig| config.create_with_context(self.errors.clone());
        let producer = match slot {
            Some(producer) => producer,
            None if is_alone => slot.insert(create(self.config.clone().set("batch.num.messages", "1"))?),
            None => slot.insert(create(&self.config)?),
        };
        let sent = enqueue(producer, message);
        // An idempotent producer stops for good after some errors of a broker.
        if sent.is_err()
            && let Some((_, problem)) = producer.client().fatal_error()
        {
            tracing::warn!(problem, "the producer for Kafka has failed, and is replaced");
            *slot = None;
        }
        sent
    }

    async fn deliver(&self, message: &Outgoing) -> Delivery {
        match stored(self.enqueue(message, false)).await {
            // A broker rejects a whole batch of the producer for the fault of one message, or for its size.
            Delivery::Rejected(_) => stored(self.enqueue(message, true)).await,
            Delivery::Again(reason) => Delivery::Again(self.errors.explain(reason)),
            Delivery::Delivered => {
                self.errors.clear();
                Delivery::Delivered
            }
        }
    }
}

impl Sink for Kafka {
    async fn send(&self, batch: &[Outgoing]) -> Vec<Delivery> {
        match batch {
            [message] => vec![self.deliver(message).await],
            _ => join_all(batch.iter().map(|message| self.deliver(message)).collect::<Vec<_>>()).await,
        }
    }

    fn batch_max(&self) -> usize {
        1
    }

    fn limits(&self) -> Limits {
        self.limits
    }
}

fn enqueue(producer: &Producer, message: &Outgoing) -> Result<DeliveryFuture, KafkaError> {
    let mut buffer = uuid::Uuid::encode_buffer();
    let id: &str = message.id.hyphenated().encode_lower(&mut buffer);
    let given = message.headers.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    let headers =
        given.chain([(Outgoing::ID_HEADER, id)]).fold(OwnedHeaders::new(), |headers, (key, value)| {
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
