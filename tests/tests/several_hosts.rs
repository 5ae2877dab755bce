//! Addresses that list several hosts, with a real standby that is promoted. `tests/full patroni` has failovers under load.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use pactum::observe::Observer;
use pactum::{Pactum, PostgresResource, Transaction, follow_primary};
use pactum_gateway::Database;
use pactum_guards::address::Address;
use pactum_guards::hosts::{Searches, first};
use pactum_guards::parameters::known;
use pactum_postgres_server::PostgresServer;
use pactum_test_kit::Psql as _;
use pactum_test_kit::postgres;
use pactum_test_kit::wait::{self, until};
use pactum_test_kit::{Proxy, assert_fails};
use pactum_tests::cluster::new_log;
use pactum_tests::gateway;
use sqlx::postgres::{PgConnectOptions, PgPoolOptions};
use sqlx::{Connection as _, Executor as _, PgConnection};

/// The address of a database on these servers, which have one password.
fn on(servers: [&PostgresServer; 2], database: &str, attributes: &str) -> String {
    let [first, second] = servers.map(|server| format!("127.0.0.1:{}", server.port()));
    let url = servers[0].url(database).replace(&first, &format!("{first},{second}"));
    format!("{url}?target_session_attrs={attributes}")
}

/// Begins a transaction with one branch, which inserts a row.
async fn insert(pactum: &Pactum, shop: &PostgresResource) -> anyhow::Result<Transaction> {
    let tx = pactum.begin().await?;
    let mut branch = shop.begin(tx.context()).await?;
    branch.execute("INSERT INTO items VALUES ('pool')").await?;
    branch.enlist().await?;
    Ok(tx)
}

