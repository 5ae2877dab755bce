//! What callers are told when a transaction aborts: with its work undone, and after a branch has committed alone.

use std::time::Duration;

use pactum::resource::BeginOptions;
use pactum::{
    BoxError, Certainty, Context, Pactum, PostgresResource, Statement, TransactionError, WithTransaction as _,
};
use pactum_test_kit::Sql as _;
use sqlx::{Executor as _, PgPool};

use crate::postgres_resource::bank::{Bank, pool};

const DEBIT: &str = "UPDATE ledger SET amount = amount + 1";
const SCRIPT: &str = "BEGIN; UPDATE ledger SET amount = amount + 1; COMMIT";

struct Shop {
    pactum: Pactum,
    bank: Bank,
    payer: PostgresResource,
    payee: PostgresResource,
    /// Keeps the payee's table locked.
    _lock: sqlx::PgTransaction<'static>,
}

impl Shop {
    async fn open() -> Self {
        Self::with(async |url| pool(url, 2)).await
    }

    async fn with(connect: impl AsyncFn(&str) -> PgPool) -> Self {
        let (bank, other) = (Bank::open().await, Bank::open().await);
        bank.run("INSERT INTO ledger VALUES (1, 0)").await;
        let pactum = Pactum::embedded(&other.url).await.unwrap();
        let payer = PostgresResource::new("payer", connect(&bank.url).await).unwrap().operation(
            "run",
            |session, sql| {
                let sql = sqlx::AssertSqlSafe(String::from_utf8_lossy(&sql).into_owned());
                Box::pin(async { Ok(sqlx::raw_sql(sql).execute(session).await.map(drop)?) })
            },
        );
        pactum.attach(payer.clone()).await.unwrap();
        let locked = pactum.postgres("payee", pool(&other.url, 2)).await.unwrap();
        let lock = other.outside.begin_with("BEGIN; LOCK ledger").await.unwrap();
        Self { pactum, bank, payer, payee: locked, _lock: lock }
    }

    async fn send(&self, tx: &Context, sql: &'static str) -> Result<(), BoxError> {
        Ok(self.payer.begin(tx).await?.execute(sql).await.map(drop)?)
    }

    async fn lock_timeout(&self, tx: &Context) -> Result<(), BoxError> {
        let options = BeginOptions::new().lock_timeout(Duration::from_millis(1));
        Ok(self.payee.begin_with(tx, options).await?.execute(DEBIT).await.map(drop)?)
    }

    /// Since the last call.
    async fn debits(&self) -> i64 {
        let debits = self.bank.outside.value("SELECT amount FROM ledger").await;
        self.bank.run("UPDATE ledger SET amount = 0").await;
        debits
    }

    async fn assert_told(&self, result: Result<(), TransactionError>, words: &str, case: &str) {
        let error = result.unwrap_err();
        assert_eq!(self.debits().await, 1, "{case}: {error}");
        assert_eq!(error.certainty(), Certainty::MayHaveHappened, "{case}: {error}");
        assert!(error.to_string().contains(words), "{case}: {error}");
    }
}

const NAMED: &str = "work in payer has committed alone";

/// [C6]
#[tokio::test]
async fn work_that_has_committed_alone_is_named_and_does_not_run_again() {
    let shop = Shop::open().await;
    for case in
        ["dropped", "enlisted", "left", "continued", "begun again", "failed", "interrupted", "no conflict"]
    {
        let result = shop.pactum.transaction(async |tx| {
            if case == "continued" {
                shop.payer.begin(&tx).await?.enlist().await?;
            }
            let mut work = shop.payer.begin(&tx).await?;
            work.execute(SCRIPT).await?;
            match case {
                "enlisted" => drop(work.enlist().await),
                "left" => work.leave().await,
                "begun again" => work.execute("BEGIN").await.map(drop)?,
                "failed" => work.execute("BEGIN; SELECT 1/0").await.map(drop)?,
                "interrupted" => {
                    let failing = work.execute("SELECT pg_sleep(0.1); SELECT 1/0");
                    drop(tokio::time::timeout(Duration::from_millis(10), failing).await);
                }
                "no conflict" => return Ok(()),
                _ => {}
            }
            shop.lock_timeout(&tx).await
        });
        shop.assert_told(result.await, NAMED, case).await;
    }
    let tx = shop.pactum.begin().await.unwrap();
    shop.send(tx.context(), SCRIPT).await.unwrap();
    shop.assert_told(tx.commit().or_fail().await, NAMED, "explicit").await;
    shop.assert_told(shop.pactum.submit().operation("payer", "run", SCRIPT).or_fail().await, NAMED, "submit")
        .await;
}

