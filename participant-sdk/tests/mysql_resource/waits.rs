//! Lock waits between branches, and their end (D15).

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use pactum::resource::{BeginOptions, BranchContext, LockHolder, LockWait};
use pactum::{MysqlResource, Resource as _, testing};
use pactum_postgres_server::MysqlKind;
use pactum_test_kit::{Sql as _, assert_fails};
use sqlx::MySqlConnection;
use tokio::task::JoinHandle;

use crate::mysql_resource::bank::{Bank, resource, until};

async fn change(session: &mut MySqlConnection, entry: i64) -> Result<(), sqlx::Error> {
    let change = sqlx::query("UPDATE ledger SET amount = amount + 1 WHERE entry = ?");
    change.bind(entry).execute(session).await.map(drop)
}

/// A branch that has changed `entry`.
async fn holder(bank: &Bank, entry: i64) -> BranchContext {
    let (branch, mut work) = bank.work().await;
    change(&mut work, entry).await.unwrap();
    work.enlist().await.unwrap();
    branch
}

/// A branch that waits until it can change `entry`.
async fn waiter(bank: &Bank, entry: i64) -> (BranchContext, JoinHandle<Result<(), sqlx::Error>>) {
    let (branch, mut work) = bank.work().await;
    let waits = tokio::spawn(async move {
        let changed = change(&mut work, entry).await;
        work.leave().await;
        changed
    });
    (branch, waits)
}

fn wait(waiter: &BranchContext, holder: &BranchContext) -> LockWait {
    let (name, holder) = (&waiter.name, LockHolder::Transaction(holder.name.id.gid));
    LockWait { gid: name.id.gid, branch: name.branch, holder }
}

/// Waits until exactly these waits are reported.
async fn reported(resource: &MysqlResource, expected: &[LockWait]) {
    let expected: BTreeSet<&LockWait> = expected.iter().collect();
    until("the report", async || {
        let waits = resource.lock_waits().await.unwrap();
        waits.iter().collect::<BTreeSet<_>>() == expected
    })
    .await;
}

#[tokio::test]
async fn a_wait_is_reported_for_an_open_branch_and_for_a_prepared_one() {
    for (_, bank) in Bank::of_each_kind().await {
        bank.run("INSERT INTO ledger (entry) VALUES (1), (2), (3)").await;
        let (open, prepared) = (holder(&bank, 1).await, holder(&bank, 2).await);
        bank.resource.prepare(&prepared, None).await.unwrap();
        // A prepared branch that nobody waits for.
        let idle = holder(&bank, 3).await;
        bank.resource.prepare(&idle, None).await.unwrap();
        let ((one, first), (two, second)) = (waiter(&bank, 1).await, waiter(&bank, 2).await);
        reported(&bank.resource, &[wait(&one, &open), wait(&two, &prepared)]).await;
        for holder in [open, prepared, idle] {
            bank.resource.abort(&holder, None).await.unwrap();
        }
        first.await.unwrap().unwrap();
        second.await.unwrap().unwrap();
        reported(&bank.resource, &[]).await;
    }
}

#[tokio::test]
async fn a_wait_for_a_branch_of_another_process_is_reported() {
    for (_, bank) in Bank::of_each_kind().await {
        bank.run("INSERT INTO ledger (entry) VALUES (1)").await;
        let (open, other) = (bank.branch(), bank.restarted());
        let mut work = testing::begin_mysql(&other, &open, BeginOptions::new()).await.unwrap();
        change(&mut work, 1).await.unwrap();
        let (branch, waits) = waiter(&bank, 1).await;
        let expected = [wait(&branch, &open)];
        let others = async {
            loop {
                // It does not wait itself, but may have to tell whom it blocks.
                assert_eq!(other.lock_waits().await.unwrap(), []);
                tokio::task::yield_now().await;
            }
        };
        tokio::select! {
            () = reported(&bank.resource, &expected) => {}
            () = others => {}
        }
        work.leave().await;
        waits.await.unwrap().unwrap();
    }
}

#[tokio::test]
async fn a_wait_for_another_program_is_reported_with_its_session_and_those_that_it_waits_for() {
    for (_, bank) in Bank::of_each_kind().await {
        bank.run("INSERT INTO ledger (entry) VALUES (1), (2)").await;
        let open = holder(&bank, 1).await;
        let mut plain = bank.outside.begin().await.unwrap();
        change(&mut plain, 2).await.unwrap();
        let id: u64 = plain.value("SELECT CONNECTION_ID()").await;
        let plain = tokio::spawn(async move {
            change(&mut plain, 1).await?;
            plain.rollback().await
        });
        let (branch, waits) = waiter(&bank, 2).await;
        let for_branch = wait(&branch, &open);
        let session = LockHolder::Session(format!("connection {id} of user pactum").into());
        reported(&bank.resource, &[LockWait { holder: session, ..for_branch.clone() }, for_branch]).await;
        bank.resource.abort(&open, None).await.unwrap();
        plain.await.unwrap().unwrap();
        waits.await.unwrap().unwrap();
    }
}

#[tokio::test]
async fn a_branch_that_is_not_needed_stops_waiting_and_leaves_a_sound_session() {
    for (_, bank) in Bank::of_each_kind().await {
        bank.run("INSERT INTO ledger (entry) VALUES (1)").await;
        let open = holder(&bank, 1).await;
        let (branch, waits) = waiter(&bank, 1).await;
        reported(&bank.resource, &[wait(&branch, &open)]).await;
        bank.resource.abort(&branch, None).await.unwrap();
        assert_fails(waits.await.unwrap(), "interrupted");
        // Without a statement, there is nothing to cancel.
        bank.resource.stop_waiting(&open).await;
        bank.resource.prepare(&open, None).await.unwrap();
        bank.resource.abort(&open, None).await.unwrap();
        assert!(bank.sees(1).await);
    }
}

/// MySQL has a right of its own for this.
#[tokio::test]
#[ignore = "tests/full mysql"]
async fn waits_that_the_user_may_not_see_are_no_error_and_can_be_ended() {
    let mut bank = Bank::open(MysqlKind::MySql).await;
    bank.run("INSERT INTO ledger (entry) VALUES (1)").await;
    let (user, url) = bank.user("ALL").await;
    bank.run(&format!("GRANT XA_RECOVER_ADMIN ON *.* TO {user}")).await;
    bank.resource = resource(&url);

    let open = holder(&bank, 1).await;
    let (branch, waits) = waiter(&bank, 1).await;
    // Younger branches are not looked for.
    let since = Instant::now();
    while since.elapsed() < Duration::from_secs(1) {
        assert_eq!(bank.resource.lock_waits().await.unwrap(), []);
        tokio::task::yield_now().await;
    }
    bank.resource.abort(&branch, None).await.unwrap();
    waits.await.unwrap().unwrap_err();
    bank.resource.abort(&open, None).await.unwrap();
}
