//! Snapshots in Rust, without faults. The gauntlets take them under faults, and with MariaDB.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use diesel_async::pooled_connection::{AsyncDieselConnectionManager, deadpool};
use diesel_async::{AsyncPgConnection, SimpleAsyncConnection as _};
use futures::future::join_all;
use pactum::snapshot::SnapshotError;
use pactum::{Pactum, PostgresResource};
use pactum_test_kit::postgres;
use pactum_test_kit::wait::until;
use pactum_tests::cluster::new_log;
use sea_orm::ConnectionTrait as _;
use sqlx::postgres::PgPoolOptions;
use sqlx::{PgConnection, PgPool};

struct Banks {
    pactum: Pactum,
    urls: [String; 2],
    both: [PostgresResource; 2],
    transfers: AtomicU32,
    /// Whether every second writer begins with the second bank.
    has_both_orders: bool,
}

impl Banks {
    /// By default the log is in the second bank, whose branches commit with the decision.
    async fn start(log: Option<&str>, connections: u32) -> Self {
        let urls = ["a", "b"].map(|name| postgres::database(postgres::shared(), name));
        let pactum = Pactum::embedded_strict(log.unwrap_or(&urls[1])).await.unwrap();
        let bank = async |name, url| {
            let pool = PgPoolOptions::new().max_connections(connections).connect(url).await.unwrap();
            let table = "CREATE TABLE accounts (id int PRIMARY KEY, balance int); INSERT INTO accounts SELECT generate_series(0, 99), 0";
            sqlx::raw_sql(table).execute(&pool).await.unwrap();
            pactum.postgres(name, pool).await.unwrap()
        };
        let both = [bank("a", &urls[0]).await, bank("b", &urls[1]).await];
        Self { pactum, urls, both, transfers: AtomicU32::new(0), has_both_orders: false }
    }

    async fn transfer(&self, account: i32) {
        let transfer = self.pactum.atomic(async |tx| {
            let mut changes = [(&self.both[0], -1), (&self.both[1], 1)];
            if self.has_both_orders && account % 2 == 1 {
                changes.reverse();
            }
            for (bank, amount) in changes {
                let change = sqlx::query("UPDATE accounts SET balance = balance + $1 WHERE id = $2");
                change.bind(amount).bind(account).execute(&mut *bank.begin(&tx).await?).await?;
            }
            anyhow::Ok(())
        });
        transfer.await.unwrap();
        self.transfers.fetch_add(1, Relaxed);
    }

    async fn under_load<T>(&self, writers: i32, work: impl Future<Output = T>) -> T {
        let write = async |account| -> ! {
            loop {
                self.transfer(account).await;
            }
        };
        tokio::select! {
            _ = join_all((0..writers).map(write)) => unreachable!(),
            result = work => result,
        }
    }

    async fn check(&self) {
        let before = self.transfers.load(Relaxed);
        let [mut a, mut b] = self.pactum.snapshot(&self.both).await.unwrap();
        let (taken, given) = (sum(&mut a).await, sum(&mut b).await);
        assert_eq!(taken + given, 0);
        assert!(given >= before.into(), "a commit from before the snapshot is missing");
    }
}

/// Pools of one connection for tokio-postgres, diesel and `SeaORM`.
async fn other_drivers(
    url: &str,
) -> (deadpool_postgres::Pool, deadpool::Pool<AsyncPgConnection>, sea_orm::DatabaseConnection) {
    let manager = deadpool_postgres::Manager::new(url.parse().unwrap(), tokio_postgres::NoTls);
    let tokio_pool = deadpool_postgres::Pool::builder(manager).max_size(1).build().unwrap();
    let diesel_pool =
        deadpool::Pool::builder(AsyncDieselConnectionManager::new(url)).max_size(1).build().unwrap();
    let options = sea_orm::ConnectOptions::new(url).max_connections(1).to_owned();
    (tokio_pool, diesel_pool, sea_orm::Database::connect(options).await.unwrap())
}

async fn sum(bank: &mut PgConnection) -> i64 {
    sqlx::query_scalar("SELECT sum(balance) FROM accounts").fetch_one(bank).await.unwrap()
}

