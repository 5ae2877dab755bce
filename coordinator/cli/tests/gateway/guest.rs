//! A gateway beside the statistics, the maintenance and the standbys of its server.

use std::fs::{File, read_to_string};

use pactum_test_kit::Psql as _;
use sqlx::{Connection as _, Executor as _, PgConnection};

use super::{ORDER, Shop, TAKE_LAMP, begin_in_both, url};
use crate::support::{Running, gateway, gateway_on, run, until};

/// Prepares the branch in the stock. Returns the root, which has yet to commit.
async fn begin_purchase(gateway: &Running) -> PgConnection {
    let urls = ["orders", "stock"].map(|name| url(gateway.port(), name));
    begin_in_both(urls, [ORDER[2], TAKE_LAMP]).await.unwrap()
}

pub(super) async fn buy(gateway: &Running) {
    begin_purchase(gateway).await.execute("COMMIT").await.unwrap();
}

fn problems(gateway: &Running) -> String {
    gateway.ask(&["doctor", "--problems"]).stdout
}

#[tokio::test]
async fn the_branch_of_a_killed_gateway_ends_during_maintenance() {
    let shop = Shop::open();
    let [killed, other] = [(); 2].map(|()| Running::start(shop.command()));
    let mut dba = PgConnection::connect(&shop.0.url("orders")).await.unwrap();
    dba.execute("BEGIN; ANALYZE").await.unwrap();
    let _root = begin_purchase(&killed).await;
    drop(killed);
    let is_empty = |sql| shop.0.sql("orders", sql).is_empty();
    until("the end of its branch", || is_empty("SELECT gid FROM pg_prepared_xacts"));
    buy(&other).await;
    let found = run(&["doctor", "--no-coordinator", "--log", &shop.url("orders")]).stdout;
    assert!(found.contains("is locked by process"), "{found}");
    dba.execute("COMMIT").await.unwrap();
    until("its fence", || is_empty("SELECT id FROM pactum.incarnations WHERE ended_at IS NULL OFFSET 1"));
    assert_eq!(shop.sold(), 1);
}

#[tokio::test]
async fn it_spares_the_statistics_or_prints_the_statement_that_does() {
    const CURE: &str = "ALTER ROLE me SET pg_stat_statements.track_utility = off";
    let shop = Shop::with(&[("shared_preload_libraries", "pg_stat_statements")]);
    let sql = |sql| shop.0.sql("postgres", sql);
    let version: u32 =
        sql("CREATE EXTENSION pg_stat_statements; SHOW server_version_num").trim().parse().unwrap();

    // Only the clients of this gateway lack the right.
    let output = tempfile::NamedTempFile::new().unwrap();
    let mut command = gateway_on(&shop.url("orders"), &[&format!("stock={}", shop.0.url("stock"))]);
    let gateway = Running::start(command.stderr(File::create(&output).unwrap()));
    assert_eq!(problems(&gateway).contains(CURE), version < 180_000);
    assert_eq!(read_to_string(&output).unwrap().contains(CURE), version < 180_000);
    drop(gateway);

    let grant = "ALTER ROLE me RESET ALL; GRANT SET ON PARAMETER pg_stat_statements.track_utility TO me";
    for cure in [CURE].into_iter().chain((version >= 150_000).then_some(grant)) {
        sql(cure);
        let gateway = Running::start(shop.command());
        buy(&gateway).await;
        assert_eq!(sql("SELECT query FROM pg_stat_statements WHERE query ~ '[0-9a-f]{32}'").trim(), "");
        assert!(!problems(&gateway).contains("pg_stat_statements"));
    }
}

#[test]
fn the_doctor_names_a_missing_standby_of_a_participant() {
    let shop = Shop::open();
    let directory = tempfile::tempdir().unwrap();
    let coordinator = Running::dev(directory.path());
    let stock = format!("--database=stock={}", shop.url("stock"));
    let _gateway = Running::start(gateway(&["--coordinator", coordinator.public(), &stock]));
    shop.0.set("synchronous_standby_names", "gone").unwrap();
    until("the finding", || {
        coordinator.ask(&["doctor"]).stdout.contains("stock has 0 of 1 synchronous standbys")
    });
    let found = run(&["doctor", "--no-coordinator", "--log", &shop.url("orders")]).stdout;
    assert!(found.contains("0 of 1 synchronous standbys"), "{found}");
}
