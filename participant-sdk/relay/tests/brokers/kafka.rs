//! The sink for Kafka. It needs librdkafka, which only `tests/full brokers` builds.

use std::time::Duration;

use pactum_postgres_server::Broker;
use pactum_relay::rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use pactum_relay::rdkafka::consumer::{Consumer as _, StreamConsumer};
use pactum_relay::rdkafka::message::Headers as _;
use pactum_relay::rdkafka::{ClientConfig, Message as _, Offset, TopicPartitionList};
use pactum_relay::{Delivery, Kafka, Outgoing, Sink};

use super::{BYTES_MAX, Stored, check, story};

pub(super) fn start() -> (Broker, ClientConfig) {
    let jars = std::env::var_os("PACTUM_KAFKA_JARS").expect("tests/checks/brokers sets PACTUM_KAFKA_JARS");
    let (broker, mut config) = (Broker::kafka(jars.as_ref()).unwrap(), ClientConfig::new());
    config.set("bootstrap.servers", broker.address());
    (broker, config)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "tests/full brokers"]
async fn kafka_gets_all_in_order() {
    let (mut broker, mut config) = start();
    let (admin, limit): (AdminClient<_>, _) = (config.create().unwrap(), BYTES_MAX.to_string());
    let topic =
        NewTopic::new("orders.placed", 4, TopicReplication::Fixed(1)).set("max.message.bytes", &limit);
    admin.create_topics([&topic], &AdminOptions::new()).await.unwrap().remove(0).unwrap();
    let sink = Kafka::new(config.clone()).unwrap();
    story(&mut broker, sink.clone()).await;

    let consumer: StreamConsumer = config.set("group.id", "test").create().unwrap();
    let mut partition = TopicPartitionList::new();
    // Java's producer chooses this one for the key: murmur2("a") is 0xa2d0b27c.
    partition.add_partition_offset("orders.placed", 0, Offset::Beginning).unwrap();
    consumer.assign(&partition).unwrap();
    let mut stored = Vec::<Stored>::new();
    while stored.last().is_none_or(|(body, _)| body != "4") {
        let message = tokio::time::timeout(Duration::from_mins(1), consumer.recv()).await.unwrap().unwrap();
        let text = |bytes: Option<&[u8]>| String::from_utf8_lossy(bytes.unwrap()).into_owned();
        let headers =
            message.headers().unwrap().iter().map(|header| (header.key.to_owned(), text(header.value)));
        stored.push((
            text(message.payload()),
            headers.chain([(Outgoing::KEY_HEADER.into(), text(message.key()))]).collect(),
        ));
    }
    check(stored);

    // Together they are too large for the topic, and each alone is not.
    let batch: Vec<_> = (0..8).map(|_| Outgoing::new("orders.placed", None, vec![0; 60_000])).collect();
    assert_eq!(sink.send(&batch).await, vec![Delivery::Delivered; 8]);
}

#[test]
fn kafka_takes_the_users_timeout_under_either_name() {
    for name in ["delivery.timeout.ms", "message.timeout.ms"] {
        // The default would be refused beside this delay.
        let config = ClientConfig::new().set(name, "45000").set("queue.buffering.max.ms", "20000").clone();
        assert!(
            (0..16)
                .all(|_| Kafka::new(config.clone()).unwrap().limits().timeout() == Duration::from_secs(45))
        );
    }
}
