//! Services with an embedded coordinator: killed at a named step, restarted or replaced by a copy, and beside a
//! coordinator that is a process of its own.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use pactum::embedded::Config;
use pactum::{BoxError, Context, Pactum, PostgresResource, Statement};
use pactum_coordinator::observe::{Observer, Step};
use pactum_proto::v1::admin_service_client::AdminServiceClient;
use pactum_test_kit::postgres;
use pactum_test_kit::wait::{SOON, until};
use pactum_test_kit::{Sql as _, assert_fails};
use pactum_tests::bank::{Books, Entry, apply};
use pactum_tests::cluster::Cluster;
use pactum_tests::history::fresh_key;
use pactum_tests::process::{At, BankProcess, ask_service, coordinator, service};

/// Two databases with their books, and a log in the first one.
pub(crate) struct Databases {
    urls: [String; 2],
    pub(crate) books: [Books; 2],
}

impl Databases {
    pub(crate) async fn create() -> Self {
        let urls = ["bank-a", "bank-b"].map(|name| postgres::database(postgres::shared(), name));
        let books = [Books::create(&urls[0]).await, Books::create(&urls[1]).await];
        Self { urls, books }
    }

    pub(crate) fn log(&self) -> &str {
        &self.urls[0]
    }

    pub(crate) fn urls(&self) -> [&str; 2] {
        self.urls.each_ref().map(String::as_str)
    }

    /// How many branches are prepared in both databases together.
    pub(crate) async fn prepared(&self) -> usize {
        self.books[0].prepared().await.unwrap().len() + self.books[1].prepared().await.unwrap().len()
    }

    /// Waits until no branch is prepared. Returns whether the transfer is in both databases; it must not be in one.
    pub(crate) async fn settled(&self, key: &str) -> bool {
        let found = until("the end of every branch", async || {
            let mut found = Vec::new();
            for books in &self.books {
                if !books.prepared().await.ok()?.is_empty() {
                    return None;
                }
                found.push(books.ledger().await.ok()?.iter().any(|entry| entry.key == key));
            }
            Some(found)
        })
        .await;
        assert_eq!(found[0], found[1], "one database has changed and the other has not");
        found[0]
    }
}

/// Starts a service on this log, and asks it for a transfer in which it is killed. Returns the key of the transfer.
pub(crate) async fn crash(log: &str, databases: &Databases, account: &str, at: At) -> String {
    let (killed, key) = (service(log, databases.urls(), Some(at)).await, fresh_key());
    ask_service(&killed, &Entry::new(&key, account, 7)).await.unwrap_err();
    killed.died().await;
    key
}

/// A service is killed when it reaches the step. Either it is restarted, or a copy of it is running.
async fn killed_at(step: &'static str, restarted: bool, commits: Option<bool>) {
    let databases = Databases::create().await;
    let killed = service(databases.log(), databases.urls(), Some(At::Kill(step, 1))).await;
    let copy = if restarted { None } else { Some(service(databases.log(), databases.urls(), None).await) };
    let key = fresh_key();
    let answer = ask_service(&killed, &Entry::new(&key, "1", 7)).await;
    killed.died().await;
    if restarted {
        killed.restart(None).await;
    }
    let committed = databases.settled(&key).await;
    assert!(committed || answer.is_err(), "{step}: a commit was lost");
    assert!(commits.is_none_or(|commits| commits == committed), "{step}: {committed}");
    let next = fresh_key();
    ask_service(copy.as_ref().unwrap_or(&killed), &Entry::new(&next, "1", 1)).await.unwrap();
    assert!(databases.settled(&next).await);
}

/// A1 to A8, C1 to C4: coordinator and participants die together.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_killed_at_any_step_loses_nothing() {
    let steps = [
        ("work-done", Some(false)),
        ("prepare-sent", Some(false)),
        ("prepared", Some(false)),
        ("vote-received", Some(false)),
        ("decision-handed-over", None),
        ("decision-durable", Some(true)),
        ("decision-received", Some(true)),
        ("branch-ended", Some(true)),
        ("branch-finished", Some(true)),
    ];
    for (place, some) in steps.chunks(3).enumerate() {
        let killing = some.iter().map(|(step, commits)| {
            // Alternate, so that both happen after a decision and before it.
            killed_at(step, (place + step.len()) % 2 == 0, *commits)
        });
        futures::future::join_all(killing).await;
    }
}

/// A coordinator with an address finishes what a service has left, if other participants have the databases.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_separate_coordinator_finishes_the_transactions_of_a_dead_service() {
    let databases = Databases::create().await;
    let other = coordinator(databases.log(), None).await;
    let mut banks = Vec::new();
    for (name, url) in ["bank-a", "bank-b"].into_iter().zip(&databases.urls) {
        banks.push(BankProcess::start_on(name, url, url, &other.url(), false, None).await);
    }
    let key = crash(databases.log(), &databases, "1", At::Kill("decision-durable", 1)).await;
    assert!(databases.settled(&key).await);
}

