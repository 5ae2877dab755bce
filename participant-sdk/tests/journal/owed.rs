//! Who makes a call that is owed, and when.

use std::sync::atomic::Ordering;

use pactum::BoxError;
use pactum::journal::Confirmation;

use super::*;

const LONG_PAUSE: &str = "UPDATE pactum_participant.journal SET retry_at = now() + interval '1 h'";

#[tokio::test]
async fn the_caller_can_tell_that_a_confirm_is_owed_and_the_next_run_makes_it() {
    let (shop, log) = (Shop::open().await, SERVER.create_database("log_of_a_job").unwrap());
    let start = async || {
        let (pactum, payments) = (Pactum::embedded_strict(&log).await.unwrap(), shop.payments());
        pactum.attach(payments.clone()).await.unwrap();
        pactum.recovered(Duration::from_mins(1)).await.unwrap();
        (pactum, payments)
    };
    let (pactum, payments) = start().await;
    shop.remote.set("confirm", Some(Trouble::AnswerLost));
    let paid = pactum.atomic(async |tx| -> Result<_, BoxError> {
        payments.reserve(&tx, 7).await?;
        Ok(tx)
    });
    assert_eq!(paid.await.unwrap().unfinished()[0].resource.as_str(), "payments");
    assert_eq!(payments.owed().await, Ok(1));
    drop((pactum, payments));
    shop.pool.run(LONG_PAUSE).await;
    shop.remote.set("confirm", None);
    let (_pactum, payments) = start().await;
    assert_eq!(payments.owed().await, Ok(0));
}

#[tokio::test]
async fn a_repeated_commit_waits_for_a_running_call_and_for_the_pause_after_a_failed_one() {
    let shop = Shop::open().await;
    let (payments, copy) = (shop.payments(), shop.payments());
    let (branch, evidence) = shop.prepared(&payments).await;
    shop.remote.set("confirm", Some(Trouble::Waits));
    let meanwhile = async {
        shop.reaches(&["confirming+"]).await;
        copy.commit(&branch, &evidence, None).await.unwrap_err();
        shop.remote.set("confirm", Some(Trouble::AnswerLost));
    };
    tokio::join!(payments.commit(&branch, &evidence, None), meanwhile).0.unwrap_err();
    shop.pool.run(LONG_PAUSE).await;
    assert_fails(payments.commit(&branch, &evidence, None).await, "the answer was lost");
    assert_eq!(shop.remote.calls.load(Ordering::Relaxed), 2);
}

#[tokio::test]
async fn a_test_leaves_the_entries_of_another_one_alone() {
    let shop = Shop::open().await;
    drop(shop.prepared(&shop.payments()).await);
    shop.pool
        .run("UPDATE pactum_participant.journal SET state = 'confirming', retry_at = now() - interval '1 h'")
        .await;
    let (pactum, _payments) = shop.start().await;
    pactum.recovered(Duration::from_mins(1)).await.unwrap();
    assert_eq!(shop.remote.holds(), [Hold::Held(7)]);
}

#[tokio::test]
async fn a_skipped_field_reaches_reserve_and_is_not_stored() {
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Charge {
        #[serde(skip)]
        card: String,
    }
    let (shop, (pactum, _)) = (Shop::open().await, testing::start_strict().await.unwrap());
    let payments = Journaled::builder("payments", shop.pool.clone())
        .reserve(async |_, charge: Charge| Ok(Reservation::Reserved(charge.card.len())))
        .confirm(async |_, _, _| Ok(Confirmation::Done))
        .cancel(async |_, _, _| Ok(()))
        .build()
        .unwrap();
    pactum.attach(payments.clone()).await.unwrap();
    let tx = pactum.begin().await.unwrap();
    assert_eq!(payments.reserve(tx.context(), Charge { card: "4242".into() }).await.unwrap(), 4);
    assert_eq!(shop.pool.value::<String>("SELECT request FROM pactum_participant.journal").await, "{}");
}
