//! Tests resources that implement the trait `Store`, with its four methods `prepare`, `commit`, `abort` and `recover`.
//! Also tests that `pactum::testing::check_store` detects faulty implementations of that trait.

mod memory;
mod released;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use pactum::resource::{BranchPresence, Evidence};
use pactum::testing::{branch_context, check_store};
use pactum::{BoxError, Pactum, Participant, Resource as _, StoreResource, TransactionId};
use sqlx::Executor as _;

use self::memory::{Disk, Fault, Memory};
use crate::common::{COMMITTED, HAZARD};
use crate::postgres_resource::bank::{Bank, pool, until};

async fn start() -> Pactum {
    Pactum::embedded_strict(Bank::open().await.url).await.unwrap()
}

/// Starts one instance of a service, whose store keeps its data on the simulated `disk` and has the given fault. A test
/// simulates a crash of the instance by dropping the returned participant.
async fn copy(
    pactum: &Pactum,
    disk: &Arc<Mutex<Disk>>,
    fault: Fault,
) -> (StoreResource<Memory>, Participant) {
    let store = StoreResource::new("shelf", Memory::open(disk, fault)).unwrap();
    let participant = pactum.participant().resource(store.clone()).start().await.unwrap();
    participant.attached().await;
    (store, participant)
}

async fn is_finished(pactum: &Pactum, id: TransactionId) -> bool {
    pactum.unfinished(&[id].into()).await.unwrap().is_empty()
}

#[tokio::test]
async fn the_check_passes_a_sound_store_and_names_each_planted_fault() {
    let check = async |fault| {
        let disk = Arc::default();
        let open = async || Ok(Memory::open(&disk, fault));
        let result =
            check_store(open, |key, number| (key.to_owned(), number), async |store, key| Ok(store.read(key)))
                .await;
        assert!(disk.lock().unwrap().saved.is_empty(), "{fault:?}");
        result
    };
    check(Fault::None).await.unwrap();
    for (fault, words) in [
        (Fault::AppliesAtPrepare, "only `commit` may apply"),
        (Fault::SkipsEmptyList, "must save an empty list"),
        (Fault::Reverses, "in their order"),
        (Fault::AppliesAgain, "after a repeated `commit`"),
        (Fault::CommitFailsIfGone, "a repeated `commit` has failed"),
        (Fault::AbortFailsIfGone, "a repeated `abort` has failed"),
        (Fault::AwaitsBeforeRemoving, "have overlapped"),
        (Fault::BlocksBeforeRemoving, "have overlapped"),
        (Fault::RemovesFirst, "one atomic step"),
        (Fault::RecoversFromMemory, "misses a branch after a restart"),
    ] {
        let error = check(fault).await.expect_err(words).to_string();
        assert!(error.contains(words), "{fault:?}: {error}");
    }
}

#[tokio::test]
async fn changes_commit_in_their_order_and_a_refusal_leaves_only_the_labels_and_marks() {
    let pactum = start().await;
    let good = pactum.store("good", Memory::open(&Arc::default(), Fault::None)).await.unwrap();
    let full = pactum.store("full", Memory::open(&Arc::default(), Fault::RefusesAfterSaving)).await.unwrap();
    let run = async |second: &StoreResource<Memory>| {
        let work = async |tx| -> Result<(), BoxError> {
            good.add(&tx, ("key".into(), 1)).await?;
            Ok(second.add(&tx, ("key".into(), 2)).await?)
        };
        pactum.atomic(work).await
    };
    run(&good).await.unwrap();
    assert!(run(&full).await.unwrap_err().to_string().contains("the shelf is full"));

    let is_tidy = |store: &StoreResource<Memory>| store.store().disk().saved.len() == 2;
    until("the aborts", async || is_tidy(&good) && is_tidy(&full)).await;
    assert_eq!(good.store().read("key"), [1, 2]);

    good.store().disk().saved.clear();
    assert!(run(&good).await.unwrap_err().to_string().contains("has lost its label"));
}

#[tokio::test]
async fn a_store_that_cannot_keep_its_label_is_refused() {
    let refused = start().await.store("shelf", Memory::open(&Arc::default(), Fault::SkipsEmptyList)).await;
    assert!(refused.unwrap_err().to_string().contains("must also save an id that has no changes"));
}

