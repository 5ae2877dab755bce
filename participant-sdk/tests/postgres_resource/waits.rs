//! Which lock waits are reported.

use std::collections::BTreeSet;

use pactum::resource::{BeginOptions, BranchContext};
use pactum::{Resource as _, testing};
use pactum_core::deadlock::LockHolder;
use pactum_test_kit::{Sql as _, assert_fails};

use crate::postgres_resource::bank::{Bank, until, write, yes};

/// Waits until the branch is reported as waiting. Returns the transactions that it waits for.
async fn holders(bank: &Bank, waiter: &BranchContext) -> BTreeSet<String> {
    until("a reported wait", async || {
        let waits = bank.resource.lock_waits().await.unwrap().into_iter();
        let holders = waits.filter(|wait| wait.gid == waiter.name.id.gid).map(|wait| wait.holder.to_string());
        Some(holders.collect::<BTreeSet<_>>()).filter(|holders| !holders.is_empty())
    })
    .await
}

fn named(branch: &BranchContext) -> String {
    LockHolder::Transaction(branch.name.id.gid).to_string()
}

/// A reader does not conflict with the holder, but with a migration that waits for the holder.
#[tokio::test]
async fn a_wait_behind_another_waiter_is_reported() {
    let bank = Bank::open().await;
    let ((holder, _), migration, reader) = (bank.prepared(1).await, bank.branch(), bank.branch());
    let (mut migrating, mut reading) = (bank.begin(&migration).await, bank.begin(&reader).await);
    let look = async {
        assert_eq!(holders(&bank, &migration).await, [named(&holder)].into());
        tokio::select! {
            read = sqlx::raw_sql("SELECT FROM ledger").execute(&mut *reading) => panic!("{read:?}"),
            found = holders(&bank, &reader) => assert_eq!(found, [named(&migration)].into()),
        }
    };
    tokio::select! {
        locked = sqlx::raw_sql("LOCK TABLE ledger").execute(&mut *migrating) => panic!("{locked:?}"),
        () = look => {}
    }
    bank.by_hand("ROLLBACK", &holder).await;
}

#[tokio::test]
async fn a_serializable_reader_keeps_no_writer_waiting() {
    let bank = Bank::open().await;
    bank.run("CREATE TABLE other (key int)").await;
    let (open, prepared, holder, writer) = (bank.branch(), bank.branch(), bank.branch(), bank.branch());
    let read = async |branch| {
        let mut work =
            testing::begin(&bank.resource, branch, BeginOptions::new().serializable()).await.unwrap();
        work.run("SELECT FROM ledger; INSERT INTO other VALUES (1)").await;
        work
    };
    read(&prepared).await.enlist().await.unwrap();
    yes(bank.resource.prepare(&prepared, None).await);
    let _reading = read(&open).await;
    let mut holding = bank.begin(&holder).await;
    holding.run("LOCK TABLE ledger IN SHARE MODE").await;
    holding.enlist().await.unwrap();
    let mut writing = bank.begin(&writer).await;
    tokio::select! {
        () = write(&mut writing, 1) => panic!("it does not wait"),
        found = holders(&bank, &writer) => assert_eq!(found, [named(&holder)].into()),
    }
    bank.by_hand("ROLLBACK", &prepared).await;
}

/// Its abort finds no statement to cancel.
#[tokio::test]
async fn a_wait_that_begins_after_the_abort_is_cancelled_too() {
    let bank = Bank::open().await;
    let ((holder, _), aborted) = (bank.prepared(1).await, bank.branch());
    let mut work = bank.begin(&aborted).await;
    bank.resource.abort(&aborted, None).await.unwrap();
    let look = until("the end of the wait", async || bank.resource.lock_waits().await.ok().and(None::<()>));
    tokio::select! {
        locked = sqlx::raw_sql("LOCK TABLE ledger").execute(&mut *work) => {
            assert_fails(locked, "due to user request");
        }
        () = look => {}
    }
    bank.by_hand("ROLLBACK", &holder).await;
}
