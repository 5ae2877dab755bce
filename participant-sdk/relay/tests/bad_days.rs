//! Sinks that fail, relays that end, and what operators see and do then.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use pactum::{BoxError, Cluster, TransactionId};
use pactum_relay::{Delivery, Outbox, OutboxError, Outgoing, Progress, Relay, Sink};
use pactum_test_kit::Sql as _;
use pactum_test_kit::wait::until;
use pactum_timers::NEVER;
use pactum_timers::relay::REJECTED_PAUSE;
use sqlx::PgPool;

use crate::stand::{Memory, Shop, database, message};

fn rejecting(body: &'static str) -> impl Fn(&Outgoing) -> Delivery {
    move |message| {
        if message.body == body { Delivery::Rejected("too odd\0".into()) } else { Delivery::Delivered }
    }
}

#[tokio::test]
async fn a_rejected_message_holds_only_its_key_and_an_operator_can_retry_or_drop_it() {
    REJECTED_PAUSE.set(NEVER);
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
    let has_all = |page: String| expected.iter().all(|line| page.contains(line));
    until("the metrics", async || has_all(shop.outbox.metrics().await.unwrap())).await;

    assert_eq!(shop.outbox.retry(&[odd.id]).await.unwrap(), [odd.id]);
    until("a second try", async || shop.held("too odd").await.attempts == 2).await;
    assert_eq!(shop.outbox.drop_messages(&[odd.id], "ada", "it's odd").await.unwrap(), [odd.id]);
    sink.gets(&["other", "later", "behind", "last"]).await;
    let kept = sqlx::query_as("SELECT body, dropped_by, reason FROM pactum_participant.outbox_dropped");
    let kept: (Vec<u8>, String, String) = kept.fetch_one(&shop.pool).await.unwrap();
    assert_eq!(kept, (b"odd".into(), "ada as postgres".into(), "it's odd".into()));
}

#[tokio::test]
async fn more_messages_behind_a_rejected_one_than_a_read_has_do_not_stop_other_keys() {
    REJECTED_PAUSE.set(NEVER);
    let (shop, sink) = (Shop::open().await, Memory::default());
    sink.answer(rejecting("odd"));
    shop.pool
        .run("SELECT pactum_participant.publish('events', 't', 'odd', 'a') FROM generate_series(1, 2500)")
        .await;
    shop.publish(&[message("b", "other")]).await.unwrap();
    let _relay = shop.relay(sink.clone()).await;
    sink.gets(&["other"]).await;
    sink.answer(rejecting(""));
    assert_eq!(shop.outbox.retry_all(None).await.unwrap(), 1);
    shop.drained().await;
    assert_eq!(sink.bodies().len(), 2501);
}

#[tokio::test]
async fn a_failure_in_a_long_backlog_lets_no_message_that_was_read_ahead_overtake() {
    let (shop, sink, has_failed) = (Shop::open().await, Memory::default(), AtomicBool::new(false));
    sink.answer(move |message| {
        let fails = message.body == "2500" && !has_failed.swap(true, Ordering::Relaxed);
        if fails { Delivery::Again("once".into()) } else { Delivery::Delivered }
    });
    let publish = "SELECT pactum_participant.publish('events', 't', n::text, (n % 50)::text) FROM generate_series(0, 4999) n";
    shop.pool.run(publish).await;
    let _relay = shop.relay(sink.clone()).await;
    shop.drained().await;
    let mut arrived: Vec<u32> = sink.bodies().iter().map(|body| body.parse().unwrap()).collect();
    arrived.sort_by_key(|number| number % 50);
    assert!(arrived.into_iter().eq((0..50).flat_map(|key| (key..5000).step_by(50))));
}

