//! Idempotency keys. The work of each request is a message.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use pactum::BoxError;
use pactum::idempotency::{self, Key, KeyError};
use pactum::resource::BeginOptions;
use pactum_test_kit::Sql as _;
use pactum_test_kit::wait::until;
use sqlx::AssertSqlSafe;

use crate::stand::{Shop, message};

const RELEASED: &str = include_str!("../../../tests/compat/idempotency.sql");

async fn open() -> Arc<Shop> {
    let shop = Shop::open().await;
    idempotency::install(&shop.pool).await.unwrap();
    Arc::new(shop)
}

fn key(name: &str) -> Key {
    Key::new("me", name, &(0..9).zip(0..).collect::<HashMap<u8, u8>>()).unwrap()
}

/// Each run of the work has another result.
async fn order(shop: &Shop, key: Key) -> Result<u32, BoxError> {
    static RUNS: AtomicU32 = AtomicU32::new(0);
    let ordered = shop.pactum.idempotent(&shop.orders, &key, async |tx| -> Result<_, BoxError> {
        shop.orders.begin(&tx).await?.publish(message("a", "")).await?;
        Ok(RUNS.fetch_add(1, Ordering::Relaxed))
    });
    ordered.await
}

/// Requests in SQL, with the numbers from `first` to `last` as keys.
fn requests(first: u32, last: u32) -> String {
    format!(
        "SELECT pactum_participant.claim_key('me', n::text, ''), pactum_participant.store_result('me', n::text, '') \
         FROM generate_series({first}, {last}) AS n;"
    )
}

async fn messages(shop: &Shop) -> usize {
    shop.outbox.list(None, 99).await.unwrap().len()
}

#[tokio::test]
async fn requests_at_once_take_effect_once_and_get_one_result() {
    let shop = open().await;
    for (done, key) in [(1, key("'; --ü")), (2, key("b").begin_with(BeginOptions::new().serializable()))] {
        let mut tasks = tokio::task::JoinSet::new();
        for _ in 0..6 {
            let (shop, key) = (Arc::clone(&shop), key.clone());
            tasks.spawn(async move { order(&shop, key).await.unwrap() });
        }
        assert_eq!(tasks.join_all().await, [order(&shop, key).await.unwrap(); 6]);
        assert_eq!(messages(&shop).await, done);
    }
}

#[tokio::test]
async fn a_key_belongs_to_one_scope_and_one_request_until_it_expires() {
    let shop = open().await;
    let first = order(&shop, key("a")).await.unwrap();
    assert_eq!(order(&shop, key("a")).await.unwrap(), first);
    let other = |scope| Key::new(scope, "a", "other").unwrap();
    assert!(matches!(order(&shop, other("me")).await.unwrap_err().downcast_ref(), Some(KeyError::Reused)));
    assert_ne!(order(&shop, other("you")).await.unwrap(), first);

    shop.pool.run("UPDATE pactum_participant.inbox SET expires_at = expires_at - interval '24 hours'").await;
    assert_ne!(order(&shop, other("me")).await.unwrap(), first);
    shop.pool.run(&requests(1, 300)).await;
    let left = sqlx::query_scalar::<_, String>("SELECT DISTINCT consumer FROM pactum_participant.inbox");
    assert_eq!(left.fetch_all(&shop.pool).await.unwrap(), ["request:me"]);
}

