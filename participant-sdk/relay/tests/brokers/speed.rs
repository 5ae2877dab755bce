//! The relay beside the bare client of each broker. These print their figures; `tests/checks/relay_speed` runs them.
//!
//! Both send 256 bytes with an id, over 1 000 keys, and wait for the same acknowledgement. The bare client keeps 1 000
//! messages in flight. Each message of the backlog has a transaction of its own, whose owner has ended.

#![allow(clippy::print_stdout, reason = "the figures are the result")]

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::StreamExt as _;
use pactum_relay::async_nats::{HeaderMap, jetstream};
use pactum_relay::{Delivery, Limits, Nats, Outgoing, Sink};
use pactum_test_kit::Sql as _;
use uuid::Uuid;

use crate::stand::Shop;

const KEYS: u32 = 1000;
const BACKLOG: u32 = 50_000;
const ROUNDS: usize = 5;
static BODY: [u8; 256] = [b'x'; 256];

struct Counting<S>(S, Arc<AtomicU32>);

impl<S: Sink> Sink for Counting<S> {
    async fn send(&self, batch: &[Outgoing]) -> Vec<Delivery> {
        let deliveries = self.0.send(batch).await;
        let delivered = deliveries.iter().filter(|it| **it == Delivery::Delivered).count();
        self.1.fetch_add(delivered.try_into().unwrap(), Ordering::Relaxed);
        deliveries
    }

    fn batch_max(&self) -> usize {
        self.0.batch_max()
    }

    fn limits(&self) -> Limits {
        self.0.limits()
    }
}

/// The resident memory of this process, in MiB.
fn memory() -> f64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find(|line| line.starts_with("VmRSS")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse::<f64>().unwrap() / 1024.0
}

async fn fill(shop: &Shop, backlog: u32) {
    let (owner, log) = (Uuid::new_v4(), sqlx::PgPool::connect(&shop.log).await.unwrap());
    let ended =
        "INSERT INTO pactum.incarnations (id, address, ended_at, recovered_at) VALUES ($1, '', now(), now())";
    sqlx::query(ended).bind(owner).execute(&log).await.unwrap();
    let branch = format!("pactum:{}:{}", shop.pactum.cluster().unwrap(), owner.simple());
    // The planner's statistics are those of an empty table, as after a quiet time.
    shop.pool.run("TRUNCATE pactum_participant.outbox; ANALYZE pactum_participant.outbox").await;
    let fill = format!(
        "INSERT INTO pactum_participant.outbox (destination, id, branch, topic, key, body) \
         SELECT 'events', gen_random_uuid(), '{branch}:' || md5(n::text) || ':0000000000000001', 'orders.placed', \
                n % {KEYS}, repeat('x', 256)::bytea FROM generate_series(1, {backlog}) n"
    );
    shop.pool.run(&fill).await;
    shop.pool.run("CHECKPOINT").await;
}

/// The rate at which PostgreSQL alone reads and deletes a backlog, 1 000 rows at a time.
async fn database(shop: &Shop) -> f64 {
    fill(shop, BACKLOG).await;
    let (mut session, began) = (shop.pool.acquire().await.unwrap().detach(), Instant::now());
    let settings = "SET synchronous_commit = off; SET enable_seqscan = off; SET enable_bitmapscan = off; SET enable_sort = off";
    sqlx::raw_sql(settings).execute(&mut session).await.unwrap();
    let read = "SELECT position, id, branch, topic, key, headers, body FROM pactum_participant.outbox \
                WHERE destination = 'events' AND retry_at IS NULL ORDER BY position LIMIT 1000";
    let delete =
        "DELETE FROM pactum_participant.outbox WHERE destination = 'events' AND position BETWEEN $1 AND $2";
    while let [first, .., last] =
        sqlx::query_scalar::<_, i64>(read).fetch_all(&mut session).await.unwrap()[..]
    {
        sqlx::query(delete).bind(first).bind(last).execute(&mut session).await.unwrap();
    }
    f64::from(BACKLOG) / began.elapsed().as_secs_f64()
}

