//! MySQL or MariaDB restarts after a branch has voted, and so frees a row that the branch has only locked (M12).

use std::time::Duration;

use pactum::Outcome;
use pactum_postgres_server::MysqlKind;
use pactum_test_kit::wait::until;
use pactum_test_kit::{Sql as _, mysql, postgres};
use pactum_tests::cluster::Cluster;
use sqlx::{Connection as _, MySqlPool, PgConnection, PgPool};

/// An order's vote waits for as long as another session has the advisory lock 1.
const ORDERS: &str = "CREATE TABLE orders (item int); \
    CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NULL; END'; \
    CREATE CONSTRAINT TRIGGER slow AFTER INSERT ON orders INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION slow()";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_order_outlives_an_item_that_is_withdrawn_after_a_restart() {
    for kind in MysqlKind::under_test() {
        let (server, url) = (mysql::own(kind, &[]), postgres::database(postgres::shared(), "orders"));
        let (in_stock, in_orders) =
            (MySqlPool::connect(&server.url("shop")).await.unwrap(), PgPool::connect(&url).await.unwrap());
        in_stock.run("CREATE TABLE items (id INT PRIMARY KEY); INSERT INTO items VALUES (1)").await;
        in_orders.run(ORDERS).await;
        let mut brake = PgConnection::connect(&url).await.unwrap();
        brake.run("SELECT pg_advisory_lock(1)").await;

        let cluster = Cluster::start().await;
        let pactum = cluster.application().await;
        let stock = pactum.mysql("stock", in_stock.clone()).await.unwrap();
        let orders = pactum.postgres("orders", in_orders.clone()).await.unwrap();
        let run = async |in_stock: &'static str, in_orders: &'static str| {
            let tx = pactum.begin().timeout(Duration::from_mins(5)).await.unwrap();
            sqlx::query(in_stock).execute(stock.on(tx.context())).await.unwrap();
            sqlx::query(in_orders).execute(orders.on(tx.context())).await.unwrap();
            tx.commit().outcome().await.unwrap()
        };

        let sale = run("SELECT id FROM items FOR UPDATE", "INSERT INTO orders VALUES (1)");
        let withdrawal = async {
            let prepared =
                async || !sqlx::raw_sql("XA RECOVER").fetch_all(&in_stock).await.unwrap().is_empty();
            until("the PREPARE of the sale", prepared).await;
            // The server counts its starts in whole seconds.
            tokio::time::sleep(Duration::from_secs(1)).await;
            tokio::task::block_in_place(|| server.stop().and_then(|()| server.restart())).unwrap();
            let outcome = run("DELETE FROM items", "DELETE FROM orders").await;
            brake.close().await.unwrap();
            outcome
        };
        let (sale, withdrawal) = tokio::join!(Box::pin(sale), Box::pin(withdrawal));

        assert!(withdrawal.is_committed(), "{withdrawal:?}");
        assert!(
            matches!(&sale, Outcome::Aborted { reason, .. } if reason.to_string().contains("restarted")),
            "{sale:?}"
        );
        assert_eq!(in_orders.value::<i64>("SELECT count(*) FROM orders").await, 0);
        pactum.shutdown().await;
    }
}
