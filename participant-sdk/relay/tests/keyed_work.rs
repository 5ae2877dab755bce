//! A key changes nothing else about its work, and repetitions in other processes wait for that work.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use axum::http::StatusCode;
use futures::future::join_all;
use pactum::idempotency::{self, Key, KeyError};
use pactum::resource::BeginOptions;
use pactum::{BoxError, Context, Pactum, PostgresResource, Statement};
use pactum_test_kit::Sql as _;
use pactum_test_kit::wait::until;
use sqlx::postgres::PgPoolOptions;
use sqlx::{PgExecutor, PgPool};
use tokio::sync::Notify;

use crate::stand::database;

const ADD: &str = "UPDATE counter SET n = n + 1 RETURNING n::text";
const READ: &str = "SELECT n::text FROM counter";
const CLAIM: &str = "SELECT pactum_participant.claim_key('me', 'ü', 'null')";

/// One process of a service. Its keys and its log are in `stock`.
struct Service {
    pactum: Pactum,
    orders: PostgresResource,
    stock: PostgresResource,
    urls: [String; 2],
    /// Other clients of `stock`.
    outside: PgPool,
}

impl Service {
    async fn start(connections: u32) -> Self {
        let urls = [database(), database()];
        // Work in `stock` alone then commits in one phase.
        PostgresResource::install(&PgPool::connect(&urls[1]).await.unwrap()).await.unwrap();
        let service = Self::at(urls, connections).await;
        for resource in [&service.orders, &service.stock] {
            resource.own_pool().run("CREATE TABLE counter AS SELECT 0 AS n").await;
        }
        idempotency::install(&service.outside).await.unwrap();
        service
    }

    async fn at(urls: [String; 2], connections: u32) -> Self {
        let pactum = Pactum::embedded_strict(&urls[1]).await.unwrap();
        let pool = |url: &str| PgPoolOptions::new().max_connections(connections).connect_lazy(url).unwrap();
        let orders = pactum.postgres("orders", pool(&urls[0])).await.unwrap();
        let stock = pactum.postgres("stock", pool(&urls[1])).await.unwrap();
        Self { pactum, orders, stock, outside: PgPool::connect_lazy(&urls[1]).unwrap(), urls }
    }

    async fn once<W>(&self, key: Key, work: impl FnOnce(Context) -> W + Clone) -> Result<String, BoxError>
    where
        W: Future<Output = Result<String, BoxError>>,
    {
        self.pactum.begin().independent().idempotent(&self.stock, &key, work).await
    }

    async fn repeat(&self, key: Key) -> Result<String, BoxError> {
        self.once(key, async |_| Ok(String::from("again"))).await
    }

    async fn expect_in_use(&self, key: Key) {
        let hasty = key.begin_with(BeginOptions::new().lock_timeout(Duration::from_millis(1)));
        let error = self.repeat(hasty).await.unwrap_err();
        assert!(matches!(error.downcast_ref(), Some(KeyError::InUse(_))), "{error:?}");
    }
}

fn key(name: impl std::fmt::Display) -> Key {
    Key::new("me", name, &()).unwrap()
}

async fn text(session: impl PgExecutor<'_>, sql: &'static str) -> Result<String, BoxError> {
    Ok(sqlx::query_scalar(sql).fetch_optional(session).await?.unwrap_or_default())
}

#[tokio::test]
async fn a_lock_in_the_outer_database_guards_the_database_of_the_keys() {
    let service = Service::start(4).await;
    let runs = AtomicU32::new(0);
    for (round, options) in [BeginOptions::new(), BeginOptions::new().serializable()].into_iter().enumerate()
    {
        let work = async |tx: Context| {
            runs.fetch_add(1, Relaxed);
            text(&mut *service.orders.begin(&tx).await?, ADD).await?;
            let mut stock = service.stock.begin_with(&tx, options).await?;
            let seen = text(&mut *stock, READ).await?;
            sqlx::query("UPDATE counter SET n = $1::int + 1").bind(&seen).execute(&mut *stock).await?;
            Ok::<_, BoxError>(seen)
        };
        for result in join_all((0..12).map(|n| service.once(key(round * 12 + n), work))).await {
            result.unwrap();
        }
    }
    assert_eq!(text(&service.outside, READ).await.unwrap(), "24");
    assert_eq!(runs.into_inner(), 24, "a snapshot was older than the lock");
}

