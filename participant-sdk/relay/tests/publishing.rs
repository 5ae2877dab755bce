//! What `publish` and the inbox do in a branch.

use pactum::outbox::{self, Message};
use pactum::{BoxError, Statement};
use pactum_test_kit::wait::until;
use pactum_test_kit::{Sql as _, assert_fails};

use crate::stand::{Memory, Shop, message};

#[tokio::test]
async fn a_message_arrives_as_it_was_published_and_only_if_it_commits() {
    let (shop, sink) = (Shop::open().await, Memory::default());
    let _relay = shop.relay(sink.clone()).await;
    let aborted = shop.pactum.atomic(async |tx| -> Result<(), BoxError> {
        shop.orders.begin(&tx).await?.publish(message("a", "aborted")).await?;
        Err("sold out".into())
    });
    aborted.await.unwrap_err();
    let (key, body) = ("größe '; --\\", b"\0\xff'\\x41".as_slice());
    let odd = Message::to("events", "a'b").key(key).header("Trace.Id", "\"ü\" \\").body(body);
    shop.publish(&[odd.clone(), Message::to("other", "topic")]).await.unwrap();
    shop.pactum
        .atomic(async |tx| {
            Ok::<_, BoxError>(shop.orders.at_commit(&tx, Statement::publish(odd.clone())).await?)
        })
        .await
        .unwrap();
    until("two messages", async || sink.bodies().len() == 2).await;
    let arrived = sink.arrived.lock().unwrap().clone();
    for message in &arrived {
        assert_eq!((&*message.topic, message.key.as_deref(), &message.body[..]), ("a'b", Some(key), body));
        assert_eq!(message.headers, [("Trace.Id".into(), "\"ü\" \\".into())].into());
    }
    assert_ne!(arrived[0].id, arrived[1].id);
    assert_eq!(shop.outbox.list(Some("other"), 9).await.unwrap().len(), 1);
}

#[tokio::test]
async fn a_string_stays_as_it_is_and_a_missing_outbox_names_its_cure() {
    let (shop, sink) = (Shop::open().await, Memory::default());
    let relay = shop.relay(sink.clone()).await;
    shop.pool.run(r"SELECT pactum_participant.publish('events', 't', '\x41 \\ é')").await;
    sink.gets(&[r"\x41 \\ é"]).await;
    relay.stop().await;
    shop.pool.run("DROP SCHEMA pactum_participant CASCADE").await;
    let error = shop.publish(&[message("a", "")]).await.unwrap_err();
    assert!(format!("{error:?}").contains("pactum outbox install"), "{error:?}");
}

#[tokio::test]
async fn a_message_over_a_limit_is_refused_at_publish_and_its_transaction_aborts() {
    let (shop, plain) = (Shop::open().await, || message("a", ""));
    for (refused, words) in [
        (plain().body(vec![0; 900 * 1024 + 1]), "larger than 900 KiB"),
        (plain().body(vec![0; 200 << 20]), "larger than 900 KiB"),
        (plain().key("k".repeat(257)), "its key"),
        (plain().key(""), "its key"),
        (plain().key("a\r\nb"), "its key"),
        (plain().header("name", "a\r\nHost: b"), "the value of a header"),
        (plain().header("a: b", "c"), "the name of a header"),
        (plain().header("Pactum-Id", "c"), "must not begin with pactum-"),
        (plain().header("name", "v".repeat(16 * 1024)), "larger than 16 KiB"),
        (Message::to("Events", "topic"), "its destination"),
        (Message::to("events", "a 0\r\nPUB b"), "its topic"),
        (Message::to("events", ""), "its topic"),
    ] {
        let ignoring = shop.pactum.atomic(async |tx| -> Result<_, BoxError> {
            assert_fails(shop.orders.begin(&tx).await?.publish(refused.clone()).await, words);
            Ok(())
        });
        ignoring.await.unwrap_err();
    }
    let keys: Vec<_> = (0..65).map(|key| message(&key.to_string(), "")).collect();
    assert!(format!("{:?}", shop.publish(&keys).await.unwrap_err()).contains("at most 64 keys"));
    assert_eq!(shop.outbox.list(None, 1).await.unwrap(), []);
    let largest = message("0", "").body(vec![0; 900 * 1024]);
    shop.publish(&[&keys[..64], &[largest]].concat()).await.unwrap();
    shop.publish(&keys[1..]).await.unwrap();
}

#[tokio::test]
async fn a_key_has_the_order_of_its_commits_and_an_open_transaction_hides_no_other_key() {
    let (shop, sink) = (Shop::open().await, Memory::default());
    let _relay = shop.relay(sink.clone()).await;
    let mut first = shop.pool.begin().await.unwrap();
    let publish = "SELECT pactum_participant.publish('events', 'orders.placed', 'first', key => 'a')";
    sqlx::query(publish).execute(&mut *first).await.unwrap();
    let second = [message("a", "second"), message("a", "third")];
    let meanwhile = async {
        let waits = "SELECT 1 / count(*) FROM pg_stat_activity WHERE wait_event = 'advisory' AND datname = current_database()";
        until("a wait for the key", async || shop.pool.try_run(waits).await.ok()).await;
        shop.publish(&[message("b", "other")]).await.unwrap();
        sink.gets(&["other"]).await;
        first.commit().await.unwrap();
    };
    tokio::join!(shop.publish(&second), meanwhile).0.unwrap();
    sink.gets(&["other", "first", "second", "third"]).await;
}

#[tokio::test]
async fn the_inbox_lets_one_of_many_deliveries_work_and_forgets_one_that_aborts() {
    let shop = Shop::open().await;
    let handle = async |consumer, fails| {
        let handled = shop.pactum.atomic(async |tx| -> Result<_, BoxError> {
            let is_first = shop.orders.begin(&tx).await?.first_time(consumer, "id-1").await?;
            if fails { Err("it fails".into()) } else { Ok(is_first) }
        });
        handled.await
    };
    handle("billing", true).await.unwrap_err();
    let all = futures::future::try_join_all((0..8).map(|_| handle("billing", false))).await.unwrap();
    assert_eq!(all.into_iter().filter(|is_first| *is_first).count(), 1);
    assert!(handle("shipping", false).await.unwrap());
    handle("", false).await.unwrap_err();
}

#[tokio::test]
async fn installing_again_does_not_wait_for_a_prepared_branch() {
    let shop = Shop::open().await;
    shop.pool
        .run("BEGIN; SELECT pactum_participant.publish('events', 'a', ''); PREPARE TRANSACTION 'publishing'")
        .await;
    outbox::install(&shop.pool).await.unwrap();
    shop.pool.run(&outbox::install_sql()).await;
    shop.pool.run("ROLLBACK PREPARED 'publishing'").await;
}
