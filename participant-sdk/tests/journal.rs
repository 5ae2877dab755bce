//! Hooks with a journal, on a real PostgreSQL and a remote system in memory.

mod owed;
mod remote;

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use pactum::journal::{self, Journaled, Reservation, ReserveError};
use pactum::resource::{BranchContext, BranchPresence, BranchQuestion, Evidence, Operation};
use pactum::testing::{self, Fixture, branch_context};
use pactum::{Cluster, Pactum, Resource as _, TransactionError};
use pactum_postgres_server::PostgresServer;
use pactum_test_kit::wait::until_eq;
use pactum_test_kit::{Sql as _, assert_fails, postgres};
use pactum_timers::sdk::SWEEP_PERIOD;
use sqlx::PgPool;

use self::remote::{Hold, REFUSED, Remote, Trouble};
use crate::boxed::AtomicBoxed as _;
use crate::common::{COMMITTED, HAZARD, until, yes};

type Payments = Journaled<u64, String>;

/// A journal needs no prepared transactions.
static SERVER: LazyLock<PostgresServer> =
    LazyLock::new(|| postgres::own(&[("max_prepared_transactions", "0")]));

struct Shop {
    pool: PgPool,
    remote: Arc<Remote>,
}

impl Shop {
    async fn open() -> Self {
        let shop = Self::without_journal().await;
        journal::install(&shop.pool).await.unwrap();
        journal::install(&shop.pool).await.unwrap();
        shop
    }

    async fn without_journal() -> Self {
        let url = postgres::database(&SERVER, "shop");
        Self { pool: PgPool::connect(&url).await.unwrap(), remote: Arc::default() }
    }

    fn payments(&self) -> Payments {
        self.remote.builder(&self.pool).late_for(Duration::ZERO).build().unwrap()
    }

    async fn start(&self) -> (Pactum, Payments) {
        SWEEP_PERIOD.set(Duration::from_millis(200));
        let ((pactum, _), payments) = (testing::start_strict().await.unwrap(), self.payments());
        pactum.attach(payments.clone()).await.unwrap();
        (pactum, payments)
    }

    async fn prepared(&self, payments: &Payments) -> (BranchContext, Evidence) {
        let branch = branch_context(&Cluster::new("shop").unwrap(), Duration::from_mins(1));
        testing::reserve(payments, &branch, 7).await.unwrap();
        let evidence = yes(payments.prepare(&branch, None).await);
        (branch, evidence)
    }

    /// Waits until the entries, oldest first, have these states. A `+` follows if the request is still stored.
    async fn reaches(&self, expected: &[&str]) {
        let query = "SELECT state || CASE WHEN request IS NULL THEN '' ELSE '+' END \
                     FROM pactum_participant.journal ORDER BY begun_at";
        until_eq(&format!("the states {expected:?}"), expected, async || {
            self.pool.column::<String>(query).await
        })
        .await;
    }
}

impl Fixture for Shop {
    type Resource = Payments;

    async fn restart(&self) -> Payments {
        self.payments()
    }

    async fn work(&self, payments: &Payments, branch: &BranchContext, key: u64) -> Result<(), String> {
        testing::reserve(payments, branch, key).await.map_err(|error| error.to_string())
    }

    async fn count(&self, key: u64) -> Result<u64, String> {
        Ok(self.remote.holds().iter().filter(|hold| **hold == Hold::Confirmed(key)).count() as u64)
    }

    fn operation(&self, key: u64) -> Option<Operation> {
        Some(Operation { name: "reserve".into(), payload: key.to_string().into_bytes().into() })
    }

    fn refused_operation(&self) -> Option<Operation> {
        self.operation(REFUSED)
    }

    fn keeps_entries(&self) -> bool {
        true
    }
}

#[tokio::test]
async fn the_contract_holds() {
    let checked = testing::contract(&Shop::open().await).await.unwrap();
    assert_eq!(checked.len(), 24, "{checked:?}");
}

#[tokio::test]
async fn a_commit_confirms_and_an_abort_cancels_and_both_erase_the_request() {
    let shop = Shop::open().await;
    let (pactum, payments) = shop.start().await;
    let receipt = pactum.begin().atomic_boxed(async |tx| Ok(payments.reserve(&tx, 7).await?)).await.unwrap();
    assert_eq!(receipt, "it's \\ 7; --");
    let failed = pactum.begin().atomic_boxed(async |tx| -> Result<(), _> {
        payments.reserve(&tx, 8).await?;
        Err("sold out".into())
    });
    failed.await.unwrap_err();
    shop.reaches(&["confirmed", "cancelled"]).await;
    assert_eq!(shop.remote.holds(), [Hold::Confirmed(7)]);
}