/// A service without its databases' participants must not hold up the transactions of others on the same log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn services_with_other_databases_leave_a_transaction_to_those_that_can_finish_it() {
    let databases = Databases::create().await;
    let strangers = Databases::create().await;
    let mut others = Vec::new();
    for _ in 0..3 {
        let other = Pactum::embedded_strict(databases.log()).await.unwrap();
        let pool = strangers.books[0].pool().clone();
        other.postgres("elsewhere", pool).await.unwrap();
        others.push(other);
    }
    let key = crash(databases.log(), &databases, "1", At::Kill("decision-durable", 1)).await;
    let copy = service(databases.log(), databases.urls(), None).await;
    assert!(databases.settled(&key).await);
    let log = pactum_coordinator::open_log(databases.log()).await.unwrap();
    until("the end of the transaction in the log", async || {
        let unrecovered = log.unrecovered_incarnations().await.ok()?;
        for incarnation in unrecovered {
            if !log.unfinished_commits(incarnation, None, 10).await.ok()?.is_empty() {
                return None;
            }
        }
        Some(())
    })
    .await;
    drop((copy, others));
}

pub(crate) async fn attach(pactum: &Pactum, databases: &Databases) -> [PostgresResource; 2] {
    let attach = async |name, books: &Books| pactum.postgres(name, books.pool().clone()).await.unwrap();
    [attach("bank-a", &databases.books[0]).await, attach("bank-b", &databases.books[1]).await]
}