#[tokio::test]
async fn after_a_crash_a_copy_with_the_same_disk_finishes_the_commit_once() {
    for crash in [Fault::HangsBeforeCommit, Fault::HangsAfterCommit] {
        let (pactum, disk) = (start().await, Arc::default());
        let _with_other_disk = copy(&pactum, &Arc::default(), Fault::None).await;
        let (store, crashing) = copy(&pactum, &disk, crash).await;
        let tx = pactum.begin().await.unwrap();
        let id = tx.id();
        store.add(tx.context(), ("key".into(), 1)).await.unwrap();
        tx.commit().wait_decision().await.unwrap();
        until("the commit hook", async || disk.lock().unwrap().hanging > 0).await;
        drop(crashing);

        let (store, _successor) = copy(&pactum, &disk, Fault::CommitFailsIfGone).await;
        until("the end", async || is_finished(&pactum, id).await).await;
        assert_eq!(store.store().read("key"), [1], "{crash:?}");
    }
}

#[tokio::test]
async fn only_the_disk_that_has_voted_acknowledges_a_branch_that_is_gone() {
    let [own, other] =
        [(); 2].map(|()| StoreResource::new("shelf", Memory::open(&Arc::default(), Fault::None)).unwrap());
    let label = own.check().await.unwrap().identity;
    assert_ne!(other.check().await.unwrap().identity, label);
    let (branch, vote) =
        (branch_context(&"test".parse().unwrap(), Duration::ZERO), Evidence::new("store", label.as_str()));

    assert_eq!(own.commit(&branch, &vote, None).await, COMMITTED);
    assert!(other.commit(&branch, &vote, None).await.unwrap_err().to_string().contains(&label));
    assert_eq!(other.replaces(&label).commit(&branch, &vote, None).await, HAZARD);

    own.store().disk().saved.clear();
    own.commit(&branch, &vote, Some(&vote)).await.unwrap_err();
}

#[tokio::test]
async fn changes_arrive_in_the_order_of_a_lock_that_is_freed_before_the_store_commits() {
    let (pactum, bank, disk) = (start().await, Bank::open().await, Arc::default());
    let locks = pactum.postgres("locks", pool(&bank.url, 2)).await.unwrap();
    let append = async |store: &StoreResource<Memory>, number| {
        let work = async |tx| -> Result<(), BoxError> {
            store.add(&tx, ("key".into(), number)).await?;
            Ok(locks.begin(&tx).await?.execute("LOCK ledger").await.map(drop)?)
        };
        pactum.atomic(work).await.unwrap();
    };
    let (slow, crashing) = copy(&pactum, &disk, Fault::HangsBeforeCommit).await;
    let (quick, _participant) = copy(&pactum, &disk, Fault::None).await;

    let second = async {
        until("the commit hook", async || disk.lock().unwrap().hanging > 0).await;
        let crash_later = async {
            tokio::time::sleep(Duration::from_millis(200)).await;
            drop(crashing);
        };
        tokio::join!(append(&quick, 2), crash_later);
    };
    tokio::join!(append(&slow, 1), second);
    assert_eq!(quick.store().read("key"), [1, 2]);
}

#[tokio::test]
async fn two_stores_cannot_save_their_ids_in_one_place() {
    let (pactum, disk) = (start().await, Arc::default());
    let receipts = pactum.store("receipts", Memory::open(&disk, Fault::None)).await.unwrap();
    let refused = pactum.store("invoices", Memory::open(&disk, Fault::None)).await.unwrap_err().to_string();
    assert!(refused.contains("the same place as the store receipts"), "{refused}");
    receipts.check().await.unwrap();
}

#[tokio::test]
async fn a_branch_that_an_operator_has_rolled_back_never_counts_as_committed() {
    for (commit, presence, outcome, values) in [
        (true, BranchPresence::Committed, COMMITTED, vec![1]),
        (false, BranchPresence::Aborted, HAZARD, vec![]),
    ] {
        let disk = Arc::default();
        let [store, successor] =
            [(); 2].map(|()| StoreResource::new("shelf", Memory::open(&disk, Fault::None)).unwrap());
        let vote = Evidence::new("store", store.check().await.unwrap().identity.as_str());
        let branch = branch_context(&"test".parse().unwrap(), Duration::ZERO);
        store.store().disk().saved.insert(branch.name.to_string().replace(':', "-"), vec![("key".into(), 1)]);

        assert_eq!(store.overrule(&branch, &vote, commit).await, Ok(presence));
        assert_eq!(store.overrule(&branch, &vote, !commit).await, Ok(BranchPresence::Unknown));
        assert_eq!(successor.commit(&branch, &vote, None).await, outcome);
        assert_eq!(store.store().read("key"), values);
    }
}

