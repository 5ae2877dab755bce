//! Several coordinators on one log, of which one dies or is suspended.

use std::time::Duration;

use pactum::Participant;
use pactum_proto::v1;
use pactum_proto::v1::transactions_service_client::TransactionsServiceClient;
use pactum_test_kit::wait::{until, until_eq};
use pactum_test_kit::{Sql as _, postgres};
use pactum_tests::bank::{self, Books, Entry};
use pactum_tests::cluster::new_log;
use pactum_tests::history::{TIMEOUT, Told, definite_outcome, fresh_key, transfer};
use pactum_tests::process::{At, BankProcess, coordinator};

use crate::support::{Banks, commit_request, stored, submit, submit_request};

async fn prepared(books: &Books) -> usize {
    books.prepared().await.unwrap().len()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_branch_aborts_although_the_coordinator_dies_while_it_sends_aborts() {
    // A9: the third bank votes no. The coordinator dies when it has sent Abort to one of the others.
    let banks @ Banks { coordinator: c, a, b, pactum } = &Banks::killed_at("decision-sent", 1).await;
    let refusing = BankProcess::start("bank-c", &[c], None).await;
    let key = fresh_key();
    let submit =
        submit(pactum, &key, "1", 5).operation("bank-c", "refuse", Entry::new(&key, "1", 0).payload());
    let dying = async {
        c.died().await;
        let stored = stored(c.log_url()).await;
        assert!(stored.is_empty(), "an abort needs no record: {stored:?}");
        c.restart(None).await;
    };
    let (answer, ()) = futures::join!(async { submit.timeout(TIMEOUT).outcome().await }, dying);
    assert!(!answer.is_ok_and(|outcome| outcome.is_committed()));
    for books in [&a.books, &b.books, &refusing.books] {
        books.until_prepared(0).await;
        assert_eq!(books.ledger().await.unwrap(), []);
    }
    banks.check([banks.until_commit("1", 5).await]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_coordinator_finishes_the_commit_of_a_stopped_one() {
    // A6, A12: the first coordinator is stopped after its decision. When it continues, it sends the decision again.
    let (banks @ Banks { coordinator: c, .. }, _other) =
        &Banks::with_second_coordinator(At::Pause("decision-durable", 1)).await;
    let done = banks.transfer_with_pause(banks.until_entries(1)).await;
    assert_ne!(done.told, Told::Aborted, "{done:?}");
    let id = done.id.unwrap();
    assert_eq!(banks.check([done]).await, (1, 0));
    let stored = stored(c.log_url()).await;
    let [one] = &stored[..] else { panic!("{stored:?}") };
    assert_eq!(one.id, id, "the record is that of the first coordinator");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_commit_of_a_stopped_coordinator_ends_although_maintenance_delays_its_fence() {
    let (banks @ Banks { coordinator: c, .. }, _other) =
        &Banks::with_second_coordinator(At::Pause("decision-durable", 1)).await;
    let mut dba = postgres::connect(c.log_url()).await;
    dba.run("BEGIN; ANALYZE pactum.incarnations").await;
    let done = banks.transfer_with_pause(banks.until_entries(1)).await;
    assert_eq!(banks.check([done]).await, (1, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_sent_to_another_coordinator_only_looks_the_outcome_up() {
    // H4: the first coordinator is stopped when it has both votes. The other one never decides to commit: it answers
    // nothing definite, and aborts the transaction once it has ended the first one's incarnation.
    let (banks @ Banks { coordinator: c, .. }, other) =
        &Banks::with_second_coordinator(At::Pause("vote-received", 2)).await;
    let done = banks.leave_open(9).await;
    let request = commit_request(&done);
    let mut first = TransactionsServiceClient::connect(c.url()).await.unwrap();
    let asked = request.clone();
    let call = tokio::spawn(async move { first.commit(asked).await });
    c.paused().await;
    let mut second = TransactionsServiceClient::connect(other.url()).await.unwrap();
    let state = until("a definite answer of the other coordinator", async || {
        let mut second = second.clone();
        let state = second.commit(request.clone()).await.ok()?.into_inner().outcome?.state();
        assert_ne!(state, v1::OutcomeState::Committed, "only the owner may decide to commit");
        (state == v1::OutcomeState::Aborted).then_some(state)
    })
    .await;
    assert_eq!(state, v1::OutcomeState::Aborted);
    c.resume();
    if let Ok(answer) = call.await.unwrap() {
        assert_ne!(answer.into_inner().outcome.unwrap().state(), v1::OutcomeState::Committed);
    }
    let state = second.commit(request).await.unwrap().into_inner().outcome.unwrap().state();
    assert_eq!(state, v1::OutcomeState::Aborted, "the answer stays the same");
    assert_eq!(banks.check([done]).await, (0, 1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scan_during_the_votes_aborts_no_transaction() {
    // F4, AC4: a second instance of one bank keeps looking for prepared branches, and asks about each.
    let banks @ Banks { coordinator: cluster, b, .. } = &Banks::start().await;
    let options = (*b.books.pool().connect_options()).clone();
    let pool = sqlx::postgres::PgPoolOptions::new().max_connections(4).connect_lazy_with(options);
    let scanning = Participant::builder_strict([cluster.coordinator.public_url()])
        .resource(pactum::PostgresResource::new("bank-b", pool).unwrap())
        .scan_interval(Duration::from_millis(5))
        .start()
        .await
        .unwrap();
    scanning.attached().await;
    let mut transfers = Vec::new();
    for _ in 0..5 {
        let moving = (0..8).map(async |account: i64| banks.transfer(&account.to_string(), 1).await);
        transfers.extend(futures::future::join_all(moving).await);
    }
    assert!(transfers.iter().all(|done| done.told == Told::Committed), "{transfers:?}");
    assert_eq!(banks.check(transfers).await, (40, 0));
    assert_eq!(scanning.violations(), 0);
    scanning.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_participant_does_not_delay_the_recovery_of_others() {
    // F6.
    let c = coordinator(&new_log(), Some(At::Kill("decision-durable", 2))).await;
    let d = BankProcess::start("bank-d", &[&c], None).await;
    let banks @ Banks { coordinator: c, a, b, pactum } =
        &Banks::around(c, Some(At::Pause("decision-received", 1))).await;
    // The first transaction waits for a dead bank. The coordinator dies after it has decided the second one.
    let first = banks.transfer("1", 5);
    let (first_done, second_done) = futures::join!(first, async {
        b.role.paused().await;
        b.role.kill().await;
        let second = transfer(pactum, a, &d, "2", 7);
        let dying = c.restart_after_death();
        let (second, ()) = futures::join!(second, dying);
        for books in [&a.books, &d.books] {
            until_eq("the second transaction", 1, async || books.entries_with(&second.key).await).await;
        }
        assert_eq!(prepared(&b.books).await, 1, "the first transaction still waits");
        b.role.restart(None).await;
        second
    });
    assert_ne!(first_done.told, Told::Aborted, "{first_done:?}");
    let told = definite_outcome(pactum, second_done.id.unwrap(), &second_done.branches).await;
    assert_eq!(told, Told::Committed);
    b.books.until_entries(1).await;
    assert_eq!(prepared(&b.books).await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_unfinished_transactions_are_recovered_while_new_ones_commit() {
    // F5: one bank is stopped after it has prepared half of its branches, so that the other bank holds decided branches
    // and undecided ones. Then that bank and the coordinator die, and restart.
    const TRANSFERS: usize = 60;
    const PREPARED: u32 = 30;
    let c = coordinator(&new_log(), None).await;
    let d = BankProcess::start("bank-d", &[&c], None).await;
    let banks @ Banks { coordinator: c, a, b, pactum } =
        &Banks::around(c, Some(At::Pause("prepared", PREPARED))).await;
    let transfers = futures::future::join_all((0..TRANSFERS).map(async |n| {
        // Accounts that do not exist, so that no transfer waits for another one's row.
        let (key, account) = (fresh_key(), format!("missing-{n}"));
        let answer = submit(pactum, &key, &account, 1).timeout(TIMEOUT).wait_decision().outcome().await;
        ([Entry::new(&key, &account, -1), Entry::new(&key, &account, 1)], answer.ok())
    }));
    let outage = async {
        b.role.paused().await;
        until("branches in doubt at the other bank", async || prepared(&a.books).await >= TRANSFERS / 3)
            .await;
        b.role.kill().await;
        c.kill().await;
        c.restart(None).await;
        until("a new transfer", async || transfer(pactum, a, &d, "1", 1).await.told == Told::Committed).await;
        b.role.restart(None).await;
    };
    let (answers, ()) = futures::join!(transfers, outage);
    banks.until_prepared(0).await;
    let (at_a, at_b) = (a.books.ledger().await.unwrap(), b.books.ledger().await.unwrap());
    let mut committed = 0;
    for ([debit, credit], answer) in answers {
        let times = |ledger: &[Entry], entry: &Entry| ledger.iter().filter(|one| *one == entry).count();
        let found = (times(&at_a, &debit), times(&at_b, &credit));
        assert!(found == (0, 0) || found == (1, 1), "AC1, I7: {debit:?} {found:?}");
        if let Some(outcome) = answer {
            assert_eq!(outcome.is_committed(), found == (1, 1), "I6: {debit:?}: {outcome:?}");
        }
        committed += found.0;
    }
    assert!(committed > 0 && committed < TRANSFERS, "both outcomes occur: {committed}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_takeover_does_not_run_one_shot_operations_again() {
    // H3, H2: the first coordinator dies after the decision on a Submit, which is then repeated at the other one.
    let (banks @ Banks { coordinator: c, a, b, pactum }, other) =
        &Banks::with_second_coordinator(At::Kill("decision-durable", 1)).await;
    let request = submit_request(pactum, uuid::Uuid::now_v7(), &fresh_key()).await;
    let mut first = TransactionsServiceClient::connect(c.url()).await.unwrap();
    first.submit(request.clone()).await.unwrap_err();
    c.died().await;
    until("a definite answer of the other coordinator", async || {
        let mut second = TransactionsServiceClient::connect(other.url()).await.ok()?;
        let state = second.submit(request.clone()).await.ok()?.into_inner().outcome?.state();
        assert_ne!(state, v1::OutcomeState::Aborted);
        (state == v1::OutcomeState::Committed).then_some(())
    })
    .await;
    for books in banks.books() {
        books.until_entries(1).await;
        assert_eq!(prepared(books).await, 0);
    }
    let opening: i64 = bank::ACCOUNTS * bank::OPENING;
    assert_eq!(a.books.total().await.unwrap() + b.books.total().await.unwrap(), 2 * opening);
}
