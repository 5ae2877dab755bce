//! Deadlocks that lead through two databases, so that neither of them can see it (D15, H12).
//!
//! Each transaction has a minute. A test that ends before that has not waited for a timeout.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use pactum::application::Submit;
use pactum::{AbortReason, BoxError, Context, Outcome, Pactum, PostgresResource, Statement, Transaction};
use pactum_test_kit::proxy::{Cut, Direction, Inspector, Proxy, contains};
use pactum_test_kit::wait::until;
use pactum_test_kit::{assert_fails, postgres};
use pactum_tests::bank::{APPLY, Bank, Entry, OPENING, Teller as _, apply};
use pactum_tests::cluster::Cluster;
use pactum_tests::history::fresh_key;
use sqlx::postgres::PgPoolOptions;
use tokio::sync::Barrier;
use tokio::time::timeout;

use crate::embedded::Databases;

/// Well below the lock timeout, and long enough for a busy machine.
const SOON: Duration = Duration::from_secs(30);

pub(crate) struct Town {
    pub(crate) cluster: Cluster,
    pub(crate) a: Bank,
    pub(crate) b: Bank,
    pub(crate) pactum: Pactum,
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
            bank.books.until_prepared(0).await;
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
    assert_fails(two, "canceling statement");

    let id = older.id();
    older.commit().await.unwrap();
    let Outcome::Aborted { reason, .. } = younger.commit().outcome().await.unwrap() else {
        panic!("it has aborted")
    };
    assert!(reason.is_deadlock(), "{reason}");
    assert!(reason.message.contains("in bank-a"), "{reason}");
    assert!(reason.message.contains(&id.gid.as_uuid().simple().to_string()), "{reason}");
    town.nothing_is_left().await;
}