/// The rate at which a relay empties a backlog, and the most memory meanwhile.
async fn relay(shop: &Shop, sink: impl Sink, backlog: u32) -> (f64, f64) {
    fill(shop, backlog).await;
    let (delivered, began, mut most) = (Arc::new(AtomicU32::new(0)), Instant::now(), 0_f64);
    let relay = shop.relay(Counting(sink, Arc::clone(&delivered))).await;
    while delivered.load(Ordering::Relaxed) < backlog {
        assert!(began.elapsed() < Duration::from_mins(5), "{:?}", shop.outbox.list(None, 1).await);
        tokio::time::sleep(Duration::from_millis(10)).await;
        most = most.max(memory());
    }
    relay.stop().await;
    let rate = f64::from(backlog) / began.elapsed().as_secs_f64();
    assert_eq!(
        (shop.outbox.list(None, 1).await.unwrap(), delivered.load(Ordering::Relaxed)),
        (vec![], backlog)
    );
    (rate, most)
}

async fn compare(name: &str, sink: impl Sink + Clone, send: impl AsyncFn(String, String)) {
    let shop = Shop::open().await;
    let bare = async || {
        let began = Instant::now();
        let all = futures::stream::iter(0..BACKLOG)
            .map(|it| send((it % KEYS).to_string(), Uuid::new_v4().to_string()));
        all.buffer_unordered(KEYS as usize).count().await;
        f64::from(BACKLOG) / began.elapsed().as_secs_f64()
    };
    let mut rounds = Vec::new();
    for _ in 0..=ROUNDS {
        let (bare, (rate, memory)) = (bare().await, relay(&shop, sink.clone(), BACKLOG).await);
        let (long_rate, long_memory) = relay(&shop, sink.clone(), 10 * BACKLOG).await;
        rounds.push([
            database(&shop).await,
            bare,
            rate,
            rate / bare,
            long_rate / rate,
            memory,
            long_memory / memory,
        ]);
    }
    for (place, figure) in
        ["database", "bare", "relay", "to_bare", "long_rate", "mib", "long_memory"].iter().enumerate()
    {
        // The first round warms up.
        let mut all: Vec<f64> = rounds[1..].iter().map(|round| round[place]).collect();
        all.sort_by(f64::total_cmp);
        println!("\nfigure {name} {figure} {:.2} ({:.2} to {:.2})", all[ROUNDS / 2], all[0], all[ROUNDS - 1]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "tests/full relay_speed"]
async fn nats() {
    let (_broker, client, _) = super::nats(-1).await;
    let context = jetstream::new(client.clone());
    let send = async |key: String, id: String| {
        let mut headers = HeaderMap::new();
        headers.insert("Nats-Msg-Id", id);
        headers.insert("key", key);
        let sent = context.publish_with_headers("orders.placed", headers, Bytes::from_static(&BODY));
        sent.await.unwrap().await.unwrap();
    };
    compare("nats", Nats::new(client), send).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "tests/full relay_speed"]
#[cfg(feature = "kafka")]
async fn kafka() {
    use pactum_relay::rdkafka::message::{Header, OwnedHeaders};
    use pactum_relay::rdkafka::producer::{FutureProducer, FutureRecord};

    let (_broker, mut config) = super::kafka::start();
    let sink = pactum_relay::Kafka::new(config.clone()).unwrap();
    config.set("acks", "all").set("enable.idempotence", "true").set("linger.ms", "1");
    let producer: FutureProducer = config.create().unwrap();
    let send = async |key: String, id: String| {
        let headers = OwnedHeaders::new().insert(Header { key: "id", value: Some(&id) });
        let record = FutureRecord::to("orders.placed").key(&key).payload(&BODY).headers(headers);
        producer.send_result(record).unwrap().await.unwrap().unwrap();
    };
    compare("kafka", sink, send).await;
}
