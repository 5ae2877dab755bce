//! NOTIFY, which PostgreSQL cannot prepare.

use futures::future::try_join_all;
use pactum::Statement;
use sqlx::postgres::PgListener;

use super::*;

#[tokio::test]
async fn listeners_hear_nothing_of_an_aborted_transaction() {
    let shop = Shop::start().await;
    let mut listener = PgListener::connect(&shop.banks[OUTER].url).await.unwrap();
    listener.listen("news").await.unwrap();
    let aborted = shop.pactum.atomic(async |tx| {
        shop.joined("NOTIFY news, 'aborted'").await?;
        Ok(shop.resources[INNER].at_commit(&tx, Statement::new("SELECT pg_sleep(0.2)").rows(2)).await?)
    });
    shop.assert_refused(aborted.await, "stock").await;
    let called = shop.pactum.atomic(async |tx| {
        let call = Context::new(tx.id(), tx.time_left());
        shop.send(OUTER, &call, "NOTIFY news, 'called'").await?;
        call.enlisted().into_iter().for_each(|branch| tx.record_enlisted(branch));
        Ok(())
    });
    shop.assert_refused(called.await, "NOTIFY").await;
    shop.pactum.atomic(async |_| shop.joined("NOTIFY news, 'committed'").await).await.unwrap();
    assert_eq!(listener.recv().await.unwrap().payload(), "committed");
}

/// The other vote is slow, so that all connections would wait for their decision.
#[tokio::test]
async fn load_does_not_decide_whether_a_last_branch_may_notify() {
    let notify = "SELECT pg_current_xact_id(), pg_notify('news', '')";
    for is_declared in [false, true] {
        let shop = Shop::open(OUTER).await;
        let [orders, stock] = shop.resources.clone();
        let orders = orders.statement_connections(4);
        let work = async |tx| -> Done {
            stock.at_commit(&tx, Statement::new("SELECT pg_sleep(0.4)")).await?;
            if is_declared {
                Ok(orders.at_commit(&tx, Statement::new(notify)).await?)
            } else {
                shop.joined(notify).await
            }
        };
        try_join_all((0..8).map(|_| shop.pactum.atomic(work))).await.unwrap();
    }
}
