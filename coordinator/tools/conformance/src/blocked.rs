//! Holds up the work of a branch in the middle, by locking the tables that it writes to.

use pactum_proto::v1;
use tokio::time::{Instant, sleep};

use crate::database::Barrier;
use crate::problem::{Checked, Problem};
use crate::stage::POLL;
use crate::transaction::{TIME, Transaction};
use crate::work::Done;

/// Runs the work, and calls `meanwhile` while it waits for a lock. Then the work can go on.
pub(crate) async fn during<T>(
    transaction: &Transaction<'_>,
    meanwhile: impl AsyncFnOnce(&Barrier, v1::Branch) -> Checked<T>,
) -> Checked<(Done, T)> {
    let stage = transaction.stage;
    let tables = &stage.habits().await?.tables;
    transaction.did(format!("somebody locks {}", tables.join(", ")));
    let barrier = stage.database()?.lock(tables).await?;
    let waits = async {
        while barrier.waiting().await?.is_empty() {
            sleep(POLL).await;
        }
        Ok::<_, Problem>(())
    };
    let mut work = std::pin::pin!(transaction.run(&stage.work, TIME));
    tokio::select! {
        done = &mut work => {
            done?;
            return Err(Problem::NotChecked("the work does not write to the same tables each time".into()));
        }
        waits = waits => waits?,
    }
    transaction.did("the work waits for the lock");
    let meanwhile = async {
        let branch = transaction.must_enlist().await?;
        let result = meanwhile(&barrier, branch).await;
        drop(barrier);
        result
    };
    let (done, result) = tokio::join!(work, meanwhile);
    // What the rule has found comes first: the work may have failed because of it.
    let result = result?;
    Ok((done?, result))
}

/// Runs the work, and lets a statement of it fail.
pub(crate) async fn fail(transaction: &Transaction<'_>) -> Checked<(Done, v1::Branch)> {
    let failed = during(transaction, async |barrier, branch| {
        transaction.did("the statement of the work is cancelled");
        let until = Instant::now() + transaction.stage.patience;
        // The service may try again.
        while !barrier.waiting().await?.is_empty() && Instant::now() < until {
            barrier.cancel().await?;
            sleep(POLL).await;
        }
        Ok(branch)
    });
    failed.await
}
