//! Deadlocks that lead through two databases, so that neither of them can see it (D15, H12).
//!
//! Each transaction has a minute. A test that ends before that has not waited for a timeout.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use pactum::resource::Statement;
use pactum::{Context, Outcome, Pactum, Transaction};
use pactum_tests::bank::{Bank, Entry, Teller as _};
use pactum_tests::cluster::Cluster;
use pactum_tests::history::fresh_key;
use pactum_tests::wait::until_ok;
use tokio::sync::Barrier;
use tokio::time::timeout;

/// Well below the lock timeout, and long enough for a busy machine.
const SOON: Duration = Duration::from_secs(30);

struct Town {
    cluster: Cluster,
    a: Bank,
    b: Bank,
    pactum: Pactum,
}

impl Town {
    async fn new() -> Self {
        let cluster = Cluster::start().await;
        let (a, b) = (cluster.bank("bank-a").await, cluster.bank("bank-b").await);
        let pactum = cluster.application().await;
        Self { cluster, a, b, pactum }
    }

    async fn begin(&self) -> Transaction {
        self.pactum.begin().timeout(Duration::from_mins(1)).await.unwrap()
    }

    async fn nothing_is_left(&self) {
        for bank in [&self.a, &self.b] {
            until_ok("no prepared branch", || async {
                let prepared = bank.books.prepared().await.unwrap();
                if prepared.is_empty() { Ok(()) } else { Err(format!("{prepared:?}")) }
            })
            .await;
        }
        assert_eq!(self.cluster.coordinator.violations(), 0);
    }
}

