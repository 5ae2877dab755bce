//! Named locks: who has to wait, until when, and what happens if a lock is not taken.

use std::time::Duration;

use pactum::resource::{BeginOptions, BranchContext};
use pactum::{AbortKind, Resource as _, Statement};
use pactum_test_kit::{Sql as _, postgres};

use crate::postgres_resource::bank::{Bank, refused, write, yes};

const NAME: &str = "accounts";

/// Whether nobody holds the lock. Asks with the key that the documentation names for other programs.
async fn is_free(bank: &Bank, name: &str) -> bool {
    sqlx::query_scalar("SELECT pg_try_advisory_xact_lock(hashtextextended('pactum:' || $1, 0))")
        .bind(name)
        .fetch_one(&bank.outside)
        .await
        .unwrap()
}

#[tokio::test]
async fn a_lock_is_held_until_the_decision_even_if_process_and_server_crash() {
    let (server, bank) = Bank::on_own_server(&[]).await;
    let mut voted = Vec::new();
    for (name, shared) in [("alone", false), ("together", true)] {
        let (branch, mut work) = bank.work().await;
        if shared { work.lock_shared(name).await } else { work.lock(name).await }.unwrap();
        // Nothing is written, but the branch must not vote read-only.
        work.enlist().await.unwrap();
        voted.push((name, yes(bank.resource.prepare(&branch, None).await), branch));
    }
    server.kill().unwrap();
    server.restart().unwrap();
    let restarted = bank.restarted();
    for (name, evidence, branch) in voted {
        assert!(!is_free(&bank, name).await, "{name}");
        restarted.commit(&branch, &evidence, None).await.unwrap();
        assert!(is_free(&bank, name).await, "{name}");
    }
}

/// The transfer is committed in one database, and the order for the other one is still on its way.
#[tokio::test]
async fn a_reader_of_two_databases_does_not_see_half_of_a_transfer() {
    let (a, b) = (Bank::open().await, Bank::open().await);
    let mut transfer = Vec::new();
    for bank in [&a, &b] {
        let (branch, mut work) = bank.work().await;
        work.lock(NAME).await.unwrap();
        write(&mut work, 1).await;
        work.enlist().await.unwrap();
        transfer.push((yes(bank.resource.prepare(&branch, None).await), branch));
    }
    let commit = async |bank: &Bank, (evidence, branch): &(_, BranchContext)| {
        bank.resource.commit(branch, evidence, Some(evidence)).await.unwrap();
    };
    commit(&a, &transfer[0]).await;
    let reading = async {
        let mut seen = Vec::new();
        for bank in [&a, &b] {
            let (_, mut work) = bank.work_with(BeginOptions::new().read_only()).await;
            work.lock_shared(NAME).await.unwrap();
            let rows: i64 = work.value("SELECT count(*) FROM ledger").await;
            seen.push(rows);
        }
        seen
    };
    let committing = async {
        b.stuck_backend().await;
        commit(&b, &transfer[1]).await;
    };
    let (seen, ()) = tokio::join!(reading, committing);
    assert_eq!(seen, [1, 1]);
}

#[tokio::test]
async fn a_read_only_branch_shares_a_lock_until_its_commit() {
    let bank = Bank::open().await;
    let (branch, mut work) = bank.work_with(BeginOptions::new().read_only()).await;
    work.lock_shared(NAME).await.unwrap();
    let (_, mut other) = bank.work().await;
    other.lock_shared(NAME).await.unwrap();
    other.leave().await;
    work.enlist().await.unwrap();
    let evidence = yes(bank.resource.prepare(&branch, None).await);
    assert!(!is_free(&bank, NAME).await);
    bank.resource.commit(&branch, &evidence, None).await.unwrap();
    assert!(is_free(&bank, NAME).await);
}

