//! Tests transaction closures that the SDK may have to run again with other settings, because only the first run shows
//! what they need. For example, a closure begins a read-only branch and later writes to the same database.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use pactum::resource::BeginOptions;
use pactum::{Statement, WithTransaction as _};

use super::*;

const SET_LEVEL: &str = "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ";

impl Shop {
    async fn read(&self, tx: &Context, options: BeginOptions, statements: &[&'static str]) -> Done {
        let mut reader = self.resources[OUTER].begin_with(tx, options.read_only()).await?;
        for sql in statements {
            reader.execute(*sql).await?;
        }
        Ok(())
    }

    /// Runs `work` in two transactions, which must both commit: first directly in the application that begins the
    /// transaction, and then in a service that the application calls.
    async fn here_and_called(&self, work: impl AsyncFn(Context) -> Done) {
        self.pactum.atomic(|tx| work(tx)).await.unwrap();
        self.pactum.atomic(|_| self.call(500, self.pactum.participate(|tx| work(tx)))).await.unwrap();
    }
}

#[tokio::test]
async fn a_reader_can_set_its_transaction_but_no_writer_inherits_its_snapshot() {
    let shop = Shop::start().await;
    let work = async |tx, set, writes_in| {
        shop.read(&tx, BeginOptions::new(), &[set, "TABLE ledger"]).await?;
        shop.helper(writes_in, &tx, ADD).await
    };
    shop.assert_refused(shop.pactum.atomic(|tx| work(tx, SET_LEVEL, OUTER)).await, "keeps the snapshot")
        .await;

    shop.banks[OUTER].run(INSERT).await;
    for (set, writes_in) in [
        (SET_LEVEL, INNER),
        ("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE, READ ONLY, DEFERRABLE", OUTER),
        ("SET TRANSACTION ISOLATION LEVEL READ COMMITTED", OUTER),
    ] {
        shop.here_and_called(|tx| work(tx, set, writes_in)).await;
    }
    assert_eq!(shop.amounts(OUTER).await, [4]);
}

#[tokio::test]
async fn such_a_reader_still_cannot_write() {
    let shop = Shop::start().await;
    let done = shop.pactum.atomic(async |tx| shop.read(&tx, BeginOptions::new(), &[SET_LEVEL, INSERT]).await);
    shop.assert_refused(done.await, "read-only has written").await;
}

#[tokio::test]
async fn a_serializable_reader_cannot_commit_a_write_alone() {
    let shop = Shop::start().await;
    let options = BeginOptions::new().serializable();
    let done = shop.pactum.atomic(async |tx| shop.read(&tx, options, &[INSERT, "COMMIT"]).await);
    shop.assert_refused(done.await, "do not commit here").await;

    let statements = ["SET TRANSACTION READ ONLY, DEFERRABLE", "TABLE ledger"];
    shop.here_and_called(async |tx| shop.read(&tx, options, &statements).await).await;
}

#[tokio::test]
async fn a_call_with_a_header_by_hand_sees_the_statements_of_at_commit() {
    let shop = Shop::start().await;
    let done = shop.pactum.atomic(async |tx| -> Done {
        shop.resources[OUTER].at_commit(&tx, Statement::new(INSERT)).await?;
        let called = Context::parse(&tx.header_value())?;
        shop.joined(ADD).with(&called).await?;
        tx.record_response(&called.response_headers());
        Ok(())
    });
    shop.assert_committed(done.await, &[1]).await;
}

#[tokio::test]
async fn serializable_protects_a_writer_that_continues_a_reader() {
    let shop = Shop::start().await;
    let runs = AtomicU32::new(0);
    let done = shop.pactum.atomic(async |tx| -> Done {
        shop.read(&tx, BeginOptions::new().serializable(), &["TABLE ledger"]).await?;
        if runs.fetch_add(1, Relaxed) == 0 {
            let rival = "BEGIN ISOLATION LEVEL SERIALIZABLE; INSERT INTO ledger SELECT 1, count(*) FROM ledger; COMMIT";
            shop.banks[OUTER].run(rival).await;
        }
        let mut writer = shop.resources[OUTER].begin_with(&tx, BeginOptions::new().serializable()).await?;
        Ok(writer.execute("INSERT INTO ledger SELECT 2, count(*) FROM ledger").await.map(drop)?)
    });
    shop.assert_committed(done.await, &[0, 1]).await;
}
