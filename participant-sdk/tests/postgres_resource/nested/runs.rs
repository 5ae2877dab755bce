//! When a closure runs again, and what holds it back.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::try_join_all;
use tokio::sync::Barrier;

use super::*;

#[tokio::test]
async fn a_total_timeout_covers_all_runs() {
    let shop = Shop::start().await;
    let _lock = shop.banks[OUTER].outside.begin_with("BEGIN; LOCK ledger").await.unwrap();
    let (total, runs) = (Duration::from_secs(2), AtomicUsize::new(0));
    let done = shop.pactum.begin().total_timeout(total).atomic(async |tx| {
        assert!(tx.time_left() <= total);
        runs.fetch_add(1, Ordering::Relaxed);
        shop.joined(ADD).await
    });
    done.await.unwrap_err();
    // The wait for a lock is rounded down, so a short second run may fit.
    assert!(runs.into_inner() <= 2);

    let endless = shop.pactum.begin().total_timeout(total / 20).atomic(|_| std::future::pending::<Done>());
    assert!(endless.await.unwrap_err().to_string().contains("total timeout"));
}

#[tokio::test]
async fn deadlocks_that_are_over_hold_no_other_call_back() {
    let shop = Shop::start().await;
    let lock = "SELECT pg_advisory_xact_lock(1)";
    let call = async |places: Option<[usize; 2]>, all: &Barrier| {
        let runs = AtomicUsize::new(0);
        let done = shop.pactum.atomic(async |tx| {
            let Some([first, second]) = places else {
                tokio::task::yield_now().await;
                assert_eq!(shop.pactum.held_back(), 0);
                all.wait().await;
                return Ok(());
            };
            shop.send(first, &tx, lock).await?;
            if runs.fetch_add(1, Ordering::Relaxed) == 0 {
                all.wait().await;
            }
            shop.send(second, &tx, lock).await
        });
        done.await
    };
    let (two, many) = (Barrier::new(2), Barrier::new(20));
    for _ in 0..3 {
        try_join_all([[OUTER, INNER], [INNER, OUTER]].map(|places| call(Some(places), &two))).await.unwrap();
    }
    try_join_all((0..20).map(|_| call(None, &many))).await.unwrap();
}
