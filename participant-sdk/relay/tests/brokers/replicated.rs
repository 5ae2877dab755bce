//! Replicated streams of NATS, whose acknowledgements do not always mean that a message is stored.
//! `tests/full brokers` runs these tests with NATS 2.10 too.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt as _;
use pactum_postgres_server::Broker;
use pactum_relay::async_nats::header::NATS_MESSAGE_ID;
use pactum_relay::async_nats::jetstream::stream::{Config, DiscardPolicy, Stream};
use pactum_relay::async_nats::{self, Client, jetstream};
use pactum_relay::{Delivery, Nats, Outgoing, Sink as _};
use pactum_test_kit::wait::{until, within};

use crate::stand::{Shop, message};

const MESSAGES: u64 = 20;

/// Elections take up to 9 s each, and the relay pauses for up to 10 s.
const PATIENCE: Duration = Duration::from_mins(3);

/// Three servers, of which the first leads the stream, and a client of that one.
async fn cluster(config: Config) -> (Vec<Broker>, Client, Stream) {
    let mut servers = Broker::nats_cluster(3).unwrap();
    let config =
        Config { name: "orders".into(), subjects: vec!["orders.>".into()], num_replicas: 3, ..config };
    let mut context = jetstream::new(async_nats::connect(servers[0].address()).await.unwrap());
    context.set_timeout(Duration::from_secs(1));
    let leader = within(PATIENCE, "a leader", async || {
        context.create_stream(config.clone()).await.ok()?.get_info().await.ok()?.cluster?.leader
    });
    let leader = leader.await.trim_start_matches("server-").parse().unwrap();
    servers.swap(0, leader);
    let client = async_nats::connect(servers[0].address()).await.unwrap();
    let stream =
        until("the stream", async || jetstream::new(client.clone()).get_stream("orders").await.ok()).await;
    (servers, client, stream)
}

async fn publish(shop: &Shop) {
    let messages: Vec<_> =
        (0..MESSAGES).map(|number| message(&number.to_string(), &number.to_string())).collect();
    shop.publish(&messages).await.unwrap();
}

/// Waits until a message has failed twice. A relay that believes the second answer empties the outbox instead.
async fn repeated(shop: &Shop) {
    let is_repeated = async || {
        let waiting = shop.outbox.list(None, 100).await.unwrap();
        assert!(!waiting.is_empty(), "messages were deleted that the stream does not have");
        waiting.iter().any(|message| message.attempts >= 2)
    };
    within(PATIENCE, "a repetition", is_repeated).await;
}

/// Takes messages out of the stream until it has seen each one. Returns how many it took.
async fn consume(stream: &Stream) -> u64 {
    let (mut bodies, mut sequence) = (BTreeSet::new(), 0);
    while (bodies.len() as u64) < MESSAGES {
        sequence += 1;
        let stored =
            within(PATIENCE, "the next message", async || stream.get_raw_message(sequence).await.ok());
        bodies.insert(stored.await.payload);
        until("room", async || stream.purge().sequence(sequence + 1).await.ok()).await;
    }
    sequence
}

#[tokio::test]
async fn a_full_stream_gets_each_message_once_when_it_has_room() {
    let (discard, duplicate_window) = (DiscardPolicy::New, Duration::from_hours(1));
    let (_servers, client, stream) =
        cluster(Config { max_messages: 5, discard, duplicate_window, ..Config::default() }).await;
    let shop = Shop::open().await;
    publish(&shop).await;
    let _relay = shop.relay(Nats::new(client)).await;
    repeated(&shop).await;
    assert_eq!(consume(&stream).await, MESSAGES);
    shop.drained().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "tests/full brokers"]
async fn a_stream_gets_all_messages_after_the_loss_of_its_quorum() {
    let (mut servers, client, stream) =
        cluster(Config { duplicate_window: Duration::from_secs(20), ..Config::default() }).await;
    let shop = Shop::open().await;
    publish(&shop).await;
    servers[1..].iter_mut().try_for_each(Broker::kill).unwrap();
    let _relay = shop.relay(Nats::new(client)).await;
    repeated(&shop).await;
    tokio::task::block_in_place(|| servers[1..].iter_mut().try_for_each(Broker::restart)).unwrap();
    consume(&stream).await;
    shop.drained().await;
}

/// A subscriber gives the answers of servers that may not be installed.
#[tokio::test]
async fn only_a_sequence_number_is_a_delivery_and_only_a_refusal_allows_another_id() {
    const ZERO: &str = r#"{"stream":"s","seq":0,"duplicate":true}"#;
    const IN_PROCESS: &str = r#"{"error":{"code":409,"err_code":10158}}"#;
    const FULL: &str = r#"{"error":{"code":503,"err_code":10077}}"#;
    const STORED: &str = r#"{"stream":"s","seq":7}"#;
    const REPEATED: &str = r#"{"stream":"s","seq":7,"duplicate":true}"#;
    let broker = Broker::nats().unwrap();
    let client = async_nats::connect(broker.address()).await.unwrap();
    let mut requests = client.subscribe("orders.placed").await.unwrap();
    let (sink, batch) = (Nats::new(client.clone()), [Outgoing::new("orders.placed", None, "1")]);
    let id = batch[0].id.to_string();
    for (answers, is_delivered) in [
        (&[ZERO][..], false),
        (&[IN_PROCESS], false),
        (&["{}"], false),
        (&[FULL], false),
        (&[IN_PROCESS, FULL], false),
        (&[ZERO, STORED], true),
        (&[REPEATED], true),
    ] {
        let answering = async {
            for (number, answer) in answers.iter().enumerate() {
                let request = tokio::time::timeout(PATIENCE, requests.next()).await.unwrap().unwrap();
                let headers = request.headers.unwrap();
                assert_eq!(headers.get(Outgoing::ID_HEADER).unwrap().as_str(), id);
                assert_eq!(headers.get(NATS_MESSAGE_ID).unwrap().as_str() == id, number == 0, "{answers:?}");
                client.publish(request.reply.unwrap(), (*answer).into()).await.unwrap();
            }
        };
        let (deliveries, ()) = tokio::join!(sink.send(&batch), answering);
        assert_eq!(deliveries == [Delivery::Delivered], is_delivered, "{answers:?}");
    }
}
