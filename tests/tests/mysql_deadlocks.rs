//! Deadlocks that lead through MySQL or MariaDB and another database (D15).
//!
//! Each transaction has a minute. A test that ends before that has not waited for a timeout.

use std::time::Duration;

use pactum::{BoxError, Context, MysqlResource, Outcome, Pactum, PostgresResource};
use pactum_postgres_server::MysqlKind;
use pactum_test_kit::{Sql as _, mysql, postgres};
use pactum_tests::cluster::Cluster;
use sqlx::{MySqlPool, PgPool};
use tokio::time::timeout;

/// Well below the lock timeout, and long enough for a busy machine.
const SOON: Duration = Duration::from_secs(30);

const TABLE: &str = "CREATE TABLE shelf (pieces INT); INSERT INTO shelf VALUES (0)";
const CHANGE: &str = "UPDATE shelf SET pieces = pieces + 1";

/// A database with one row, as one process of its service has it.
enum Shop {
    Postgres(PostgresResource, PgPool),
    Mysql(MysqlResource, MySqlPool),
}

impl Shop {
    async fn postgres(pactum: &Pactum, name: &str) -> Self {
        let pool = PgPool::connect(&postgres::database(postgres::shared(), "shop")).await.unwrap();
        sqlx::raw_sql(TABLE).execute(&pool).await.unwrap();
        Self::Postgres(pactum.postgres(name, pool.clone()).await.unwrap(), pool)
    }

    async fn mysql(pactum: &Pactum, name: &str, url: &str) -> Self {
        let pool = MySqlPool::connect(url).await.unwrap();
        Self::Mysql(pactum.mysql(name, pool.clone()).await.unwrap(), pool)
    }

    async fn change(&self, tx: &Context) -> Result<(), BoxError> {
        match self {
            Self::Postgres(shop, _) => {
                let mut work = shop.begin(tx).await?;
                sqlx::query(CHANGE).execute(&mut *work).await?;
                work.enlist().await?;
            }
            Self::Mysql(shop, _) => {
                let mut work = shop.begin(tx).await?;
                sqlx::query(CHANGE).execute(&mut *work).await?;
                work.enlist().await?;
            }
        }
        Ok(())
    }

    /// How often it was changed, once no branch is open or prepared.
    async fn pieces(&self) -> i32 {
        let pieces = "SELECT pieces FROM shelf FOR UPDATE";
        match self {
            Self::Postgres(_, pool) => sqlx::query_scalar(pieces).fetch_one(pool).await.unwrap(),
            Self::Mysql(_, pool) => sqlx::query_scalar(pieces).fetch_one(pool).await.unwrap(),
        }
    }
}

/// A new database with the table, on the server that the tests share.
async fn database(kind: MysqlKind) -> String {
    let (server, name) = (mysql::shared(kind), postgres::unique_name("shop"));
    let pool = MySqlPool::connect(&server.url("")).await.unwrap();
    pool.run(&format!("CREATE DATABASE {name}; USE {name}; {TABLE}")).await;
    pool.close().await;
    server.url(&name)
}

/// Two transactions change two databases in opposite order, each in its own process.
async fn one_commits(one: (&Pactum, [&Shop; 2]), two: (&Pactum, [&Shop; 2])) {
    let begin = async |pactum: &Pactum| pactum.begin().timeout(Duration::from_mins(1)).await.unwrap();
    let (first, second) = (begin(one.0).await, begin(two.0).await);
    one.1[0].change(first.context()).await.unwrap();
    two.1[1].change(second.context()).await.unwrap();
    let both = async { tokio::join!(one.1[1].change(first.context()), two.1[0].change(second.context())) };
    let changed = timeout(SOON, Box::pin(both)).await.expect("the deadlock is noticed");
    // The gids of two processes may have any order if they are from the same millisecond.
    let (winner, loser) = match changed {
        (Ok(()), Err(_)) => (first, second),
        (Err(_), Ok(())) => (second, first),
        other => panic!("one of them can go on: {other:?}"),
    };
    winner.commit().await.unwrap();
    let Outcome::Aborted { reason, .. } = loser.commit().outcome().await.unwrap() else {
        panic!("it has aborted")
    };
    assert!(reason.is_deadlock(), "{reason}");
    for shop in one.1 {
        assert_eq!(shop.pieces().await, 1);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deadlock_between_postgres_and_mariadb_ends() {
    let cluster = Cluster::start().await;
    let pactum = cluster.application().await;
    let orders = Shop::postgres(&pactum, "orders").await;
    let stock = Shop::mysql(&pactum, "stock", &database(MysqlKind::MariaDb).await).await;
    one_commits((&pactum, [&orders, &stock]), (&pactum, [&orders, &stock])).await;
    pactum.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deadlock_between_two_databases_ends_whichever_processes_use_them() {
    for kind in MysqlKind::under_test() {
        let cluster = Cluster::start().await;
        let urls = [database(kind).await, database(kind).await];
        let processes = [cluster.application().await, cluster.application().await];
        let mut shops = Vec::new();
        for pactum in &processes {
            for (name, url) in ["orders", "stock"].iter().zip(&urls) {
                shops.push(Shop::mysql(pactum, name, url).await);
            }
        }
        let [one, two, three, four] = &shops[..] else { unreachable!("two in each process") };
        one_commits((&processes[0], [one, two]), (&processes[1], [three, four])).await;
        for pactum in processes {
            pactum.shutdown().await;
        }
    }
}
