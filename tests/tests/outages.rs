//! Tests that while a database or the decision log is down, the requests that need it fail quickly, and all others
//! still work. Deadlines and most other time limits are set to an hour, so a request that wrongly waits for one fails
//! its test.
//!
//! A *sale* is a transaction that increments a counter in each of the databases `orders` and `audit`.

use std::fmt::Debug;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use pactum::{AbortCause, Certainty, Context, Pactum, PostgresResource, TransactionError};
use pactum_coordinator::Config;
use pactum_coordinator::observe::{Observer, Step};
use pactum_gateway::{Database, Gateway};
use pactum_postgres_server::{PostgresServer, ServerError};
use pactum_test_kit::postgres;
use pactum_test_kit::wait::{SOON, until};
use pactum_tests::cluster::{Cluster, config};
use pactum_tests::gateway;
use pactum_timers::NEVER;
use pactum_timers::sdk::CATCH_UP;
use sqlx::{Connection as _, Executor as _, PgConnection, PgPool};

const HOUR: Duration = Duration::from_hours(1);
const TABLES: &str = "CREATE TABLE counter AS SELECT 0 AS value; CREATE TABLE notes ()";
const COUNT: &str = "UPDATE counter SET value = value + 1";
const NOTE: &str = "INSERT INTO notes DEFAULT VALUES";

type Act = fn(&PostgresServer) -> Result<(), ServerError>;

/// A pair of functions: the first makes a PostgreSQL server fail, and the second brings it back.
type Fault = (Act, Act);
const REFUSES: Fault = (PostgresServer::kill, PostgresServer::restart);
const IS_SILENT: Fault = (PostgresServer::pause, PostgresServer::resume);

/// A service that uses the databases `orders` and `audit` through the SDK, and a gateway for the same two databases.
/// The service uses a separate coordinator, and the gateway an embedded one. Both share one decision log.
struct Shop {
    failing: Arc<PostgresServer>,
    at_decision: Arc<Mutex<Option<Act>>>,
    pactum: Pactum,
    orders: PostgresResource,
    audit: PostgresResource,
    urls: [String; 2],
    gateway: (Gateway, SocketAddr),
    _cluster: Cluster,
}

impl Shop {
    /// Starts everything. The database named by `fails`, either `audit` or `log`, is put on a separate server that the
    /// test can stop. `patience` is how long requests wait for an outage to end.
    async fn start(fails: &str, patience: Duration) -> Self {
        CATCH_UP.set(NEVER);
        let failing = Arc::new(postgres::own(&[]));
        let [orders, audit, log] = ["orders", "audit", "log"]
            .map(|name| postgres::database(if name == fails { &failing } else { postgres::shared() }, name));

        let at_decision = Arc::new(Mutex::new(None::<Act>));
        let (armed, server) = (Arc::clone(&at_decision), Arc::clone(&failing));
        let observer = Observer::new(move |step| {
            if matches!(step, Step::DecisionHandedOver { .. }) {
                armed.lock().unwrap().take().inspect(|fail| fail(&server).unwrap());
            }
        });
        let config = Config { finished_bound: HOUR, lease: HOUR, unknown_bound: patience, ..config() };
        let cluster = Cluster::start_on(&log, Config { observer, ..config.clone() }).await;

        let pactum = Pactum::connect_strict(cluster.coordinator.public_url()).await.unwrap();
        let resource = async |name, url: &str| {
            let pool = PgPool::connect(url).await.unwrap();
            pool.execute(TABLES).await.unwrap();
            pactum.postgres(name, pool).await.unwrap()
        };
        let databases = [Database::new("orders", &orders).unwrap(), Database::new("audit", &audit).unwrap()];
        let embedded = Pactum::embedded_strict_with(log).config(config).start().await.unwrap();
        Self {
            orders: resource("orders", &orders).await,
            audit: resource("audit", &audit).await,
            gateway: gateway::start(&embedded, &databases, pactum::observe::Observer::default())
                .await
                .unwrap(),
            urls: [orders, audit],
            failing,
            at_decision,
            pactum,
            _cluster: cluster,
        }
    }

    /// Runs the statement in each database, in one transaction.
    async fn run(&self, sql: &'static str, databases: &[&PostgresResource]) -> anyhow::Result<Context> {
        let running = self.pactum.begin().timeout(HOUR).atomic(async |tx| {
            for database in databases {
                sqlx::query(sql).execute(&mut *database.begin(&tx).await?).await?;
            }
            anyhow::Ok(tx)
        });
        soon(running).await
    }