/// Waits for a row of `bank` in a task, and ignores that the task fails. The transaction can then only abort.
async fn fail_in_task(tx: &Context, bank: &Bank) {
    let resource = bank.resource.clone();
    let task = tx.spawn(async move |tx| -> Result<_, BoxError> {
        let mut work = resource.begin(&tx).await?;
        apply(&mut work, &entry("1")).await?;
        Ok(())
    });
    drop(task.await.unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_names_the_deadlock_that_has_made_a_task_fail() {
    let town = Town::new().await;
    let (older, younger) = (town.begin().await, town.begin().await);
    town.a.apply(older.context(), &entry("1")).await.unwrap();
    town.b.apply(younger.context(), &entry("1")).await.unwrap();
    let at_b = entry("1");
    let both = async {
        tokio::join!(town.b.apply(older.context(), &at_b), fail_in_task(younger.context(), &town.a))
    };
    timeout(SOON, both).await.expect("the deadlock is noticed").0.unwrap();

    older.commit().await.unwrap();
    let outcome = younger.commit().outcome().await.unwrap();
    assert!(outcome.abort_reason().is_some_and(AbortReason::is_deadlock), "{outcome:?}");
    town.nothing_is_left().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_closure_runs_again_if_a_task_whose_error_it_ignores_loses_a_deadlock() {
    let town = Town::new().await;
    let older = town.begin().await;
    town.a.apply(older.context(), &entry("1")).await.unwrap();

    let (runs, holds_b) = (AtomicUsize::new(0), Barrier::new(2));
    let younger = town.pactum.begin().timeout(Duration::from_mins(1)).atomic(async |tx| {
        town.b.apply(&tx, &entry("1")).await?;
        if runs.fetch_add(1, Ordering::Relaxed) == 0 {
            holds_b.wait().await;
        }
        fail_in_task(&tx, &town.a).await;
        Ok::<_, BoxError>(())
    });
    let older = async {
        holds_b.wait().await;
        town.b.apply(older.context(), &entry("1")).await.unwrap();
        older.commit().await.unwrap();
    };
    let both = async { tokio::join!(younger, older) };
    timeout(SOON, Box::pin(both)).await.expect("the deadlock is noticed").0.unwrap();

    assert_eq!(runs.load(Ordering::Relaxed), 2);
    for bank in [&town.a, &town.b] {
        assert_eq!(bank.books.balance("1").await.unwrap(), OPENING + 2);
    }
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
            Ok::<_, BoxError>(())
        };
        // Both connections are raw.
        town.pactum.begin().without_waiting_rule().timeout(Duration::from_mins(1)).atomic(work).await
    };
    let both = async { tokio::join!(transfer(&town.a, &town.b), transfer(&town.b, &town.a)) };
    let (one, two) = timeout(SOON, both).await.expect("the deadlock is noticed");
    one.unwrap();
    two.unwrap();
    assert!(runs.load(Ordering::Relaxed) > 2, "one of them had to run again");
    assert_eq!(town.a.books.ledger().await.unwrap().len(), 2);
    town.nothing_is_left().await;
}

/// Three younger calls wait for a row of the loser, and one for a row that has no part in the deadlock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_calls_behind_a_deadlock_that_can_run_again_give_way() {
    let town = Town::new().await;
    let (winner, bystander) = (town.begin().await, town.begin().await);
    town.b.apply(winner.context(), &entry("0")).await.unwrap();
    town.a.apply(bystander.context(), &entry("3")).await.unwrap();
    let begin = || town.pactum.begin().timeout(Duration::from_mins(1));
    let waiting = async |bank: &Bank, count: i64| {
        let sql = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'";
        until("the lock waits", async || {
            let found: i64 = sqlx::query_scalar(sql).fetch_one(bank.books.pool()).await.unwrap();
            if found == count { Ok(()) } else { Err(format!("{found} wait")) }
        })
        .await;
    };
    let loser = begin().atomic(async |tx| -> Result<_, BoxError> {
        for (bank, account) in [(&town.a, "2"), (&town.a, "0"), (&town.b, "0")] {
            drop(bank.work(&tx, &entry(account)).await?);
        }
        Ok(())
    });
    let runs = [(); 4].map(|()| AtomicUsize::new(0));
    let work = async |tx: Context, call: usize, account: &'static str| {
        runs[call].fetch_add(1, Ordering::Relaxed);
        drop(town.a.work(&tx, &entry(account)).await?);
        // The first two calls must not get through between the loser's abort and their own.
        if call < 2 {
            drop(town.a.work(&tx, &entry("3")).await?);
        }
        Ok::<_, BoxError>(())
    };
    let others = async {
        waiting(&town.b, 1).await;
        tokio::try_join!(
            begin().atomic(|tx| work(tx, 0, "0")),
            begin().total_timeout(SOON * 2).atomic(|tx| work(tx, 1, "0")),
            town.pactum.atomic_once(|tx| work(tx, 2, "0")),
            begin().atomic(|tx| work(tx, 3, "3")),
        )
    };
    let close_the_circle = async {
        waiting(&town.a, 4).await;
        town.a.apply(winner.context(), &entry("2")).await.unwrap();
        until("the second run", async || {
            let are_repeated = runs[..2].iter().all(|runs| runs.load(Ordering::Relaxed) > 1);
            if are_repeated { Ok(()) } else { Err(String::from("a call has run once")) }
        })
        .await;
        winner.commit().await.unwrap();
        bystander.commit().await.unwrap();
    };
    let (loser, others, ()) = tokio::join!(loser, others, close_the_circle);
    loser.unwrap();
    others.unwrap();
    assert_eq!(runs.each_ref().map(|runs| runs.load(Ordering::Relaxed)), [2, 2, 1, 1]);
    assert_eq!(town.a.books.ledger().await.unwrap().len(), 10);
    town.nothing_is_left().await;
}

