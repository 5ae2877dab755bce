//! [H5] Markers of transactions with a single branch.

use std::time::Duration;

use pactum::resource::BeginOptions;
use pactum::{AbortKind, PostgresResource, Resource, testing};
use pactum_core::coordinator::RegisterAnswer;
use pactum_test_kit::{Sql as _, scale};
use pactum_timers::NEVER;
use pactum_timers::sdk::SETTLE_LOCK_TIME_MAX;
use sqlx::Connection as _;

use crate::postgres_resource::bank::{Bank, operation, until, write};

fn aborted(answer: &RegisterAnswer) -> bool {
    matches!(answer, RegisterAnswer::Aborted(_))
}

/// A second instance asks while the first one's transaction is open and has written its marker.
#[tokio::test]
async fn an_asker_waits_for_a_commit_under_way_and_does_not_read_past_it() {
    let bank = Bank::open_with_marker().await;
    bank.install_turnstile().await;
    let (branch, slow) = (bank.worked(1).await, bank.worked(2).await);
    let blocker = bank.block_turnstile().await;
    let restarted = bank.restarted();
    let asking = async {
        bank.stuck_backend().await;
        SETTLE_LOCK_TIME_MAX.set(Duration::from_millis(100));
        let first = restarted.settle(&slow).await;
        SETTLE_LOCK_TIME_MAX.set(NEVER);
        blocker.close().await.unwrap();
        (first, restarted.settle(&slow).await)
    };
    let (answer, (under_way, after)) = tokio::join!(bank.resource.commit_one_phase(&slow, None), asking);
    assert_eq!(under_way, RegisterAnswer::Unknown);
    assert_eq!((answer, after), (RegisterAnswer::Committed, RegisterAnswer::Committed));
    assert_eq!(bank.resource.commit_one_phase(&branch, None).await, RegisterAnswer::Committed);
}

/// The deadline passes before the commit begins. The marker then says *aborted*, and the commit's plain
/// insert fails. With DO NOTHING the data would be committed nevertheless.
#[tokio::test]
async fn a_commit_that_comes_after_the_asker_commits_nothing() {
    let bank = Bank::open_with_marker().await;
    let branch = bank.worked(1).await;
    assert!(aborted(&bank.restarted().settle(&branch).await));
    let answer = bank.resource.commit_one_phase(&branch, None).await;
    let RegisterAnswer::Aborted(reason) = &answer else { panic!("{answer:?}") };
    assert!(reason.message.contains("23505"), "{reason}");
    assert!(!bank.sees(1).await);
}

/// Markers are deleted only below the floor, and there no new ones are written or read.
#[tokio::test]
async fn under_the_floor_nothing_is_written_and_the_answer_is_forgotten() {
    let bank = Bank::open_with_marker().await;
    let (first, second) = (bank.worked(1).await, bank.worked(2).await);
    assert_eq!(bank.resource.commit_one_phase(&first, None).await, RegisterAnswer::Committed);
    assert_eq!(bank.resource.forget_markers(second.name.id.gid).await, Ok(1));
    assert_eq!(bank.resource.settle(&first).await, RegisterAnswer::Forgotten);
    assert_eq!(bank.resource.commit_one_phase(&first, None).await, RegisterAnswer::Forgotten);
    assert_eq!(bank.resource.commit_one_phase(&second, None).await, RegisterAnswer::Forgotten);
    assert!(!bank.sees(2).await);
    assert_eq!(bank.count("pactum_participant.marker").await, 0);
    // The floor never goes down.
    assert_eq!(bank.resource.forget_markers(first.name.id.gid).await, Ok(0));
    assert_eq!(bank.resource.settle(&second).await, RegisterAnswer::Forgotten);
    let third = bank.worked(3).await;
    assert_eq!(bank.resource.commit_one_phase(&third, None).await, RegisterAnswer::Committed);
}

/// The floor cannot pass a running commit.
#[tokio::test]
async fn raising_the_floor_waits_for_commits_under_way() {
    let bank = Bank::open_with_marker().await;
    bank.install_turnstile().await;
    let branch = bank.worked(1).await;
    let blocker = bank.block_turnstile().await;
    let gid = branch.name.id.gid;
    let restarted = bank.restarted();
    let raising = async {
        bank.stuck_backend().await;
        let refused = restarted.forget_markers(gid).await;
        blocker.close().await.unwrap();
        refused
    };
    let (answer, refused) = tokio::join!(bank.resource.commit_one_phase(&branch, None), raising);
    assert!(refused.unwrap_err().to_string().contains("55P03"));
    assert_eq!(answer, RegisterAnswer::Committed);
    assert_eq!(restarted.settle(&branch).await, RegisterAnswer::Committed);
}

#[tokio::test]
async fn markers_older_than_their_retention_are_forgotten_in_batches() {
    let bank = Bank::open_with_marker().await;
    bank.run(
        "INSERT INTO pactum_participant.marker \
         SELECT lpad(to_hex(n), 32, '0')::uuid, gen_random_uuid(), '0000000000000001', true \
           FROM generate_series(1, 2500) n",
    )
    .await;
    let young = bank.worked(1).await;
    assert_eq!(bank.resource.commit_one_phase(&young, None).await, RegisterAnswer::Committed);
    let hour = Duration::from_hours(1);
    assert_eq!(bank.resource.forget_markers_older_than(hour).await, Ok(2500));
    assert_eq!(bank.resource.settle(&young).await, RegisterAnswer::Committed);
}