    /// Runs a sale, and calls `fail` on the separate server at the moment when both branches are prepared and the
    /// coordinator starts to write its decision.
    async fn sell_into(&self, fail: Act) -> anyhow::Result<Context> {
        *self.at_decision.lock().unwrap() = Some(fail);
        self.run(COUNT, &[&self.orders, &self.audit]).await
    }

    async fn client(&self, name: &str) -> sqlx::Result<PgConnection> {
        let options = gateway::through(self.gateway.1, name, &self.urls[usize::from(name == "audit")])?;
        soon(PgConnection::connect_with(&options)).await
    }

    /// Retries a sale until it commits, which shows that Pactum has recovered from the outage without help. Then checks
    /// that the counter equals `count` in both databases.
    async fn sells_again(&self, count: i32) {
        until("a sale", async || self.run(COUNT, &[&self.orders, &self.audit]).await.ok()).await;
        for name in ["orders", "audit"] {
            let mut client = until("a login", async || self.client(name).await.ok()).await;
            let read = sqlx::query_scalar::<_, i32>("SELECT value FROM counter FOR SHARE");
            assert_eq!(read.fetch_one(&mut client).await.unwrap(), count, "{name}");
        }
    }
}

async fn soon<T>(request: impl IntoFuture<Output = T>) -> T {
    tokio::time::timeout(SOON, Box::pin(request.into_future())).await.expect("the request queues")
}

#[track_caller]
fn names<T: Debug, E: Debug>(result: Result<T, E>, part: &str) -> E {
    let error = result.unwrap_err();
    assert!(format!("{error:?}").contains(&format!("{part} is down")), "{error:?}");
    error
}