fn add(account: &'static str) -> Statement {
    Statement::new("UPDATE accounts SET balance = balance + 1 WHERE id = $1").bind(account).rows(1)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn statements_that_are_sent_with_the_vote_take_part() {
    let town = Town::new().await;
    let (older, younger) = (town.begin().await, town.begin().await);
    town.b.apply(older.context(), &entry("1")).await.unwrap();
    for bank in [&town.a, &town.b] {
        bank.resource.at_commit(younger.context(), add("1")).await.unwrap();
    }
    let younger = tokio::spawn(async move { younger.commit().outcome().await });
    town.a.books.until_prepared(1).await;
    timeout(SOON, town.a.apply(older.context(), &entry("1"))).await.expect("it is noticed").unwrap();
    older.commit().await.unwrap();
    let outcome = younger.await.unwrap().unwrap();
    assert!(outcome.abort_reason().is_some_and(AbortReason::is_deadlock), "{outcome:?}");
    town.nothing_is_left().await;
}

/// Calls against the order of the names make earlier statements run at once. The closure does not see them fail.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_closure_runs_again_if_early_statements_of_at_commit_lose_a_deadlock() {
    let town = Town::new().await;
    let older = town.begin().await;
    town.a.apply(older.context(), &entry("1")).await.unwrap();

    let (runs, holds_b) = (AtomicUsize::new(0), Barrier::new(2));
    let younger = town.pactum.begin().timeout(Duration::from_mins(1)).atomic(async |tx| {
        town.b.resource.at_commit(&tx, add("1")).await?;
        town.a.resource.at_commit(&tx, add("1")).await?;
        if runs.fetch_add(1, Ordering::Relaxed) == 0 {
            holds_b.wait().await;
        }
        town.b.resource.at_commit(&tx, add("2")).await?;
        // This call runs the two statements above. The first loses, and the second finds the transaction ended.
        town.a.resource.at_commit(&tx, add("2")).await?;
        Ok::<_, BoxError>(())
    });
    let older = async {
        holds_b.wait().await;
        town.b.apply(older.context(), &entry("1")).await.unwrap();
        older.commit().await.unwrap();
    };
    let both = async { tokio::join!(younger, older) };
    timeout(SOON, Box::pin(both)).await.expect("the deadlock is noticed").0.unwrap();

    assert_eq!(runs.load(Ordering::Relaxed), 2);
    for bank in [&town.a, &town.b] {
        assert_eq!(bank.books.balance("1").await.unwrap(), OPENING + 2);
        assert_eq!(bank.books.balance("2").await.unwrap(), OPENING + 1);
    }
    town.nothing_is_left().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn work_at_the_vote_without_the_waiting_rule_causes_no_deadlock_in_any_order() {
    // All change the same two rows, and none runs twice.
    let town = Town::new().await;
    let transfer = async |number: usize| {
        let mut banks = [("bank-a", &town.a), ("bank-b", &town.b)];
        banks.rotate_left(number % 2);
        if number.is_multiple_of(3) {
            let add = |submit: Submit, (name, _)| submit.operation(name, APPLY, entry("1").payload());
            return banks.into_iter().fold(town.pactum.submit(), add).outcome().await.unwrap();
        }
        let tx = town.pactum.begin().without_waiting_rule().timeout(Duration::from_mins(1)).await.unwrap();
        for (_, bank) in banks {
            bank.resource.at_commit(tx.context(), add("1")).await.unwrap();
        }
        tx.commit().outcome().await.unwrap()
    };
    for _ in 0..4 {
        // Not more than fit into the pools.
        let outcomes = join_all((0..15).map(transfer)).await;
        assert!(outcomes.iter().all(Outcome::is_committed), "{outcomes:?}");
    }
    assert_eq!(town.b.books.balance("1").await.unwrap(), OPENING + 60);
    town.nothing_is_left().await;
}

/// There are more clients than connections, and far more than rows.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn on_hot_rows_every_closure_commits_and_most_runs_do() {
    let (town, runs) = (Town::new().await, AtomicUsize::new(0));
    let client = async |client: usize| {
        for number in 0..12 {
            let mut work = [(&town.a, (client + number) % 4), (&town.b, (client / 4 + number) % 4)];
            work.rotate_left((client / 2 + number) % 2);
            let transfer = town.pactum.begin().timeout(Duration::from_mins(5)).atomic(
                async |tx| -> Result<_, BoxError> {
                    runs.fetch_add(1, Ordering::Relaxed);
                    for (bank, account) in work {
                        drop(bank.work(&tx, &entry(&account.to_string())).await?);
                    }
                    Ok(())
                },
            );
            transfer.await.unwrap();
        }
    };
    join_all((0..32).map(client)).await;
    assert_eq!(town.b.books.ledger().await.unwrap().len(), 32 * 12);
    let runs = runs.into_inner();
    assert!(runs < 32 * 12 * 3 / 2, "{runs} runs");
    town.nothing_is_left().await;
}