/// One transaction that begins at the gateway.
async fn through(gateway: &PgConnectOptions) -> anyhow::Result<()> {
    let mut connection = PgConnection::connect_with(gateway).await?;
    for sql in ["BEGIN", "SELECT pactum.begin()", "INSERT INTO items VALUES ('gateway')", "COMMIT"] {
        connection.execute(sql).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_a_pool_and_the_gateway_follow_a_promotion() {
    let old = postgres::own(&[]);
    old.create_database("log").unwrap();
    old.create_database("shop").unwrap();
    old.psql("shop", "CREATE TABLE items (way text)").unwrap();
    let new = old.standby("new").unwrap();
    old.wait_for_standbys(&["new"]).unwrap();
    // The standby is listed first.
    let url = on([&new, &old], "shop", "read-write");

    let pactum = Pactum::embedded_strict(on([&new, &old], "log", "read-write")).await.unwrap();
    let pool = follow_primary(PgPoolOptions::new(), &url).await.unwrap();
    let shop = pactum.postgres("shop", pool.clone()).await.unwrap();
    let proxy = Proxy::start(old.port()).await;
    let url = url.replace(&format!("127.0.0.1:{}/", old.port()), &format!("{}/", proxy.address()));
    let database = Database::new("front", &url).unwrap();
    let databases = std::slice::from_ref(&database);
    let (_gateway, address) = gateway::start(&pactum, databases, Observer::default()).await.unwrap();
    let front = &gateway::through(address, "front", &old.url("front")).unwrap();
    let with_pool = async || {
        insert(&pactum, &shop).await?.commit().await?;
        anyhow::Ok(())
    };
    until("a commit with the pool", with_pool).await;
    until("a commit through the gateway", async || through(front).await).await;
    let ways =
        async || new.psql("shop", "SELECT count(DISTINCT way) FROM items").is_ok_and(|ways| ways == "2");
    until("both rows at the standby", ways).await;

    // The last known primary is a standby, and there is no other. A client's pool would keep such a connection.
    proxy.redirect(new.port());
    assert_fails(PgConnection::connect_with(front).await, "database front has no primary");
    proxy.redirect(old.port());

    // A paused server closes no connection, so nothing but its silence shows the failure.
    old.pause().unwrap();
    new.promote().unwrap();
    until("a commit with the pool at the new primary", with_pool).await;
    database.set_login(&url).unwrap();
    until("a commit through the gateway at the new primary", async || through(front).await).await;
    assert_eq!(pool.connect_options().get_port(), new.port());
    assert!(database.set_login(&new.url("shop")).is_err(), "the hosts cannot change");
    old.kill().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn read_write_passes_over_a_read_only_primary_and_no_standby_is_taken() {
    let first = postgres::own(&[]);
    let second = first.standby("second").unwrap();
    first.set("default_transaction_read_only", "on").unwrap();
    let follow = async |attributes| {
        follow_primary(PgPoolOptions::new(), &on([&first, &second], "postgres", attributes)).await
    };
    assert_eq!(follow("primary").await.unwrap().connect_options().get_port(), first.port());
    assert_fails(follow("read-write").await, "is a primary that takes writes");
    first.set("default_transaction_read_only", "off").unwrap();
    let pool = follow("read-write").await.unwrap();

    // The former primary goes on. A connection that was in use during the move does not return to the pool.
    let held = pool.acquire().await.unwrap();
    second.promote().unwrap();
    until("the move", async || pool.connect_options().get_port() == second.port()).await;
    assert_eq!(follow("any").await.unwrap().connect_options().get_port(), second.port());
    // A full disk of the new primary must not lead anybody back.
    second.set("default_transaction_read_only", "on").unwrap();
    follow("read-write").await.unwrap_err();
    drop(held);
    until("an empty pool", async || pool.size() == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn branches_are_ended_at_the_new_primary_while_the_former_one_still_answers() {
    let old = postgres::own(&[]);
    old.psql("postgres", "CREATE TABLE items (way text)").unwrap();
    let new = old.standby("new").unwrap();
    let pactum = Pactum::embedded_strict(new_log()).await.unwrap();
    let pool =
        follow_primary(PgPoolOptions::new(), &on([&old, &new], "postgres", "read-write")).await.unwrap();
    let shop = pactum.postgres("shop", pool.clone()).await.unwrap();
    new.promote().unwrap();
    old.set("default_transaction_read_only", "on").unwrap();
    until("the move", async || pool.connect_options().get_port() == new.port()).await;
    old.set("default_transaction_read_only", "off").unwrap();

    let commit = async || {
        insert(&pactum, &shop).await?.commit().wait_decision().await?;
        anyhow::Ok(())
    };
    until("a commit", commit).await;
    until("its row at the new primary", async || new.count("postgres", "items") > 0).await;
}

#[tokio::test]
async fn an_address_with_more_than_sixteen_hosts_is_refused() {
    let refusal = async |count| {
        let url = format!("postgres://nobody@{}/shop", vec!["127.0.0.1:1"; count].join(","));
        follow_primary(PgPoolOptions::new(), &url).await.unwrap_err().to_string()
    };
    assert!(refusal(17).await.contains("more than 16 hosts"));
    assert!(!refusal(16).await.contains("more than 16 hosts"));
}

#[test]
fn a_url_with_several_hosts_is_one_for_each() {
    for (url, hosts) in [
        ("postgres://h/db", "h:5432"),
        ("postgres:///db?host=/run,h", "/run:5432 h:5432"),
        ("postgres://u:a,b@h1:1,h2/db?sslmode=require", "h1:1 h2:5432"),
        ("postgres://[::1]:5,h2?x=1,2", "::1:5 h2:5432"),
        ("postgres:///db?host=a%2Cb&port=1,2", "a:1 b:2"),
        ("postgres://c/db?port=1&host=a,b", "a:1 b:1"),
    ] {
        let found: Vec<_> = Address::parse(url).unwrap().hosts().iter().map(ToString::to_string).collect();
        assert_eq!(found.join(" "), hosts, "{url}");
    }
}

#[test]
fn only_known_parameters_are_handed_on() {
    for (address, handed_on, names) in [
        ("postgres://h/db", "postgres://h/db", vec![]),
        (
            "postgres://h/db?sslmode=require&options[a]=b",
            "postgres://h/db?sslmode=require&options[a]=b",
            vec![],
        ),
        ("postgres://h/db?sslpassword=canary", "postgres://h/db", vec!["sslpassword"]),
        ("postgres://a,b/db?target_session_attrs=read-write", "postgres://a,b/db", vec![]),
        ("postgres://h/db?target_session_attrs=primary&port=5", "postgres://h/db?port=5", vec![]),
        ("postgres://h/db?target_session_attrs=standby", "postgres://h/db", vec!["target_session_attrs"]),
        ("postgres://h/db?x=1&port=5", "postgres://h/db?port=5", vec!["x"]),
        ("postgres://u:1?canary@h/db", "postgres://u:1", vec!["(not shown)"]),
        ("postgres://u:12?canary=x@h/db", "postgres://u:12", vec!["(not shown)"]),
        ("postgres://u:12?a=b&canary=x@h/db", "postgres://u:12", vec!["(not shown)", "(not shown)"]),
    ] {
        assert_eq!(known(address), (handed_on.to_owned(), names));
    }
}

#[tokio::test]
async fn a_standby_that_is_promoted_is_found_while_the_former_primary_hangs() {
    let (searches, attempts) = (Searches::default(), &AtomicUsize::new(0));
    let connect = |host: usize| async move {
        if host == 0 {
            std::future::pending::<()>().await;
        }
        if attempts.fetch_add(1, Ordering::Relaxed) == 0 { Err("a standby") } else { Ok(host) }
    };
    let found = tokio::time::timeout(wait::SOON, first(2, &searches, connect, |one, _| one)).await;
    assert_eq!(found.unwrap(), Ok(1));
}

#[tokio::test]
async fn many_connections_to_a_slow_primary_take_turns_at_its_standby() {
    let (searches, attempts) = (Searches::default(), &AtomicUsize::new(0));
    let connect = |host: usize| async move {
        if host == 0 {
            tokio::time::sleep(Duration::from_secs(1)).await;
            return Ok(());
        }
        attempts.fetch_add(1, Ordering::Relaxed);
        Err("a standby")
    };
    let all = (0..20).map(|_| first(2, &searches, connect, |one, _| one));
    futures::future::try_join_all(all).await.unwrap();
    // Each asks it once, and all together ask again four times a second.
    assert!(attempts.load(Ordering::Relaxed) < 40, "{attempts:?}");
}
