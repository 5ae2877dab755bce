//! Connections that are lost at critical moments.

use std::time::Duration;

use pactum::resource::BeginOptions;
use pactum::{BranchError, Resource, testing};
use pactum_core::coordinator::RegisterAnswer;
use pactum_core::outcome::BranchOutcome;
use pactum_test_kit::Cut;
use pactum_timers::NEVER;
use pactum_timers::sdk::{ABANDONED_GRACE, ACQUIRE_TIME_MAX};
use sqlx::Connection as _;
use tokio::time::timeout;

use crate::postgres_resource::bank::{ABORTED, Bank, COMMITTED, PATIENCE, until, write, yes};

/// [D1] The server process dies.
#[tokio::test]
async fn a_backend_killed_during_prepare_votes_no_and_leaves_nothing() {
    let bank = Bank::open().await;
    bank.install_turnstile().await;
    let blocker = bank.block_turnstile().await;
    let branch = bank.worked(1).await;
    let killing = bank.kill_stuck_backend();
    let (vote, ()) = tokio::join!(bank.resource.prepare(&branch, None), killing);
    assert!(vote.is_err(), "{vote:?}");
    blocker.close().await.unwrap();
    assert_eq!(bank.prepared_count().await, 0);
    assert!(!bank.sees(1).await);
    // The lost connection is not used again.
    let (branch, evidence) = bank.prepared(2).await;
    assert_eq!(bank.resource.commit(&branch, &evidence, Some(&evidence)).await, COMMITTED);
}

/// [D1] The connection is cut during PREPARE, but the server process lives on. It would finish the PREPARE
/// once the trigger's lock is free, long after the no vote.
#[tokio::test]
async fn a_backend_that_outlives_its_connection_cannot_prepare_after_the_no() {
    let bank = Bank::open().await;
    bank.install_turnstile().await;
    let (proxy, resource) = bank.behind_proxy().await;
    let blocker = bank.block_turnstile().await;
    let branch = bank.worked_on(&resource, 1).await;
    let cutting = async {
        bank.stuck_backend().await;
        proxy.cut_all();
    };
    let (vote, ()) = tokio::join!(resource.prepare(&branch, None), cutting);
    assert!(vote.is_err(), "{vote:?}");
    // The vote waited until the server process had ended, so the lock can be released now.
    blocker.close().await.unwrap();
    let locks = "pg_locks WHERE relation = 'ledger'::regclass AND mode = 'RowExclusiveLock'";
    until("the backend lets its locks go", async || bank.count(locks).await == 0).await;
    assert_eq!(bank.prepared_count().await, 0);
    assert!(!bank.sees(1).await);
}

/// [D1] PREPARE succeeded, but its answer was lost.
#[tokio::test]
async fn a_prepare_whose_answer_was_lost_votes_no_and_is_rolled_back() {
    let bank = Bank::open().await;
    let (proxy, resource) = bank.behind_proxy().await;
    let branch = bank.worked_on(&resource, 1).await;
    proxy.arm(Cut::Answer, "PREPARE TRANSACTION");
    let vote = resource.prepare(&branch, None).await;
    assert!(proxy.has_lost_an_answer());
    assert!(vote.is_err(), "{vote:?}");
    assert_eq!(bank.prepared_count().await, 0);
}

/// [D1] A firewall drops the connection before the order to prepare or commit arrives, or before its answer.
#[tokio::test]
async fn an_end_whose_answer_never_comes_is_found_out_and_not_waited_for() {
    let ends = async |one_phase: bool, arrives: bool| {
        let bank = Bank::open_with_marker().await;
        bank.install_turnstile().await;
        let (proxy, resource) = bank.behind_proxy().await;
        let branch = bank.worked_on(&resource, 1).await;
        let blocker = bank.block_turnstile().await;
        let forgetting = async {
            if arrives {
                bank.stuck_backend().await;
            }
            proxy.fall_silent();
            blocker.close().await.unwrap();
        };
        let ending = async {
            if one_phase {
                let answer = resource.commit_one_phase(&branch, None).await;
                assert_eq!(answer == RegisterAnswer::Committed, arrives, "{answer:?}");
            } else {
                let vote = resource.prepare(&branch, None).await;
                assert!(vote.is_err(), "{vote:?}");
            }
        };
        let ended = async { futures::join!(forgetting, ending) };
        timeout(PATIENCE, ended).await.expect("it waits for ever");
        assert_eq!(bank.prepared_count().await, 0);
        assert_eq!(bank.sees(1).await, one_phase && arrives);
    };
    futures::join!(ends(false, false), ends(false, true), ends(true, false), ends(true, true));
}

/// The same while the work is being enlisted.
#[tokio::test]
async fn work_on_a_dead_connection_is_not_handed_over_for_ever() {
    ABANDONED_GRACE.set(Duration::from_millis(100));
    let bank = Bank::open().await;
    let (proxy, resource) = bank.behind_proxy().await;
    let work = until("a branch begins in its short time", async || {
        let branch = testing::branch_context(&bank.cluster, Duration::from_secs(2));
        testing::begin(&resource, &branch, BeginOptions::new()).await.ok()
    })
    .await;
    proxy.fall_silent();
    let enlisted = timeout(PATIENCE, work.enlist()).await.expect("it waits for ever");
    assert!(matches!(enlisted, Err(BranchError::Ended(_))), "{enlisted:?}");
}