/// [H3, H5] An operation runs again after the answer to its commit was lost.
#[tokio::test]
async fn an_operation_executed_again_takes_effect_once() {
    let bank = Bank::open_with_marker().await;
    let resource = bank.restarted().operation("note", |bank, _| {
        Box::pin(async move {
            sqlx::query("INSERT INTO ledger (key) VALUES ((random() * 1e15)::bigint)").execute(bank).await?;
            Ok(())
        })
    });
    let note = operation("note");
    let branch = bank.branch();
    for _ in 0..3 {
        let answer = resource.commit_one_phase(&branch, Some(&note)).await;
        assert_eq!(answer, RegisterAnswer::Committed);
    }
    assert_eq!(bank.count("ledger").await, 1);
    assert!(aborted(&resource.commit_one_phase(&bank.branch(), Some(&operation("unknown"))).await));
}

/// [C6] The same in one phase.
#[tokio::test]
async fn a_failed_or_ended_transaction_is_aborted_in_one_phase_too() {
    let bank = Bank::open_with_marker().await;
    for statement in ["SELECT 1/0", "ROLLBACK", "ROLLBACK AND CHAIN"] {
        let (branch, mut work) = bank.work().await;
        write(&mut work, 1).await;
        work.try_run(statement).await.ok();
        testing::hold_unseen(work, 1000);
        let answer = bank.resource.commit_one_phase(&branch, None).await;
        let RegisterAnswer::Aborted(reason) = &answer else { panic!("{statement}: {answer:?}") };
        assert_eq!(reason.kind, AbortKind::LocalFailure, "{statement}: {reason}");
        assert!(!bank.sees(1).await);
        assert!(aborted(&bank.restarted().settle(&branch).await));
    }
}

#[tokio::test]
async fn a_read_only_branch_has_a_register_too() {
    let bank = Bank::open_with_marker().await;
    for closed in [false, true] {
        let (branch, work) = bank.work_with(BeginOptions::new().read_only()).await;
        work.enlist().await.unwrap();
        if closed {
            assert!(aborted(&bank.restarted().settle(&branch).await));
        }
        let answer = bank.resource.commit_one_phase(&branch, None).await;
        assert_eq!(aborted(&answer), closed, "{answer:?}");
        assert_eq!(bank.restarted().settle(&branch).await == RegisterAnswer::Committed, !closed);
    }
}

/// [D16] A plain COMMIT obeys `synchronous_commit`. So a one-phase commit switches it on, whatever was set
/// before. A stronger setting stays.
#[tokio::test]
async fn one_phase_commit_is_synchronous_whatever_was_set() {
    let bank = Bank::open_with_marker().await;
    bank.run(
        "CREATE TABLE seen (value text); \
         CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS \
         'BEGIN INSERT INTO seen VALUES (current_setting(''synchronous_commit'')); RETURN NULL; END'; \
         CREATE CONSTRAINT TRIGGER note AFTER INSERT ON ledger \
         DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION note()",
    )
    .await;
    for (key, set, expected) in [
        (1, "SET LOCAL synchronous_commit = off", "on"),
        (2, "SET LOCAL synchronous_commit = local", "on"),
        (3, "SET LOCAL synchronous_commit = remote_apply", "remote_apply"),
    ] {
        let (branch, mut work) = bank.work().await;
        write(&mut work, key).await;
        work.run(set).await;
        work.enlist().await.unwrap();
        let answer = bank.resource.commit_one_phase(&branch, None).await;
        assert_eq!(answer, RegisterAnswer::Committed);
        let seen: Vec<String> = bank.outside.column("DELETE FROM seen RETURNING value").await;
        assert_eq!(seen, [expected], "{set}");
    }
}

/// Look-ups and commits run at the same time for many transactions. All answers about a transaction agree
/// with each other and with the data.
#[tokio::test]
async fn racing_askers_and_committers_agree() {
    let bank = Bank::open_with_marker().await;
    let other: PostgresResource = bank.restarted();
    for key in 0..scale(20, 60) {
        let branch = bank.worked(key).await;
        let (committed, first, second) = tokio::join!(
            bank.resource.commit_one_phase(&branch, None),
            other.settle(&branch),
            other.settle(&branch),
        );
        let last = until("the register is definite", async || {
            let answer = other.settle(&branch).await;
            (answer != RegisterAnswer::Unknown).then_some(answer == RegisterAnswer::Committed)
        })
        .await;
        for answer in [committed, first, second] {
            match answer {
                RegisterAnswer::Committed => assert!(last, "{key}"),
                RegisterAnswer::Aborted(_) => assert!(!last, "{key}"),
                RegisterAnswer::Unknown => {}
                RegisterAnswer::Forgotten => panic!("nothing was forgotten"),
            }
        }
        assert_eq!(bank.sees(key).await, last, "{key}");
    }
}

#[tokio::test]
async fn installing_twice_at_once_is_harmless() {
    let bank = Bank::open().await;
    let install = || PostgresResource::install(&bank.outside);
    let results = tokio::join!(install(), install(), install());
    assert_eq!(results, (Ok(()), Ok(()), Ok(())));
    sqlx::PgConnection::connect(&bank.url).await.unwrap().close().await.unwrap();
}
