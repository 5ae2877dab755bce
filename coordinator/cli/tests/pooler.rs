//! No command leaves anything in a session that a pooler gives to other applications.

use std::cell::{Cell, RefCell};

use pactum_guards::pooler::{postgres_session, shares_sessions_of};
use pactum_postgres_server::{PgBouncer, PoolMode, PostgresServer};
use pactum_test_kit::Psql as _;
use pactum_test_kit::postgres;
use sqlx::{Connection as _, PgConnection};

use crate::relay::receiver;
use crate::support::{Running, SOON, psql, relay, run, server_with, until};

/// What the next client finds. PgBouncer itself sets some parameters for each client. The server resets
/// `transaction_…` for each transaction, but not their source.
const LEFT: &str = "SELECT name FROM pg_settings WHERE source = 'session' AND NOT starts_with(name, 'transaction_') \
       AND name NOT IN ('application_name', 'client_encoding', 'DateStyle', 'TimeZone') \
     UNION ALL SELECT statement FROM pg_prepared_statements";

/// A pooler whose clients all get the same session.
struct Shared {
    server: PostgresServer,
    url: String,
    _pooler: PgBouncer,
}

impl Shared {
    fn start() -> Self {
        let (server, url) = server_with("orders");
        run(&["log", "migrate", "--log", &url]).exits(0);
        let pooler = PgBouncer::start(&server, PoolMode::Transaction, &[("default_pool_size", "1")]).unwrap();
        Self { server, url: pooler.url("orders"), _pooler: pooler }
    }

    fn psql(&self, sql: &str) -> String {
        psql(&self.server, &self.url, &[sql]).exits(0).stdout
    }
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs PgBouncer: tests/run all")]
fn the_relay_and_the_commands_of_the_outbox_work_in_a_shared_session() {
    let (shared, (hook, bodies)) = (Shared::start(), receiver());
    let outbox = |command: &[&str]| crate::relay::outbox(&shared.url, command).exits(0).stdout;
    shared.server.sql("orders", "ALTER DATABASE orders SET default_transaction_isolation = serializable");
    outbox(&["install"]);
    shared.psql(
        "SELECT pactum_participant.publish('events', 'orders', body) FROM unnest('{one,bad}'::text[]) body",
    );
    let _relay = Running::start(relay(&shared.url, &hook, &["--at-once"]));
    assert_eq!(bodies.recv_timeout(SOON).unwrap(), "one");
    assert_eq!(shared.psql(LEFT), "");
    assert_eq!(shared.psql("SHOW transaction_isolation"), "serializable\n");
    until("a rejection", || outbox(&["list"]).contains("status 422"));
    outbox(&["retry", "--all"]);
    assert_eq!(shared.psql(LEFT), "");
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs PgBouncer: tests/run all")]
fn commands_that_need_settings_refuse_a_shared_session() {
    let shared = Shared::start();
    run(&["outbox", "install", "--database", &shared.url]).exits(0);
    let folder = tempfile::tempdir().unwrap();
    for command in [
        "branch list --database URL",
        "branch finish --all --yes --reason test --database URL --log DIRECT",
        "backup dump --log DIRECT --database orders=URL --to FOLDER",
        "backup dump --log URL --database orders=DIRECT --to FOLDER",
        "backup point monday --log DIRECT --database orders=URL",
        "demo transfer --postgres URL",
        "log status --log URL",
        "log migrate --log URL",
        "doctor --no-coordinator --log URL",
        "serve --log URL --listen ANY --admin-listen ANY",
        "gateway --log DIRECT --database orders=URL --listen ANY --admin-listen ANY --monitor-listen ANY",
        "relay --database DIRECT --destination events --to http://ANY --log URL",
        "conformance --database URL --work true -- true",
    ] {
        let line = command.replace("ANY", "127.0.0.1:0").replace("URL", &shared.url);
        let line = line.replace("DIRECT", &shared.server.url("orders"));
        let line = line.replace("FOLDER", folder.path().to_str().unwrap());
        let output = run(&line.split(' ').collect::<Vec<_>>());
        assert_eq!(shared.psql(LEFT), "", "{command}");
        let said = output.text();
        assert!(!output.status.success() && said.contains("pooler"), "{command}: {said}");
    }
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs PgBouncer: tests/run all")]
fn a_pooler_that_is_slow_to_answer_is_refused_too() {
    let shared = Shared::start();
    std::thread::scope(|scope| {
        scope.spawn(|| shared.psql("SELECT pg_sleep(5)"));
        let sleepers = "pg_stat_activity WHERE wait_event = 'PgSleep'";
        until("a busy session", || shared.server.count("orders", sleepers) == 1);
        let output = run(&["log", "status", "--log", &shared.url]);
        assert_eq!(shared.psql(LEFT), "");
        output.says("pooler");
    });
}

#[tokio::test]
async fn a_pooler_that_gives_the_same_session_ten_times_by_chance_is_found() {
    let connections = Cell::new(0);
    let connect = || std::future::ready(Ok((connections.replace(1), 0)));
    let found = shares_sessions_of(
        connect,
        |(connection, questions): &mut (u32, u32), _| {
            *questions += 1;
            Box::pin(std::future::ready(Ok(format!("{connection} {}", *questions > 10))))
        },
        async |_| {},
    );
    assert!(found.await.unwrap());
}

#[tokio::test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs PgBouncer: tests/run all")]
async fn a_pooler_is_found_if_another_client_frees_a_session_during_the_check() {
    let server = postgres::own(&[]);
    let settings = [("ignore_startup_parameters", "extra_float_digits")];
    let pooler = PgBouncer::start(&server, PoolMode::Transaction, &settings).unwrap();
    let url = pooler.url("postgres");
    let neighbour = tokio::sync::Mutex::new(PgConnection::connect(&url).await.unwrap());
    let steps = RefCell::new(vec!["ROLLBACK; ", "BEGIN; "]);
    let connect = || async {
        let step = steps.borrow_mut().pop().unwrap();
        postgres_session(&mut *neighbour.lock().await, step).await.unwrap();
        PgConnection::connect(&url).await
    };
    assert!(shares_sessions_of(connect, postgres_session, async |_| {}).await.unwrap());
}