impl Town {
    /// A database of the application, with a pool of this size.
    async fn small(&self, name: &str, connections: u32) -> PostgresResource {
        let url = postgres::database(postgres::shared(), name);
        let pool = PgPoolOptions::new().max_connections(connections).acquire_timeout(SOON * 2);
        self.pactum.postgres(name, pool.connect_lazy(&url).unwrap()).await.unwrap()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pools_of_one_connection_that_are_taken_in_opposite_order_serve_all() {
    let town = Town::new().await;
    let pools = [town.small("one", 1).await, town.small("two", 1).await];
    let both = |first: usize| {
        let pools = &pools;
        town.pactum.begin().timeout(Duration::from_mins(1)).atomic(move |tx| async move {
            drop((pools[first].begin(&tx).await?, pools[1 - first].begin(&tx).await?));
            Ok::<_, BoxError>(())
        })
    };
    let all = try_join_all((0..20).map(|number| both(number % 2)));
    timeout(SOON, all).await.expect("the deadlocks are noticed").unwrap();
}

/// The youngest waits for a connection. One of its holders waits for the youngest, and the other is only slow at first.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wait_for_a_connection_is_a_deadlock_only_if_no_holder_can_go_on() {
    let town = Town::new().await;
    let small = town.small("small", 2).await;
    let (blocked, slow, youngest) = (town.begin().await, town.begin().await, town.begin().await);
    for holder in [&blocked, &slow] {
        small.begin(holder.context()).await.unwrap().enlist().await.unwrap();
    }
    let [one, two] = ["1", "2"].map(entry);
    town.a.apply(youngest.context(), &one).await.unwrap();
    town.a.apply(youngest.context(), &two).await.unwrap();
    let mut waiting =
        pin!(async { tokio::join!(small.begin(youngest.context()), town.a.apply(blocked.context(), &one)) });
    // Nothing shows that a coordinator has chosen not to abort.
    assert!(timeout(Duration::from_secs(3), &mut waiting).await.is_err());
    let all = async { tokio::join!(waiting, town.a.apply(slow.context(), &two)) };
    let ((connection, first), second) = timeout(SOON, all).await.expect("the deadlock is noticed");
    connection.unwrap_err();
    first.and(second).unwrap();
    let standing = town.pactum.outcome(youngest.id(), []).await.unwrap();
    assert!(
        format!("{standing:?}").contains("deadlock: it waited in small for a connection"),
        "{standing:?}"
    );
}

/// Holds the BEGIN of a branch between two waits at a barrier.
struct HoldsBegin(Arc<Barrier>);

impl Inspector for HoldsBegin {
    async fn inspect(&mut self, direction: Direction, chunk: &mut Vec<u8>) -> Option<Cut> {
        if direction == Direction::Up && contains(chunk, "BEGIN") && contains(chunk, "pactum.branch") {
            self.0.wait().await;
            self.0.wait().await;
        }
        None
    }
}

/// A coordinator cannot abort a transaction twice. So if this wait stayed, a deadlock through it would never end.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_branch_that_was_aborted_during_its_begin_does_not_wait_for_locks() {
    const LOCK: &str = "SELECT pg_advisory_xact_lock(1)";
    let (town, barrier) = (Town::new().await, Arc::new(Barrier::new(2)));
    let (url, in_proxy) = (postgres::database(postgres::shared(), "slow"), Arc::clone(&barrier));
    let proxy = Proxy::inspecting(postgres::shared().port(), move || HoldsBegin(Arc::clone(&in_proxy))).await;
    let pool = PgPoolOptions::new().connect_lazy(&proxy.url(&url)).unwrap();
    let slow = town.pactum.postgres("slow", pool).await.unwrap();

    let mut holder = PgPoolOptions::new().connect_lazy(&url).unwrap().begin().await.unwrap();
    sqlx::query(LOCK).execute(&mut *holder).await.unwrap();

    let tx = town.pactum.begin().timeout(Duration::from_mins(10)).await.unwrap();
    let context = tx.context().clone();
    let abort_meanwhile = async {
        barrier.wait().await;
        until("the enlistment", async || !context.enlisted().is_empty()).await;
        assert!(!tx.abort().await.unwrap().is_committed());
        barrier.wait().await;
    };
    let (branch, ()) = tokio::join!(slow.begin(&context), abort_meanwhile);

    let mut branch = branch.unwrap();
    let waited = timeout(SOON, sqlx::query(LOCK).execute(&mut *branch)).await.expect("it is cancelled");
    assert!(waited.unwrap_err().to_string().contains("canceling statement"));
}

