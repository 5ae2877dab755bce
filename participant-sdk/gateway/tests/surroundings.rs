//! Tests the gateway with database servers that accept no new connections or answer slowly, and with a connection
//! pooler between the gateway and the server.

use std::time::Duration;

use futures::future::join_all;
use pactum::{Pactum, Resource as _};
use pactum_gateway::{Database, Gateway, Options};
use pactum_guards::pooler::shares_sessions_of;
use pactum_guards::session::{SharedSessions, refuse_pooler};
use pactum_postgres_server::{PgBouncer, PoolMode};
use pactum_test_kit::wait::until;
use pactum_test_kit::{Proxy, Psql as _, Sql as _, assert_fails, postgres};
use pactum_timers::{NEVER, gateway, guards, log, sdk};
use sqlx::postgres::{PgConnectOptions, PgPoolOptions};
use sqlx::{Connection as _, PgConnection, Row as _};
use tokio::time::sleep;

use crate::stand::{Stand, as_given, server};

const MOMENT: Duration = Duration::from_millis(20);

/// Makes a database refuse all new connections, even those of a superuser.
fn refuse_connections(database: &str) {
    server().sql("postgres", &format!("ALTER DATABASE {database} ALLOW_CONNECTIONS false"));
}

fn transaction_pooler() -> PgBouncer {
    PgBouncer::start(server(), PoolMode::Transaction, &[("ignore_startup_parameters", "extra_float_digits")])
        .unwrap()
}

#[tokio::test]
async fn after_an_idle_time_connected_clients_commit_without_a_new_connection() {
    log::UNUSED_MAX.set(MOMENT);
    log::IDLE_ANSWER.set(NEVER);
    sdk::IDLE_ANSWER_TIME_MAX.set(NEVER);
    sdk::CATCH_UP_ANSWER.set(NEVER);
    sdk::LOOKING_IDLE_MAX.set(MOMENT);
    sdk::SURPLUS_IDLE_MAX.set(MOMENT);
    sdk::TIDY_PERIOD_MAX.set(5 * MOMENT);
    let stand = Stand::start().await;
    let clients = join_all((0..8).map(|_| stand.both())).await;

    let others = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND usename = current_user \
        AND pid <> pg_backend_pid()";
    let mut watcher = stand.shop.orders.acquire().await.unwrap();
    let pooled = i64::from(stand.shop.orders.size()) - 1;
    until("idle pools", async || watcher.value::<i64>(others).await <= pooled + 2).await;
    for database in stand.shop.databases() {
        refuse_connections(&database.name);
    }

    let sales = (0..).zip(clients).map(async |(id, (mut a, mut b))| {
        // The transaction begins on `a` and includes a branch on `b`. So `a` cannot write the decision along with its
        // own commit, and the coordinator needs its own connection to the decision log.
        a.begin_with(&mut b).await;
        assert_eq!(b.run("SELECT pactum.catch_up('a')").await, "ok");
        for client in [&mut b, &mut a] {
            client.insert(id).await;
            client.run("COMMIT").await;
        }
        b
    });
    let b = &mut join_all(sales).await[0];
    assert_eq!(b.run("BEGIN; LOCK items; SELECT count(*) FROM items").await, "8");
}

#[tokio::test]
async fn the_last_connection_of_a_resource_is_closed_only_after_its_successor_is_open() {
    sdk::TIDY_PERIOD_MAX.set(5 * MOMENT);
    sdk::IDLE_ANSWER_TIME_MAX.set(NEVER);
    let url = server().create_database("aging").unwrap();
    let pool = PgPoolOptions::new().idle_timeout(MOMENT).max_lifetime(MOMENT).connect_lazy(&url).unwrap();
    let resource = pactum::PostgresResource::new("aging", pool).unwrap();
    resource.check().await.unwrap();

    let newest = || {
        server().sql("postgres", "SELECT max(backend_start) FROM pg_stat_activity WHERE datname = 'aging'")
    };
    let first = newest();
    until("a successor", async || newest() > first).await;

    refuse_connections("aging");
    sleep(15 * MOMENT).await;
    for checked in join_all((0..4).map(|_| resource.check())).await {
        checked.unwrap();
    }
}

