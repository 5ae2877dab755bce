//! Work of a called service that goes on after its answer.

use std::time::Duration;

use pactum::WithTransaction as _;
use pactum_timers::sdk::TASKS_PATIENCE;

use super::*;

const HALF: &str = "INSERT INTO ledger VALUES (2, 0)";

async fn fail_half_way(shop: &Shop) {
    let failing = shop.pactum.participate(async |tx| -> Done {
        shop.send(OUTER, &tx, HALF).await?;
        Err("the other half fails".into())
    });
    failing.await.unwrap_err();
}

#[tokio::test]
async fn work_that_a_handler_leaves_behind_is_waited_for_or_aborts() {
    TASKS_PATIENCE.set(Duration::from_millis(50));
    let shop = Shop::start().await;
    for (writes, fails_in_time, words) in [
        (true, true, "had joined it failed"),
        (true, false, "still running"),
        (false, false, "part of its work"),
    ] {
        let (spawn, mut spawned) = tokio::sync::mpsc::unbounded_channel();
        let handler = tower::service_fn(async |_: http::Request<()>| {
            if writes {
                shop.joined(INSERT).await?;
            }
            spawn.send(Box::pin(fail_half_way(&shop)).with(&Context::current().unwrap())).ok();
            Ok::<_, BoxError>(http::Response::new(()))
        });
        let tx = shop.pactum.begin().await.unwrap();
        let service = ContextLayer::client().layer(ContextLayer::server().layer(handler));
        service.oneshot(http::Request::new(())).with(&tx).await.unwrap();
        if fails_in_time {
            spawned.recv().await.unwrap().await;
        }
        shop.assert_refused(tx.commit().await.map_err(Into::into), words).await;
    }
}

#[tokio::test]
async fn a_join_that_fails_after_an_answer_by_hand_aborts() {
    let shop = Shop::start().await;
    let tx = shop.pactum.begin().await.unwrap();
    let call = Context::new(tx.id(), tx.time_left());
    shop.joined(INSERT).with(&call).await.unwrap();
    call.enlisted().into_iter().for_each(|branch| tx.context().record_enlisted(branch));
    fail_half_way(&shop).with(&call).await;
    shop.assert_refused(tx.commit().await.map_err(Into::into), "had joined it failed").await;
}

#[tokio::test]
async fn work_that_is_cancelled_half_way_aborts() {
    let shop = Shop::start().await;
    let done = shop.pactum.atomic(async |tx| {
        let (reached, half_way) = tokio::sync::oneshot::channel();
        let work = async {
            reached.send(shop.send(OUTER, &tx, INSERT).await).unwrap();
            std::future::pending().await
        };
        tokio::select! {
            done = work.with(&tx) => done,
            done = half_way => done?,
        }
    });
    shop.assert_refused(done.await, "cancelled half-way").await;
}

#[tokio::test]
async fn an_answer_by_hand_waits_for_all_work_but_the_future_around_it() {
    TASKS_PATIENCE.set(Duration::from_millis(50));
    let shop = Shop::start().await;
    for leaves_work in [true, false] {
        let tx = shop.pactum.begin().await.unwrap();
        let call = Context::parse(&tx.context().header_value()).unwrap();
        let looking = async {
            assert_eq!(call.enlisted(), []);
            if leaves_work {
                std::future::pending::<()>().await;
            }
        };
        let mut looking = Box::pin(looking.with(&call));
        assert_eq!(futures::poll!(&mut looking).is_pending(), leaves_work);
        let (answer, answered) = tokio::sync::oneshot::channel();
        let handler = async {
            shop.joined(INSERT).await.unwrap();
            answer.send(call.response_headers()).unwrap();
            std::future::pending::<()>().await;
        };
        let mut handler = Box::pin(handler.with(&call));
        tokio::select! {
            () = &mut handler => unreachable!(),
            headers = answered => tx.context().record_response(&headers.unwrap()),
        }
        let done = tx.commit().await;
        if leaves_work {
            shop.assert_refused(done.map_err(Into::into), "still running").await;
        }
    }
    assert_eq!(shop.amounts(OUTER).await, [0]);
}

#[tokio::test]
async fn a_list_of_branches_from_inside_of_the_handler_waits_for_its_task() {
    TASKS_PATIENCE.set(Duration::from_millis(50));
    let shop = Shop::start().await;
    for (writes, task_looks, words) in [
        (true, false, "still running"),
        (true, true, "still running"),
        (false, false, "a called service has failed"),
        (false, true, "a called service has failed"),
    ] {
        let tx = shop.pactum.begin().await.unwrap();
        let call = Context::new(tx.id(), tx.time_left());
        let task = async {
            if task_looks {
                assert_eq!(call.enlisted(), []);
            }
            std::future::pending::<()>().await;
        };
        let mut task = Box::pin(task.with(&call));
        assert!(futures::poll!(&mut task).is_pending());
        let handler = async {
            if writes {
                shop.joined(INSERT).await.unwrap();
            }
            call.enlisted()
        };
        for branch in Box::pin(handler).with(&call).await {
            tx.context().record_enlisted(branch);
        }
        shop.assert_refused(tx.commit().await.map_err(Into::into), words).await;
    }
}