#[tokio::test]
async fn a_transaction_cannot_commit_without_its_receipt() {
    let shop = Shop::open().await;
    let (pactum, payments) = shop.start().await;
    for (trouble, request, words) in [
        (None, REFUSED, "refused: declined"),
        (Some(Trouble::AnswerLost), 7, "reserve: the answer was lost"),
        (Some(Trouble::Panic), 7, "reserve: the closure panicked"),
    ] {
        shop.remote.set("reserve", trouble);
        let ignoring = pactum.begin().atomic_boxed(async |tx| {
            assert_fails(payments.reserve(&tx, request).await, words);
            Ok(())
        });
        let error = ignoring.await.unwrap_err().downcast::<TransactionError>().unwrap();
        assert_eq!(error.certainty(), pactum::Certainty::DidNotHappen);
    }
    // A reserve without an answer is watched until its deadline.
    shop.pool.run("UPDATE pactum_participant.journal SET deadline = now()").await;
    shop.reaches(&["cancelled"; 3]).await;
    assert_eq!(shop.remote.holds(), []);
}

#[tokio::test]
async fn a_reserve_that_its_cancel_has_overtaken_is_cancelled_again() {
    let shop = Shop::open().await;
    let (pactum, payments) = shop.start().await;
    shop.remote.set("reserve", Some(Trouble::Waits));
    let impatient = pactum.begin().atomic_boxed(async |tx| {
        tokio::select! {
            _ = payments.reserve(&tx, 7) => unreachable!("it waits"),
            () = shop.reaches(&["trying+"]) => Ok(()),
        }
    });
    impatient.await.unwrap_err();
    shop.reaches(&["watching+"]).await;
    shop.remote.set("reserve", None);
    shop.reaches(&["cancelled"]).await;
    assert_eq!((shop.remote.holds(), shop.remote.reserved()), (vec![], 1));
}

#[tokio::test]
async fn an_expired_reservation_is_a_heuristic_outcome_and_is_kept() {
    let shop = Shop::open().await;
    let (pactum, payments) = shop.start().await;
    let late = pactum.begin().atomic_boxed(async |tx| {
        payments.reserve(&tx, 7).await?;
        shop.remote.expire();
        Ok(())
    });
    let error = late.await.unwrap_err();
    assert!(matches!(error.downcast_ref(), Some(TransactionError::Heuristic { .. })), "{error:?}");
    pactum.begin().atomic_boxed(async |tx| Ok(payments.reserve(&tx, 8).await?)).await.unwrap();
    shop.pool.run("UPDATE pactum_participant.journal SET ended_at = now() - interval '8 days', deadline = '2000-01-01'")
    .await;
    let _restarted = shop.start().await;
    shop.reaches(&["lost+"]).await;
}

#[tokio::test]
async fn operators_see_state_key_and_last_error_and_the_sweeper_repeats_the_call() {
    let shop = Shop::open().await;
    let payments = shop.payments();
    let (branch, evidence) = shop.prepared(&payments).await;
    shop.remote.set("confirm", Some(Trouble::AnswerLost));
    payments.commit(&branch, &evidence, None).await.unwrap_err();
    let shown = payments.examine(&[BranchQuestion::new(branch.name.clone(), None)]).await.unwrap();
    let note = format!("confirming; key {}; last error: confirm: the answer was lost", evidence.execution);
    assert_eq!((shown[0].presence, &shown[0].note), (BranchPresence::Prepared, &note));
    // Neither an operator nor an abort can turn it round.
    assert!(
        payments.overrule(&branch, &evidence, false).await.unwrap_err().to_string().contains("has begun")
    );
    payments.abort(&branch, None).await.unwrap_err();
    shop.remote.set("confirm", None);
    let (restarted, _payments) = shop.start().await;
    let adopt = sqlx::query("UPDATE pactum_participant.journal SET name = replace(name, 'shop', $1)");
    adopt.bind(restarted.cluster().unwrap().to_string()).execute(&shop.pool).await.unwrap();
    shop.reaches(&["confirmed"]).await;
    assert_eq!(shop.remote.holds(), [Hold::Confirmed(7)]);
}

#[tokio::test]
async fn a_stored_request_that_cannot_be_read_is_an_error_and_is_not_skipped() {
    let shop = Shop::open().await;
    let payments = shop.payments();
    let (branch, _) = shop.prepared(&payments).await;
    shop.pool.run("UPDATE pactum_participant.journal SET request = '{}'").await;
    assert_fails(payments.abort(&branch, None).await, "the JSON of the request cannot be read");
    shop.reaches(&["cancelling+"]).await;
}

