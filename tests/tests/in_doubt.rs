//! Branches in doubt: killed participants, killed databases, and connections lost around PREPARE TRANSACTION, COMMIT
//! PREPARED and ROLLBACK PREPARED.

use std::time::Duration;

use pactum_test_kit::Sql as _;
use pactum_test_kit::postgres;
use pactum_test_kit::wait::until;
use pactum_test_kit::{Cut, Proxy};
use pactum_tests::bank;
use pactum_tests::cluster::{Cluster, new_log};
use pactum_tests::history::{TIMEOUT, Told};
use pactum_tests::process::{At, BankProcess, coordinator};

use crate::support::Banks;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_participant_killed_after_its_vote_keeps_its_locks_and_commits_after_its_restart() {
    // C3, C10: the decision is made while it is dead.
    let banks @ Banks { coordinator: c, b, .. } = &Banks::paused_at("decision-durable", 1).await;
    let dying = async {
        c.paused().await;
        b.role.kill().await;
        assert_eq!(b.books.prepared().await.unwrap().len(), 1);
        let query = "select 1 from accounts where id = '1' for update nowait";
        let error = sqlx::query(query).execute(b.books.pool()).await.unwrap_err();
        assert_eq!(error.as_database_error().unwrap().code().as_deref(), Some("55P03"), "the lock is held");
        c.resume();
        b.role.restart(None).await;
    };
    let done = banks.transfer_while(dying).await;
    assert_eq!(banks.check([done]).await, (1, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_prepared_branch_survives_a_crash_of_its_database_and_is_committed() {
    // D9.
    let server = postgres::own(&[]);
    let banks @ Banks { coordinator: c, .. } =
        &Banks::with_bank_b_on(&server, At::Pause("decision-durable", 1)).await;
    let dying = async {
        c.paused().await;
        server.kill().unwrap();
        c.resume(); // the database is down when Commit arrives
        server.restart().unwrap();
    };
    let done = banks.transfer_while(dying).await;
    assert_eq!(banks.check([done]).await, (1, 0));
}

/// Makes a transfer in which this statement of the second bank meets the fault. The next transfer must commit.
async fn cut_at(statement: &str, cut: Cut, expected: Option<Told>) {
    let cluster = Cluster::start().await;
    let (b, proxy) = cluster.bank_behind_proxy("bank-b", false).await;
    let banks = &Banks::of(cluster.bank("bank-a").await, b, cluster).await;
    proxy.arm(cut, statement);
    let done = banks.transfer_within(Duration::from_secs(20), "1", 5).await;
    proxy.fired(1).await;
    if let Some(expected) = expected {
        assert_eq!(done.told, expected, "{done:?}");
    }
    banks.check([done]).await;
    banks.commit_transfer("2", 5).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_lost_before_prepare_is_a_no_vote() {
    // D1.
    cut_at("PREPARE TRANSACTION", Cut::Before, Some(Told::Aborted)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_lost_during_prepare_leaves_nothing_prepared() {
    // D1: the server may still complete the statement.
    cut_at("PREPARE TRANSACTION", Cut::During, None).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_answer_to_prepare_leaves_nothing_prepared() {
    // D1: the branch is prepared, and the participant does not know it.
    cut_at("PREPARE TRANSACTION", Cut::Answer, None).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_lost_before_commit_prepared_commits_on_another() {
    // D2.
    cut_at("COMMIT PREPARED", Cut::Before, Some(Told::Committed)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_lost_during_commit_prepared_commits_once() {
    // D2, D4: the first session may still be working on it (55000).
    cut_at("COMMIT PREPARED", Cut::During, Some(Told::Committed)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_lost_answer_to_commit_prepared_the_branch_is_found_committed() {
    // D2, D3: the second attempt fails with 42704, and PostgreSQL says that the transaction id has committed.
    cut_at("COMMIT PREPARED", Cut::Answer, Some(Told::Committed)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_lost_answer_to_rollback_prepared_the_branch_is_found_aborted() {
    // D2: the coordinator dies before it decides.
    let c = coordinator(&new_log(), Some(At::Kill("vote-received", 2))).await;
    let url = bank::database(postgres::shared(), "bank-b").await;
    let proxy = Proxy::start(postgres::shared().port()).await;
    let b = BankProcess::start_on("bank-b", &url, &proxy.url(&url), &c.url(), false, None).await;
    let banks @ Banks { coordinator: c, .. } = &Banks::with_bank_b(b, c).await;
    proxy.arm(Cut::Answer, "ROLLBACK PREPARED");
    let moving = banks.transfer_within(Duration::from_secs(15), "1", 5);
    let dying = async {
        c.restart_after_death().await;
        proxy.fired(1).await;
    };
    let (done, ()) = futures::join!(moving, dying);
    assert_eq!(banks.check([done]).await, (0, 1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backend_terminated_under_an_open_branch_aborts_the_transaction() {
    // C1, with the participant alive: only its database session ends.
    let banks @ Banks { a, b, .. } = &Banks::start().await;
    let (tx, _) = banks.begin(TIMEOUT, "1", 5).await;
    let query = "select count(pg_terminate_backend(pid)) from pg_stat_activity
                 where datname = current_database() and state = 'idle in transaction'";
    assert_eq!(b.books.pool().value::<i64>(query).await, 1);
    let outcome = tx.commit().outcome().await.unwrap();
    assert!(!outcome.is_committed(), "{outcome:?}");
    assert_eq!(a.books.ledger().await.unwrap(), []);
    banks.check([]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transfers_keep_every_invariant_while_the_participants_stream_is_cut() {
    // E1, E9, E15.
    let cluster = Cluster::start().await;
    let (b, proxy) = cluster.bank_behind_stream("bank-b").await;
    let banks = &Banks::of(cluster.bank("bank-a").await, b, cluster).await;
    let mut transfers = Vec::new();
    let cutting = async {
        let mut ticks = tokio::time::interval(Duration::from_millis(150));
        for _ in 0..12 {
            ticks.tick().await;
            proxy.cut_all();
        }
    };
    let moving = async {
        for round in 0..40 {
            let account = (round % 10).to_string();
            transfers.push(banks.transfer_within(Duration::from_secs(5), &account, 1 + round % 3).await);
        }
    };
    futures::join!(cutting, moving);
    // Afterwards transfers commit again (AC5).
    until("a transfer that commits", async || {
        let last = banks.transfer("1", 1).await;
        transfers.push(last.clone());
        if last.told == Told::Committed { Ok(()) } else { Err(last) }
    })
    .await;
    banks.check(transfers).await;
}
