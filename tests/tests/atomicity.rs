//! Transactions over real PostgreSQL databases without a crash: commits, and every reason for a branch to refuse.

use std::time::Duration;

use futures::future::join_all;
use pactum::{AbortKind, Outcome, Pactum, Transaction};
use pactum_test_kit::Sql as _;
use pactum_test_kit::postgres;
use pactum_tests::bank::{self, APPLY, Bank, Books, Entry, OPENING, Teller};
use pactum_tests::cluster::Cluster;
use pactum_tests::history::{TIMEOUT, Told, fresh_key};
use sqlx::Connection as _;

use crate::support::{Banks, database_name};

#[track_caller]
fn aborted_as(outcome: &Outcome, kind: AbortKind) {
    let reason = outcome.abort_reason().unwrap_or_else(|| panic!("it is aborted: {outcome:?}"));
    assert_eq!(reason.kind, kind, "{outcome:?}");
}

/// The banks have no entry with this key, and nothing is prepared.
async fn nothing_happened(banks: &[&Bank], key: &str) {
    for bank in banks {
        assert_eq!(bank.books.entries_with(key).await, 0);
        assert_eq!(bank.books.prepared().await.unwrap(), [""; 0]);
    }
}

/// Begins a transaction that takes 1 from the first bank. Returns the key of that entry too.
async fn debit(banks: &Banks) -> (Transaction, String) {
    let (tx, key) = (banks.pactum.begin().await.unwrap(), fresh_key());
    banks.a.apply(tx.context(), &Entry::new(&key, "1", -1)).await.unwrap();
    (tx, key)
}

