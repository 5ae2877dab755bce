//! A connection pooler between the resource and its server.

use pactum::{PostgresResource, Resource};
use pactum_postgres_server::{PgBouncer, PoolMode};
use pactum_test_kit::assert_fails;
use sqlx::postgres::{PgConnectOptions, PgPoolOptions};
use sqlx::{ConnectOptions as _, Row as _};

use crate::postgres_resource::bank::{Bank, COMMITTED, PATIENCE, server};

/// Options as the manual recommends: sqlx sends one parameter that `PgBouncer` refuses by default.
fn options(pooler: &PgBouncer, bank: &Bank) -> PgConnectOptions {
    let options: PgConnectOptions = pooler.url(&bank.name).parse().unwrap();
    options.extra_float_digits(None)
}

fn resource(pooler: &PgBouncer, bank: &Bank) -> PostgresResource {
    let pool = PgPoolOptions::new().max_connections(4).acquire_timeout(PATIENCE);
    PostgresResource::new("bank", pool.connect_lazy_with(options(pooler, bank))).unwrap()
}

#[tokio::test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs PgBouncer: tests/run all")]
async fn behind_pgbouncer_in_session_mode_branches_are_prepared_and_ended() {
    let bank = Bank::open().await;
    let pooler = PgBouncer::start(server(), PoolMode::Session, &[]).unwrap();
    let resource = resource(&pooler, &bank);
    resource.check().await.unwrap();
    let (branch, evidence) = bank.prepared_on(&resource, 1).await;
    assert_eq!(resource.examine_all(&bank.cluster, 10).await.unwrap().findings.len(), 1);
    assert_eq!(resource.commit(&branch, &evidence, Some(&evidence)).await, COMMITTED);
    assert!(bank.sees(1).await);
}

#[tokio::test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs PgBouncer: tests/run all")]
async fn behind_pgbouncer_in_transaction_mode_the_start_asks_for_session_mode() {
    let bank = Bank::open().await;
    for mode in [PoolMode::Transaction, PoolMode::Statement] {
        let pooler = PgBouncer::start(server(), mode, &[]).unwrap();
        assert_fails(resource(&pooler, &bank).check().await, "pool_mode = session");
        // The next client gets the same server session with its settings.
        let options = options(&pooler, &bank);
        let changed =
            "SELECT count(*)::text FROM pg_settings WHERE source = 'session' AND name LIKE '%timeout'";
        let mut next = options.connect().await.unwrap();
        let changed: String = sqlx::raw_sql(changed).fetch_one(&mut next).await.unwrap().get(0);
        assert_eq!(changed, "0", "settings were left behind");
    }
}

#[tokio::test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs PgBouncer: tests/run all")]
async fn a_pooler_at_the_host_after_a_failover_is_refused_too() {
    let bank = Bank::open().await;
    let pool = PgPoolOptions::new().connect_lazy(&bank.url).unwrap();
    let resource = PostgresResource::new("bank", pool.clone()).unwrap();
    resource.check().await.unwrap();
    let pooler = PgBouncer::start(server(), PoolMode::Transaction, &[]).unwrap();
    pool.set_connect_options(options(&pooler, &bank));
    let examined = resource.examine_all(&bank.cluster, 10).await;
    let mut next = options(&pooler, &bank).connect().await.unwrap();
    let read_only = sqlx::raw_sql("SHOW default_transaction_read_only").fetch_one(&mut next).await.unwrap();
    assert_eq!(read_only.get::<&str, _>(0), "off");
    assert!(examined.unwrap_err().to_string().contains("pool_mode = session"));
}
