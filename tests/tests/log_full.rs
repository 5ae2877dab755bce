//! A decision log that is full, read-only or slow, or holds a record that cannot be read (B3, B7, B10).

use std::time::Duration;

use pactum::Pactum;
use pactum::application::Standing;
use pactum_tests::bank::{Bank, Books, Entry, Teller};
use pactum_tests::cluster::Cluster;
use pactum_tests::faults::Proxy;
use pactum_tests::history::{
    TIMEOUT, Told, Transfer, check, definite_outcome, fresh_key, transfer, transfer_within,
};
use pactum_tests::postgres;
use pactum_tests::process::{At, BankProcess, coordinator};
use pactum_tests::wait::eventually;
use sqlx::{AssertSqlSafe, PgPool};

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
    sqlx::raw_sql(AssertSqlSafe(sql)).execute(log).await.unwrap();
}

async fn allow_writes(log: &PgPool) {
    sqlx::raw_sql("drop function refuse cascade").execute(log).await.unwrap();
}

/// A bank whose stream to the coordinator can be cut.
async fn bank_behind_stream(cluster: &Cluster, name: &str) -> (Bank, Proxy) {
    let stream = Proxy::start(cluster.coordinator.public_addr().port()).await;
    let url = postgres::database(postgres::shared(), name);
    Books::create(&url).await;
    (Bank::start(name, &url, &format!("http://{}", stream.address()), false).await, stream)
}

