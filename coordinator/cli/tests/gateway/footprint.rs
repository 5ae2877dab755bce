//! `docs/reference/footprint.md` lists all that Pactum creates, and its steps remove that.

use std::collections::BTreeSet;

use pactum::{Lease, PostgresResource, journal};
use pactum_coordinator::decision_log::postgres::migrate_as_member;
use pactum_test_kit::Psql as _;
use rustix::process::Signal;

use super::Shop;
use super::guest::buy;
use crate::support::page::all_blocks;
use crate::support::{Run as _, Running, end, gateway_on, pactum, run};

const PAGE: &str = include_str!("../../../../docs/reference/footprint.md");

/// Each row of each catalog, also of the shared ones, without the figures that vacuum keeps.
const CATALOGS: &str = "\
DO $$ DECLARE name text; found text; rows text[]; BEGIN
    FOR name IN SELECT relname FROM pg_class
        WHERE relnamespace = 'pg_catalog'::regnamespace AND relkind = 'r' AND relname <> 'pg_statistic'
           OR relname = 'pg_replication_slots'
    LOOP
        EXECUTE format('SELECT string_agg($1 || (to_jsonb(t) - $2)::text, chr(10)) FROM %I t', name) INTO found
        USING name, '{relpages,reltuples,relallvisible,relallfrozen,relfrozenxid,relminmxid,ev_action}'::text[];
        rows := rows || found;
    END LOOP;
    PERFORM set_config('test.rows', array_to_string(rows, chr(10)), false);
END $$; SHOW test.rows";

const NAMES: &str = "\
SELECT relname FROM pg_class WHERE relnamespace::regnamespace::text LIKE 'pactum%' AND relkind NOT IN ('i', 'S')
UNION SELECT proname FROM pg_proc WHERE pronamespace::regnamespace::text LIKE 'pactum%'";

const DATABASES: [&str; 2] = ["orders", "stock"];

fn rows(shop: &Shop, sql: &str) -> BTreeSet<String> {
    let answers = DATABASES.map(|database| shop.0.sql(database, sql));
    answers.iter().flat_map(|answer| answer.lines()).map(str::to_owned).collect()
}

/// It runs as a superuser, so that no missing right keeps anything from being created.
async fn use_all_features(shop: &Shop) {
    let [orders, stock] = DATABASES.map(|database| shop.0.url(database));
    migrate_as_member(&stock).await.unwrap();
    let pool = sqlx::PgPool::connect(&stock).await.unwrap();
    PostgresResource::install(&pool).await.unwrap();
    Lease::install(&pool).await.unwrap();
    journal::install(&pool).await.unwrap();
    run(&["outbox", "install", "--keys", "--database", &stock]).exits(0);

    let mut gateway =
        Running::start(gateway_on(&orders, &[&format!("orders={orders}"), &format!("stock={stock}")]));
    buy(&gateway).await;
    run(&["doctor", "--log", &orders, "--server", gateway.admin()]);
    end(&mut gateway.child, Signal::TERM);

    let gid = uuid::Uuid::now_v7();
    let name = format!("pactum:former:{0}:{0}:0000000000000001", gid.simple());
    shop.0.sql("stock", &format!("BEGIN; LOCK items; PREPARE TRANSACTION '{name}'"));
    let mut overrule =
        pactum(&["branch", "finish", &gid.to_string(), "--database", &stock, "--log", &orders]);
    overrule.args(["--cluster=former", "--overrule=rollback", "--log-lost", "--yes", "--reason=a test"]);
    overrule.run().exits(0);
}

#[tokio::test]
async fn after_the_steps_of_the_page_the_catalogs_are_as_before() {
    let shop = Shop::open();
    let untouched = rows(&shop, CATALOGS);
    use_all_features(&shop).await;
    let (listing, steps) = PAGE.split_once("## Remove it").unwrap();
    let names = rows(&shop, NAMES);
    assert!(names.contains("overruled") && untouched.len() > 1000, "{names:?}");
    for name in names {
        assert!(listing.contains(&format!("`{name}`")), "the page does not list {name}");
    }
    for (_, step) in all_blocks(steps) {
        assert_eq!(rows(&shop, step), BTreeSet::new(), "{step}");
    }
    let changed = &rows(&shop, CATALOGS) ^ &untouched;
    assert!(changed.is_empty(), "{changed:#?}");
    assert_eq!(shop.sold(), 1);
}
