//! The Pactum for the tests of a service (`docs/rust/sdk.md`), on databases that are not durable.

use pactum::testing::{self, Fault};
use pactum::{CommitError, Outcome, Pactum, PostgresResource, Standing, Statement};
use pactum_postgres_server::{MysqlKind, MysqlServer};
use pactum_test_kit::{assert_fails, postgres};
use pactum_tests::bank::{Books, Entry, OPENING, apply};

const FAULTS: [Fault; 3] = [Fault::Abort, Fault::UnknownCommitted, Fault::UnknownAborted];

/// Checks what the service was told, and what it finds out later.
async fn check_answer(pactum: &Pactum, fault: Fault, answer: Result<Outcome, CommitError>) {
    let outcome = match answer {
        Ok(outcome) if fault == Fault::Abort => outcome,
        Err(CommitError::Unknown { id, branches, .. }) if fault != Fault::Abort => {
            let standing = pactum.outcome(id, branches).await.unwrap();
            let Standing::Decided(outcome) = standing else { panic!("{fault:?}: {standing:?}") };
            outcome
        }
        other => panic!("{fault:?}: {other:?}"),
    };
    assert_eq!(outcome.is_committed(), fault == Fault::UnknownCommitted, "{fault:?}");
}

fn add_one(account: &str) -> Statement {
    Statement::new("UPDATE accounts SET balance = balance + 1 WHERE id = $1").bind(account)
}

/// One test of a service. It meets each fault in each way of working, in an account of its own.
async fn meet_all_faults(books: &[Books], account: &str) {
    let (pactum, faults) = testing::start_strict().await.unwrap();
    let (names, mut banks) = (&["bank-a", "bank-b"][..books.len()], Vec::new());
    for (name, books) in names.iter().zip(books) {
        let bank = PostgresResource::new(name, books.pool().clone()).unwrap();
        let bank = bank.statements("add", |account| Ok(vec![add_one(str::from_utf8(account).unwrap())]));
        pactum.attach(bank.clone()).await.unwrap();
        banks.push(bank);
    }
    let mut expected = OPENING;
    for way in ["connection", "at_commit", "submit"] {
        for fault in FAULTS {
            faults.next_commit(fault);
        }
        pactum.begin().await.unwrap().commit().await.unwrap();
        assert_eq!(faults.unused(), FAULTS.len());
        for fault in FAULTS {
            let answer = if way == "submit" {
                names
                    .iter()
                    .fold(pactum.submit(), |submit, name| submit.operation(name, "add", account))
                    .outcome()
                    .await
            } else {
                let tx = pactum.begin().await.unwrap();
                for bank in &banks {
                    if way == "at_commit" {
                        bank.at_commit(tx.context(), add_one(account)).await.unwrap();
                    } else {
                        let mut branch = bank.begin(tx.context()).await.unwrap();
                        apply(&mut branch, &Entry::new(way, account, 1)).await.unwrap();
                        branch.enlist().await.unwrap();
                    }
                }
                tx.commit().wait_decision().outcome().await
            };
            expected += i64::from(fault == Fault::UnknownCommitted);
            for books in books {
                let balance = sqlx::query_scalar::<_, i64>(
                    "SELECT balance FROM accounts WHERE id = $1 FOR UPDATE NOWAIT",
                );
                assert_eq!(
                    balance.bind(account).fetch_one(books.pool()).await.unwrap(),
                    expected,
                    "{way} {fault:?}"
                );
            }
            check_answer(&pactum, fault, answer).await;
        }
    }
    pactum.submit().operation(names[0], "add", account).await.unwrap();
    pactum.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tests_side_by_side_get_their_own_faults_and_the_databases_agree() {
    let server =
        postgres::own(&[("fsync", "off"), ("full_page_writes", "off"), ("synchronous_commit", "off")]);
    let urls = ["bank-a", "bank-b"].map(|name| postgres::database(&server, name));
    let books = [Books::create(&urls[0]).await, Books::create(&urls[1]).await];
    // A transaction with only this branch commits in one phase.
    PostgresResource::install(books[0].pool()).await.unwrap();
    let tests = [(&books[..], "1"), (&books[..], "2"), (&books[..1], "3")];
    futures::future::join_all(tests.map(|(books, account)| meet_all_faults(books, account))).await;
    for books in &books {
        assert_eq!(books.prepared().await.unwrap(), [""; 0]);
    }

    // Another Pactum refuses the database, even with a resource that one for tests has accepted.
    let (for_tests, _) = testing::start_strict().await.unwrap();
    let bank = for_tests.postgres("bank-a", books[0].pool().clone()).await.unwrap();
    // As before each later attach.
    pactum::Resource::check(&bank).await.unwrap();
    assert_fails(Pactum::embedded_strict("memory:").await.unwrap().attach(bank).await, "fsync is off");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mysql_server_that_is_not_durable_is_accepted_only_for_tests() {
    for kind in MysqlKind::under_test() {
        let settings = [("innodb_flush_log_at_trx_commit", "0"), ("innodb_doublewrite", "OFF")];
        let server = MysqlServer::start_with(kind, &settings).unwrap();
        let pool = sqlx::MySqlPool::connect(&server.url("shop")).await.unwrap();
        sqlx::query("CREATE TABLE orders (id INT)").execute(&pool).await.unwrap();
        let refused = Pactum::embedded_strict("memory:").await.unwrap().mysql("shop", pool.clone()).await;
        assert_fails(refused, "innodb_flush_log_at_trx_commit");

        let (pactum, faults) = testing::start_strict().await.unwrap();
        let shop = pactum.mysql("shop", pool.clone()).await.unwrap();
        for fault in FAULTS {
            faults.next_commit(fault);
            let tx = pactum.begin().await.unwrap();
            let mut branch = shop.begin(tx.context()).await.unwrap();
            sqlx::query("INSERT INTO orders VALUES (1)").execute(&mut *branch).await.unwrap();
            branch.enlist().await.unwrap();
            check_answer(&pactum, fault, tx.commit().outcome().await).await;
        }
        let rows = sqlx::query("SELECT id FROM orders FOR UPDATE NOWAIT").fetch_all(&pool).await.unwrap();
        assert_eq!(rows.len(), 1, "{kind}");
    }
}