#[tokio::test]
async fn thousands_of_messages_that_wait_or_fail_do_not_stop_a_later_one() {
    let (shop, sink) = (Shop::open().await, Memory::default());
    sink.answer(
        |message| if message.body == "fails" { Delivery::Again("down".into()) } else { Delivery::Delivered },
    );
    let publish = |body| {
        format!("SELECT pactum_participant.publish('events', 't', '{body}') FROM generate_series(1, 5000)")
    };
    shop.pool.run(&format!("SET LOCAL pactum.branch = 'of another cluster'; {}", publish("waits"))).await;
    shop.pool.run(&publish("fails")).await;
    shop.publish(&[message("b", "other")]).await.unwrap();
    let _relay = shop.relay(sink.clone()).await;
    sink.gets(&["other"]).await;
}

/// Takes 10 ms for a batch, and never answers when it gets the body `hangs` again.
struct Slow(Memory, AtomicBool);

impl Sink for Slow {
    async fn send(&self, batch: &[Outgoing]) -> Vec<Delivery> {
        if batch[0].body != "hangs" {
            tokio::time::sleep(Duration::from_millis(10)).await;
            return self.0.send(batch).await;
        }
        if self.1.swap(true, Ordering::Relaxed) {
            self.0.send(batch).await;
            std::future::pending::<()>().await;
        }
        vec![Delivery::Again("once".into())]
    }
}

#[tokio::test]
async fn neither_a_repetition_that_hangs_nor_a_long_backlog_of_one_key_stops_the_others() {
    let (shop, sink) = (Shop::open().await, Memory::default());
    let _relay = shop.relay(Slow(sink.clone(), AtomicBool::new(false))).await;
    shop.publish(&[message("c", "hangs")]).await.unwrap();
    sink.gets(&["hangs"]).await;
    // They take five minutes.
    shop.pool
        .run("SELECT pactum_participant.publish('events', 't', 'busy', 'a') FROM generate_series(1, 30000)")
        .await;
    shop.publish(&[message("b", "other")]).await.unwrap();
    until("the other key", async || sink.bodies().iter().any(|body| body == "other")).await;
    assert_eq!(shop.held("once").await.attempts, 1);
}

#[tokio::test]
async fn the_rights_on_the_page_are_enough() {
    let (shop, sink) = (Shop::open().await, Memory::default());
    let rights = "CREATE ROLE worker LOGIN PASSWORD 'secret'; GRANT USAGE ON SCHEMA pactum_participant TO worker; \
        SET LOCAL search_path = pactum_participant; GRANT INSERT ON outbox, inbox, outbox_dropped TO worker; \
        GRANT SELECT, UPDATE, DELETE ON outbox TO worker; GRANT SELECT, INSERT, UPDATE ON lease TO worker";
    shop.pool.run(rights).await;
    let pool = PgPool::connect_lazy_with(
        (*shop.pool.connect_options()).clone().username("worker").password("secret"),
    );
    let work = "SELECT pactum_participant.first_time('a', 'b'), pactum_participant.publish('events', 't', body, 'a') \
                FROM unnest('{odd, behind}'::bytea[]) body";
    sqlx::query(work).execute(&pool).await.unwrap();
    sink.answer(rejecting("odd"));
    let _relay = Relay::start_at_once(&pool, "events", sink.clone()).await.unwrap();
    Outbox::new(pool).drop_messages(&[shop.held("too odd").await.id], "ada", "odd").await.unwrap();
    sink.gets(&["behind"]).await;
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
    let publish = "SELECT pactum_participant.publish('events', 't', repeat('x', 900000)::bytea) FROM generate_series(1, 25); \
        UPDATE pactum_participant.outbox SET branch = concat_ws(':', 'pactum:shop', md5(''), md5(id::text), '0000000000000001')";
    shop.pool.run(publish).await;
    let reads = Reads::default();
    let _relay = Relay::start(&reads, &shop.pool, "events", sink.clone()).await.unwrap();
    shop.drained().await;
    assert_eq!((reads.0.load(Ordering::Relaxed), sink.bodies().len()), (10, 25));
}

/// The most transactions that one read has had.
#[derive(Clone, Default)]
struct Reads(Arc<AtomicUsize>);

impl Progress for Reads {
    fn cluster(&self) -> Option<Cluster> {
        "shop".parse().ok()
    }