#[tokio::test]
async fn a_database_that_lets_the_gateway_in_and_is_then_slow_counts_as_down() {
    gateway::FIRST_CHECK_USUAL.set(NEVER);
    gateway::FIRST_ANSWER_WITHIN.set(Duration::from_secs(2));
    gateway::FIRST_LOOK_WITHIN.set(MOMENT);
    sdk::CHECK_TIMEOUT.set(Duration::from_secs(5));
    let [quick, slow] = ["quick", "slow"].map(|name| server().create_database(name).unwrap());
    let mut blocker = postgres::connect(&slow).await;
    blocker.run("BEGIN; ALTER VIEW pg_prepared_xacts OWNER TO other").await;

    let pactum = Pactum::embedded_strict(&quick).await.unwrap();
    let databases = vec![Database::new("quick", &quick).unwrap(), Database::new("slow", &slow).unwrap()];
    let gateway = Gateway::start(pactum, databases, Options::default()).await.unwrap();
    assert!(gateway.not_ready().concat().contains("slow"));

    blocker.close().await.unwrap();
    until("ready", async || gateway.not_ready().is_empty()).await;
}

#[tokio::test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs PgBouncer: tests/run all")]
async fn a_pooler_that_shares_only_the_sessions_of_clients_is_named_and_keeps_no_statement() {
    let (pooler, proxy) = (transaction_pooler(), Proxy::start(server().port()).await);
    let through = |database: &str| proxy.url(&server().url(database));
    let stand =
        Stand::with(server(), |name, url| as_given(name, &through(url.rsplit('/').next().unwrap()))).await;

    proxy.lead_to(pooler.port());
    let login = through("b").parse::<PgConnectOptions>().unwrap().port(stand.port);
    let mut client = PgConnection::connect_with(&login).await.unwrap();
    proxy.lead_to(server().port());
    for statement in ["BEGIN", "SELECT pactum.begin(600)", "INSERT INTO items VALUES (1)", "COMMIT"] {
        client.run(statement).await;
    }

    // Connect to the pooler directly, to get the server connection that the gateway's client has just used. No prepared
    // statement may be left on that connection.
    let mut other = postgres::connect(&pooler.url(&stand.shop.stock.name)).await;
    let left =
        sqlx::raw_sql("BEGIN; SELECT count(*) FROM pg_prepared_statements").fetch_all(&mut other).await;
    assert_eq!(left.unwrap()[0].get::<i64, _>(0), 0);

    client.run("BEGIN").await;
    assert_fails(client.try_run("SELECT pactum.begin(600)").await, "a pooler in front of b");
    assert_eq!(stand.items().await, [vec![], vec![1]]);
}

#[tokio::test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs PgBouncer: tests/run all")]
async fn a_passed_check_for_a_pooler_expires() {
    guards::POOLER_TRUSTED.set(Duration::ZERO);
    let (pooler, proxy) = (transaction_pooler(), Proxy::start(server().port()).await);
    let options = proxy.url(&server().url("postgres")).parse().unwrap();
    refuse_pooler(&options).await.unwrap();

    proxy.lead_to(pooler.port());
    assert!(SharedSessions::caused(&refuse_pooler(&options).await.unwrap_err()));
}

#[tokio::test]
async fn a_slow_login_does_not_pass_the_check_for_a_pooler() {
    guards::POOLER_CONNECT.set(MOMENT);
    let connect = || async {
        sleep(5 * MOMENT).await;
        Ok(())
    };
    let found =
        shares_sessions_of(connect, |(), _| Box::pin(async { Ok(String::from("shared")) }), async |()| {});
    assert!(found.await.unwrap());
}