#[tokio::test]
async fn a_commit_at_a_restored_journal_is_a_hazard() {
    let shop = Shop::open().await;
    let payments = shop.payments();
    for restore in [
        "DELETE FROM pactum_participant.journal",
        "UPDATE pactum_participant.journal SET state = 'trying', quiet = false, receipt = NULL",
    ] {
        let (branch, evidence) = shop.prepared(&payments).await;
        shop.pool.run(restore).await;
        assert_eq!(payments.commit(&branch, &evidence, None).await, HAZARD);
        assert_eq!(payments.recover(&branch.name.cluster).await.unwrap(), []);
    }
}

#[tokio::test]
async fn an_abort_of_a_reservation_that_the_journal_has_lost_is_a_hazard() {
    let shop = Shop::open().await;
    let payments = shop.payments();
    let (branch, evidence) = shop.prepared(&payments).await;
    shop.pool.run("DELETE FROM pactum_participant.journal").await;
    assert_eq!(payments.abort(&branch, Some(&evidence)).await, HAZARD);
}

#[tokio::test]
async fn another_running_instance_lists_a_reservation_only_after_its_deadline() {
    let shop = Shop::open().await;
    let (first, second) = (shop.payments(), shop.payments());
    let (branch, _) = shop.prepared(&first).await;
    shop.pool.run("UPDATE pactum_participant.journal SET begun_at = now() + interval '1 min'").await;
    assert_eq!(second.recover(&branch.name.cluster).await.unwrap(), []);
    shop.pool.run("UPDATE pactum_participant.journal SET deadline = now()").await;
    assert_eq!(second.recover(&branch.name.cluster).await.unwrap().len(), 1);
}

#[tokio::test]
async fn a_malformed_operation_votes_no_without_a_call_and_is_not_quoted() {
    let shop = Shop::open().await;
    let branch = branch_context(&Cluster::new("shop").unwrap(), Duration::from_mins(1));
    let operation = Operation { name: "reserve".into(), payload: b"\"4111\"".as_slice().into() };
    let reason = shop.payments().prepare(&branch, Some(&operation)).await.unwrap_err().to_string();
    assert!(reason.contains("cannot be read") && !reason.contains("4111"), "{reason}");
    shop.reaches(&[]).await;
}

#[tokio::test]
async fn a_second_execution_of_an_operation_leaves_the_first_alone() {
    let shop = Shop::open().await;
    let (first, second, operation) = (shop.payments(), shop.payments(), shop.operation(7));
    let branch = branch_context(&Cluster::new("shop").unwrap(), Duration::from_mins(1));
    let evidence = yes(first.prepare(&branch, operation.as_ref()).await);
    second.prepare(&branch, operation.as_ref()).await.unwrap_err();
    assert_eq!(second.commit(&branch, &evidence, None).await, COMMITTED);
    assert_eq!((shop.remote.holds(), shop.remote.reserved()), (vec![Hold::Confirmed(7)], 1));
}

#[tokio::test]
async fn mistakes_are_refused_with_their_cure() {
    let shop = Shop::without_journal().await;
    let (pactum, _) = testing::start_strict().await.unwrap();
    assert_fails(pactum.attach(shop.payments()).await, "pactum::journal::install");
    let reserve = |_, text: String| async { Ok(Reservation::Reserved(text)) };
    let incomplete = || Journaled::builder("texts", shop.pool.clone()).reserve(reserve);
    assert!(incomplete().build().unwrap_err().to_string().contains("all three closures"));

    journal::install(&shop.pool).await.unwrap();
    let texts =
        incomplete().confirm(|_, _, _| async { unreachable!() }).cancel(|_, _, _| async { unreachable!() });
    let (texts, tx) = (texts.build().unwrap(), pactum.begin().await.unwrap());
    assert!(matches!(texts.reserve(tx.context(), String::new()).await, Err(ReserveError::Branch(_))));
    pactum.attach(texts.clone()).await.unwrap();
    assert_fails(texts.reserve(tx.context(), "x".repeat(64 * 1024)).await, "the limit is 64 KiB");
}

#[tokio::test]
async fn the_sweeper_ends_with_its_resource() {
    let shop = Shop::open().await;
    shop.start().await.0.shutdown().await;
    until("the closures are dropped", async || Arc::strong_count(&shop.remote) == 1).await;
}