    fn unfinished<'a>(
        &'a self,
        ids: &'a BTreeSet<TransactionId>,
    ) -> BoxFuture<'a, Result<BTreeSet<TransactionId>, BoxError>> {
        self.0.fetch_max(ids.len(), Ordering::Relaxed);
        Box::pin(async { Ok(BTreeSet::new()) })
    }
}

/// Never answers for the topic `dead`.
struct Deaf(Memory);

impl Sink for Deaf {
    async fn send(&self, batch: &[Outgoing]) -> Vec<Delivery> {
        if batch[0].topic == "dead" { std::future::pending().await } else { self.0.send(batch).await }
    }
}

#[tokio::test]
async fn a_message_passes_the_backlog_of_a_dead_topic_unless_its_key_waits_there() {
    let (shop, sink) = (Shop::open().await, Memory::default());
    let publish = "SELECT pactum_participant.publish('events', 'dead', '') FROM generate_series(1, 20000); \
                   SELECT pactum_participant.publish('events', 'dead', '', 'a')";
    shop.pool.run(publish).await;
    shop.publish(&[message("a", "behind"), message("b", "1"), message("b", "2")]).await.unwrap();
    let _relay = shop.relay(Deaf(sink.clone())).await;
    sink.gets(&["1", "2"]).await;
}

#[tokio::test]
async fn a_reason_that_the_encoding_lacks_is_stored() {
    let (shop, sink) = (Shop::with_encoding("latin1").await, Memory::default());
    sink.answer(
        |it| if it.body == "odd" { Delivery::Rejected("it’s odd".into()) } else { Delivery::Delivered },
    );
    shop.publish(&[message("größe", "odd"), message("größe", "behind")]).await.unwrap();
    let _relay = shop.relay(sink.clone()).await;
    let odd = shop.held(r"it\u{2019}s odd").await;
    shop.outbox.drop_messages(&[odd.id], "Łucja", "it’s odd").await.unwrap();
    sink.gets(&["behind"]).await;
    assert_eq!(sink.arrived.lock().unwrap()[0].key.as_deref(), Some("größe"));
}

#[tokio::test]
async fn a_message_that_is_no_utf8_is_rejected_alone_and_can_be_dropped() {
    for encoding in ["sql_ascii", "win1252"] {
        let (shop, sink) = (Shop::with_encoding(encoding).await, Memory::default());
        shop.publish(&[message("a", "odd"), message("b", "other")]).await.unwrap();
        shop.pool.run(r"UPDATE pactum_participant.outbox SET key = E'\x81' WHERE key = 'a'").await;
        let _relay = shop.relay(sink.clone()).await;
        sink.gets(&["other"]).await;
        shop.outbox.drop_messages(&[shop.held("UTF-8").await.id], "ada", "odd").await.unwrap();
        shop.drained().await;
    }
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
    shop.pool.run(end).await;
    second.gets(&["3", "4"]).await;
    waiting.stop().await;
    assert_eq!(shop.outbox.backlog().await.unwrap(), []);
}

#[tokio::test]
async fn a_relay_that_could_never_send_does_not_start() {
    let pool = PgPool::connect(&database()).await.unwrap();
    let start = async |name| Relay::start_at_once(&pool, name, Memory::default()).await.unwrap_err();
    assert!(matches!(start("events").await, OutboxError::NotInstalled));
    assert!(matches!(start("no spaces").await, OutboxError::Destination));
}

#[tokio::test]
async fn a_relay_whose_task_panics_starts_again() {
    struct PanicsOnce(AtomicBool, Memory);
    impl Sink for PanicsOnce {
        async fn send(&self, batch: &[Outgoing]) -> Vec<Delivery> {
            self.1.send(batch).await
        }

        fn batch_max(&self) -> usize {
            assert!(self.0.swap(true, Ordering::Relaxed), "a defect");
            1
        }
    }
    let shop = Shop::open().await;
    let sink = Memory::default();
    shop.publish(&[message("a", "first")]).await.unwrap();
    let _relay = shop.relay(PanicsOnce(AtomicBool::new(false), sink.clone())).await;
    sink.gets(&["first"]).await;
}
