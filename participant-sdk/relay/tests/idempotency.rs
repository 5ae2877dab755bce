//! Idempotency keys. The work of each request is a message.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use pactum::BoxError;
use pactum::idempotency::{self, Key, KeyError};
use pactum::resource::BeginOptions;

use crate::stand::{Shop, message};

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

    shop.sql("UPDATE pactum_participant.inbox SET expires_at = expires_at - interval '24 hours'")
        .await
        .unwrap();
    assert_ne!(order(&shop, other("me")).await.unwrap(), first);
    let left = sqlx::query_scalar::<_, String>("SELECT consumer FROM pactum_participant.inbox");
    assert_eq!(left.fetch_all(&shop.pool).await.unwrap(), ["request:me"]);
}

#[tokio::test]
async fn what_fails_or_is_over_a_limit_stores_nothing() {
    let (shop, a) = (open().await, key("a"));
    let large = Key::new("me", "a", &"x".repeat(1 << 20)).unwrap();
    for key in [key(""), key("\0"), key(&"x".repeat(257)), large, key("a").keep(std::time::Duration::ZERO)] {
        let error = order(&shop, key).await.unwrap_err();
        assert!(matches!(error.downcast_ref(), Some(KeyError::Invalid(_))), "{error:?}");
    }
    for (result, words) in
        [(None, "sold out"), (Some(vec![f64::NAN]), "Json"), (Some(vec![0.5; 20_000]), "64 KiB")]
    {
        let failed = shop.pactum.idempotent(&shop.orders, &a, async |tx| -> Result<_, BoxError> {
            shop.orders.begin(&tx).await?.publish(message("a", "")).await?;
            Ok(result.clone().ok_or("sold out")?)
        });
        let error = format!("{:?}", failed.await.unwrap_err());
        assert!(error.contains(words), "{error}");
    }
    let claim = "SELECT pactum_participant.claim_key('me', 'a', '');";
    let store = "SELECT pactum_participant.store_result('me', 'a', '')";
    for (sql, words) in [(claim, "has no result"), (&claim.repeat(2), "already"), (store, "not claimed")] {
        assert!(shop.sql(sql).await.unwrap_err().to_string().contains(words), "{sql}");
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
    shop.sql(&idempotency::install_sql().repeat(2)).await.unwrap();
    order(&shop, key("a")).await.unwrap();
    assert_eq!([is_new("a").await, is_new("b").await], [false, true]);
}
