//! The local settings of a helper's transaction end with it.

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use crate::client::{Client, extended, parse, prepared, query, sync};
use crate::stand::Stand;

const TENANT: &str = "SELECT '=' || coalesce(current_setting('shop.tenant', true), '')";

async fn turn_to(client: &mut Client, helper: &str) {
    client.ask(&format!("/*pactum_helper={helper}*/")).await;
}

/// A helper sees its own setting, or else that of the nearest helper around it that has one.
#[tokio::test]
async fn each_helper_keeps_its_setting_in_any_order() {
    let (_stand, mut a) = Stand::with_client("a").await;
    a.exchange(&[parse("set", "SELECT set_config('shop.tenant', $1, true)"), sync()]).await;
    for seed in crate::seeds(20, 1000) {
        let (mut dice, mut own) = (StdRng::seed_from_u64(seed), BTreeMap::new());
        a.run("BEGIN").await;
        if dice.random() {
            a.run("SELECT pactum.begin()").await;
        }
        for step in 0..30 {
            let helper = *["", "t1", "t2", "t1.t3", "t1.t3.t4", "t12"].choose(&mut dice).unwrap();
            turn_to(&mut a, helper).await;
            if dice.random_ratio(1, 3) {
                let value = format!("{helper} {step}, it's é");
                let literal = value.replace('\'', "''");
                let messages = match dice.random_range(0..3) {
                    0 => query(&format!("SET LOCAL shop.tenant = '{literal}'")),
                    1 => [extended(&format!("set local \"shop\".tenant TO '{literal}'")), sync()].concat(),
                    _ => [prepared("set", Some(&value)), sync()].concat(),
                };
                assert_eq!(a.exchange(&[messages]).await.last().unwrap(), "Z T", "seed {seed}");
                own.insert(helper, value);
            }
            let around =
                |outer: &str| outer.is_empty() || format!("{helper}.").starts_with(&format!("{outer}."));
            let expected = own.iter().rfind(|(outer, _)| around(outer)).map_or("", |(_, value)| value);
            assert_eq!(a.run(TENANT).await, format!("={expected}"), "seed {seed}, step {step}");
        }
        a.run("ROLLBACK").await;
    }
}

#[tokio::test]
async fn a_setting_for_the_session_outlasts_a_transaction_but_not_a_connection() {
    let (_stand, mut a) = Stand::with_client("a").await;
    for (helper, expected) in [("t1", "=lasting"), ("c1", "=")] {
        for set in
            ["SET shop.tenant = 'lasting'", "SELECT set_config('shop.tenant', lower('LASTING'), false)"]
        {
            a.run("BEGIN").await;
            turn_to(&mut a, helper).await;
            a.run("SET LOCAL shop.tenant = 'local'").await;
            a.run(set).await;
            turn_to(&mut a, "").await;
            assert_eq!(a.run(TENANT).await, expected, "{set}");
            a.run("ROLLBACK").await;
        }
    }
}

#[tokio::test]
async fn a_name_is_found_in_each_spelling_and_in_a_list() {
    let (_stand, mut a) = Stand::with_client("a").await;
    let from_json = "SELECT set_config(key, value, true) FROM json_each_text";
    a.exchange(&[parse("json", &format!("{from_json}($1)")), sync()]).await;
    for messages in [
        query("set local SHOP . Tenant = 1"),
        query("set/* a */local -- b\n shop.tenant = 1"),
        query(&format!(r#"{from_json}('{{"shop.tenant": 1}}')"#)),
        [prepared("json", Some(r#"{"shop.tenant": 1, "shop.site": "plpgsql.example"}"#)), sync()].concat(),
    ] {
        a.run("BEGIN").await;
        turn_to(&mut a, "t1").await;
        a.exchange(&[messages]).await;
        assert_eq!(a.run(TENANT).await, "=1");
        turn_to(&mut a, "").await;
        assert_eq!(a.run(TENANT).await, "=");
        a.run("ROLLBACK").await;
    }
}

#[tokio::test]
async fn a_value_in_a_text_is_no_setting() {
    let (_stand, mut a) = Stand::with_client("a").await;
    a.run("BEGIN").await;
    turn_to(&mut a, "t1").await;
    a.run("SET LOCAL shop.tenant = 'admin'").await;
    a.run("SELECT '; SET shop.tenant = 1; set local data_directory = 1'").await;
    turn_to(&mut a, "").await;
    assert_eq!(a.run(TENANT).await, "=");
}

/// The gateway's own query for the old value must not take the snapshot.
#[tokio::test]
async fn the_first_query_after_a_local_setting_takes_the_snapshot() {
    let (stand, mut a) = Stand::with_client("a").await;
    for (id, call) in [(1, None), (2, Some("SELECT pactum.begin()"))] {
        a.run("BEGIN ISOLATION LEVEL REPEATABLE READ").await;
        if let Some(call) = call {
            a.run(call).await;
        }
        a.run("/*pactum_helper=t1*/ SAVEPOINT pactum_t1").await;
        a.run("SET LOCAL shop.tenant = 'own'").await;
        stand.client("a").await.insert(id).await;
        a.run("LOCK TABLE items").await;
        assert_eq!(a.run("SELECT count(*) FROM items").await, id.to_string());
        assert_eq!(a.run(TENANT).await, "=own");
        a.run("/*pactum_helper=*/ RELEASE pactum_t1").await;
        assert_eq!(a.run(TENANT).await, "=");
        assert_eq!(a.ask("COMMIT").await[0], "C COMMIT");
    }
}

#[tokio::test]
async fn a_value_that_is_too_long_to_save_ends_the_session() {
    let (_stand, mut a) = Stand::with_client("a").await;
    a.run("BEGIN").await;
    a.run("SELECT length(set_config('shop.tenant', repeat('x', 40000), true))").await;
    turn_to(&mut a, "t1").await;
    a.ask("SET LOCAL shop.tenant = 'own'").await;
    assert!(a.report.contains("30 KiB"), "{}", a.report);
}