/// Commits are refused while the log takes no writes, and outcomes can still be asked for. Afterwards transfers commit
/// again.
async fn a_log_that_takes_no_writes(sqlstate: &str) {
    let cluster = Cluster::start().await;
    let log = PgPool::connect(&cluster.log_url).await.unwrap();
    let (a, b) = (cluster.bank("bank-a").await, cluster.bank("bank-b").await);
    let pactum = cluster.application().await;
    let first = transfer(&pactum, &a, &b, "1", 5).await;
    assert_eq!(first.told, Told::Committed);
    let impatient = cluster.impatient_application().await;
    refuse_writes(&log, sqlstate).await;
    // The first transfer finds the error.
    let mut transfers = vec![transfer_within(Duration::from_secs(6), &impatient, &a, &b, "2", 5).await];
    assert_ne!(transfers[0].told, Told::Committed, "{:?}", transfers[0]);
    // Later ones are refused before any branch prepares.
    let refused = eventually("a commit that is refused", || async {
        let refused = transfer_within(Duration::from_secs(10), &pactum, &a, &b, "3", 5).await;
        assert_ne!(refused.told, Told::Committed, "{refused:?}");
        (refused.told == Told::Aborted).then_some(refused)
    })
    .await;
    assert!(!refused.problem.is_empty() || refused.outcome.is_some(), "{refused:?}");
    transfers.push(refused);
    // Earlier outcomes can still be asked for.
    let told = definite_outcome(&pactum, first.id.unwrap(), &first.branches).await;
    assert_eq!(told, Told::Committed);
    allow_writes(&log).await;
    transfers.push(
        eventually("a commit once the log takes writes again", || async {
            let next = transfer(&pactum, &a, &b, "4", 5).await;
            (next.told == Told::Committed).then_some(next)
        })
        .await,
    );
    transfers.push(first);
    // The refused ones have left no entry.
    let keys: Vec<String> = transfers.iter().map(|done| done.key.clone()).collect();
    let ledger = a.books.ledger().await.unwrap();
    assert!(ledger.iter().all(|entry| keys.contains(&entry.key)), "{ledger:?}");
    check(&pactum, &[&a.books, &b.books], transfers).await;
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
    let a = cluster.bank("bank-a").await;
    let (b, stream) = bank_behind_stream(&cluster, "bank-b").await;
    let pactum = cluster.application().await;
    let (tx, key) = (pactum.begin().timeout(TIMEOUT).await.unwrap(), fresh_key());
    let id = tx.id();
    let entries = vec![(0, Entry::new(&key, "1", -5)), (1, Entry::new(&key, "1", 5))];
    a.apply(tx.context(), &entries[0].1).await.unwrap();
    b.apply(tx.context(), &entries[1].1).await.unwrap();
    let branches = tx.context().enlisted();
    let cut = async {
        eventually("the decision", || async {
            let query = sqlx::query_scalar::<_, i64>("select count(*) from pactum.decisions");
            (query.fetch_one(&log).await.ok()? == 1).then_some(())
        })
        .await;
        stream.refuse(true);
        stream.cut_all();
        refuse_writes(&log, "53100").await;
    };
    let (outcome, ()) = futures::join!(async { tx.commit().wait_decision().await }, cut);
    assert!(outcome.unwrap().is_committed());
    stream.refuse(false);
    eventually("the decision's delivery", || async {
        (b.books.ledger().await.ok()?.len() == 1 && b.books.prepared().await.ok()?.is_empty()).then_some(())
    })
    .await;
    allow_writes(&log).await;
    let (told, outcome, problem) = (Told::Committed, None, String::new());
    let done = Transfer { key, id: Some(id), branches, entries, told, outcome, problem };
    assert_eq!(check(&pactum, &[&a.books, &b.books], vec![done]).await, (1, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_decision_that_waits_for_a_slow_log_is_unknown_after_the_deadline() {
    // A lock holds the decision up in the log until after the transaction's deadline.
    let cluster = Cluster::start().await;
    let log = PgPool::connect(&cluster.log_url).await.unwrap();
    let (a, b) = (cluster.bank("bank-a").await, cluster.bank("bank-b").await);
    let pactum = cluster.impatient_application().await;
    let mut blocker = log.begin().await.unwrap();
    sqlx::raw_sql("lock table pactum.decisions in exclusive mode").execute(&mut *blocker).await.unwrap();
    let slow = transfer_within(Duration::from_secs(6), &pactum, &a, &b, "1", 5);
    let watching = async {
        eventually("the decision waiting in the log", || async {
            let query = "select count(*) from pg_stat_activity where datname = current_database()
                         and wait_event_type = 'Lock' and query like '%INSERT INTO pactum.decisions%'";
            (sqlx::query_scalar::<_, i64>(query).fetch_one(&log).await.ok()? >= 1).then_some(())
        })
        .await;
    };
    let (done, ()) = futures::join!(slow, watching);
    assert_eq!(done.told, Told::Unknown, "{done:?}");
    for books in [&a.books, &b.books] {
        assert_eq!(books.prepared().await.unwrap().len(), 1, "neither committed nor aborted");
    }
    let standing = pactum.outcome(done.id.unwrap(), Vec::new()).await;
    assert!(!matches!(standing, Ok(Standing::Decided(_))), "{standing:?}");
    blocker.rollback().await.unwrap();
    let pactum = cluster.application().await;
    let (committed, aborted) = check(&pactum, &[&a.books, &b.books], vec![done]).await;
    assert_eq!(committed + aborted, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unreadable_record_holds_up_only_its_own_transaction() {
    let log_url = postgres::database(postgres::shared(), "log");
    let c = coordinator(&log_url, Some(At::Pause("decision-durable", 1))).await;
    let (a, b) = (BankProcess::start("bank-a", &c, None).await, BankProcess::start("bank-b", &c, None).await);
    let pactum = Pactum::connect(c.url()).await.unwrap();
    let log = PgPool::connect(&log_url).await.unwrap();
    let moving = Box::pin(transfer_within(TIMEOUT, &pactum, &a, &b, "1", 5));
    match futures::future::select(moving, Box::pin(c.paused())).await {
        futures::future::Either::Left((done, _)) => panic!("the application was answered: {done:?}"),
        futures::future::Either::Right(((), moving)) => std::mem::forget(moving),
    }
    c.kill().await;
    // A text that cannot be parsed, then an unknown format.
    let query = "select gid::text, branches from pactum.decisions";
    let (gid, original): (String, String) = sqlx::query_as(query).fetch_one(&log).await.unwrap();
    for spoil in ["set branches = 'no branches'", "set format = 99"] {
        let sql = format!("update pactum.decisions {spoil} where gid = '{gid}'");
        sqlx::raw_sql(AssertSqlSafe(sql)).execute(&log).await.unwrap();
        let before = c.log().matches(" ERROR ").count();
        c.restart(None).await;
        eventually("an error in the coordinator's log", || async {
            (c.log().matches(" ERROR ").count() > before).then_some(())
        })
        .await;
        eventually("another transfer", || async {
            (transfer(&pactum, &a, &b, "2", 0).await.told == Told::Committed).then_some(())
        })
        .await;
        for books in [&a.books, &b.books] {
            assert_eq!(books.prepared().await.unwrap().len(), 1, "neither committed nor aborted");
        }
    }
    let repair = "update pactum.decisions set branches = $1, format = 1 where format = 99";
    sqlx::query(repair).bind(original).execute(&log).await.unwrap();
    for books in [&a.books, &b.books] {
        eventually("the end of the branch after the repair", || async {
            books.prepared().await.ok()?.is_empty().then_some(())
        })
        .await;
        let amount = i64::from(books.ledger().await.unwrap().iter().any(|entry| entry.amount.abs() == 5));
        assert_eq!(amount, 1, "committed, as was decided");
    }
}
