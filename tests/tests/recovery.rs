//! What happens to applications and branches when a coordinator or a participant restarts.

use std::time::Duration;

use pactum_proto::v1;
use pactum_proto::v1::transactions_service_client::TransactionsServiceClient;
use pactum_test_kit::Sql as _;
use pactum_test_kit::wait::until;
use pactum_tests::bank::{Entry, Teller};
use pactum_tests::history::{TIMEOUT, Told, Transfer, definite_outcome, fresh_key};
use pactum_tests::process::{At, BankProcess};

use crate::support::{Banks, commit_request};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_goes_on_after_its_application_has_disappeared() {
    // E14: the call is dropped while the coordinator is stopped before it writes the decision.
    let banks @ Banks { coordinator: c, .. } = &Banks::paused_at("decision-handed-over", 1).await;
    let transfer = banks.leave_open(9).await;
    let request = commit_request(&transfer);
    let mut client = TransactionsServiceClient::connect(c.url()).await.unwrap();
    let call = tokio::spawn(async move { client.commit(request).await });
    c.paused().await;
    call.abort();
    drop(call.await);
    c.resume();
    assert_eq!(banks.check([transfer]).await, (1, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_whose_application_disappears_before_commit_is_aborted() {
    // E14.
    let Banks { a, pactum, .. } = &Banks::in_processes(None).await;
    let tx = pactum.begin().timeout(Duration::from_secs(4)).await.unwrap();
    let context = tx.context().clone();
    let key = fresh_key();
    a.apply(&context, &Entry::new(&key, "1", -9)).await.unwrap();
    std::mem::forget(tx);
    let lock = "select 1 from accounts where id = '1' for update nowait";
    until("the release of the branch's row lock", async || a.books.pool().try_run(lock).await).await;
    assert_eq!(a.books.ledger().await.unwrap(), []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retried_commit_is_answered_from_the_log_after_a_restart() {
    // A5.
    let banks @ Banks { coordinator: c, .. } = &Banks::killed_at("decision-durable", 1).await;
    let transfer = banks.leave_open(9).await;
    let request = commit_request(&transfer);
    let mut client = TransactionsServiceClient::connect(c.url()).await.unwrap();
    client.commit(request.clone()).await.unwrap_err();
    c.restart_after_death().await;
    for _ in 0..2 {
        let outcome = until("an answer", async || {
            let mut client = TransactionsServiceClient::connect(c.url()).await.ok()?;
            client.commit(request.clone()).await.ok()?.into_inner().outcome
        })
        .await;
        assert_eq!(outcome.state(), v1::OutcomeState::Committed, "{outcome:?}");
    }
    assert_eq!(banks.check([transfer]).await, (1, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn decisions_reach_participants_that_were_dead_when_the_coordinator_restarted() {
    // A5, A6, C3.
    let banks @ Banks { coordinator: c, a, b, .. } = &Banks::killed_at("decision-durable", 1).await;
    let dying = async {
        c.died().await;
        a.role.kill().await;
        b.role.kill().await;
        c.restart(None).await;
        a.role.restart(None).await;
        b.role.restart(None).await;
    };
    let done = banks.transfer_while(dying).await;
    assert_eq!(banks.check([done]).await, (1, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_process_of_the_resource_finishes_the_branch_of_a_dead_one() {
    // C5.
    let banks @ Banks { coordinator: c, b, .. } = &Banks::paused_at("decision-durable", 1).await;
    let replacing = async {
        c.paused().await;
        b.role.kill().await;
        let (url, address) = (&b.database_url, c.url());
        let start = BankProcess::start_on("bank-b", url, url, &address, false, None);
        futures::join!(start, async { c.resume() }).0
    };
    let (done, _second) = futures::join!(banks.transfer("1", 5), replacing);
    assert_eq!(banks.check([done]).await, (1, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_coordinator_does_not_continue_open_transactions() {
    // A11.
    let banks @ Banks { coordinator: c, pactum, .. } = &Banks::in_processes(None).await;
    let (tx, Transfer { branches, .. }) = banks.begin(TIMEOUT, "1", 9).await;
    let id = tx.id();
    c.restart(None).await;
    let told = tx.commit().outcome().await.map(|outcome| pactum_tests::history::told(&outcome));
    assert_ne!(told.unwrap_or(Told::Unknown), Told::Committed);
    assert_eq!(definite_outcome(pactum, id, &branches).await, Told::Aborted);
    let next = banks.until_commit("2", 1).await;
    assert_ne!(next.id.unwrap().incarnation, id.incarnation);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_suspended_coordinator_that_was_ended_meanwhile_aborts_its_undecided_transaction() {
    // A10, H10.
    let (banks, _other) = Banks::with_second_coordinator(At::Pause("decision-handed-over", 1)).await;
    let aborted_by_the_other = async {
        banks.until_prepared(1).await;
        banks.until_prepared(0).await;
    };
    let done = banks.transfer_with_pause(aborted_by_the_other).await;
    assert_eq!(done.told, Told::Aborted, "{done:?}");
    assert_eq!(banks.check([done]).await, (0, 1));
}