#[tokio::test]
async fn the_work_chooses_its_transaction_on_a_pool_of_one() {
    const LEVEL: &str = "SHOW transaction_isolation";
    let service = Service::start(1).await;
    let plain = BeginOptions::new();
    for (key, options, sql, expected) in [
        (key(1), plain.serializable(), LEVEL, "serializable"),
        (key(2).begin_with(plain.repeatable_read()), plain, LEVEL, "repeatable read"),
        (key(3), plain.read_only(), "SHOW transaction_read_only", "on"),
        (key(4), plain, "NOTIFY shelves", ""),
    ] {
        let work = async |tx: Context| text(&mut *service.stock.begin_with(&tx, options).await?, sql).await;
        assert_eq!(service.once(key.clone(), work).await.unwrap(), expected);
        assert_eq!(service.repeat(key).await.unwrap(), expected);
    }
    for (name, resource) in [(5, &service.orders), (6, &service.stock)] {
        let declared = service.once(key(name), async |tx| {
            resource.at_commit(&tx, Statement::new(ADD)).await?;
            Ok(String::new())
        });
        assert_eq!(declared.await.unwrap(), service.repeat(key(name)).await.unwrap());
        assert_eq!(text(resource.own_pool(), READ).await.unwrap(), "1");
    }
    let other = Key::new("me", 1, "other").unwrap();
    let reused = service.pactum.idempotent(&service.stock, &other, async |_| Ok::<_, StatusCode>(()));
    assert_eq!(reused.await, Err(StatusCode::UNPROCESSABLE_ENTITY));
}

#[tokio::test]
async fn other_processes_and_clients_of_sql_wait_for_the_work_until_its_deadline() {
    const WAITS: &str =
        "SELECT 'yes' FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'advisory'";
    let first = Service::start(1).await;
    let second = Service::at(first.urls.clone(), 1).await;
    let works = Notify::new();
    let request = first.once(key("ü"), async |tx| {
        text(&mut *first.orders.begin(&tx).await?, ADD).await?;
        second.expect_in_use(key("ü")).await;
        works.notify_one();
        until("a wait", async || text(&first.outside, WAITS).await.ok().filter(|it| it == "yes")).await;
        text(&mut *first.stock.begin(&tx).await?, ADD).await
    });
    let repetitions = async {
        works.notified().await;
        let results = tokio::try_join!(second.repeat(key("ü")), text(&second.outside, CLAIM))?;
        assert_eq!(results, ("1".into(), "\"1\"".into()));
        text(second.orders.own_pool(), READ).await
    };
    assert_eq!(tokio::try_join!(request, repetitions).unwrap(), ("1".into(), "1".into()));

    let late = key("late");
    let short = first.pactum.begin().timeout(Duration::from_secs(2));
    let stuck = short.idempotent(&first.stock, &late, async |_| {
        second.repeat(key("late")).await?;
        Ok::<_, BoxError>(String::from("too late"))
    });
    // The call aborts. If it then finds the result of the repetition, it returns that instead of its error.
    let returned = stuck.await.ok();
    assert!(matches!(returned.as_deref(), None | Some("again")), "{returned:?}");
    assert_eq!(first.once(late, async |_| Ok(String::new())).await.unwrap(), "again");
}

#[tokio::test]
async fn work_that_is_overtaken_without_the_turn_is_rolled_back_and_replays() {
    const OVERTAKE: &str = "SELECT set_config('pactum.has_turn', 'on', true), \
        pactum_participant.claim_key('me', $1, 'null'), pactum_participant.store_result('me', $1, '\"other\"')";
    let service = Service::start(1).await;
    for (name, resource) in
        [("begun", &service.stock), ("unused", &service.orders), ("fails", &service.orders)]
    {
        let overtaken = service.once(key(name), async |tx| {
            let result = text(&mut *resource.begin(&tx).await?, ADD).await?;
            sqlx::query(OVERTAKE).bind(name).execute(&service.outside).await?;
            if name == "fails" { Err("sold out".into()) } else { Ok(result) }
        });
        assert_eq!(overtaken.await.unwrap(), "other");
        assert_eq!(text(resource.own_pool(), READ).await.unwrap(), "0");
    }
}

#[tokio::test]
async fn a_repetition_waits_for_the_transaction_that_an_inner_key_names() {
    const RENAME: &str =
        "UPDATE pactum_participant.inbox SET result = $1 WHERE consumer = 'request-branch:me'";
    let service = Service::start(2).await;
    for (name, order) in
        [("inner", [&service.orders, &service.stock]), ("outer", [&service.stock, &service.orders])]
    {
        let request = service.once(key(name), async |tx| {
            text(&mut *order[0].begin(&tx).await?, ADD).await?;
            text(&mut *order[1].begin(&tx).await?, ADD).await
        });
        request.await.unwrap();
    }
    // This one stands for a transaction whose process has died between the commits of its branches.
    let open = service.pactum.begin().await.unwrap();
    let mut branch = service.orders.begin(open.context()).await.unwrap();
    let name = text(&mut *branch, "SHOW pactum.branch").await.unwrap();
    branch.enlist().await.unwrap();
    assert_eq!(sqlx::query(RENAME).bind(name).execute(&service.outside).await.unwrap().rows_affected(), 1);
    service.expect_in_use(key("inner")).await;
    open.commit().await.unwrap();
    assert_eq!(service.repeat(key("inner")).await.unwrap(), "1");
}
