//! Messages that arrive late or twice, slow participants, and wrong clocks (E5, E12, E13, F1, F2, F3).

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use pactum_coordinator::open_log;
use pactum_core::id::Gid;
use pactum_proto::v1;
use pactum_proto::v1::transactions_service_client::TransactionsServiceClient;
use pactum_test_kit::Sql as _;
use pactum_test_kit::postgres;
use pactum_test_kit::wait::until_eq;
use pactum_tests::bank::{Entry, Teller};
use pactum_tests::cluster::{Cluster, new_log};
use pactum_tests::history::{TIMEOUT, Told, Transfer, fresh_key, transfer};
use pactum_tests::process::{At, BankProcess, coordinator};
use tonic::transport::Channel;
use uuid::Uuid;

use crate::support::{Banks, commit_request, submit_request};

type Client = TransactionsServiceClient<Channel>;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_vote_after_the_deadline_is_answered_with_abort() {
    // The bank is stopped after it has prepared its branch, until the deadline has passed.
    let banks @ Banks { b, .. } =
        &Banks::around(coordinator(&new_log(), None).await, Some(At::Pause("prepared", 1))).await;
    let done = banks.transfer_within(Duration::from_secs(8), "1", 5).await;
    assert_eq!(done.told, Told::Aborted, "{done:?}");
    b.role.paused().await;
    assert_eq!(b.books.prepared().await.unwrap().len(), 1, "it does not know the decision yet");
    b.role.resume();
    assert_eq!(banks.check([done]).await, (0, 1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_vote_for_an_unknown_transaction_is_answered_with_the_decision() {
    // The coordinator is restarted before the vote arrives.
    let banks @ Banks { coordinator: c, b, .. } =
        &Banks::around(coordinator(&new_log(), None).await, Some(At::Pause("prepared", 1))).await;
    let moving = banks.transfer_within(Duration::from_secs(30), "1", 5);
    let restarting = async {
        b.role.paused().await;
        c.restart(None).await;
        b.role.resume();
    };
    let (done, ()) = futures::join!(moving, restarting);
    assert_ne!(done.told, Told::Committed, "{done:?}");
    assert_eq!(banks.check([done]).await, (0, 1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_participant_that_is_slow_to_commit_delays_no_other() {
    let c = coordinator(&new_log(), None).await;
    let d = BankProcess::start("bank-d", &[&c], None).await;
    let banks @ Banks { a, b, pactum, .. } = &Banks::around(c, Some(At::Pause("decision-received", 1))).await;
    // An application that waits only for the decision is answered at once.
    let (tx, Transfer { key, .. }) = banks.begin(TIMEOUT, "1", 5).await;
    tx.commit().wait_decision().await.unwrap();
    b.role.paused().await;
    // The outer branch waits for its turn, and other transactions commit beside it.
    for account in ["2", "3", "4"] {
        assert_eq!(transfer(pactum, a, &d, account, 1).await.told, Told::Committed);
    }
    assert_eq!(b.books.ledger().await.unwrap(), []);
    assert_eq!(a.books.entries_with(&key).await, 0);
    b.role.resume();
    for books in banks.books() {
        until_eq("the end of the branch", 1, async || books.entries_with(&key).await).await;
    }
    assert_eq!(b.books.prepared().await.unwrap(), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_begin_returns_the_same_transaction() {
    let cluster = Cluster::start().await;
    let mut client = Client::connect(cluster.coordinator.public_url()).await.unwrap();
    let begin =
        |request: &str| v1::BeginRequest { request_id: request.to_owned(), ..v1::BeginRequest::default() };
    let mut ids = Vec::new();
    for request in ["one", "one", "two", "one"] {
        ids.push(client.begin(begin(request)).await.unwrap().into_inner().id.unwrap());
    }
    assert_eq!(ids[0], ids[1]);
    assert_eq!(ids[0], ids[3]);
    assert_ne!(ids[0], ids[2]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_requests_for_one_transaction_do_not_affect_the_next() {
    let banks @ Banks { coordinator: cluster, a, b, pactum } = &Banks::start().await;
    let mut client = Client::connect(cluster.coordinator.public_url()).await.unwrap();
    let first = banks.transfer("1", 1).await;
    let aborted = banks.transfer("1", -100_000).await;
    assert_eq!((first.told, aborted.told), (Told::Committed, Told::Aborted));
    let mut transfers = vec![first.clone(), aborted.clone()];
    for account in ["2", "3"] {
        // In the middle of the next transaction, Commit and Abort of both old ones arrive again.
        let (tx, key) = (pactum.begin().timeout(TIMEOUT).await.unwrap(), fresh_key());
        let (id, context) = (tx.id(), tx.context().clone());
        let entries = vec![(0, Entry::new(&key, account, -1)), (1, Entry::new(&key, account, 1))];
        a.apply(&context, &entries[0].1).await.unwrap();
        for old in [&first, &aborted] {
            let commit = commit_request(old);
            let (id, branches) = (commit.id.clone(), commit.branches.clone());
            let abort = v1::AbortRequest { id, branches, ..Default::default() };
            let states = [
                client.commit(commit).await.unwrap().into_inner().outcome.unwrap().state(),
                client.abort(abort).await.unwrap().into_inner().outcome.unwrap().state(),
            ];
            let decided = if old.told == Told::Committed {
                v1::OutcomeState::Committed
            } else {
                v1::OutcomeState::Aborted
            };
            assert_eq!(states, [decided, decided]);
        }
        b.apply(&context, &entries[1].1).await.unwrap();
        let outcome = tx.commit().outcome().await.unwrap();
        assert!(outcome.is_committed(), "{outcome:?}");
        let mut done = first.clone();
        (done.key, done.id, done.entries, done.branches) = (key, Some(id), entries, context.enlisted());
        transfers.push(done);
    }
    assert_eq!(banks.check(transfers).await, (3, 1));
}

/// A gid as it is made when the clock shows this time.
fn gid_at(milliseconds: u64) -> Uuid {
    let random: [u8; 10] = *Uuid::new_v4().as_bytes().first_chunk().unwrap();
    uuid::Builder::from_unix_timestamp_millis(milliseconds, &random).into_uuid()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_clock_never_leads_to_a_wrong_outcome() {
    // Others see a process's clock only in the gids that it makes. With a clock that is a thousand years wrong, each
    // transaction commits once or not at all, with the same answer each time, and others are not affected.
    const THOUSAND_YEARS: u64 = 31_556_952_000_000;
    let banks @ Banks { coordinator: cluster, a, b, pactum } = &Banks::start().await;
    let mut client = Client::connect(cluster.coordinator.public_url()).await.unwrap();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let now = u64::try_from(now.as_millis()).unwrap();
    let mut executed = 0;
    for milliseconds in [now + THOUSAND_YEARS, 1_000, now + 2 * THOUSAND_YEARS, now, 0] {
        let key = fresh_key();
        let request = submit_request(pactum, gid_at(milliseconds), &key).await;
        let mut submit =
            async || client.submit(request.clone()).await.map(|it| it.into_inner().outcome.unwrap().state());
        let answers = [submit().await, submit().await];
        let expected = usize::from(matches!(answers[0], Ok(v1::OutcomeState::Committed)));
        executed += expected;
        let committed =
            answers.iter().filter(|answer| matches!(answer, Ok(v1::OutcomeState::Committed))).count();
        assert!(committed == 0 || committed == 2, "{milliseconds}: {answers:?}");
        let entries = async || [a.books.entries_with(&key).await, b.books.entries_with(&key).await];
        until_eq("books that agree with the answer", [expected; 2], entries).await;
        let next = banks.transfer("2", 1).await;
        assert_eq!(next.told, Told::Committed, "with a right clock: {next:?}");
    }
    assert!(executed >= 1, "one of these gids is near the log's clock");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_clock_never_deletes_an_unfinished_decision() {
    // The log's clock decides only how long records are kept. If it is far ahead, no record is old enough by its gid too,
    // and the floor does not pass a decision that a branch may need.
    let banks @ Banks { coordinator: c, .. } = &Banks::paused_at("decision-durable", 1).await;
    let jumping = async {
        let jump = "update pactum.decisions set decided_at = decided_at - interval '1000 years'";
        postgres::connect(c.log_url()).await.run(jump).await;
        let log = open_log(c.log_url()).await.unwrap();
        assert_eq!(log.newest_older_than(Duration::from_hours(24 * 365)).await.unwrap(), None);
        let floor = log.raise_floor(Gid::from_uuid(Uuid::now_v7())).await.unwrap();
        assert_eq!((floor, log.delete_below_floor(10).await.unwrap()), (Gid::NIL, 0));
    };
    let done = Box::pin(banks.transfer_with_pause(jumping)).await;
    assert_eq!(banks.check([done]).await, (1, 0));
}