/// [D2]
#[tokio::test]
async fn a_commit_or_abort_whose_answer_was_lost_is_told_by_evidence() {
    let bank = Bank::open().await;
    let (proxy, resource) = bank.behind_proxy().await;
    for (key, remembered) in [(1, true), (2, false)] {
        let (branch, evidence) = bank.prepared(key).await;
        proxy.arm(Cut::Answer, "COMMIT PREPARED");
        let prepared = remembered.then_some(&evidence);
        let mut outcome = resource.commit(&branch, &evidence, prepared).await;
        assert!(proxy.has_lost_an_answer());
        if outcome.is_err() {
            // Without memory the first attempt already uses evidence, and the hook is called again.
            outcome = resource.commit(&branch, &evidence, prepared).await;
        }
        assert_eq!(outcome, COMMITTED);
        assert!(bank.sees(key).await);
    }
    let (branch, evidence) = bank.prepared(3).await;
    proxy.arm(Cut::Answer, "ROLLBACK PREPARED");
    assert_eq!(resource.abort(&branch, Some(&evidence)).await, ABORTED);
    assert_eq!(bank.prepared_count().await, 0);
}

/// [H5] The answer to the one-phase commit was lost. The marker tells the outcome.
#[tokio::test]
async fn a_one_phase_commit_whose_answer_was_lost_is_told_by_its_register() {
    let bank = Bank::open_with_marker().await;
    let (proxy, resource) = bank.behind_proxy().await;
    let branch = bank.worked_on(&resource, 1).await;
    proxy.arm(Cut::Answer, "INSERT INTO pactum_participant");
    let answer = resource.commit_one_phase(&branch, None).await;
    assert!(proxy.has_lost_an_answer());
    assert_eq!(answer, RegisterAnswer::Committed);
    assert!(bank.sees(1).await);
}

/// [H5] The connection is cut during the one-phase commit, but the server process lives on. The look-up waits
/// for the marker's key, so the answer is *unknown* and never *aborted*.
#[tokio::test]
async fn a_one_phase_commit_still_on_its_way_is_unknown_until_it_has_ended() {
    let bank = Bank::open_with_marker().await;
    bank.install_turnstile().await;
    let (proxy, resource) = bank.behind_proxy().await;
    let blocker = bank.block_turnstile().await;
    let branch = bank.worked_on(&resource, 1).await;
    let cutting = async {
        bank.stuck_backend().await;
        proxy.cut_all();
    };
    let (answer, ()) = tokio::join!(resource.commit_one_phase(&branch, None), cutting);
    assert_eq!(answer, RegisterAnswer::Unknown);
    assert_eq!(bank.restarted().settle(&branch).await, RegisterAnswer::Unknown);
    blocker.close().await.unwrap();
    until("the backend commits", async || bank.sees(1).await).await;
    assert_eq!(bank.restarted().settle(&branch).await, RegisterAnswer::Committed);
}

/// [H5] The server process dies before its commit, so the transaction is aborted for good.
#[tokio::test]
async fn a_backend_killed_during_one_phase_commit_is_aborted_for_good() {
    let bank = Bank::open_with_marker().await;
    bank.install_turnstile().await;
    let blocker = bank.block_turnstile().await;
    let branch = bank.worked(1).await;
    let killing = bank.kill_stuck_backend();
    let (answer, ()) = tokio::join!(bank.resource.commit_one_phase(&branch, None), killing);
    assert!(matches!(answer, RegisterAnswer::Aborted(_)), "{answer:?}");
    blocker.close().await.unwrap();
    let asked = bank.restarted().settle(&branch).await;
    assert!(matches!(asked, RegisterAnswer::Aborted(_)), "{asked:?}");
    assert!(!bank.sees(1).await);
}

/// [D9] [C2]
#[tokio::test]
async fn a_prepared_branch_survives_the_death_of_its_server() {
    let (server, bank) = Bank::on_own_server(&[]).await;
    let (committed, evidence) = bank.prepared(1).await;
    let (aborted, _) = bank.prepared(2).await;
    let open = bank.worked(3).await;
    server.kill().unwrap();
    ACQUIRE_TIME_MAX.set(Duration::from_millis(300));
    assert!(bank.resource.commit(&committed, &evidence, Some(&evidence)).await.is_err());
    ACQUIRE_TIME_MAX.set(NEVER);
    server.restart().unwrap();

    let restarted = bank.restarted();
    let found = restarted.recover(&bank.cluster).await.unwrap();
    assert_eq!(found.len(), 2);
    let found = found.iter().find(|found| found.name == committed.name).unwrap();
    assert!(found.evidence.same_execution(&evidence));
    // After a mere restart the evidence is still valid.
    assert_eq!(restarted.commit(&committed, &evidence, None).await, COMMITTED);
    assert_eq!(restarted.commit(&committed, &evidence, None).await, COMMITTED);
    assert_eq!(restarted.abort(&aborted, None).await, ABORTED);
    assert!(restarted.prepare(&open, None).await.is_err());
    // The first resource recovers as well, since it tests its connections before use.
    let vote = until("the old resource serves again", async || {
        let branch = bank.branch();
        let mut work = testing::begin(&bank.resource, &branch, BeginOptions::new()).await.ok()?;
        write(&mut work, 4).await;
        work.enlist().await.ok()?;
        Some((bank.resource.prepare(&branch, None).await, branch))
    })
    .await;
    let evidence = yes(vote.0);
    let again =
        until("it commits", async || bank.resource.commit(&vote.1, &evidence, Some(&evidence)).await.ok())
            .await;
    assert_eq!(again, BranchOutcome::Committed);
}