/// The first connection never answers its BEGIN, and other code takes its place in the pool.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_branch_that_was_aborted_during_its_begin_does_not_wait_for_a_second_connection() {
    pactum_timers::sdk::IDLE_ANSWER_TIME_MAX.set(Duration::from_secs(5));
    let (town, barrier) = (Town::new().await, Arc::new(Barrier::new(2)));
    let (url, in_proxy) = (postgres::database(postgres::shared(), "silent"), Arc::clone(&barrier));
    let proxy = Proxy::inspecting(postgres::shared().port(), move || HoldsBegin(Arc::clone(&in_proxy))).await;
    let options = PgPoolOptions::new().max_connections(1).test_before_acquire(false);
    let pool = options.acquire_timeout(Duration::from_mins(10)).connect_lazy(&proxy.url(&url)).unwrap();
    let silent = town.pactum.postgres("silent", pool.clone()).await.unwrap();

    let tx = town.pactum.begin().timeout(Duration::from_mins(10)).await.unwrap();
    let context = tx.context().clone();
    let abort = async {
        until("the enlistment", async || !context.enlisted().is_empty()).await;
        tx.abort().await.unwrap()
    };
    let abort_and_fill_pool = async {
        barrier.wait().await;
        tokio::join!(pool.acquire(), abort).0.unwrap()
    };
    let (begun, _taken) = tokio::join!(timeout(SOON, silent.begin(&context)), abort_and_fill_pool);

    assert_fails(begun.expect("the wait for the pool ends"), "TRANSACTION_ENDED");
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
    let Outcome::Aborted { reason, .. } = tx.commit().outcome().await.unwrap() else {
        panic!("it has aborted")
    };
    assert!(reason.message.contains("the work in bank-a is split"), "{reason}");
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
    older.commit().await.unwrap();
    let Outcome::Aborted { reason, .. } = younger.abort().await.unwrap() else { panic!("it has aborted") };
    assert!(reason.is_deadlock(), "{reason}");
    town.nothing_is_left().await;
}

/// Each copy has one connection for each database. A coordinator hears only from the participants of its own copy.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deadlock_through_the_pools_of_two_embedded_copies_is_noticed() {
    let databases = Databases::create().await;
    let copy = async || {
        let pactum = Pactum::embedded_strict(databases.log()).await.unwrap();
        let mut banks = Vec::new();
        for (name, url) in ["bank-a", "bank-b"].into_iter().zip(databases.urls()) {
            let pool = PgPoolOptions::new().max_connections(1).acquire_timeout(SOON * 2);
            banks.push(pactum.postgres(name, pool.connect_lazy(url).unwrap()).await.unwrap());
        }
        (pactum, banks)
    };
    let copies = [copy().await, copy().await];
    let begin = async |copy: usize| copies[copy].0.begin().timeout(Duration::from_mins(1)).await.unwrap();
    let work = async |copy: usize, bank: usize, tx: &Transaction, account| {
        let mut branch = copies[copy].1[bank].begin(tx.context()).await?;
        apply(&mut branch, &entry(account)).await?;
        Ok::<_, BoxError>(branch.enlist().await?)
    };
    // In each copy one transaction has a row in its home database, and another one the connection for the other database.
    let (holders, blocked) = ([begin(0).await, begin(1).await], [begin(0).await, begin(1).await]);
    for copy in [0, 1] {
        work(copy, copy, &holders[copy], "1").await.unwrap();
        work(copy, 1 - copy, &blocked[copy], "2").await.unwrap();
    }
    let finish = async |(copy, tx, account)| {
        work(copy, 1 - copy, &tx, account).await.ok();
        tx.commit().outcome().await.unwrap()
    };
    let ([first, second], [third, youngest]) = (holders, blocked);
    let all = join_all([(0, third, "1"), (1, youngest, "1"), (0, first, "3"), (1, second, "3")].map(finish));
    let outcomes = timeout(SOON, all).await.expect("the deadlock is noticed");
    let lost: Vec<_> = outcomes.iter().filter_map(Outcome::abort_reason).collect();
    assert!(matches!(lost[..], [reason] if reason.is_deadlock()), "{outcomes:?}");
}
