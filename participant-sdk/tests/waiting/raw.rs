//! Tests raw connections, whose statements the SDK does not see.

use super::*;

async fn helper(locks: &mut sqlx::PgConnection, counter: &mut sqlx::PgConnection, sql: &'static str) -> Done {
    locks.execute(TOUCH).await?;
    Ok(counter.execute(sql).await.map(drop)?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_raw_connection_is_refused_unless_the_rule_is_declined() {
    let (stage, counter) = with_sqlx().await;
    let of_branches = async |tx: Context| {
        let (mut locks, mut counter) = (stage.locks.begin(&tx).await?, counter.begin(&tx).await?);
        helper(&mut locks, &mut counter, MARK).await
    };
    let of_handles = async |tx: Context| {
        let mut locks = stage.locks.on(&tx).acquire().await?;
        helper(&mut locks, &mut *counter.on(&tx).acquire().await?, MARK).await
    };
    for refused in [stage.pactum.atomic(of_branches).await, stage.pactum.atomic(of_handles).await] {
        let error = refused.unwrap_err().to_string();
        assert!(
            error.contains("raw connections of locks and counter") && error.contains("handles"),
            "{error}"
        );
    }
    let marks = || sqlx::query_scalar::<_, i64>("SELECT count(*) FROM marks").fetch_one(counter.own_pool());
    assert_eq!(marks().await.unwrap(), 0);

    stage.pactum.begin().without_waiting_rule().atomic(of_branches).await.unwrap();
    stage.pactum.begin().without_waiting_rule().atomic(of_handles).await.unwrap();
    assert_eq!(marks().await.unwrap(), 2);
}

async fn check_first_borrow_behind_a_lock() {
    let (stage, counter) = with_sqlx().await;
    let program = async |tx, sql| -> Done {
        let mut branch = counter.begin(&tx).await?;
        stage.in_locks(&tx, TOUCH).await?;
        Ok(branch.raw().execute(sql).await.map(drop)?)
    };
    stage.check("a late borrow", program).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_first_borrow_waits_by_blocking_and_in_a_local_set() {
    check_first_borrow_behind_a_lock().await;
    tokio::task::LocalSet::new().run_until(check_first_borrow_behind_a_lock()).await;
}

#[tokio::test]
async fn a_first_borrow_waits_on_one_thread() {
    check_first_borrow_behind_a_lock().await;
}

/// `tests/checks/serial` has found this.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_raw_connection_waits_after_a_declared_statement() {
    let (stage, counter) = with_sqlx().await;
    let program = async |tx, sql| -> Done {
        let mut branch = counter.begin(&tx).await?;
        let raw = branch.raw();
        stage.locks.at_commit(&tx, Statement::new(TOUCH)).await?;
        Ok(raw.execute(sql).await.map(drop)?)
    };
    stage.check("a lock of at_commit", program).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_raw_connection_waits_after_a_call_by_hand() {
    let (stage, counter) = with_sqlx().await;
    for awaits in [true, false] {
        let program = async |tx: Context, sql| -> Done {
            let mut branch = counter.begin(&tx).await?;
            let (raw, called) = (branch.raw(), Context::parse(&tx.header_value())?);
            stage.pactum.participate(async |tx| stage.in_locks(&tx, TOUCH).await).with(&called).await?;
            if awaits {
                tx.receive_response(&called.response_headers()).await;
            } else {
                tx.record_response(&called.response_headers());
            }
            Ok(raw.execute(sql).await.map(drop)?)
        };
        stage.check("a call by hand", program).await;
    }
}
