//! The commit order.

use futures::future::try_join_all;
use pactum::CommitOrder;
use pactum::resource::BeginOptions;
use pactum_test_kit::scale;

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_in_the_outer_database_guards_the_inner_one() {
    let (usual, advisory) = (BeginOptions::new(), "SELECT pg_advisory_xact_lock(1)");
    for (log, options, lock) in
        [(OUTER, usual, ADD), (INNER, usual, "LOCK ledger"), (OUTER, usual.read_only(), advisory)]
    {
        let shop = Shop::open(log).await;
        for bank in &shop.banks {
            bank.run(INSERT).await;
        }
        let count = async |tx| -> Done {
            let [outer, inner] = &shop.resources;
            let (mut outer, mut inner) = tokio::try_join!(outer.begin_with(&tx, options), inner.begin(&tx))?;
            outer.execute(lock).await?;
            let amount: i64 = sqlx::query_scalar("SELECT amount FROM ledger").fetch_one(&mut *inner).await?;
            sqlx::query("UPDATE ledger SET amount = $1").bind(amount + 1).execute(&mut *inner).await?;
            Ok(())
        };
        let rounds = scale(4, 10);
        for _ in 0..rounds {
            try_join_all((0..4).map(|_| shop.pactum.atomic(count))).await.unwrap();
        }
        assert_eq!(shop.amounts(INNER).await, [4 * rounds], "{lock}");
    }
}

#[tokio::test]
async fn the_outer_branch_commits_with_the_decision_only_without_an_order() {
    let shop = Shop::open(OUTER).await;
    for (order, last_branches) in
        [(CommitOrder::Bounded, 0), (CommitOrder::Unlimited, 0), (CommitOrder::None, 1)]
    {
        // The order is no label of the user's.
        let begin = (0..16).fold(shop.pactum.begin(), |begin, key| begin.label(key.to_string(), ""));
        let done = begin.commit_order(order).atomic(async |tx| {
            shop.send(OUTER, &tx, "SELECT pg_current_xact_id()").await?;
            shop.send(INNER, &tx, "SELECT pg_current_xact_id()").await
        });
        done.await.unwrap();
        let count = sqlx::query_scalar::<_, i64>(
            "SELECT count(*) FROM pactum.decisions WHERE branches LIKE '%/+0/+0%'",
        );
        assert_eq!(count.fetch_one(&shop.banks[OUTER].outside).await.unwrap(), last_branches);
    }
}
