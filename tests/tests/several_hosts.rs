//! Addresses that list several hosts, with a real standby that is promoted. `tests/full patroni` has failovers under load.

use pactum::{Pactum, follow_primary};
use pactum_gateway::{Database, Gateway, Listener, Options};
use pactum_postgres_server::PostgresServer;
use pactum_process::wait;
use pactum_tests::faults::Proxy;
use pactum_tests::postgres;
use sqlx::postgres::{PgConnectOptions, PgPoolOptions};
use sqlx::{Connection as _, Executor as _, PgConnection};

/// The address of a database on these servers, which have one password.
fn on(servers: [&PostgresServer; 2], database: &str, attributes: &str) -> String {
    let [first, second] = servers.map(|server| format!("127.0.0.1:{}", server.port()));
    let url = servers[0].url(database).replace(&first, &format!("{first},{second}"));
    format!("{url}?target_session_attrs={attributes}")
}

async fn until_ok<F: Future<Output = anyhow::Result<()>>>(what: &str, check: impl Fn() -> F) {
    wait::until_ok(what, || async { check().await.map_err(|error| format!("{error:#}")) }).await;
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

    let pactum = Pactum::embedded(on([&new, &old], "log", "read-write")).await.unwrap();
    let pool = follow_primary(PgPoolOptions::new(), &url).await.unwrap();
    let shop = pactum.postgres("shop", pool.clone()).await.unwrap();
    let proxy = Proxy::start(old.port()).await;
    let url = url.replace(&format!("127.0.0.1:{}/", old.port()), &format!("{}/", proxy.address()));
    let database = Database::new("front", &url).unwrap();
    let gateway = Gateway::start(pactum.clone(), vec![database.clone()], Options::default()).await.unwrap();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let front =
        old.url("front").parse::<PgConnectOptions>().unwrap().port(listener.local_addr().unwrap().port());
    gateway.listen(Listener::Tcp(listener));
    let (pactum, shop, front) = (&pactum, &shop, &front);
    let with_pool = || async move {
        let tx = pactum.begin().await?;
        let mut branch = shop.begin(tx.context()).await?;
        branch.execute("INSERT INTO items VALUES ('pool')").await?;
        branch.enlist().await?;
        anyhow::ensure!(tx.commit().await?.is_committed());
        anyhow::Ok(())
    };
    until_ok("a commit with the pool", with_pool).await;
    until_ok("a commit through the gateway", || through(front)).await;
    let settled = || async {
        anyhow::ensure!(new.psql("shop", "SELECT count(*) FROM items")? == "2");
        Ok(())
    };
    until_ok("both rows at the standby", settled).await;

    // The last known primary is a standby, and there is no other. A client's pool would keep such a connection.
    proxy.redirect(new.port());
    let refused = PgConnection::connect_with(front).await.unwrap_err().to_string();
    assert!(refused.contains("database front has no primary"), "{refused}");
    proxy.redirect(old.port());

    // A paused server closes no connection, so nothing but its silence shows the failure.
    old.pause().unwrap();
    new.promote().unwrap();
    until_ok("a commit with the pool at the new primary", with_pool).await;
    database.set_login(&url).unwrap();
    until_ok("a commit through the gateway at the new primary", || through(front)).await;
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
    let refused = follow("read-write").await.unwrap_err().to_string();
    assert!(refused.contains("is a primary that takes writes"), "{refused}");
    second.promote().unwrap();
    let pool = follow("read-write").await.unwrap();
    assert_eq!(pool.connect_options().get_port(), second.port());

    // A connection that was in use during a move does not return to the pool.
    let held = pool.acquire().await.unwrap();
    first.set("default_transaction_read_only", "off").unwrap();
    second.set("default_transaction_read_only", "on").unwrap();
    let moved = || async {
        anyhow::ensure!(pool.connect_options().get_port() == first.port());
        Ok(())
    };
    until_ok("the move", moved).await;
    drop(held);
    until_ok("an empty pool", || async {
        anyhow::ensure!(pool.size() == 0);
        Ok(())
    })
    .await;
}