#[tokio::test]
async fn what_fails_or_is_over_a_limit_stores_nothing() {
    let (shop, a) = (open().await, key("a"));
    for key in
        [key(""), key("\"\""), key("\0"), key(&"x".repeat(257)), key("a").keep(std::time::Duration::ZERO)]
    {
        let error = order(&shop, key).await.unwrap_err();
        assert!(matches!(error.downcast_ref(), Some(KeyError::Invalid(_))), "{error:?}");
    }
    let failed = shop.pactum.idempotent(&shop.orders, &a, async |tx| -> Result<(), BoxError> {
        shop.orders.begin(&tx).await?.publish(message("a", "")).await?;
        Err("sold out".into())
    });
    assert_eq!(failed.await.unwrap_err().to_string(), "sold out");
    let claim = "SELECT pactum_participant.claim_key('me', 'a', '');";
    let store = "SELECT pactum_participant.store_result('me', 'a', '')";
    let quoted = r#"SELECT pactum_participant.claim_key('me', '""', '')"#;
    for (sql, words) in [
        (quoted, "is refused"),
        (claim, "has no result"),
        (&claim.repeat(2), "already"),
        (store, "not claimed"),
    ] {
        assert!(shop.pool.try_run(sql).await.unwrap_err().to_string().contains(words), "{sql}");
    }
    order(&shop, a).await.unwrap();
    assert_eq!(messages(&shop).await, 1);
}

#[tokio::test]
async fn an_inbox_keeps_its_messages_when_it_gets_keys() {
    let shop = Shop::open().await;
    let is_new = async |id: &str| -> bool {
        sqlx::query_scalar("SELECT pactum_participant.first_time('me', $1)")
            .bind(id)
            .fetch_one(&shop.pool)
            .await
            .unwrap()
    };
    assert!(is_new("a").await);
    assert!(format!("{:?}", order(&shop, key("a")).await).contains("install --keys"));
    shop.pool.run(&idempotency::install_sql().repeat(2)).await;
    order(&shop, key("a")).await.unwrap();
    assert_eq!([is_new("a").await, is_new("b").await], [false, true]);
}

/// The answer to a request whose work has this result.
macro_rules! answer {
    ($shop:expr, $key:expr, $result:expr) => {
        $shop
            .pactum
            .idempotent(&$shop.orders, &$key, async |tx| -> Result<_, BoxError> {
                let mut branch = $shop.orders.begin(&tx).await?;
                branch.publish(message("a", "")).await?;
                sqlx::query("SET CONSTRAINTS ALL IMMEDIATE").execute(&mut *branch).await?;
                Ok($result)
            })
            .await
    };
}

#[tokio::test]
async fn every_result_commits_and_a_repetition_gets_it_or_hears_that_it_has_committed() {
    let shop = open().await;
    let floats: Vec<f64> = (0..5000).map(|n| f64::from(n).sqrt()).collect();
    let large = Key::new("me", "floats", &"x".repeat(1 << 20)).unwrap();
    assert_eq!(answer!(shop, large, floats.clone()).unwrap(), floats);
    assert_eq!(answer!(shop, large, Vec::<f64>::new()).unwrap(), floats);

    let no_json = HashMap::from([((1, 2), 3)]);
    assert_eq!(answer!(shop, key("map"), no_json.clone()).unwrap(), no_json);
    assert!(answer!(shop, key("nan"), f64::NAN).unwrap().is_nan());
    for key in [large, key("map"), key("nan")] {
        let error = answer!(shop, key, 0.5).unwrap_err();
        assert!(matches!(error.downcast_ref(), Some(KeyError::Committed { .. })), "{error:?}");
    }
    assert_eq!(messages(&shop).await, 3);
}

#[tokio::test]
async fn repetitions_leave_the_pool_to_the_first_request() {
    let shop = open().await;
    let a = key("a");
    let repetitions = std::sync::Mutex::new(Vec::new());
    let first = shop.pactum.idempotent(&shop.orders, &a, async |_| -> Result<u32, BoxError> {
        for _ in 0..20 {
            let shop = Arc::clone(&shop);
            repetitions
                .lock()
                .unwrap()
                .push(tokio::spawn(async move { order(&shop, key("a")).await.unwrap() }));
        }
        // This one gives up while the others wait.
        let hasty = shop.pactum.begin().independent().timeout(std::time::Duration::from_millis(200));
        let error = hasty.idempotent(&shop.orders, &a, async |_| Ok::<_, BoxError>(0)).await.unwrap_err();
        assert!(matches!(error.downcast_ref(), Some(KeyError::InUse(None))), "{error:?}");
        shop.pool.try_run("SELECT 1").await?;
        Ok(u32::MAX)
    });
    assert_eq!(first.await.unwrap(), u32::MAX);
    for repetition in repetitions.into_inner().unwrap() {
        assert_eq!(repetition.await.unwrap(), u32::MAX);
    }
}

