//! A gateway beside the statistics, the maintenance and the standbys of its server.

use std::fs::{File, read_to_string};

use sqlx::{Connection as _, Executor as _, PgConnection};

use super::{Gateway, Shop, url};
use crate::support::{run, stdout, until};

/// Prepares the branch in the stock. Returns the root, which has yet to commit.
async fn begin_purchase(gateway: &Gateway) -> PgConnection {
    let mut root = PgConnection::connect(&url(gateway.port(), "orders")).await.unwrap();
    let mut stock = PgConnection::connect(&url(gateway.port(), "stock")).await.unwrap();
    root.execute("BEGIN").await.unwrap();
    let context: String = sqlx::query_scalar("SELECT pactum.begin(3600)").fetch_one(&mut root).await.unwrap();
    root.execute("INSERT INTO orders (item) VALUES ('lamp')").await.unwrap();
    stock.execute("BEGIN").await.unwrap();
    let branch: String =
        sqlx::query_scalar("SELECT pactum.join($1)").bind(context).fetch_one(&mut stock).await.unwrap();
    stock.execute("UPDATE items SET pieces = pieces - 1 WHERE name = 'lamp'").await.unwrap();
    stock.execute("COMMIT").await.unwrap();
    sqlx::query("SELECT pactum.include($1)").bind(branch).execute(&mut root).await.unwrap();
    root
}

pub(super) async fn buy(gateway: &Gateway) {
    begin_purchase(gateway).await.execute("COMMIT").await.unwrap();
}

fn problems(gateway: &Gateway) -> String {
    stdout(&run(&["doctor", "--problems", "--server", gateway.addresses["admin"].as_str().unwrap()]))
}

#[tokio::test]
async fn the_branch_of_a_killed_gateway_ends_during_maintenance() {
    let shop = Shop::open();
    let [killed, other] = [(); 2].map(|()| Gateway::start(&mut shop.command(shop.0.port())));
    let mut dba = PgConnection::connect(&shop.0.url("orders")).await.unwrap();
    dba.execute("BEGIN; ANALYZE").await.unwrap();
    let _root = begin_purchase(&killed).await;
    drop(killed);
    let is_empty = |sql| shop.0.psql("orders", sql).unwrap().trim().is_empty().then_some(());
    until("the end of its branch", || is_empty("SELECT gid FROM pg_prepared_xacts"));
    buy(&other).await;
    let found = stdout(&run(&["doctor", "--no-coordinator", "--log", &shop.url("orders")]));
    assert!(found.contains("is locked by process"), "{found}");
    dba.execute("COMMIT").await.unwrap();
    until("its fence", || is_empty("SELECT id FROM pactum.incarnations WHERE ended_at IS NULL OFFSET 1"));
    assert_eq!(shop.sold(), 1);
}

#[tokio::test]
async fn it_spares_the_statistics_or_prints_the_statement_that_does() {
    const CURE: &str = "ALTER ROLE me SET pg_stat_statements.track_utility = off";
    let shop = Shop::with(&[("shared_preload_libraries", "pg_stat_statements")]);
    let sql = |sql| shop.0.psql("postgres", sql).unwrap();
    let version: u32 =
        sql("CREATE EXTENSION pg_stat_statements; SHOW server_version_num").trim().parse().unwrap();

    // Only the clients of this gateway lack the right.
    let output = tempfile::NamedTempFile::new().unwrap();
    let stock = format!("--database=stock={}", shop.0.url("stock"));
    let mut command =
        super::gateway(&["--log", &shop.url("orders"), "--admin-listen", "127.0.0.1:0", &stock]);
    let gateway = Gateway::start(command.stderr(File::create(&output).unwrap()));
    assert_eq!(problems(&gateway).contains(CURE), version < 180_000);
    assert_eq!(read_to_string(&output).unwrap().contains(CURE), version < 180_000);
    drop(gateway);

    let grant = "ALTER ROLE me RESET ALL; GRANT SET ON PARAMETER pg_stat_statements.track_utility TO me";
    for cure in [CURE].into_iter().chain((version >= 150_000).then_some(grant)) {
        sql(cure);
        let gateway = Gateway::start(&mut shop.command(shop.0.port()));
        buy(&gateway).await;
        assert_eq!(sql("SELECT query FROM pg_stat_statements WHERE query ~ '[0-9a-f]{32}'").trim(), "");
        assert!(!problems(&gateway).contains("pg_stat_statements"));
    }
}

#[test]
fn the_doctor_names_a_missing_standby_of_a_participant() {
    let shop = Shop::open();
    let directory = tempfile::tempdir().unwrap();
    let coordinator = crate::support::Coordinator::dev(directory.path());
    let stock = format!("--database=stock={}", shop.url("stock"));
    let _gateway = Gateway::start(&mut super::gateway(&["--coordinator", &coordinator.public, &stock]));
    shop.0.set("synchronous_standby_names", "gone").unwrap();
    until("the finding", || {
        stdout(&coordinator.ask(&["doctor"])).contains("stock has 0 of 1 synchronous standbys").then_some(())
    });
    let found = stdout(&run(&["doctor", "--no-coordinator", "--log", &shop.url("orders")]));
    assert!(found.contains("0 of 1 synchronous standbys"), "{found}");
}
