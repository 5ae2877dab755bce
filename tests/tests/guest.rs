//! What a service with an embedded coordinator takes from a server that it shares: connections, and entries of
//! `pg_stat_statements`. `docs/reference/sizing.md` has these figures.

use std::time::Duration;

use futures::future::join_all;
use pactum::resource::BeginOptions;
use pactum::{BoxError, Pactum, PostgresResource, Statement};
use pactum_postgres_server::PostgresServer;
use pactum_test_kit::Sql as _;
use pactum_test_kit::postgres;
use pactum_test_kit::wait::until;
use pactum_tests::bank::{self, Entry, apply};
use pactum_tests::history::fresh_key;
use sqlx::{Connection as _, PgConnection, PgPool};

/// The program of the README.
struct Service {
    pactum: Pactum,
    pools: [PgPool; 2],
    banks: [PostgresResource; 2],
}

impl Service {
    async fn start([a, b]: &[String; 2]) -> Self {
        let pactum = Pactum::embedded_strict(a).await.unwrap();
        let pools = [PgPool::connect(a).await.unwrap(), PgPool::connect(b).await.unwrap()];
        let from = pactum.postgres("bank-a", pools[0].clone()).await.unwrap();
        let to = pactum.postgres("bank-b", pools[1].clone()).await.unwrap();
        Self { pactum, pools, banks: [from, to] }
    }

    async fn transfer(&self, account: usize, options: BeginOptions) {
        let entry = Entry::new(&fresh_key(), &account.to_string(), 1);
        let [from, to] = &self.banks;
        let done = self.pactum.atomic(async |tx| -> Result<_, BoxError> {
            apply(&mut *from.begin_with(&tx, options).await?, &entry).await?;
            apply(&mut *to.begin_with(&tx, options).await?, &entry).await?;
            Ok(())
        });
        done.await.unwrap();
    }
}

async fn databases(server: &PostgresServer) -> [String; 2] {
    [bank::database(server, "bank-a").await, bank::database(server, "bank-b").await]
}

/// The connections to both databases that are in no service's pool.
async fn beyond_pools(watcher: &mut PgConnection, copies: &[Service]) -> i64 {
    let all = "SELECT count(*) FROM pg_stat_activity WHERE datname LIKE 'bank%' AND backend_type = 'client backend'";
    let pooled: u32 = copies.iter().flat_map(|copy| &copy.pools).map(PgPool::size).sum();
    watcher.value::<i64>(all).await - i64::from(pooled)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_idle_copies_hold_forty_connections_also_after_a_burst() {
    let server = postgres::own(&[]);
    let urls = databases(&server).await;
    let mut copies = Vec::new();
    for _ in 0..10 {
        copies.push(Service::start(&urls).await);
    }
    // Under REPEATABLE READ no branch writes the decision, so the log's writers are used.
    let options = [BeginOptions::new(), BeginOptions::new().repeatable_read()];
    for (copy, options) in copies.iter().zip(options) {
        join_all((0..8).map(|account| copy.transfer(account, options))).await;
    }
    let watcher = tokio::sync::Mutex::new(PgConnection::connect(&server.superuser_url()).await.unwrap());
    let held = async || beyond_pools(&mut *watcher.lock().await, &copies).await;
    assert!(held().await > 40, "the burst has opened no connection");
    until("at most 40 connections", async || {
        tokio::time::sleep(Duration::from_millis(250)).await;
        let held = held().await;
        if held <= 40 { Ok(()) } else { Err(format!("{held} are held")) }
    })
    .await;

    // A writer that has given up its connection gets one again.
    copies[1].transfer(0, options[1]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn branches_add_no_entries_to_pg_stat_statements_and_the_statements_of_the_service_count() {
    let server = postgres::own(&[("shared_preload_libraries", "pg_stat_statements")]);
    server.psql("postgres", "CREATE EXTENSION pg_stat_statements").unwrap();
    let service = Service::start(&databases(&server).await).await;
    for _ in 0..5 {
        service.transfer(0, BeginOptions::new()).await;
        service.transfer(0, BeginOptions::new().read_committed()).await;
        let declared = service.pactum.atomic(async |tx| -> Result<_, BoxError> {
            for bank in &service.banks {
                bank.at_commit(&tx, Statement::new("UPDATE ledger SET amount = amount")).await?;
            }
            Ok(())
        });
        declared.await.unwrap();
        let command = service.pactum.atomic(async |tx| -> Result<_, BoxError> {
            sqlx::raw_sql("LOCK ledger").execute(&mut *service.banks[1].begin(&tx).await?).await?;
            Ok(())
        });
        command.await.unwrap();
    }
    let named = "SELECT query FROM pg_stat_statements WHERE query ~ '[[:<:]][0-9a-f]{32}|statement_timeout = [0-9]{5}'";
    assert_eq!(server.psql("postgres", named).unwrap().trim(), "");
    let mut watcher = PgConnection::connect(&server.superuser_url()).await.unwrap();
    let counted =
        "SELECT sum(calls)::int8 FROM pg_stat_statements WHERE query ~* '(insert into|update|lock) ledger'";
    assert_eq!(watcher.value::<i64>(counted).await, 20 + 10 + 5);

    // The connections lose the right to pause, which the resource cannot know.
    server.psql("postgres", "CREATE ROLE plain IN ROLE pg_read_all_data, pg_write_all_data").unwrap();
    for pool in &service.pools {
        for connection in join_all((0..pool.size()).map(|_| pool.acquire())).await {
            sqlx::raw_sql("SET ROLE plain").execute(&mut *connection.unwrap()).await.unwrap();
        }
    }
    service.transfer(0, BeginOptions::new()).await;
}