#[tokio::test]
async fn the_caller_of_a_service_is_told_too() {
    let shop = Shop::open().await;
    for (has_conflict, words) in [(true, "has committed"), (false, NAMED)] {
        let result = shop.pactum.transaction(async |tx| {
            let called = Context::new(tx.id(), tx.time_left());
            shop.pactum.join(async |tx| shop.send(&tx, SCRIPT).await).with(&called).await?;
            tx.record_enlisted(called.enlisted().remove(0));
            if has_conflict { shop.lock_timeout(&tx).await } else { Ok(()) }
        });
        shop.assert_told(result.await, words, "called").await;
    }
}

#[tokio::test]
async fn a_service_that_answers_after_the_deadline_is_waited_for() {
    let shop = Shop::open().await;
    let result = shop.pactum.begin().timeout(Duration::from_secs(3)).run(async |tx| {
        let mut work = shop.payer.begin(&Context::new(tx.id(), tx.time_left())).await?;
        // Counts as a call.
        tx.header_value();
        work.execute(SCRIPT).await?;
        tokio::time::sleep(tx.time_left() + Duration::from_millis(500)).await;
        Ok(work.enlist().await?)
    });
    shop.assert_told(result.await, "has committed", "late").await;
}

#[tokio::test]
async fn a_session_that_is_busy_after_its_commit_is_not_taken_for_rolled_back() {
    let shop = Shop::open().await;
    let result = shop.pactum.transaction(async |tx| {
        let mut work = shop.payer.begin(&tx).await?;
        work.execute(SCRIPT).await?;
        drop(tokio::time::timeout(Duration::from_millis(10), work.execute("SELECT pg_sleep(20)")).await);
        shop.lock_timeout(&tx).await
    });
    shop.assert_told(result.await, "work in payer may have committed alone", "busy").await;
}

#[tokio::test]
async fn only_a_commit_stops_the_retries_also_in_sessions_that_are_read_only_by_default() {
    for default in ["off", "on"] {
        let shop = Shop::with(async |url| {
            let writing = sqlx::postgres::PgPoolOptions::new().after_connect(|session, _| {
                Box::pin(async { session.execute("SET default_transaction_read_only = off").await.map(drop) })
            });
            writing.connect_lazy(&format!("{url}?options[default_transaction_read_only]={default}")).unwrap()
        });
        let shop = &shop.await;
        for (sql, expected) in [
            (SCRIPT, (1, 1, Certainty::MayHaveHappened)),
            (DEBIT, (5, 0, Certainty::DidNotHappen)),
            ("UPDATE ledger SET amount = 7; ROLLBACK", (5, 0, Certainty::DidNotHappen)),
        ] {
            let mut runs = 0;
            let result = shop.pactum.transaction(|tx| {
                runs += 1;
                async move { shop.send(&tx, sql).await.and(shop.lock_timeout(&tx).await) }
            });
            let certainty = result.await.unwrap_err().certainty();
            assert_eq!((runs, shop.debits().await, certainty), expected, "{default}: {sql}");
        }
    }
}

#[tokio::test]
async fn or_fail_is_ok_only_after_a_commit() {
    let shop = Shop::open().await;
    for (rows, sql, commits) in [(1, DEBIT, true), (2, "SELECT 1/0", false)] {
        let tx = shop.pactum.begin().await.unwrap();
        shop.payer.at_commit(tx.context(), Statement::new(DEBIT).rows(rows)).await.unwrap();
        let submit = shop.pactum.submit().operation("payer", "run", sql);
        for result in [tx.commit().or_fail().await, submit.or_fail().await] {
            assert!(
                matches!((&result, commits), (Ok(()), true) | (Err(TransactionError::Aborted { .. }), false)),
                "{result:?}"
            );
        }
        assert_eq!(shop.debits().await, 2 * i64::from(commits));
    }
}
