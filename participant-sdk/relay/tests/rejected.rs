//! Messages that a receiver has rejected arrive after its repair, without an operator.

use std::time::Duration;

use pactum_relay::Delivery;
use pactum_test_kit::Sql as _;
use pactum_test_kit::wait::until;
use pactum_timers::NEVER;
use pactum_timers::relay::REJECTED_PAUSE;

use crate::stand::{Memory, Shop, message};

/// Publishes a message for each of 120 keys, which are more than two rounds have.
async fn publish_to_all_keys(shop: &Shop, body: &str) {
    let publish = format!("pactum_participant.publish('events', 't', '{body}', n::text)");
    // One transaction cannot use so many keys.
    for keys in ["1, 60", "61, 120"] {
        shop.pool.run(&format!("SELECT {publish} FROM generate_series({keys}) n")).await;
    }
}

/// Leaves all rows as a relay of version 0.2.0 does after a rejection.
async fn mark_as_rejected(shop: &Shop) {
    let mark =
        "UPDATE pactum_participant.outbox SET retry_at = 'infinity', attempts = 1, error = 'status 400'";
    shop.pool.run(mark).await;
}

/// Rejects each message with the body `odd`. Its first call stops the timer of the rounds.
fn sink_with_one_timed_round() -> Memory {
    let sink = Memory::default();
    REJECTED_PAUSE.set(Duration::ZERO);
    sink.answer(|message| {
        REJECTED_PAUSE.set(NEVER);
        if message.body == "odd" { Delivery::Rejected("odd".into()) } else { Delivery::Delivered }
    });
    sink
}

#[tokio::test]
async fn after_a_repair_all_arrive_in_order_without_further_pauses() {
    let shop = Shop::open().await;
    publish_to_all_keys(&shop, "first").await;
    mark_as_rejected(&shop).await;
    publish_to_all_keys(&shop, "second").await;
    let sink = sink_with_one_timed_round();
    let _relay = shop.relay(sink.clone()).await;
    shop.drained().await;
    let arrived = sink.arrived.lock().unwrap();
    for key in 1..=120 {
        let of_key = arrived.iter().filter(|it| it.key == Some(key.to_string()));
        assert_eq!(of_key.map(|it| it.body.clone()).collect::<Vec<_>>(), ["first", "second"]);
    }
}

#[tokio::test]
async fn a_round_is_small_and_other_deliveries_begin_none() {
    let shop = Shop::open().await;
    publish_to_all_keys(&shop, "odd").await;
    mark_as_rejected(&shop).await;
    let sink = sink_with_one_timed_round();
    let _relay = shop.relay(sink.clone()).await;
    let retries = async || {
        let all = shop.outbox.list(None, 120).await.unwrap();
        assert!(all.iter().all(|it| it.is_rejected));
        all.iter().map(|it| it.attempts - 1).sum::<u32>()
    };
    until("a whole round", async || retries().await >= 50).await;
    for count in 1..=5 {
        shop.publish(&[message("other", "fine")]).await.unwrap();
        sink.gets(&vec!["fine"; count]).await;
    }
    assert_eq!(retries().await, 50);
}

#[tokio::test]
async fn a_round_takes_those_that_have_waited_longest() {
    let shop = Shop::open().await;
    publish_to_all_keys(&shop, "odd").await;
    shop.publish(&[message("last", "fine")]).await.unwrap();
    mark_as_rejected(&shop).await;
    shop.pool.run("UPDATE pactum_participant.outbox SET attempts = 2 WHERE key <> 'last'").await;
    let sink = sink_with_one_timed_round();
    let _relay = shop.relay(sink.clone()).await;
    sink.gets(&["fine"]).await;
}

#[tokio::test]
async fn a_message_that_cannot_be_read_stops_no_round() {
    let shop = Shop::with_encoding("win1250").await;
    shop.publish(&[message("a", "unreadable"), message("b", "fine")]).await.unwrap();
    shop.pool.run(r"UPDATE pactum_participant.outbox SET key = E'\x81' WHERE key = 'a'").await;
    mark_as_rejected(&shop).await;
    let sink = sink_with_one_timed_round();
    let _relay = shop.relay(sink.clone()).await;
    sink.gets(&["fine"]).await;
    assert!(shop.held("UTF-8").await.is_rejected);
}

#[tokio::test]
async fn the_rounds_after_a_repair_do_not_each_read_all_rejected_rows() {
    let shop = Shop::open().await;
    let publish = "SELECT pactum_participant.publish('events', 't', n::text) FROM generate_series(1, 1000) n";
    shop.pool.run(publish).await;
    mark_as_rejected(&shop).await;
    let _relay = shop.relay(sink_with_one_timed_round()).await;
    let sql = "SELECT i.idx_tup_fetch FROM pg_stat_user_indexes i JOIN pg_stat_user_tables t USING (relid) \
               WHERE i.indexrelname = 'outbox_retries' AND t.n_tup_del = 1000";
    let counted = async || sqlx::query_scalar::<_, i64>(sql).fetch_optional(&shop.pool).await.unwrap();
    let rows = until("the statistics of all deliveries", counted).await;
    // A sort in each round reads 10 500.
    assert!(rows < 7000, "{rows}");
}