#[tokio::test]
async fn a_wait_that_the_server_ends_says_that_the_key_is_in_use() {
    let shop = open().await;
    let mut other = shop.pool.begin().await.unwrap();
    sqlx::raw_sql(AssertSqlSafe(requests(1, 1))).execute(&mut *other).await.unwrap();
    let cancel = "SELECT pg_cancel_backend(pid) FROM pg_stat_activity \
        WHERE datname = current_database() AND wait_event = 'transactionid'";
    let cancelled = until("a wait", async || sqlx::query(cancel).fetch_optional(&shop.pool).await.unwrap());
    let error = tokio::join!(order(&shop, key("1")), cancelled).0.unwrap_err();
    assert!(matches!(error.downcast_ref(), Some(KeyError::InUse(Some(_)))), "{error:?}");
}

/// How many of four serializable requests at once commit, and how many of 100 others search for expired keys.
async fn commits_and_searches(shop: &Shop, first: u32) -> (u32, i64) {
    shop.pool.run("ANALYZE pactum_participant.inbox").await;
    let mut open = Vec::new();
    for n in first..first + 4 {
        let mut session = shop.pool.begin_with("BEGIN ISOLATION LEVEL SERIALIZABLE").await.unwrap();
        sqlx::raw_sql(AssertSqlSafe(requests(n, n))).execute(&mut *session).await.unwrap();
        open.push(session);
    }
    let mut commits = 0;
    for session in open {
        commits += u32::from(session.commit().await.is_ok());
    }
    let scans = "SELECT pg_stat_get_xact_numscans('pactum_participant.inbox_expiry'::regclass) \
        + pg_stat_get_xact_numscans('pactum_participant.inbox'::regclass)";
    let mut session = shop.pool.begin().await.unwrap();
    let before: i64 = sqlx::query_scalar(scans).fetch_one(&mut *session).await.unwrap();
    sqlx::raw_sql(AssertSqlSafe(requests(101, 200))).execute(&mut *session).await.unwrap();
    let after: i64 = sqlx::query_scalar(scans).fetch_one(&mut *session).await.unwrap();
    (commits, after - before)
}

#[tokio::test]
async fn installing_again_mends_the_released_functions_and_keeps_their_keys() {
    let shop = Shop::open().await;
    shop.pool.run(RELEASED).await;
    let first = order(&shop, key("a")).await.unwrap();
    let guest = "CREATE ROLE no_owner; GRANT USAGE ON SCHEMA pactum_participant TO no_owner; SET LOCAL ROLE no_owner;";
    shop.pool.run(&format!("{guest}{}", include_str!("../../src/idempotency/install.sql"))).await;
    let (commits, searches) = commits_and_searches(&shop, 10).await;
    assert!(commits < 4 && searches >= 100, "{commits} {searches}");

    let mut running = shop.pool.begin().await.unwrap();
    running.run("SELECT pactum_participant.claim_key('me', 'b', '')").await;
    idempotency::install(&shop.pool).await.unwrap();
    running.run("SELECT pactum_participant.store_result('me', 'b', '')").await;
    running.commit().await.unwrap();
    // A released service starts afterwards.
    shop.pool.run(RELEASED).await;
    let (commits, searches) = commits_and_searches(&shop, 20).await;
    assert!(commits == 4 && searches < 20, "{commits} {searches}");
    assert_eq!(order(&shop, key("a")).await.unwrap(), first);
}
