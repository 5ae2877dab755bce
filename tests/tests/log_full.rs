//! A decision log that is full, read-only or slow, or holds a record that cannot be read (B3, B7, B10).

use std::time::Duration;

use pactum::Standing;
use pactum_test_kit::wait::{until, until_eq};
use pactum_test_kit::{Sql as _, postgres};
use pactum_tests::cluster::Cluster;
use pactum_tests::history::{TIMEOUT, Told, Transfer, definite_outcome, transfer_within};
use sqlx::PgPool;

use crate::support::Banks;

/// Undoes [`refuse_writes`].
const ALLOW_WRITES: &str = "drop function refuse cascade";

/// Makes every write to the log fail with this error.
async fn refuse_writes(log: &PgPool, sqlstate: &str) {
    let sql = format!(
        "create function refuse() returns trigger language plpgsql as
         $$ begin raise exception 'could not extend file: No space left on device' using errcode = '{sqlstate}'; end $$;
         create trigger refuse before insert or update or delete on pactum.decisions
             for each statement execute function refuse();
         create trigger refuse before insert or update or delete on pactum.progress
             for each statement execute function refuse();
         create trigger refuse before insert or update or delete on pactum.stragglers
             for each statement execute function refuse();
         create trigger refuse before insert or update or delete on pactum.undecided
             for each statement execute function refuse()"
    );
    log.run(&sql).await;
}

/// Commits are refused while the log takes no writes, and outcomes can still be asked for. Afterwards transfers commit
/// again.
async fn a_log_that_takes_no_writes(sqlstate: &str) {
    let banks @ Banks { coordinator: cluster, a, b, pactum } = &Banks::start().await;
    let log = PgPool::connect(&cluster.log_url).await.unwrap();
    let first = banks.commit_transfer("1", 5).await;
    let impatient = cluster.impatient_application().await;
    refuse_writes(&log, sqlstate).await;
    // The first transfer finds the error.
    let mut transfers = vec![transfer_within(Duration::from_secs(6), &impatient, a, b, "2", 5).await];
    assert_ne!(transfers[0].told, Told::Committed, "{:?}", transfers[0]);
    // Later ones are refused before any branch prepares.
    let refused = until("a commit that is refused", async || {
        let refused = banks.transfer_within(Duration::from_secs(10), "3", 5).await;
        assert_ne!(refused.told, Told::Committed, "{refused:?}");
        (refused.told == Told::Aborted).then_some(refused)
    })
    .await;
    assert!(!refused.problem.is_empty() || refused.outcome.is_some(), "{refused:?}");
    transfers.push(refused);
    // Earlier outcomes can still be asked for.
    let told = definite_outcome(pactum, first.id.unwrap(), &first.branches).await;
    assert_eq!(told, Told::Committed);
    log.run(ALLOW_WRITES).await;
    transfers.push(banks.until_commit("4", 5).await);
    transfers.push(first);
    // The refused ones have left no entry.
    let keys: Vec<String> = transfers.iter().map(|done| done.key.clone()).collect();
    let ledger = a.books.ledger().await.unwrap();
    assert!(ledger.iter().all(|entry| keys.contains(&entry.key)), "{ledger:?}");
    banks.check(transfers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_a_full_log_commits_are_refused_and_outcomes_still_told() {
    a_log_that_takes_no_writes("53100").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_a_read_only_log_commits_are_refused_and_outcomes_still_told() {
    a_log_that_takes_no_writes("25006").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn decisions_are_delivered_while_the_log_is_full() {
    let cluster = Cluster::start().await;
    let log = PgPool::connect(&cluster.log_url).await.unwrap();
    let (b, stream) = cluster.bank_behind_stream("bank-b").await;
    let banks @ Banks { b, .. } = &Banks::of(cluster.bank("bank-a").await, b, cluster).await;
    let (tx, transfer) = banks.begin(TIMEOUT, "1", 5).await;
    let cut = async {
        until_eq("the decision", 1, async || log.value::<i64>("select count(*) from pactum.decisions").await)
            .await;
        stream.refuse(true);
        stream.cut_all();
        refuse_writes(&log, "53100").await;
    };
    let (outcome, ()) = futures::join!(async { tx.commit().wait_decision().outcome().await }, cut);
    assert!(outcome.unwrap().is_committed());
    stream.refuse(false);
    b.books.until_entries(1).await;
    b.books.until_prepared(0).await;
    log.run(ALLOW_WRITES).await;
    let done = Transfer { told: Told::Committed, ..transfer };
    assert_eq!(banks.check([done]).await, (1, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_decision_that_waits_for_a_slow_log_is_unknown_after_the_deadline() {
    // A lock holds the decision up in the log until after the transaction's deadline.
    let banks @ Banks { coordinator: cluster, a, b, .. } = &Banks::start().await;
    let log = PgPool::connect(&cluster.log_url).await.unwrap();
    let impatient = cluster.impatient_application().await;
    let mut blocker = log.begin().await.unwrap();
    sqlx::raw_sql("lock table pactum.decisions in exclusive mode").execute(&mut *blocker).await.unwrap();
    let slow = transfer_within(Duration::from_secs(6), &impatient, a, b, "1", 5);
    let waiting = "wait_event_type = 'Lock' and query like '%INSERT INTO pactum.decisions%'";
    let watching = until("the decision waiting in the log", async || {
        !postgres::sessions(&log, waiting).await.is_empty()
    });
    let (done, ()) = futures::join!(slow, watching);
    assert_eq!(done.told, Told::Unknown, "{done:?}");
    for books in banks.books() {
        assert_eq!(books.prepared().await.unwrap().len(), 1, "neither committed nor aborted");
    }
    let standing = impatient.outcome(done.id.unwrap(), Vec::new()).await;
    assert!(!matches!(standing, Ok(Standing::Decided(_))), "{standing:?}");
    blocker.rollback().await.unwrap();
    let (committed, aborted) = banks.check([done]).await;
    assert_eq!(committed + aborted, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unreadable_record_holds_up_only_its_own_transaction() {
    let banks @ Banks { coordinator: c, .. } = &Banks::paused_at("decision-durable", 1).await;
    let log = PgPool::connect(c.log_url()).await.unwrap();
    banks.abandon_transfer("1", 5, c.paused()).await;
    c.kill().await;
    // A text that cannot be parsed, then an unknown format.
    let query = "select gid::text, branches from pactum.decisions";
    let (gid, original): (String, String) = sqlx::query_as(query).fetch_one(&log).await.unwrap();
    for spoil in ["set branches = 'no branches'", "set format = 99"] {
        log.run(&format!("update pactum.decisions {spoil} where gid = '{gid}'")).await;
        let before = c.log().matches(" ERROR ").count();
        c.restart(None).await;
        c.until_logged(" ERROR ", before + 1).await;
        banks.until_commit("2", 0).await;
        for books in banks.books() {
            assert_eq!(books.prepared().await.unwrap().len(), 1, "neither committed nor aborted");
        }
    }
    let repair = "update pactum.decisions set branches = $1, format = 1 where format = 99";
    sqlx::query(repair).bind(original).execute(&log).await.unwrap();
    for books in banks.books() {
        books.until_prepared(0).await;
        let amount = i64::from(books.ledger().await.unwrap().iter().any(|entry| entry.amount.abs() == 5));
        assert_eq!(amount, 1, "committed, as was decided");
    }
}