async fn a_database_fails((fail, repair): Fault) {
    let shop = Shop::start("audit", Duration::ZERO).await;
    let (mut orders, mut audit) = (shop.client("orders").await.unwrap(), shop.client("audit").await.unwrap());

    // The sale is decided as committed, but neither branch can finish. `audit` is down, and `orders` must commit after
    // it, so `orders` keeps its row locked until `audit` is back.
    assert_eq!(shop.sell_into(fail).await.unwrap().unfinished().len(), 2);
    let waited = names(shop.run(COUNT, &[&shop.orders]).await, "audit");
    let Some(TransactionError::Aborted { reason, .. }) = waited.downcast_ref() else { panic!("{waited:?}") };
    assert_eq!(reason.cause(), Some(AbortCause::Outage));
    names(soon(orders.execute(COUNT)).await, "audit");

    names(shop.run(NOTE, &[&shop.orders, &shop.audit]).await, "audit");
    names(soon(shop.pactum.catch_up(&shop.audit)).await, "audit");
    names(soon(shop.pactum.catch_up(&shop.orders).after(&shop.audit)).await, "audit");
    shop.client("audit").await.unwrap_err();
    soon(audit.execute(COUNT)).await.unwrap_err();

    shop.run(NOTE, &[&shop.orders]).await.unwrap();
    soon(orders.execute(NOTE)).await.unwrap();

    repair(&shop.failing).unwrap();
    shop.sells_again(2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_database_that_refuses_fails_only_the_requests_that_need_it() {
    a_database_fails(REFUSES).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_database_fails_only_the_requests_that_need_it() {
    a_database_fails(IS_SILENT).await;
}

async fn the_log_fails((fail, repair): Fault) {
    let shop = Shop::start("log", Duration::ZERO).await;
    let mut orders = shop.client("orders").await.unwrap();
    let mut open = Vec::new();
    for _ in 0..2 {
        let tx = shop.pactum.begin().timeout(HOUR).await.unwrap();
        let mut work = shop.orders.begin(tx.context()).await.unwrap();
        sqlx::query(NOTE).execute(&mut *work).await.unwrap();
        work.enlist().await.unwrap();
        open.push(tx);
    }

    let proposed = names(shop.sell_into(fail).await, "log");
    assert_eq!(proposed.downcast_ref().map(TransactionError::certainty), Some(Certainty::MayHaveHappened));
    let refused = names(soon(open.remove(0).commit()).await, "log");
    assert_eq!(refused.certainty(), Certainty::DidNotHappen);
    names(shop.run(NOTE, &[&shop.orders, &shop.audit]).await, "log");
    names(soon(shop.pactum.catch_up(&shop.orders).after(&shop.audit)).await, "log");

    names(soon(orders.execute(COUNT)).await, "log");
    soon(orders.execute(NOTE)).await.unwrap();
    let prepared = "SELECT count(*) FROM pg_prepared_xacts WHERE database = current_database()";
    assert_eq!(sqlx::query_scalar::<_, i64>(prepared).fetch_one(&mut orders).await.unwrap(), 1);
    orders.execute("BEGIN").await.unwrap();
    names(soon(orders.execute("SELECT pactum.begin(3600)")).await, "log");

    // The outage must have aborted neither the sale whose decision was being written, nor the transaction that stayed
    // open all the time. Both commit once the log is back.
    repair(&shop.failing).unwrap();
    shop.sells_again(2).await;
    open.remove(0).commit().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_that_refuses_fails_only_the_requests_that_need_it() {
    the_log_fails(REFUSES).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_log_fails_only_the_requests_that_need_it() {
    the_log_fails(IS_SILENT).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_statement_at_a_silent_database_does_not_keep_the_locks_of_its_transaction() {
    let shop = Shop::start("audit", Duration::ZERO).await;
    let hanging = shop.pactum.begin().timeout(HOUR).atomic(async |tx| {
        let (mut orders, mut audit) = (shop.orders.begin(&tx).await?, shop.audit.begin(&tx).await?);
        sqlx::query(COUNT).execute(&mut *orders).await?;
        shop.failing.pause()?;
        sqlx::query(COUNT).execute(&mut *audit).await?;
        anyhow::Ok(())
    });
    names(soon(hanging).await, "audit");
    shop.run("SELECT FROM counter FOR UPDATE", &[&shop.orders]).await.unwrap();

    shop.failing.resume().unwrap();
    shop.sells_again(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_branches_and_plain_statements_outlast_an_outage() {
    let shop = Shop::start("audit", Duration::ZERO).await;
    let (mut job, mut migration) = (shop.client("audit").await.unwrap(), shop.client("audit").await.unwrap());
    for sql in ["BEGIN", "SELECT pactum.begin(3600)", NOTE] {
        job.execute(sql).await.unwrap();
    }
    migration.execute("BEGIN; CREATE TABLE added ()").await.unwrap();

    let selling = shop.pactum.begin().timeout(HOUR).await.unwrap();
    let audit = &shop.audit.on(selling.context());
    audit.execute(NOTE).await.unwrap();

    shop.failing.pause().unwrap();
    let outage = async {
        names(shop.run(NOTE, &[&shop.audit]).await, "audit");
        names(shop.client("audit").await, "audit");
        shop.failing.resume().unwrap();
    };
    tokio::join!(migration.execute("COMMIT"), outage).0.unwrap();

    shop.sells_again(1).await;
    job.execute("COMMIT").await.unwrap();
    audit.execute(NOTE).await.unwrap();
    selling.commit().await.unwrap();
    let notes = sqlx::query_scalar::<_, i64>("SELECT count(*) FROM notes");
    assert_eq!(notes.fetch_one(&mut job).await.unwrap(), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_setting_makes_requests_wait_through_an_outage() {
    pactum_timers::coordinator::PATIENCE_MIN.set(Duration::from_millis(100));
    for part in ["audit", "log"] {
        let shop = Shop::start(part, HOUR).await;
        shop.failing.pause().unwrap();
        let outage = async {
            tokio::time::sleep(Duration::from_millis(1500)).await;
            shop.failing.resume().unwrap();
        };
        let both = [&shop.orders, &shop.audit];
        assert_eq!(tokio::join!(shop.run(COUNT, &both), outage).0.unwrap().unfinished(), []);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_with_slow_logins_can_be_reached() {
    let server = postgres::own(&[]);
    let url = format!("{}?options=-c%20post_auth_delay%3D2000", server.url("postgres"));
    let resource = PostgresResource::new("slow", PgPool::connect_lazy(&url).unwrap()).unwrap();
    soon(pactum::Resource::check_reachable(&resource)).await.unwrap();

    server.kill().unwrap();
    until("a failed ping", async || pactum::Resource::check_reachable(&resource).await.err()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_login_at_the_gateway_waits_through_a_restart() {
    let shop = Shop::start("audit", HOUR).await;
    shop.failing.kill().unwrap();
    let restart = async {
        tokio::time::sleep(Duration::from_millis(300)).await;
        shop.failing.restart().unwrap();
    };
    tokio::join!(shop.client("audit"), restart).0.unwrap().execute(NOTE).await.unwrap();
}
