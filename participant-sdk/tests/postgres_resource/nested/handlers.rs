//! What the caller learns of a handler's failure, and the error types of closures.

use std::sync::atomic::{AtomicUsize, Ordering};

use http::StatusCode;
use pactum::WithTransaction as _;
use tonic::{Code, Status};

use super::*;

const DEADLOCK: &str = "DO $$ BEGIN RAISE deadlock_detected USING MESSAGE = 'Verklemmung'; END $$";
const DIVIDE: &str = "SELECT 1/0";

#[tokio::test]
async fn the_caller_runs_again_after_a_conflict_in_a_service() {
    let shop = Shop::start().await;
    for (sql, hides, status, commits) in [
        (DEADLOCK, false, 409, true),
        (DEADLOCK, true, 500, true),
        (DIVIDE, false, 500, false),
        (DIVIDE, true, 409, false),
    ] {
        let runs = AtomicUsize::new(0);
        let handler = async |tx| {
            let sql = if runs.fetch_add(1, Ordering::Relaxed) == 0 { sql } else { ADD };
            shop.helper(OUTER, &tx, sql).await.map_err(|error| if hides { "hidden".into() } else { error })
        };
        let done = shop.pactum.atomic(async |_| shop.call(status, shop.pactum.participate(handler)).await);
        assert_eq!(done.await.is_ok(), commits, "{sql} {hides}");
    }
}

#[tokio::test]
async fn a_status_that_hides_a_conflict_is_repeated_only_if_a_statement_has_failed() {
    let shop = Shop::start().await;
    for (sql, expected) in [(DEADLOCK, 5), (ADD, 1)] {
        let runs = AtomicUsize::new(0);
        let done = shop.pactum.atomic(async |tx| {
            runs.fetch_add(1, Ordering::Relaxed);
            shop.resources[OUTER].begin(&tx).await?.execute(sql).await.ok();
            Err::<(), _>(Status::internal("hidden"))
        });
        assert_eq!(done.await.unwrap_err().message(), "hidden");
        assert_eq!(runs.into_inner(), expected);
    }
}

#[tokio::test]
async fn a_failure_that_all_ignore_aborts_and_frees_its_locks_on_any_transport() {
    let shop = Shop::start().await;
    for sends_headers in [false, true] {
        let begin = shop.pactum.begin().timeout(std::time::Duration::from_hours(1));
        let done = begin.atomic(async |tx| {
            let call = Context::new(tx.id(), tx.time_left());
            let failing = shop.pactum.participate(async |tx| {
                shop.helper(OUTER, &tx, INSERT).await?;
                shop.helper(INNER, &tx, DIVIDE).await
            });
            failing.with(&call).await.unwrap_err();
            if sends_headers {
                tx.record_response(&call.response_headers());
            } else {
                call.enlisted().into_iter().for_each(|branch| tx.record_enlisted(branch));
            }
            Ok(())
        });
        shop.assert_refused(done.await, "a called service").await;
        shop.banks[OUTER].run("BEGIN; LOCK ledger; COMMIT").await;
    }
}

#[tokio::test]
async fn a_handler_without_a_transaction_answers_in_its_own_type() {
    let shop = Shop::start().await;
    macro_rules! error_as {
        ($type:ty) => {{
            let orders = shop.resources[OUTER].clone();
            let handler = async move |tx| -> Result<(), $type> { Ok(orders.begin(&tx).await.map(drop)?) };
            shop.pactum.atomic(handler.clone()).await.unwrap();
            shop.pactum.participate(handler).await.unwrap_err()
        }};
    }
    assert_eq!(error_as!(Status).code(), Code::FailedPrecondition);
    assert_eq!(error_as!(StatusCode), StatusCode::BAD_REQUEST);
    assert_eq!(error_as!(axum::response::Response).status(), StatusCode::BAD_REQUEST);
    assert!(error_as!((StatusCode, String)).1.contains("ContextLayer"));
    assert!(error_as!(Box<dyn std::error::Error>).is::<pactum::TransactionError>());
}
