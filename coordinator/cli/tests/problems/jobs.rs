//! Tests that a database is listed when short jobs keep failing there. Each job fails only once, so no process can tell.

use std::time::Duration;

use pactum::{BoxError, Context, MysqlResource, Pactum, Resource as _};
use pactum_postgres_server::{MysqlKind, MysqlServer};
use pactum_timers::coordinator::{FAILURES_SPAN, NOTES_PERIOD};
use sqlx::MySqlPool;
use tokio::runtime::Runtime;

use super::until_no_problem;
use crate::support::{Running, serve, server_with, until};

/// A series of failures ends after a pause of six times this, which a job must not need even under load.
const SPAN: Duration = Duration::from_secs(2);

fn coordinator() -> Running {
    let timers = [(NOTES_PERIOD, Duration::from_millis(100)), (FAILURES_SPAN, SPAN)];
    Running::start(serve("memory:", &[]).envs([pactum_timers::variable(&timers)]))
}

const MISSPELT: &str = "INSERT INTO misspelt VALUES (1)";

/// Runs jobs with this statement until `pactum check` exits so and shows this error, and then one that succeeds.
fn listed_until_cured(
    coordinator: &Running,
    (sql, exit, error): (&'static str, i32, &str),
    job: &impl AsyncFn(&Pactum, &'static str) -> bool,
) {
    let runtime = Runtime::new().unwrap();
    let succeeds = |sql| {
        runtime.block_on(async {
            let pactum = Pactum::connect_strict(coordinator.public()).await.unwrap();
            let has_succeeded = job(&pactum, sql).await;
            pactum.shutdown().await;
            has_succeeded
        })
    };

    until(error, || {
        assert!(!succeeds(sql));
        let check = coordinator.ask(&["check"]);
        if check.status.code() == Some(exit) && check.stdout.contains(error) {
            Ok(())
        } else {
            Err(check.stdout)
        }
    });
    assert!(succeeds("INSERT INTO sales VALUES (1)"));
    until_no_problem(coordinator.admin());
}

#[test]
fn jobs_that_keep_failing_in_postgres_warn_and_page_if_the_server_is_full() {
    let (server, url) = server_with("stock");
    crate::support::psql(&server, &url, &["CREATE TABLE sales (id int)"]).exits(0);

    let job = async |pactum: &Pactum, sql: &'static str| {
        let stock = pactum.connect_postgres("stock", &url).await.unwrap();
        let work = async |tx: Context| -> Result<_, BoxError> {
            Ok(sqlx::raw_sql(sql).execute(&mut *stock.begin(&tx).await?).await?)
        };
        Box::pin(pactum.atomic_once(work)).await.is_ok()
    };
    for case in [(MISSPELT, 1, "42P01"), ("DO 'BEGIN RAISE disk_full; END'", 2, "53100")] {
        listed_until_cured(&coordinator(), case, &job);
    }
}

async fn attach(pactum: &Pactum, url: &str) -> (MySqlPool, MysqlResource) {
    let pool = MySqlPool::connect(url).await.unwrap();
    sqlx::raw_sql("CREATE TABLE IF NOT EXISTS sales (id INT)").execute(&pool).await.unwrap();
    (pool.clone(), pactum.mysql("stock", pool).await.unwrap())
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs MariaDB: tests/run all")]
fn jobs_that_keep_failing_in_mysql_warn() {
    for kind in MysqlKind::under_test() {
        let server = MysqlServer::start(kind).unwrap();
        listed_until_cured(&coordinator(), (MISSPELT, 1, "42S02"), &async |pactum, sql| {
            let (_, stock) = attach(pactum, &server.url("shop")).await;
            let work = async |tx: Context| -> Result<_, BoxError> {
                Ok(sqlx::raw_sql(sql).execute(&mut *stock.begin(&tx).await?).await?)
            };
            Box::pin(pactum.atomic_once(work)).await.is_ok()
        });
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs MariaDB: tests/run all")]
async fn the_probe_of_mysql_commits_and_leaves_nothing() {
    for kind in MysqlKind::under_test() {
        let (server, coordinator) = (MysqlServer::start(kind).unwrap(), coordinator());
        let pactum = Pactum::connect_strict(coordinator.public()).await.unwrap();
        let (pool, stock) = attach(&pactum, &server.url("shop")).await;
        let rows = async |sql: &'static str| sqlx::raw_sql(sql).fetch_all(&pool).await.unwrap().len();
        let prepares = "SHOW GLOBAL STATUS WHERE Variable_name = 'Com_xa_prepare' AND Value > 0";

        for _ in 0..2 {
            assert_eq!(stock.why_unfit().await, Ok(None), "{kind}");
        }
        assert_eq!([rows(prepares).await, rows("SELECT * FROM pactum_marker").await], [0, 0], "{kind}");

        rows("ALTER TABLE pactum_marker ADD CHECK (execution > 0)").await;
        let error = stock.why_unfit().await.unwrap_err().to_string();
        assert!(error.starts_with("a trial commit"), "{kind}: {error}");
        pactum.shutdown().await;
    }
}