fn entry(account: &str) -> Entry {
    Entry::new(&fresh_key(), account, 1)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_two_transfers_in_opposite_order_one_commits_and_the_other_is_told_why() {
    let town = Town::new().await;
    let (older, younger) = (town.begin().await, town.begin().await);
    town.a.apply(older.context(), &entry("1")).await.unwrap();
    town.b.apply(younger.context(), &entry("1")).await.unwrap();
    let (at_b, at_a) = (entry("1"), entry("1"));
    let both =
        async { tokio::join!(town.b.apply(older.context(), &at_b), town.a.apply(younger.context(), &at_a)) };
    let (one, two) = timeout(SOON, both).await.expect("the deadlock is noticed");
    one.unwrap();
    let problem = two.unwrap_err();
    assert!(problem.contains("canceling statement"), "{problem}");

    let id = older.id();
    assert!(matches!(older.commit().await.unwrap(), Outcome::Committed { .. }));
    let Outcome::Aborted { reason, .. } = younger.commit().await.unwrap() else { panic!("it has aborted") };
    assert!(reason.is_deadlock(), "{reason}");
    assert!(reason.message.contains("in bank-a"), "{reason}");
    assert!(reason.message.contains(&id.gid.as_uuid().simple().to_string()), "{reason}");
    town.nothing_is_left().await;
}

/// Neither closure has enlisted anything when it waits: the branches are still in use, and hold their locks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_closure_runs_again_after_a_deadlock() {
    let town = Town::new().await;
    let (runs, barrier) = (AtomicUsize::new(0), Barrier::new(2));
    let transfer = async |first: &Bank, second: &Bank| {
        let has_run = AtomicUsize::new(0);
        let work = async |tx: Context| {
            runs.fetch_add(1, Ordering::Relaxed);
            let one = first.work(&tx, &entry("1")).await?;
            if has_run.fetch_add(1, Ordering::Relaxed) == 0 {
                barrier.wait().await;
            }
            let two = second.work(&tx, &entry("1")).await?;
            drop((one, two));
            Ok(())
        };
        town.pactum.begin().timeout(Duration::from_mins(1)).run(work).await
    };
    let both = async { tokio::join!(transfer(&town.a, &town.b), transfer(&town.b, &town.a)) };
    let (one, two) = timeout(SOON, both).await.expect("the deadlock is noticed");
    one.unwrap();
    two.unwrap();
    assert!(runs.load(Ordering::Relaxed) > 2, "one of them had to run again");
    assert_eq!(town.a.books.ledger().await.unwrap().len(), 2);
    town.nothing_is_left().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn statements_that_are_sent_with_the_vote_take_part() {
    let town = Town::new().await;
    let add = |account: &'static str| {
        Statement::new("UPDATE accounts SET balance = balance + 1 WHERE id = $1").bind(account).rows(1)
    };
    // The first one is held up at bank b, until the second one has its lock there.
    let mut gate = town.b.books.pool().begin().await.unwrap();
    sqlx::query("SELECT FROM accounts WHERE id = '9' FOR UPDATE").execute(&mut *gate).await.unwrap();
    let (first, second) = (town.begin().await, town.begin().await);
    town.a.resource.at_commit(first.context(), add("1")).await.unwrap();
    town.b.resource.at_commit(first.context(), [add("9"), add("1")]).await.unwrap();
    town.b.resource.at_commit(second.context(), add("1")).await.unwrap();
    let first = tokio::spawn(async move { first.commit().await });
    until_ok("the first branch of the first", || async {
        let prepared = town.a.books.prepared().await.unwrap().len();
        if prepared == 1 { Ok(()) } else { Err(format!("{prepared} prepared")) }
    })
    .await;
    town.a.resource.at_commit(second.context(), add("1")).await.unwrap();
    let second = tokio::spawn(async move { second.commit().await });
    until_ok("the first branch of the second", || async {
        let prepared = town.b.books.prepared().await.unwrap().len();
        if prepared == 1 { Ok(()) } else { Err(format!("{prepared} prepared")) }
    })
    .await;
    gate.rollback().await.unwrap();

    let both = async { (first.await.unwrap().unwrap(), second.await.unwrap().unwrap()) };
    let (one, two) = timeout(SOON, both).await.expect("the deadlock is noticed");
    assert!(matches!(one, Outcome::Committed { .. }), "{one:?}");
    let Outcome::Aborted { reason, .. } = two else { panic!("the younger one aborts: {two:?}") };
    assert!(reason.is_deadlock(), "{reason}");
    town.nothing_is_left().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_that_waits_for_itself_is_told_so() {
    let town = Town::new().await;
    let tx = town.begin().await;
    // It is still in use, so the second branch cannot continue it.
    let first = town.a.work(tx.context(), &entry("1")).await.unwrap();
    let again = timeout(SOON, town.a.apply(tx.context(), &entry("1"))).await.expect("it is noticed");
    again.unwrap_err();
    drop(first);
    let Outcome::Aborted { reason, .. } = tx.commit().await.unwrap() else { panic!("it has aborted") };
    assert!(reason.message.contains("waits for itself in bank-a"), "{reason}");
    town.nothing_is_left().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deadlock_by_way_of_a_session_without_a_global_transaction_is_noticed() {
    let town = Town::new().await;
    let (older, younger) = (town.begin().await, town.begin().await);
    town.b.apply(older.context(), &entry("1")).await.unwrap();
    town.a.apply(younger.context(), &entry("1")).await.unwrap();
    // It holds account 2, and waits for the younger one.
    let pool = town.a.books.pool().clone();
    let mut plain = pool.begin().await.unwrap();
    sqlx::query("UPDATE accounts SET balance = 5 WHERE id = '2'").execute(&mut *plain).await.unwrap();
    let plain = tokio::spawn(async move {
        sqlx::query("UPDATE accounts SET balance = 5 WHERE id = '1'").execute(&mut *plain).await?;
        plain.rollback().await
    });
    let (at_a, at_b) = (entry("2"), entry("1"));
    let both =
        async { tokio::join!(town.a.apply(older.context(), &at_a), town.b.apply(younger.context(), &at_b)) };
    let (one, two) = timeout(SOON, both).await.expect("the deadlock is noticed");
    one.unwrap();
    two.unwrap_err();
    plain.await.unwrap().unwrap();
    assert!(matches!(older.commit().await.unwrap(), Outcome::Committed { .. }));
    let Outcome::Aborted { reason, .. } = younger.abort().await.unwrap() else { panic!("it has aborted") };
    assert!(reason.is_deadlock(), "{reason}");
    town.nothing_is_left().await;
}