/// The pools are too small for all readers and writers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_sum_is_right_and_none_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let (file, apart) = (format!("sqlite:{}/log.db", folder.path().display()), new_log());
    for log in [None, Some(&*file), Some(&*apart)] {
        let banks = Banks::start(log, 6).await;
        let read = async |_| {
            let mut sums = 0;
            while sums < 15 || banks.transfers.load(Relaxed) < 100 {
                banks.check().await;
                sums += 1;
            }
        };
        banks.under_load(4, join_all((0..4).map(read))).await;
        banks.pactum.shutdown().await;
        pactum_coordinator::open_log(&file).await.expect("no hold keeps the file");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_readers_and_writers_share_small_pools_in_any_order() {
    for (connections, has_both_orders) in [(4, false), (4, true), (1, false), (1, true)] {
        let banks = Banks { has_both_orders, ..Banks::start(None, connections).await };
        let case = &format!("pools of {connections}, both orders: {has_both_orders}");
        let read = async |reader: usize| {
            until("a transfer", async || banks.transfers.load(Relaxed) > 0).await;
            let both = [&banks.both[reader % 2], &banks.both[1 - reader % 2]];
            let [mut one, mut other] = banks.pactum.snapshot(both).await.expect(case);
            assert_eq!(sum(&mut one).await + sum(&mut other).await, 0);
        };
        banks.under_load(12, join_all((0..12).map(read))).await;
        banks.pactum.shutdown().await;
    }
}

#[tokio::test]
async fn waiting_readers_leave_the_last_connection_to_a_writer_that_has_the_other_pool() {
    let banks = Banks::start(None, 1).await;
    let url = &banks.urls[0];
    let (tokio_pool, diesel_pool, sea) = other_drivers(url).await;
    let resources = (
        PostgresResource::with_driver("a", tokio_pool.clone(), url).unwrap(),
        PostgresResource::with_driver("a", diesel_pool.clone(), url).unwrap(),
        PostgresResource::sea_orm("a", sea.clone()).unwrap(),
        &banks.both[1],
    );
    let first = banks.both[1].own_pool().acquire().await.unwrap();
    let read = async |_| drop(banks.pactum.snapshot(&resources).await.unwrap());
    let write = async {
        let second = tokio_pool.get().await.unwrap();
        let third = diesel_pool.get().await.unwrap();
        sea.execute_unprepared("SELECT 1").await.unwrap();
        drop((first, second, third));
    };
    tokio::join!(join_all((0..12).map(read)), write);
    banks.pactum.shutdown().await;
}

#[tokio::test]
async fn an_open_view_of_each_driver_holds_nothing_back_and_cannot_write() {
    const UNCHANGED: &str = "SELECT 1 / (sum(balance) = 0)::int FROM accounts";
    const WRITE: &str = "UPDATE accounts SET balance = balance WHERE id = 1";
    let banks = Banks::start(None, 4).await;
    let url = &banks.urls[0];
    let sqlx_pool: PgPool = PgPoolOptions::new().max_connections(1).connect(url).await.unwrap();
    let (tokio_pool, diesel_pool, sea) = other_drivers(url).await;
    let resources = (
        PostgresResource::new("a", sqlx_pool.clone()).unwrap(),
        PostgresResource::with_driver("a", tokio_pool.clone(), url).unwrap(),
        PostgresResource::with_driver("a", diesel_pool.clone(), url).unwrap(),
        PostgresResource::sea_orm("a", sea.clone()).unwrap(),
    );
    let pactum = banks.pactum.clone();
    let mut views = tokio::spawn(async move { pactum.snapshot(&resources).await }).await.unwrap().unwrap();
    banks.transfer(0).await;
    for (sql, is_allowed) in [(UNCHANGED, true), (WRITE, false)] {
        assert_eq!(sqlx::raw_sql(sql).execute(&mut *views.0).await.is_ok(), is_allowed);
        assert_eq!(views.1.batch_execute(sql).await.is_ok(), is_allowed);
        assert_eq!(views.2.batch_execute(sql).await.is_ok(), is_allowed);
        assert_eq!(views.3.execute_unprepared(sql).await.is_ok(), is_allowed);
    }
    drop(views);
    sqlx::raw_sql(WRITE).execute(&sqlx_pool).await.unwrap();
    tokio_pool.get().await.unwrap().batch_execute(WRITE).await.unwrap();
    diesel_pool.get().await.unwrap().batch_execute(WRITE).await.unwrap();
    sea.execute_unprepared(WRITE).await.unwrap();
    let of_none = banks.pactum.snapshot(Vec::<PostgresResource>::new()).await;
    assert!(matches!(of_none, Err(SnapshotError::Refused { is_temporary: false, .. })), "{of_none:?}");
    banks.pactum.shutdown().await;
}

#[tokio::test]
async fn the_server_ends_the_hold_of_a_process_that_stands_still() {
    let banks = Banks::start(None, 4).await;
    let log = pactum_coordinator::open_log(&banks.urls[1]).await.unwrap();
    let mut hold = log.hold().await.unwrap();
    banks.transfer(0).await;
    hold.release().await.expect_err("a commit has passed");
    banks.check().await;
    banks.pactum.shutdown().await;
}

/// Seconds with a snapshot and without one take turns.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "tests/full snapshot_speed"]
#[expect(clippy::print_stdout, reason = "it measures")]
async fn speed() {
    let banks = Banks::start(None, 24).await;
    let measure = async {
        let (mut transfers, mut times) = ([0, 0], Vec::new());
        tokio::time::sleep(Duration::from_secs(2)).await;
        for second in 0..80 {
            let (before, began) = (banks.transfers.load(Relaxed), tokio::time::Instant::now());
            if second % 2 == 1 {
                banks.check().await;
                times.push(began.elapsed());
            }
            tokio::time::sleep_until(began + Duration::from_secs(1)).await;
            transfers[second % 2] += banks.transfers.load(Relaxed) - before;
        }
        times.sort();
        let ratio = f64::from(transfers[1]) / f64::from(transfers[0]);
        println!(
            "transfers without and with a snapshot each second: {transfers:?}, ratio {ratio:.3} (goal: 0.95)"
        );
        println!("a snapshot and its sums: median {:?}, longest {:?}", times[20], times[39]);
    };
    banks.under_load(16, measure).await;
}