#[tokio::test]
async fn a_stuck_commit_holds_up_only_its_own_transaction_and_recovery_names_its_store() {
    let (pactum, bank, disk) = (start().await, Bank::open().await, Arc::default());
    let orders = pactum.postgres("orders", pool(&bank.url, 2)).await.unwrap();
    let sell = async |store: &StoreResource<Memory>| {
        let tx = pactum.begin().await.unwrap();
        let mut branch = orders.begin(tx.context()).await.unwrap();
        branch.execute("SELECT pg_current_xact_id()").await.unwrap();
        branch.enlist().await.unwrap();
        store.add(tx.context(), ("key".into(), 1)).await.unwrap();
        let outcome = tx.commit().wait_decision().outcome().await.unwrap();
        assert!(outcome.is_committed(), "{outcome:?}");
    };
    let (stuck, crashing) = copy(&pactum, &disk, Fault::HangsBeforeCommit).await;
    for sales in 1..=2 {
        sell(&stuck).await;
        until("the commit hook", async || disk.lock().unwrap().hanging >= sales).await;
    }

    drop(crashing);
    let _with_empty_disk = copy(&pactum, &Arc::default(), Fault::None).await;
    until("the store's name", async || {
        pactum.recovered(Duration::from_millis(500)).await.unwrap_err().to_string().contains("shelf")
    })
    .await;

    let _with_its_disk = copy(&pactum, &disk, Fault::None).await;
    pactum.recovered(Duration::from_mins(1)).await.unwrap();
}

#[tokio::test]
async fn a_store_commits_first_and_a_service_starts_while_it_is_down() {
    let config = pactum::embedded::Config { unknown_bound: Duration::from_secs(2), ..Default::default() };
    let pactum = Pactum::embedded_strict_with(Bank::open().await.url).config(config).start().await.unwrap();
    let (bank, disk) = (Bank::open().await, Arc::default());
    let orders = pactum.postgres("orders", pool(&bank.url, 2)).await.unwrap();
    let (store, crashing) = copy(&pactum, &disk, Fault::HangsBeforeCommit).await;

    let tx = pactum.begin().await.unwrap();
    store.add(tx.context(), ("key".into(), 1)).await.unwrap();
    orders.on(tx.context()).execute("INSERT INTO ledger (key) VALUES (1)").await.unwrap();
    tx.commit().wait_decision().await.unwrap();
    until("the commit hook", async || disk.lock().unwrap().hanging > 0).await;
    drop(crashing);

    pactum.recovered(Duration::from_mins(1)).await.unwrap();
    assert!(!bank.sees(1).await);
    bank.run("CREATE TABLE unrelated ()").await;
    let migration = bank.outside.execute("ALTER TABLE ledger ADD note text").await.unwrap_err();
    assert!(migration.to_string().contains("canceling statement"), "{migration}");

    let _back = copy(&pactum, &disk, Fault::None).await;
    until("the database's commit", async || bank.sees(1).await).await;
    bank.run("ALTER TABLE ledger ADD note text").await;
}

#[tokio::test]
async fn a_lock_of_at_commit_guards_the_read_of_a_store() {
    let (pactum, bank) = (start().await, Bank::open().await);
    let orders = pactum.postgres("orders", pool(&bank.url, 4)).await.unwrap();
    let shelf = pactum.store("shelf", Memory::open(&Arc::default(), Fault::None)).await.unwrap();
    let number = |catches_up| {
        let (pactum, orders, shelf) = (&pactum, &orders, &shelf);
        pactum.atomic(async move |tx| -> Result<(), BoxError> {
            orders.at_commit(&tx, pactum::Statement::new("SELECT pg_advisory_xact_lock(1)")).await?;
            if catches_up {
                pactum.catch_up(shelf).after(orders).await?;
            }
            let next = shelf.store().read("numbers").last().map_or(0, |last| last + 1);
            Ok(shelf.add(&tx, ("numbers".into(), next)).await?)
        })
    };
    futures::future::try_join_all([false, false, true, true].map(number)).await.unwrap();
    assert_eq!(shelf.store().read("numbers"), [0, 1, 2, 3]);
}