/// With an older snapshot, a branch would not see what the
/// last holder has written.
#[tokio::test]
async fn a_branch_for_which_the_lock_would_mean_too_little_is_refused() {
    let bank = Bank::open().await;
    let options = BeginOptions::new;
    for (options, shared, says) in [
        (options().read_only(), false, "not read-only"),
        (options().repeatable_read(), false, "READ COMMITTED"),
        (options().repeatable_read(), true, "READ COMMITTED"),
        (options().serializable().read_only(), true, "READ COMMITTED"),
    ] {
        let (branch, mut work) = bank.work_with(options).await;
        let taken = if shared { work.lock_shared(NAME).await } else { work.lock(NAME).await };
        let reason = refused(taken);
        assert!(reason.kind == AbortKind::VotedNo && reason.message.contains(says), "{options:?}: {reason}");
        assert!(is_free(&bank, NAME).await);
        // A service that ignores the error does not get its work committed.
        assert_eq!(refused(work.enlist().await), reason);
        assert_eq!(bank.resource.prepare(&branch, None).await, Err(reason));
    }
}

#[tokio::test]
async fn a_name_has_1_to_200_bytes() {
    let bank = Bank::open().await;
    for (name, is_good) in [
        ("ü".repeat(100), true),
        (String::from(r"it's \ $1"), true),
        (String::new(), false),
        ("x".repeat(201), false),
        (String::from("a\0b"), false),
    ] {
        let (branch, mut work) = bank.work().await;
        assert_eq!(work.lock(&name).await.is_ok(), is_good, "{name:?}");
        assert!(!is_good || !is_free(&bank, &name).await, "{name:?}");
        // A later lock that is taken does not make up for it.
        assert_eq!(work.lock("another").await.is_ok(), is_good, "{name:?}");
        assert_eq!(work.enlist().await.is_ok(), is_good, "{name:?}");
        bank.resource.abort(&branch, None).await.unwrap();
    }
}

/// The transaction may run again, as after any lock timeout.
#[tokio::test]
async fn a_lock_that_is_not_free_in_time_makes_the_branch_vote_no() {
    let bank = Bank::open().await;
    let (_, mut holder) = bank.work().await;
    holder.lock(NAME).await.unwrap();
    let short = BeginOptions::new().lock_timeout(Duration::from_millis(1));
    let (_, mut work) = bank.work_with(short).await;
    let reason = refused(work.lock(NAME).await);
    assert_eq!(reason.kind, AbortKind::LockTimeout, "{reason}");
    assert_eq!(refused(work.enlist().await), reason);
}

#[tokio::test]
async fn a_branch_that_stopped_waiting_for_a_lock_votes_no() {
    let bank = Bank::open().await;
    let (_, mut holder) = bank.work().await;
    holder.lock(NAME).await.unwrap();
    let (_, mut work) = bank.work().await;
    tokio::select! {
        taken = work.lock(NAME) => panic!("{taken:?}"),
        _ = bank.stuck_backend() => {}
    }
    // The server grants the lock now, but the service did not wait for the answer.
    holder.leave().await;
    write(&mut work, 1).await;
    assert!(refused(work.enlist().await).message.contains("stopped waiting"));
    assert!(!bank.sees(1).await);
}

#[tokio::test]
async fn statements_take_locks_too() {
    let bank = Bank::open().await;
    let vote = async |first: Statement| {
        let add = Statement::new("INSERT INTO ledger (key) SELECT count(*) FROM ledger");
        bank.vote(vec![first, add]).await
    };
    // The statement after the lock sees what the last holder has written.
    let (_, mut holder) = bank.work().await;
    holder.lock(NAME).await.unwrap();
    let mut outside = postgres::connect(&bank.url).await;
    let releasing = async {
        bank.stuck_backend().await;
        write(&mut outside, 0).await;
        holder.leave().await;
    };
    let ((resource, branch, voted), ()) = tokio::join!(vote(Statement::lock(NAME)), releasing);
    let evidence = voted.unwrap();
    assert!(!is_free(&bank, NAME).await);
    resource.commit(&branch, &evidence, Some(&evidence)).await.unwrap();
    assert!(is_free(&bank, NAME).await && bank.sees(1).await);

    let (.., voted) = vote(Statement::lock_shared("")).await;
    assert!(voted.unwrap_err().message.contains("1 to 200 bytes"));
    bank.run(
        "DO $$ BEGIN EXECUTE format('ALTER DATABASE %I SET default_transaction_isolation = ''serializable''', \
         current_database()); END $$",
    )
    .await;
    let (.., voted) = vote(Statement::lock(NAME)).await;
    assert!(voted.unwrap_err().message.contains("READ COMMITTED"));
    assert_eq!(bank.prepared_count().await, 0);
}
