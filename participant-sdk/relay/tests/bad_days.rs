//! Sinks that fail, relays that end, and what operators see and do then.

use pactum_process::wait::eventually;
use pactum_relay::{Delivery, OutboxError, Relay};
use sqlx::PgPool;

use crate::stand::{Memory, Shop, database, message};

fn rejecting(body: &'static str) -> impl Fn(&pactum_relay::Outgoing) -> Delivery {
    move |message| {
        if message.body == body { Delivery::Rejected("too odd\0".into()) } else { Delivery::Delivered }
    }
}

#[tokio::test]
async fn a_rejected_message_holds_only_its_key_until_an_operator_acts() {
    let (shop, sink) = (Shop::open().await, Memory::default());
    sink.answer(rejecting("odd"));
    shop.publish(&[message("a", "odd"), message("a", "behind"), message("b", "other")]).await.unwrap();
    let _relay = shop.relay(sink.clone()).await;
    let odd = shop.held("too odd").await;
    assert!(odd.is_rejected && odd.attempts == 1, "{odd:?}");
    shop.publish(&[message("a", "last"), message("b", "later")]).await.unwrap();
    sink.gets(&["other", "later"]).await;
    let expected = [
        "waiting{destination=\"events\"} 3",
        "rejected{destination=\"events\"} 1",
        "relay{destination=\"events\"} 1",
    ];
    let has_all = |page: String| expected.iter().all(|line| page.contains(line)).then_some(());
    eventually("the metrics", async || has_all(shop.outbox.metrics().await.unwrap())).await;

    assert_eq!(shop.outbox.retry(&[odd.id]).await.unwrap(), [odd.id]);
    eventually("a second try", async || (shop.held("too odd").await.attempts == 2).then_some(())).await;
    assert_eq!(shop.outbox.drop_messages(&[odd.id], "ada", "it's odd").await.unwrap(), [odd.id]);
    sink.gets(&["other", "later", "behind", "last"]).await;
    let kept = sqlx::query_as("SELECT body, dropped_by, reason FROM pactum_participant.outbox_dropped");
    let kept: (Vec<u8>, String, String) = kept.fetch_one(&shop.pool).await.unwrap();
    assert_eq!(kept, (b"odd".into(), "ada as postgres".into(), "it's odd".into()));
}

#[tokio::test]
async fn more_messages_behind_a_rejected_one_than_a_read_has_do_not_stop_other_keys() {
    let (shop, sink) = (Shop::open().await, Memory::default());
    sink.answer(rejecting("odd"));
    shop.sql("SELECT pactum_participant.publish('events', 't', 'odd', 'a') FROM generate_series(1, 2500)")
        .await
        .unwrap();
    shop.publish(&[message("b", "other")]).await.unwrap();
    let _relay = shop.relay(sink.clone()).await;
    sink.gets(&["other"]).await;
    sink.answer(rejecting(""));
    assert_eq!(shop.outbox.retry_all(None).await.unwrap(), 1);
    shop.drained().await;
    assert_eq!(sink.bodies().len(), 2501);
}

#[tokio::test]
async fn a_sink_that_fails_or_panics_loses_nothing_and_keeps_the_order() {
    let (shop, sink) = (Shop::open().await, Memory::default());
    sink.answer(|_| Delivery::Again("it is down".into()));
    let _relay = shop.relay(sink.clone()).await;
    shop.publish(&[message("a", "1"), message("a", "2")]).await.unwrap();
    assert!(!shop.held("it is down").await.is_rejected);
    sink.answer(|_| panic!("as ordered"));
    shop.publish(&[message("a", "3")]).await.unwrap();
    shop.held("the sink panicked").await;
    sink.answer(|_| Delivery::Delivered);
    sink.gets(&["1", "2", "3"]).await;
    shop.drained().await;
}

#[tokio::test]
async fn large_messages_are_read_in_parts() {
    let (shop, sink) = (Shop::open().await, Memory::default());
    let publish = "SELECT pactum_participant.publish('events', 't', repeat('x', 900000)::bytea) FROM generate_series(1, 25)";
    shop.sql(publish).await.unwrap();
    sink.answer(|_| Delivery::Again("it is down".into()));
    let _relay = shop.relay(sink.clone()).await;
    shop.held("it is down").await;
    let one_read = "SELECT max(count) FROM (SELECT count(*) FROM pactum_participant.outbox WHERE error IS NOT NULL \
                    GROUP BY xmin::text) reads";
    assert_eq!(sqlx::query_scalar::<_, i64>(one_read).fetch_one(&shop.pool).await.unwrap(), 10);
    sink.answer(|_| Delivery::Delivered);
    shop.drained().await;
}

#[tokio::test]
async fn one_relay_sends_and_another_takes_over_and_outlasts_its_connections() {
    let (shop, [first, second]) = (Shop::open().await, [(); 2].map(|()| Memory::default()));
    let sending = shop.relay(first.clone()).await;
    shop.publish(&[message("a", "1")]).await.unwrap();
    first.gets(&["1"]).await;
    let waiting = shop.relay(second.clone()).await;
    shop.publish(&[message("a", "2")]).await.unwrap();
    first.gets(&["1", "2"]).await;
    shop.drained().await;
    drop(sending);
    shop.publish(&[message("a", "3")]).await.unwrap();
    second.gets(&["3"]).await;
    shop.drained().await;
    let end = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = current_database() \
               AND pid <> pg_backend_pid() AND query ~ 'outbox|lease'; SELECT pactum_participant.publish('events', 't', '4')";
    shop.sql(end).await.unwrap();
    second.gets(&["3", "4"]).await;
    waiting.stop().await;
    assert!(!shop.outbox.backlog().await.unwrap()[0].has_relay);
}

#[tokio::test]
async fn a_relay_that_could_never_send_does_not_start() {
    let pool = PgPool::connect(&database()).await.unwrap();
    let start = async |name| Relay::start_at_once(&pool, name, Memory::default()).await.unwrap_err();
    assert!(matches!(start("events").await, OutboxError::NotInstalled));
    assert!(matches!(start("no spaces").await, OutboxError::Destination));
}
