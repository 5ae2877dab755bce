//! Messages that arrive late or twice, slow participants, and wrong clocks (E5, E12, E13, F1, F2, F3).

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use pactum::Pactum;
use pactum_coordinator::open_log;
use pactum_core::id::Gid;
use pactum_proto::v1;
use pactum_proto::v1::transactions_service_client::TransactionsServiceClient;
use pactum_tests::bank::{APPLY, Bank, Entry, Teller};
use pactum_tests::cluster::Cluster;
use pactum_tests::history::{TIMEOUT, Told, check, fresh_key, transfer, transfer_within};
use pactum_tests::postgres;
use pactum_tests::process::{At, BankProcess, coordinator};
use pactum_tests::wait::eventually;
use tonic::transport::Channel;
use uuid::Uuid;

type Client = TransactionsServiceClient<Channel>;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_vote_after_the_deadline_is_answered_with_abort() {
    // The bank is stopped after it has prepared its branch, until the deadline has passed.
    let c = coordinator(&postgres::database(postgres::shared(), "log"), None).await;
    let a = BankProcess::start("bank-a", &c, None).await;
    let b = BankProcess::start("bank-b", &c, Some(At::Pause("prepared", 1))).await;
    let pactum = Pactum::connect(c.url()).await.unwrap();
    let done = transfer_within(Duration::from_secs(8), &pactum, &a, &b, "1", 5).await;
    assert_eq!(done.told, Told::Aborted, "{done:?}");
    b.role.paused().await;
    assert_eq!(b.books.prepared().await.unwrap().len(), 1, "it does not know the decision yet");
    b.role.resume();
    assert_eq!(check(&pactum, &[&a.books, &b.books], vec![done]).await, (0, 1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_vote_for_an_unknown_transaction_is_answered_with_the_decision() {
    // The coordinator is restarted before the vote arrives.
    let c = coordinator(&postgres::database(postgres::shared(), "log"), None).await;
    let a = BankProcess::start("bank-a", &c, None).await;
    let b = BankProcess::start("bank-b", &c, Some(At::Pause("prepared", 1))).await;
    let pactum = Pactum::connect(c.url()).await.unwrap();
    let moving = transfer_within(Duration::from_secs(30), &pactum, &a, &b, "1", 5);
    let restarting = async {
        b.role.paused().await;
        c.restart(None).await;
        b.role.resume();
    };
    let (done, ()) = futures::join!(moving, restarting);
    assert_ne!(done.told, Told::Committed, "{done:?}");
    assert_eq!(check(&pactum, &[&a.books, &b.books], vec![done]).await, (0, 1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_participant_that_is_slow_to_commit_delays_no_other() {
    let c = coordinator(&postgres::database(postgres::shared(), "log"), None).await;
    let (a, d) = (BankProcess::start("bank-a", &c, None).await, BankProcess::start("bank-d", &c, None).await);
    let b = BankProcess::start("bank-b", &c, Some(At::Pause("decision-received", 1))).await;
    let pactum = Pactum::connect(c.url()).await.unwrap();
    // An application that waits only for the decision is answered at once.
    let (tx, key) = (pactum.begin().timeout(TIMEOUT).await.unwrap(), fresh_key());
    a.apply(tx.context(), &Entry::new(&key, "1", -5)).await.unwrap();
    b.apply(tx.context(), &Entry::new(&key, "1", 5)).await.unwrap();
    assert!(tx.commit().wait_decision().await.unwrap().is_committed());
    b.role.paused().await;
    // The outer branch waits for its turn, and other transactions commit beside it.
    for account in ["2", "3", "4"] {
        assert_eq!(transfer(&pactum, &a, &d, account, 1).await.told, Told::Committed);
    }
    assert_eq!(b.books.ledger().await.unwrap(), []);
    assert!(a.books.ledger().await.unwrap().iter().all(|entry| entry.key != key));
    b.role.resume();
    eventually("the end of the other branch", || async {
        a.books.ledger().await.ok()?.iter().any(|entry| entry.key == key).then_some(())
    })
    .await;
    eventually("the end of the slow branch", || async {
        b.books.ledger().await.ok()?.iter().any(|entry| entry.key == key).then_some(())
    })
    .await;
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
    let cluster = Cluster::start().await;
    let (a, b) = (cluster.bank("bank-a").await, cluster.bank("bank-b").await);
    let pactum = cluster.application().await;
    let mut client = Client::connect(cluster.coordinator.public_url()).await.unwrap();
    let first = transfer(&pactum, &a, &b, "1", 1).await;
    let aborted = transfer(&pactum, &a, &b, "1", -100_000).await;
    assert_eq!((first.told, aborted.told), (Told::Committed, Told::Aborted));
    let mut transfers = vec![first.clone(), aborted.clone()];
    for account in ["2", "3"] {
        // In the middle of the next transaction, Commit and Abort of both old ones arrive again.
        let (tx, key) = (pactum.begin().timeout(TIMEOUT).await.unwrap(), fresh_key());
        let (id, context) = (tx.id(), tx.context().clone());
        let entries = vec![(0, Entry::new(&key, account, -1)), (1, Entry::new(&key, account, 1))];
        a.apply(&context, &entries[0].1).await.unwrap();
        for old in [&first, &aborted] {
            let branches: Vec<v1::Branch> = old.branches.iter().cloned().map(Into::into).collect();
            let id = old.id.map(Into::into);
            let commit = v1::CommitRequest {
                id: Some(id.clone().unwrap()),
                branches: branches.clone(),
                ..Default::default()
            };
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
        let outcome = tx.commit().await.unwrap();
        assert!(outcome.is_committed(), "{outcome:?}");
        let mut done = first.clone();
        (done.key, done.id, done.entries, done.branches) = (key, Some(id), entries, context.enlisted());
        transfers.push(done);
    }
    assert_eq!(check(&pactum, &[&a.books, &b.books], transfers).await, (3, 1));
}

/// A gid as it is made when the clock shows this time.
fn gid_at(milliseconds: u64) -> Uuid {
    let random: [u8; 10] = *Uuid::new_v4().as_bytes().first_chunk().unwrap();
    uuid::Builder::from_unix_timestamp_millis(milliseconds, &random).into_uuid()
}

async fn submit(
    client: &mut Client,
    id: v1::TransactionId,
    key: &str,
) -> Result<v1::OutcomeState, tonic::Status> {
    let operation = |branch, resource: &str, amount| v1::Operation {
        branch,
        resource: resource.to_owned(),
        name: APPLY.to_owned(),
        payload: Entry::new(key, "1", amount).payload(),
    };
    let operations = vec![operation(1, "bank-a", -1), operation(2, "bank-b", 1)];
    let request = v1::SubmitRequest { id: Some(id), operations, ..v1::SubmitRequest::default() };
    Ok(client.submit(request).await?.into_inner().outcome.unwrap().state())
}

/// How many entries with this key the bank has.
async fn entries(bank: &Bank, key: &str) -> usize {
    bank.books.ledger().await.unwrap().iter().filter(|entry| entry.key == key).count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_clock_never_leads_to_a_wrong_outcome() {
    // Others see a process's clock only in the gids that it makes. With a clock that is a thousand years wrong, each
    // transaction commits once or not at all, with the same answer each time, and others are not affected.
    const THOUSAND_YEARS: u64 = 31_556_952_000_000;
    let cluster = Cluster::start().await;
    let (a, b) = (cluster.bank("bank-a").await, cluster.bank("bank-b").await);
    let pactum = cluster.application().await;
    let mut client = Client::connect(cluster.coordinator.public_url()).await.unwrap();
    let id: v1::TransactionId = pactum.begin().await.unwrap().id().into();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let now = u64::try_from(now.as_millis()).unwrap();
    let mut executed = 0;
    for milliseconds in [now + THOUSAND_YEARS, 1_000, now + 2 * THOUSAND_YEARS, now, 0] {
        let id = v1::TransactionId { gid: gid_at(milliseconds).as_bytes().to_vec(), ..id.clone() };
        let key = fresh_key();
        let answers = [submit(&mut client, id.clone(), &key).await, submit(&mut client, id, &key).await];
        let expected = match &answers[0] {
            Ok(v1::OutcomeState::Committed) => 1,
            _ => 0,
        };
        executed += expected;
        let committed =
            answers.iter().filter(|answer| matches!(answer, Ok(v1::OutcomeState::Committed))).count();
        assert!(committed == 0 || committed == 2, "{milliseconds}: {answers:?}");
        eventually("books that agree with the answer", || async {
            (entries(&a, &key).await == expected && entries(&b, &key).await == expected).then_some(())
        })
        .await;
        let next = transfer(&pactum, &a, &b, "2", 1).await;
        assert_eq!(next.told, Told::Committed, "with a right clock: {next:?}");
    }
    assert!(executed >= 1, "one of these gids is near the log's clock");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_clock_never_deletes_an_unfinished_decision() {
    // The log's clock decides only how long records are kept. If it is far ahead, no record is old enough by its gid too,
    // and the floor does not pass a decision that a branch may need.
    let log_url = postgres::database(postgres::shared(), "log");
    let c = coordinator(&log_url, Some(At::Pause("decision-durable", 1))).await;
    let (a, b) = (BankProcess::start("bank-a", &c, None).await, BankProcess::start("bank-b", &c, None).await);
    let pactum = Pactum::connect(c.url()).await.unwrap();
    let moving = transfer(&pactum, &a, &b, "1", 5);
    let jumping = async {
        c.paused().await;
        let url = sqlx::PgPool::connect(&log_url).await.unwrap();
        let jump = "update pactum.decisions set decided_at = decided_at - interval '1000 years'";
        sqlx::query(jump).execute(&url).await.unwrap();
        let log = open_log(&log_url).await.unwrap();
        assert_eq!(log.newest_older_than(Duration::from_hours(24 * 365)).await.unwrap(), None);
        let floor = log.raise_floor(Gid::from_uuid(Uuid::now_v7())).await.unwrap();
        assert_eq!((floor, log.delete_below_floor(10).await.unwrap()), (Gid::NIL, 0));
        c.resume();
    };
    let (done, ()) = futures::join!(moving, jumping);
    assert_eq!(check(&pactum, &[&a.books, &b.books], vec![done]).await, (1, 0));
}