pub(crate) async fn transfer(
    pactum: &Pactum,
    [from, to]: &[PostgresResource; 2],
    key: &str,
) -> Result<(), BoxError> {
    pactum
        .atomic(async |tx| -> Result<_, BoxError> {
            apply(&mut *from.begin(&tx).await?, &Entry::new(key, "1", -3)).await?;
            apply(&mut *to.begin(&tx).await?, &Entry::new(key, "1", 3)).await?;
            Ok(())
        })
        .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn decisions_can_be_stored_in_a_file() {
    let databases = Databases::create().await;
    let directory = tempfile::tempdir().unwrap();
    let log = format!("sqlite:{}", directory.path().join("decisions.db").display());
    for _ in 0..2 {
        let key = fresh_key();
        let pactum = Pactum::embedded_strict(&*log).await.unwrap();
        transfer(&pactum, &attach(&pactum, &databases).await, &key).await.unwrap();
        assert!(databases.settled(&key).await);
        assert_fails(Pactum::embedded_strict(&*log).await, "in use");
        pactum.shutdown().await;
    }
}

/// A service with an embedded coordinator, and one that uses a separate coordinator on the same log.
async fn embedded_and_connected(databases: &Databases) -> (Cluster, [Pactum; 2]) {
    let cluster = Cluster::start_on(databases.log(), pactum_tests::cluster::config()).await;
    let embedded = Pactum::embedded_strict(databases.log()).await.unwrap();
    let connected = Pactum::connect_strict(cluster.coordinator.public_url()).await.unwrap();
    (cluster, [embedded, connected])
}

/// The same code works with a separate coordinator on the same log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_outgrows_its_embedded_coordinator_by_one_line() {
    let databases = Databases::create().await;
    let (cluster, both) = embedded_and_connected(&databases).await;
    for pactum in both {
        let key = fresh_key();
        transfer(&pactum, &attach(&pactum, &databases).await, &key).await.unwrap();
        assert!(databases.settled(&key).await);
        pactum.shutdown().await;
    }
    assert_eq!(cluster.coordinator.violations(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn operators_are_served_if_the_service_opens_an_address() {
    let databases = Databases::create().await;
    let free = pactum_process::free_address();
    let pactum = Pactum::embedded_strict_with(databases.log()).admin(free).start().await.unwrap();
    let mut admin = AdminServiceClient::connect(format!("http://{free}")).await.unwrap();
    admin.list_participants(pactum_proto::v1::ListParticipantsRequest::default()).await.unwrap();
    assert_fails(Pactum::embedded_strict_with(databases.log()).admin(free).start().await, &free.to_string());
    pactum.shutdown().await;
}

/// Nothing else restarts a coordinator that runs inside a service.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_coordinator_is_started_again() {
    let databases = Databases::create().await;
    let failed = Arc::new(AtomicBool::new(false));
    let seen = Arc::clone(&failed);
    let observer = Observer::new(move |step| {
        let fails = matches!(step, Step::DecisionHandedOver { .. }) && !seen.swap(true, Relaxed);
        assert!(!fails, "a fault of the coordinator");
    });
    let config = Config { observer, ..pactum_tests::cluster::config() };
    let pactum = Pactum::embedded_strict_with(databases.log()).config(config).start().await.unwrap();
    let banks = attach(&pactum, &databases).await;
    for _ in 0..2 {
        // The transaction that meets the fault is repeated.
        let key = fresh_key();
        transfer(&pactum, &banks, &key).await.unwrap();
        assert!(databases.settled(&key).await);
    }
    assert!(failed.load(Relaxed));
    pactum.shutdown().await;
}

/// `tracing_subscriber::fmt` panics like this when stderr is closed. With one thread, all tasks have the subscriber.
#[tokio::test]
async fn a_subscriber_that_panics_at_each_line_stops_nothing() {
    static HAS_PANICKED: AtomicBool = AtomicBool::new(false);
    let databases = Databases::create().await;
    let closed = || -> std::io::Sink {
        HAS_PANICKED.store(true, Relaxed);
        panic!("failed printing to stderr")
    };
    let subscriber = tracing_subscriber::fmt().with_env_filter("pactum=debug").with_writer(closed);
    let _subscribed = tracing::subscriber::set_default(subscriber.finish());
    let pactum = Pactum::embedded_strict(databases.log()).await.unwrap();
    let banks = attach(&pactum, &databases).await;
    let key = fresh_key();
    transfer(&pactum, &banks, &key).await.unwrap();
    assert!(databases.settled(&key).await);
    assert_eq!(pactum.failure(), None);
    pactum.shutdown().await;
    assert!(HAS_PANICKED.load(Relaxed));
}

/// With an embedded coordinator and with a separate one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shutdown_lets_transactions_end() {
    let databases = Databases::create().await;
    let (cluster, both) = embedded_and_connected(&databases).await;
    for pactum in both {
        let [from, to] = attach(&pactum, &databases).await;
        let key = fresh_key();
        let begun = tokio::sync::Notify::new();
        let working = pactum.atomic(async |tx| -> Result<_, BoxError> {
            apply(&mut *from.begin(&tx).await?, &Entry::new(&key, "1", -3)).await?;
            begun.notify_one();
            tokio::time::sleep(Duration::from_millis(300)).await;
            apply(&mut *to.begin(&tx).await?, &Entry::new(&key, "1", 3)).await?;
            Ok(())
        });
        let stopping = async {
            begun.notified().await;
            tokio::join!(pactum.clone().shutdown(), pactum.clone().shutdown());
        };
        let (worked, ()) = tokio::join!(working, stopping);
        worked.unwrap();
        assert!(databases.settled(&key).await);
    }
    assert_eq!(cluster.coordinator.violations(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn statements_after_the_commit_are_refused() {
    let databases = Databases::create().await;
    let pactum = Pactum::embedded_strict(databases.log()).await.unwrap();
    let bank = pactum.postgres("bank-a", databases.books[0].pool().clone()).await.unwrap();
    let insert = || Statement::new("INSERT INTO later VALUES (1)");
    databases.books[0].pool().run("CREATE TABLE later (number int)").await;
    let early = pactum.begin().await.unwrap();
    let context = early.context().clone();
    bank.at_commit(&context, insert()).await.unwrap();
    bank.at_commit(&context, [insert(), insert()]).await.unwrap();
    early.commit().await.unwrap();
    bank.at_commit(&context, insert()).await.unwrap_err();
    let empty = pactum.begin().await.unwrap();
    let context = empty.context().clone();
    empty.commit().await.unwrap();
    bank.at_commit(&context, insert()).await.unwrap_err();
    assert_eq!(databases.books[0].pool().value::<i64>("SELECT count(*) FROM later").await, 3);
    pactum.shutdown().await;
}

/// Law 9: a service is called for a transaction of another process. The call is repeated, since its answer was lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn statements_of_a_call_whose_answer_was_lost_abort_the_transaction() {
    let databases = Databases::create().await;
    let pactum = Pactum::embedded_strict(databases.log()).await.unwrap();
    let bank = pactum.postgres("bank-a", databases.books[0].pool().clone()).await.unwrap();
    databases.books[0].pool().run("CREATE TABLE calls (number int)").await;
    for (calls, commits) in [(1, true), (2, false)] {
        let tx = pactum.begin().await.unwrap();
        for call in 1..=calls {
            let context = Context::new(tx.id(), tx.time_left());
            bank.at_commit(&context, Statement::new("INSERT INTO calls VALUES ($1)").bind(call))
                .await
                .unwrap();
            if call == calls {
                context.enlisted().into_iter().for_each(|branch| tx.context().record_enlisted(branch));
            }
        }
        assert_eq!(tx.commit().outcome().await.unwrap().is_committed(), commits);
    }
    assert_eq!(databases.books[0].pool().value::<i64>("SELECT count(*) FROM calls").await, 1);
    pactum.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mistakes_are_explained() {
    let databases = Databases::create().await;
    let wrong = Pactum::embedded_strict("mysql://u:canary@localhost/x").await.unwrap_err();
    assert!(!format!("{wrong} {wrong:?}").contains("canary"), "{wrong:?}");
    assert!(wrong.to_string().contains("sqlite:PATH"), "{wrong}");
    let pactum = Pactum::embedded_strict(databases.log()).await.unwrap();
    pactum.postgres("bank-a", databases.books[0].pool().clone()).await.unwrap();
    assert_fails(pactum.postgres("bank-a", databases.books[0].pool().clone()).await, "added twice");
    assert_fails(pactum.postgres("Bank A", databases.books[0].pool().clone()).await, "Bank A");
    tokio::time::timeout(SOON, pactum.shutdown()).await.unwrap();
}
