//! The sinks for NATS and Kafka, against real brokers. The same story runs on both.

#[cfg(feature = "kafka")]
mod kafka;
mod replicated;
mod speed;

use std::collections::BTreeMap;

use futures::StreamExt as _;
use pactum_postgres_server::Broker;
use pactum_relay::async_nats::{self, jetstream};
use pactum_relay::{Delivery, Nats, Outgoing, Sink};
use pactum_test_kit::wait::until;

use crate::stand::{Shop, message};

/// Both brokers take no larger message in the story.
const BYTES_MAX: i32 = 100_000;

/// The body, and the headers with the key.
type Stored = (String, BTreeMap<String, String>);

async fn nats(bytes_max: i32) -> (Broker, async_nats::Client, jetstream::stream::Stream) {
    let broker = Broker::nats().unwrap();
    let client = async_nats::connect(broker.address()).await.unwrap();
    let (name, subjects) = ("orders".into(), vec!["orders.>".into()]);
    let config =
        jetstream::stream::Config { name, subjects, max_message_size: bytes_max, ..Default::default() };
    let stream = jetstream::new(client.clone()).create_stream(config).await.unwrap();
    (broker, client, stream)
}

/// Sends four messages of one key, through a death of the broker and behind one that is too large.
async fn story(broker: &mut Broker, sink: impl Sink) {
    let shop = Shop::open().await;
    let _relay = shop.relay(sink).await;
    shop.publish(&[message("a", "1").header("trace", "ü")]).await.unwrap();
    shop.drained().await;
    broker.kill().unwrap();
    shop.publish(&[message("a", "2"), message("a", "3")]).await.unwrap();
    assert!(!shop.held("").await.is_rejected);
    tokio::task::block_in_place(|| broker.restart()).unwrap();
    shop.drained().await;
    shop.publish(&[message("a", &"x".repeat(2 * BYTES_MAX as usize)), message("a", "4")]).await.unwrap();
    let large = until("a rejection", async || Some(shop.held("").await).filter(|it| it.is_rejected)).await;
    shop.outbox.drop_messages(&[large.id], "ada", "too large").await.unwrap();
    shop.drained().await;
}

fn check(mut stored: Vec<Stored>) {
    stored.dedup_by_key(|(_, headers)| headers[Outgoing::ID_HEADER].clone());
    assert_eq!(stored.iter().map(|(body, _)| body).collect::<Vec<_>>(), ["1", "2", "3", "4"]);
    assert_eq!([&stored[0].1["trace"], &stored[0].1[Outgoing::KEY_HEADER]], ["ü", "a"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nats_gets_all_in_order() {
    let (mut broker, client, stream) = nats(BYTES_MAX).await;
    story(&mut broker, Nats::new(client)).await;
    let consumer = stream.create_consumer(jetstream::consumer::pull::Config::default()).await.unwrap();
    let stored = consumer.fetch().messages().await.unwrap().map(|message| {
        let message = message.unwrap();
        let headers = message.headers.iter().flat_map(async_nats::HeaderMap::iter);
        let headers = headers.map(|(name, values)| (name.to_string(), values[0].to_string())).collect();
        (String::from_utf8_lossy(&message.payload).into_owned(), headers)
    });
    check(stored.collect().await);
}

#[tokio::test]
async fn nats_drops_a_repetition_and_takes_no_message_as_a_command() {
    let (_broker, client, mut stream) = nats(BYTES_MAX).await;
    let (sink, plain) = (Nats::new(client), Outgoing::new("orders.placed", None, "1"));
    let mut purging = plain.clone();
    purging.headers.insert("Nats-Rollup".into(), "all".into());
    let to = |topic| Outgoing::new(topic, None, "");
    let batch =
        [plain.clone(), plain, to("no.stream"), purging, to("$JS.API.STREAM.DELETE.orders"), to("orders.*")];
    let kind = |delivery: &Delivery| format!("{delivery:?}").remove(0);
    assert_eq!(sink.send(&batch).await.iter().map(kind).collect::<String>(), "DDARRR");
    assert_eq!(stream.info().await.unwrap().state.messages, 1);
}