/// Submits a transfer of 10 with the named operation at the second bank.
async fn submit(pactum: &Pactum, key: &str, second: &str) -> Outcome {
    let debit =
        pactum.submit().name("transfer").operation("bank-a", APPLY, Entry::new(key, "1", -10).payload());
    debit.operation("bank-b", second, Entry::new(key, "1", 10).payload()).outcome().await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interactive_transfer_commits_over_two_databases_of_one_server() {
    // AC4: no failure and all yes, so commit.
    let banks @ Banks { a, b, .. } = &Banks::start().await;
    let done = banks.commit_transfer("1", 25).await;
    // By default commit returns when every branch has finished, so that callers read their own writes.
    let finished = Outcome::Committed { read_only: false, unfinished: Vec::new(), heuristic: None };
    assert_eq!(done.outcome, Some(finished));
    assert_eq!(a.books.balance("1").await.unwrap(), OPENING - 25);
    assert_eq!(b.books.balance("1").await.unwrap(), OPENING + 25);
    assert_eq!(banks.check([done]).await, (1, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_shapes_commit_over_two_servers() {
    let second = postgres::own(&[]);
    let cluster = Cluster::start().await;
    let (a, b) = (cluster.bank("bank-a").await, cluster.bank_on(&second, "bank-b", false).await);
    let banks @ Banks { b, pactum, .. } = &Banks::of(a, b, cluster).await;
    let done = banks.commit_transfer("2", 40).await;
    assert_eq!(banks.check([done]).await, (1, 0));
    assert!(submit(pactum, &fresh_key(), APPLY).await.is_committed());
    assert_eq!(b.books.total().await.unwrap(), 10 * OPENING + 50);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_one_shot_transfer_commits_over_two_databases() {
    let Banks { a, b, pactum, .. } = &Banks::start().await;
    let key = fresh_key();
    assert!(submit(pactum, &key, APPLY).await.is_committed());
    assert_eq!(a.books.ledger().await.unwrap(), [Entry::new(&key, "1", -10)]);
    assert_eq!(b.books.ledger().await.unwrap(), [Entry::new(&key, "1", 10)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_decision_is_in_the_log_when_commit_returns() {
    // I1, law 2: it is durable before the application gets the answer.
    let banks @ Banks { coordinator: cluster, .. } = &Banks::start().await;
    let other = pactum_coordinator::open_log(&cluster.log_url).await.unwrap();
    let (tx, _) = banks.begin(TIMEOUT, "1", 1).await;
    let id = tx.id();
    tx.commit().wait_decision().await.unwrap();
    let answers = other.look_up(&[id.gid]).await.unwrap();
    let [pactum_core::outcome::LookUpResult::Stands(record)] = &answers[..] else {
        panic!("there is no record: {answers:?}");
    };
    assert_eq!((record.id, record.branches.len()), (id, 2));
    assert!(record.branches.iter().all(|decided| !decided.evidence.execution.is_empty()), "{record:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_no_vote_aborts_every_branch() {
    // A handler that refuses, one that panics, and a constraint that is checked only when the branch is prepared.
    let banks @ Banks { a, b, pactum, .. } = &Banks::start().await;
    for (operation, says) in [("refuse", "closed today"), ("panic", "fainted"), ("odd", "odd")] {
        let key = fresh_key();
        let outcome = submit(pactum, &key, operation).await;
        let message =
            outcome.abort_reason().unwrap_or_else(|| panic!("{operation}: {outcome:?}")).message.clone();
        assert!(message.contains(says), "{operation}: {message}");
        nothing_happened(&[a, b], &key).await;
    }
    // The same constraint in an interactive transaction.
    let (tx, key) = debit(banks).await;
    let mut branch = b.work(tx.context(), &Entry::new(&key, "1", 1)).await.unwrap();
    sqlx::query("insert into odd values (1)").execute(&mut *branch).await.unwrap();
    branch.enlist().await.unwrap();
    let outcome = tx.commit().outcome().await.unwrap();
    assert!(!outcome.is_committed(), "{outcome:?}");
    nothing_happened(&[a, b], &key).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_branch_with_a_failed_statement_votes_no() {
    // C6. PREPARE TRANSACTION would answer with success. One-shot: the handler ignores the error.
    let banks @ Banks { a, b, pactum, .. } = &Banks::start().await;
    let key = fresh_key();
    let outcome = submit(pactum, &key, "swallow").await;
    aborted_as(&outcome, AbortKind::LocalFailure);
    nothing_happened(&[a, b], &key).await;
    // Interactive: enlist finds the error.
    let (tx, key) = debit(banks).await;
    let mut branch = b.work(tx.context(), &Entry::new(&key, "1", 1)).await.unwrap();
    sqlx::query("select 1 / 0").execute(&mut *branch).await.unwrap_err();
    branch.enlist().await.unwrap_err();
    let _aborted = tx.abort().await.unwrap();
    nothing_happened(&[b], &key).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_nested_transaction_in_a_branch_is_a_savepoint() {
    let banks @ Banks { b, .. } = &Banks::start().await;
    for commits in [true, false] {
        let (tx, key) = debit(banks).await;
        let mut branch = b.resource.begin(tx.context()).await.unwrap();
        let mut nested = branch.begin().await.unwrap();
        bank::apply(&mut nested, &Entry::new(&key, "1", 1)).await.unwrap();
        nested.commit().await.unwrap();
        assert!(b.books.ledger().await.unwrap().iter().all(|entry| entry.key != key), "not yet");
        branch.enlist().await.unwrap();
        if commits {
            tx.commit().await.unwrap();
            assert!(b.books.ledger().await.unwrap().contains(&Entry::new(&key, "1", 1)));
        } else {
            let _aborted = tx.abort().await.unwrap();
            b.books.until_prepared(0).await;
            nothing_happened(&[b], &key).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_branch_whose_local_transaction_was_ended_cannot_enlist() {
    let banks @ Banks { b, .. } = &Banks::start().await;
    for statement in ["commit", "rollback", "commit; begin"] {
        let (tx, _) = debit(banks).await;
        let mut branch = b.resource.begin(tx.context()).await.unwrap();
        let ended = sqlx::raw_sql(statement).execute(&mut *branch).await;
        assert_eq!(ended.is_ok(), statement == "rollback", "the server refuses a commit");
        branch.enlist().await.unwrap_err();
        let _aborted = tx.abort().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_only_branch_is_not_part_of_the_decision() {
    // C9, and H9 for a transaction with read-only branches alone.
    let Banks { coordinator: cluster, a, b, pactum } = &Banks::start().await;
    let (tx, key) = (pactum.begin().await.unwrap(), fresh_key());
    let id = tx.id();
    assert_eq!(a.audit(tx.context()).await.unwrap(), 10 * OPENING);
    b.apply(tx.context(), &Entry::new(&key, "1", 1)).await.unwrap();
    let outcome = tx.commit().outcome().await.unwrap();
    assert!(matches!(outcome, Outcome::Committed { read_only: false, .. }), "{outcome:?}");
    let log = pactum_coordinator::open_log(&cluster.log_url).await.unwrap();
    let answers = log.look_up(&[id.gid]).await.unwrap();
    let [pactum_core::outcome::LookUpResult::Stands(record)] = &answers[..] else { panic!("{answers:?}") };
    assert_eq!(record.branches.len(), 1, "only the branch that wrote is decided: {record:?}");

    let tx = pactum.begin().await.unwrap();
    let id = tx.id();
    a.audit(tx.context()).await.unwrap();
    b.audit(tx.context()).await.unwrap();
    let outcome = tx.commit().outcome().await.unwrap();
    assert!(matches!(outcome, Outcome::Committed { read_only: true, .. }), "{outcome:?}");
    let answers = log.look_up(&[id.gid]).await.unwrap();
    assert!(matches!(answers[..], [pactum_core::outcome::LookUpResult::NoRecord]), "no row: {answers:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_branch_that_writes_through_a_foreign_table_is_not_taken_for_read_only() {
    // C9, H7: a write through a foreign table gives this database no transaction id. With a read-only vote the branch
    // would be committed at once, even if the other branch then votes no.
    let far = bank::database(postgres::shared(), "far").await;
    let (password, database) = (far.split([':', '@']).nth(2).unwrap(), database_name(&far));
    let setup = format!(
        "create extension postgres_fdw;
         create server far foreign data wrapper postgres_fdw
             options (host '127.0.0.1', port '{}', dbname '{database}');
         create user mapping for current_user server far options (user 'postgres', password '{password}');
         create foreign table far_ledger (key text, account text, amount bigint)
             server far options (table_name 'ledger');",
        postgres::shared().port()
    );
    // The participant looks for foreign servers when it starts.
    let url = bank::database(postgres::shared(), "bank-b").await;
    Books::open(&url).pool().run(&setup).await;
    let cluster = Cluster::start().await;
    let b = Bank::start("bank-b", &url, &cluster.coordinator.public_url(), false).await;
    let banks @ Banks { a, b, .. } = &Banks::of(cluster.bank("bank-a").await, b, cluster).await;
    let (tx, key) = debit(banks).await;
    let mut branch = b.resource.begin(tx.context()).await.unwrap();
    sqlx::query("insert into far_ledger values ($1, '1', 1)").bind(&key).execute(&mut *branch).await.unwrap();
    branch.enlist().await.unwrap();
    let outcome = tx.commit().outcome().await.unwrap();
    assert!(!outcome.is_committed(), "{outcome:?}");
    assert_eq!(Books::open(&far).ledger().await.unwrap(), []);
    nothing_happened(&[a, b], &key).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_branch_that_postgresql_cannot_prepare_votes_no_with_the_reason() {
    // D13.
    let banks @ Banks { a, b, .. } = &Banks::start().await;
    for statement in ["create temp table scratch (n int)", "listen channel", "notify channel"] {
        let (tx, key) = debit(banks).await;
        let mut branch = b.work(tx.context(), &Entry::new(&key, "1", 1)).await.unwrap();
        sqlx::raw_sql(statement).execute(&mut *branch).await.unwrap();
        branch.enlist().await.unwrap();
        let outcome = tx.commit().outcome().await.unwrap();
        let reason = outcome.abort_reason().unwrap_or_else(|| panic!("{statement}: {outcome:?}"));
        assert!(reason.message.contains("PREPARE"), "{statement}: {reason:?}");
        nothing_happened(&[a, b], &key).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_branch_that_exceeds_max_prepared_transactions_votes_no() {
    // D10.
    let small = postgres::own(&[("max_prepared_transactions", "1")]);
    let cluster = Cluster::start().await;
    let (a, b) =
        (cluster.bank_on(&small, "bank-a", false).await, cluster.bank_on(&small, "bank-b", false).await);
    let banks = &Banks::of(a, b, cluster).await;
    let done = banks.transfer("1", 5).await;
    assert_eq!(done.told, Told::Aborted, "{done:?}");
    let reason = done.outcome.as_ref().and_then(Outcome::abort_reason).unwrap().message.clone();
    assert!(reason.contains("prepared transactions"), "{reason}");
    assert_eq!(banks.check([done]).await, (0, 1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_without_branches_commits_and_one_with_an_unattached_resource_aborts() {
    let cluster = Cluster::start().await;
    let a = cluster.bank("bank-a").await;
    let pactum = cluster.application().await;
    pactum.begin().await.unwrap().commit().await.unwrap();
    let key = fresh_key();
    let outcome = pactum
        .submit()
        .operation("bank-a", APPLY, Entry::new(&key, "1", -10).payload())
        .operation("bank-nowhere", APPLY, Entry::new(&key, "1", 10).payload())
        .timeout(Duration::from_secs(3))
        .outcome()
        .await
        .unwrap();
    aborted_as(&outcome, AbortKind::NotAttached);
    nothing_happened(&[&a], &key).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn many_transfers_at_once_keep_every_invariant() {
    // AC1, AC3, I4, I6, I7. Some transfers are refused for lack of funds, so that both outcomes occur.
    let banks = &Banks::start().await;
    let tellers = (0..8_i64).map(|teller| async move {
        let mut done = Vec::new();
        for round in 0..12_i64 {
            let account = ((teller + round) % 10).to_string();
            let amount = if round % 6 == 5 { 100_000 } else { 1 + teller };
            // All lock at bank a first, so that they cannot deadlock.
            let amount = if round % 2 == 0 || amount > 1_000 { amount } else { -amount };
            done.push(banks.transfer(&account, amount).await);
        }
        done
    });
    let transfers: Vec<_> = join_all(tellers).await.into_iter().flatten().collect();
    let problems: Vec<_> = transfers.iter().filter(|done| done.told == Told::Unknown).collect();
    assert!(problems.is_empty(), "nothing failed, so every answer is definite: {problems:?}");
    let (committed, aborted) = banks.check(transfers).await;
    assert_eq!((committed, aborted), (80, 16));
}
