//! What is special about drivers other than sqlx. The suite of all ways has the rest.

use std::time::Duration;

use deadpool_postgres::{Manager, Pool};
use diesel_async::pooled_connection::AsyncDieselConnectionManager;
use diesel_async::{AsyncConnection as _, AsyncPgConnection, SimpleAsyncConnection as _};
use pactum::resource::postgres::driver::Driver;
use pactum::resource::{BeginOptions, NoVote, Operation};
use pactum::{
    BoxError, Context, Pactum, PostgresResource, Resource as _, SqlError, Statement, TransactionError,
};
use pactum_postgres_server::{PgBouncer, PoolMode};
use pactum_test_kit::{Sql as _, assert_fails, scale};
use sea_orm::{ConnectionTrait as _, TransactionTrait as _};
use tokio_postgres::{Config, NoTls};

use crate::boxed::AtomicBoxed as _;
use crate::postgres_resource::bank::{Bank, insert, operation, pool, server, until, yes};

type DieselPool = diesel_async::pooled_connection::deadpool::Pool<AsyncPgConnection>;

/// Each pool has one connection, so that the next transaction shows how the last one has left it.
fn deadpool(config: Config) -> Pool {
    Pool::builder(Manager::new(config, NoTls)).max_size(1).build().unwrap()
}

fn diesel(url: &str) -> DieselPool {
    DieselPool::builder(AsyncDieselConnectionManager::new(url)).max_size(1).build().unwrap()
}

async fn sea_orm(url: &str) -> sea_orm::DatabaseConnection {
    let mut options = sea_orm::ConnectOptions::new(url);
    options.max_connections(1);
    sea_orm::Database::connect(options).await.unwrap()
}

#[tokio::test]
async fn a_transaction_of_tokio_postgres_cannot_commit_a_branch_alone() {
    let bank = Bank::open().await;
    let (pactum, pool) =
        (Pactum::embedded_strict(&bank.url).await.unwrap(), deadpool(bank.url.parse().unwrap()));
    let resource = pactum.postgres_with("bank", pool.clone(), &bank.url).await.unwrap();
    for (key, commits) in [(1_i64, true), (2, false)] {
        let done = pactum.begin().atomic_boxed(async |tx| {
            let mut branch = resource.begin(&tx).await?;
            let inner = branch.transaction().await?;
            inner.execute("INSERT INTO ledger (key) VALUES (10)", &[]).await?;
            // Even if the program ignores all errors.
            if commits { inner.commit().await } else { inner.rollback().await }.ok();
            branch.execute("INSERT INTO ledger (key) VALUES (11)", &[]).await.ok();
            Ok(())
        });
        let error = done.await.unwrap_err();
        let error: &TransactionError = error.downcast_ref().unwrap();
        assert!(matches!(error, TransactionError::Aborted { .. }) && error.sql_error().is_none(), "{error}");
        pool.get().await.unwrap().execute("INSERT INTO ledger (key) VALUES ($1)", &[&key]).await.unwrap();
    }
    pactum.shutdown().await;
    assert_eq!(bank.keys().await, [1, 2]);
}

#[tokio::test]
async fn a_transaction_of_diesel_is_a_savepoint_and_aborts_if_it_is_dropped() {
    let bank = Bank::open().await;
    let (pactum, pool) = (Pactum::embedded_strict(&bank.url).await.unwrap(), diesel(&bank.url));
    let resource = pactum.postgres_with("bank", pool.clone(), &bank.url).await.unwrap();
    // The key, whether the nested one succeeds or hangs, and whether the whole commits.
    for (key, succeeds, commits) in [(1, Some(true), true), (2, Some(false), true), (3, None, false)] {
        let done = pactum.begin().atomic_boxed(async |tx| {
            let mut branch = resource.begin(&tx).await?;
            let (written, is_written) = tokio::sync::oneshot::channel();
            let nested = branch.transaction(async move |nested| {
                nested.batch_execute(&format!("INSERT INTO ledger (key) VALUES ({key})")).await?;
                let Some(succeeds) = succeeds else {
                    written.send(()).ok();
                    return std::future::pending().await;
                };
                succeeds.then_some(()).ok_or(diesel::result::Error::RollbackTransaction)
            });
            tokio::select! {
                _ended = nested => {}
                Ok(()) = is_written => {}
            }
            Ok(())
        });
        assert_eq!(done.await.is_ok(), commits, "{key}");
    }
    let mut next = pool.get().await.unwrap();
    next.transaction(async |next| next.batch_execute("INSERT INTO ledger (key) VALUES (4)").await)
        .await
        .unwrap();
    pactum.shutdown().await;
    assert_eq!(bank.keys().await, [1, 4]);
}

#[tokio::test]
async fn a_transaction_of_sea_orm_is_a_savepoint_and_the_pool_is_left_clean() {
    let bank = Bank::open().await;
    let (pactum, database) = (Pactum::embedded_strict(&bank.url).await.unwrap(), sea_orm(&bank.url).await);
    let resource = pactum.sea_orm("bank", database.clone()).await.unwrap();
    for (key, end, commits) in
        [(1, "commit", true), (2, "drop", true), (3, "cancel", false), (4, "set", true)]
    {
        let done = pactum.begin().atomic_boxed(async |tx| {
            let branch = resource.begin(&tx).await?;
            let nested = branch.begin().await?;
            nested.execute_unprepared(&format!("INSERT INTO ledger (key) VALUES ({key})")).await?;
            if end == "set" {
                nested.execute_unprepared("SET LOCAL search_path = nowhere").await?;
            }
            if end == "drop" {
                return Ok(());
            }
            nested.commit().await?;
            if end == "cancel" {
                // sqlx and SeaORM both roll back, so the whole transaction is lost. If the server answers within one
                // poll, nothing was cancelled.
                while let Some(begun) = futures::FutureExt::now_or_never(branch.begin()) {
                    begun?.commit().await?;
                }
            }
            Ok(())
        });
        assert_eq!(done.await.is_ok(), commits, "{end}");
        database.execute_unprepared(&format!("INSERT INTO ledger (key) VALUES ({key}0)")).await.unwrap();
        assert!(bank.sees(key * 10).await, "{end}");
    }
    pactum.shutdown().await;
    assert_eq!(bank.keys().await, [1, 4, 10, 20, 30, 40]);
}

#[tokio::test]
async fn a_url_that_is_not_that_of_the_pool_is_refused_at_the_start() {
    let (bank, other) = (Bank::open().await, Bank::open().await);
    let pactum = Pactum::embedded_strict(&bank.url).await.unwrap();
    for (url, says) in [
        (other.url.as_str(), "both must lead to the same"),
        ("host=db password=secret", "must be a URL"),
        ("postgres://me:secret@db:port/bank", "URL is invalid"),
    ] {
        let error = pactum.postgres_with("bank", diesel(&bank.url), url).await.unwrap_err().to_string();
        assert!(error.contains(says) && !error.contains("secret"), "{error}");
    }
    // The pool's login could not hand its branches to the URL's.
    bank.run("CREATE ROLE only_works LOGIN PASSWORD 'x'").await;
    let works = bank.url_as("only_works:x");
    assert_fails(pactum.postgres_with("bank", diesel(&works), &bank.url).await, "TO only_works");
    let unconnected = sea_orm::DatabaseConnection::default();
    assert_fails(pactum.sea_orm("bank", unconnected).await, "not connected to PostgreSQL");
    pactum.shutdown().await;
}

#[tokio::test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs PgBouncer: tests/run all")]
async fn a_pool_behind_a_pooler_in_transaction_mode_is_refused_although_the_url_is_direct() {
    let bank = Bank::open().await;
    let pooler = PgBouncer::start(server(), PoolMode::Transaction, &[]).unwrap();
    let config = pooler.url(&bank.name).parse().unwrap();
    let pool = Pool::builder(Manager::new(config, NoTls)).max_size(2).build().unwrap();
    let resource = PostgresResource::with_driver("bank", pool, &bank.url).unwrap();
    assert_fails(resource.check().await, "session mode");
}

#[tokio::test]
async fn the_pool_is_checked_even_if_the_first_check_was_refused_for_another_reason() {
    let (bank, other) = (Bank::open().await, Bank::open().await);
    let resource = PostgresResource::with_driver("bank", pool(&other.url, 1), &bank.url).unwrap().witnessed();
    assert!(resource.check().await.unwrap_err().to_string().contains("marker tables are missing"));
    PostgresResource::install(&bank.outside).await.unwrap();
    assert!(resource.check().await.unwrap_err().to_string().contains("both must lead to the same"));
}

/// Its commit could never be carried out.
#[tokio::test]
async fn a_branch_votes_no_if_the_connections_that_end_it_lead_elsewhere() {
    let (bank, other) = (Bank::open().await, Bank::open().await);
    let resource = PostgresResource::with_driver("bank", pool(&bank.url, 1), &other.url).unwrap();
    let resource = resource.statements("insert", |_| Ok(vec![insert(1)]));
    let reason = resource.prepare(&bank.branch(), Some(&operation("insert"))).await.unwrap_err();
    assert!(reason.message.contains("both must lead to the same"), "{reason}");
    assert_eq!(bank.prepared_count().await, 0);
}

/// The URL does not have the pool's `search_path`.
#[tokio::test]
async fn statements_and_handlers_run_on_a_connection_of_the_pool() {
    let bank = Bank::open().await;
    bank.run("CREATE SCHEMA acme; CREATE TABLE acme.ledger (LIKE ledger INCLUDING ALL)").await;
    let mut config: Config = bank.url.parse().unwrap();
    config.options("-c search_path=acme");
    let resource = PostgresResource::with_driver("bank", deadpool(config), &bank.url).unwrap();
    let resource =
        resource.statements("statements", |_| Ok(vec![insert(20)])).operation("work", |client, _| {
            Box::pin(async move {
                client.batch_execute("INSERT INTO ledger (key) VALUES (21)").await.map_err(SqlError::from)?;
                Ok::<_, NoVote>(())
            })
        });
    let pactum = Pactum::embedded_strict(&bank.url).await.unwrap();
    pactum.attach(resource.clone()).await.unwrap();
    let work = async |tx: &Context, key: i64| -> Result<_, BoxError> {
        let branch = resource.begin(tx).await?;
        branch.execute("INSERT INTO ledger (key) VALUES ($1)", &[&key]).await?;
        Ok(branch)
    };
    // Alone, before a begin, and after one: none needs a second connection.
    pactum.begin().atomic_boxed(async |tx| Ok(resource.at_commit(&tx, insert(1)).await?)).await.unwrap();
    let before = pactum.begin().atomic_boxed(async |tx| {
        resource.at_commit(&tx, insert(2)).await?;
        work(&tx, 3).await.map(drop)
    });
    before.await.unwrap();
    let after = pactum.begin().atomic_boxed(async |tx| {
        drop(work(&tx, 4).await?);
        Ok(resource.at_commit(&tx, Statement::new("UPDATE ledger SET key = 5 WHERE key = 4").rows(1)).await?)
    });
    after.await.unwrap();
    pactum.shutdown().await;
    for name in ["statements", "work"] {
        let (branch, operation) = (bank.branch(), operation(name));
        let evidence = yes(resource.prepare(&branch, Some(&operation)).await);
        resource.commit(&branch, &evidence, Some(&evidence)).await.unwrap();
    }
    assert_eq!(bank.keys().await, [0; 0]);
    let found: Vec<i64> = bank.outside.column("SELECT key FROM acme.ledger ORDER BY key").await;
    assert_eq!(found, [1, 2, 3, 5, 20, 21]);
}

/// Declared statements on each driver: their counts are checked, and their errors name the constraint.
async fn declares<D: Driver>(
    pactum: &Pactum,
    resource: &PostgresResource<D>,
    other: &PostgresResource,
    key: i64,
) {
    for both in [false, true] {
        let run = async |statement: Statement| {
            let work = pactum.begin().atomic_boxed(async |tx| {
                // In the connection of a begin.
                drop(resource.begin(&tx).await?);
                resource.at_commit(&tx, [Statement::new("SELECT 1, 2.5").rows(1), statement.clone()]).await?;
                Ok(other.at_commit(&tx, both.then(|| Statement::new("SELECT 1"))).await?)
            });
            work.await
        };
        let key = key + i64::from(both);
        assert!(SqlError::find(&*run(insert(key).rows(2)).await.unwrap_err()).is_none());
        run(insert(key).rows(1)).await.unwrap();
        let error = SqlError::find(&*run(insert(key)).await.unwrap_err()).unwrap();
        assert_eq!((error.sqlstate(), error.constraint()), (Some("23505"), Some("ledger_pkey")));
    }
}

#[tokio::test]
async fn errors_have_their_sqlstate_and_constraint_with_every_driver() {
    const TWICE: &str = "INSERT INTO ledger (key) VALUES (0), (0)";
    let (bank, second) = (Bank::open_with_marker().await, Bank::open().await);
    let (pactum, url) = (Pactum::embedded_strict(&second.url).await.unwrap(), &bank.url);
    let other = pactum.postgres("other", pool(&second.url, 1)).await.unwrap();
    let plain = pactum.postgres("sqlx", pool(url, 1)).await.unwrap();
    let tokio = pactum.postgres_with("tokio", deadpool(url.parse().unwrap()), url).await.unwrap();
    let sea = pactum.sea_orm("sea", sea_orm(url).await).await.unwrap();
    let diesel = pactum.postgres_with("diesel", diesel(url), url).await.unwrap();
    declares(&pactum, &plain, &other, 10).await;
    declares(&pactum, &tokio, &other, 20).await;
    declares(&pactum, &sea, &other, 30).await;
    declares(&pactum, &diesel, &other, 40).await;
    for way in 0..6 {
        let failed = pactum.begin().atomic_boxed(async |tx| {
            match way {
                0 => plain.at_commit(&tx, Statement::new(TWICE)).await?,
                1 => sqlx::raw_sql(TWICE).execute(&mut *plain.begin(&tx).await?).await.map(drop)?,
                2 => tokio.begin(&tx).await?.batch_execute(TWICE).await?,
                3 => sea.begin(&tx).await?.execute_unprepared(TWICE).await.map(drop)?,
                4 => {
                    let branch = sea.begin(&tx).await?;
                    branch
                        .transaction(|nested| Box::pin(nested.execute_unprepared(TWICE)))
                        .await
                        .map(drop)?;
                }
                _ => diesel.begin(&tx).await?.batch_execute(TWICE).await?,
            }
            Ok(())
        });
        let error = SqlError::find(&*failed.await.unwrap_err()).unwrap();
        assert_eq!((error.sqlstate(), error.constraint()), (Some("23505"), Some("ledger_pkey")), "{way}");
    }
    pactum.shutdown().await;
    assert_eq!(bank.keys().await, [10, 11, 20, 21, 30, 31, 40, 41]);
}

/// The statement would otherwise run for an hour, and the branch would keep its locks until the deadline.
#[tokio::test]
async fn a_statement_that_the_service_has_given_up_is_cancelled_with_every_driver() {
    const WORK: &str = "INSERT INTO ledger (key) VALUES (1); SELECT pg_sleep(3600)";
    const SLEEPS: &str = "wait_event = 'PgSleep'";
    let bank = Bank::open().await;
    let (pactum, url) = (Pactum::embedded_strict(&bank.url).await.unwrap(), &bank.url);
    let plain = pactum.postgres("sqlx", pool(url, 1)).await.unwrap();
    let tokio = pactum.postgres_with("tokio", deadpool(url.parse().unwrap()), url).await.unwrap();
    let sea = pactum.sea_orm("sea", sea_orm(url).await).await.unwrap();
    let diesel = pactum.postgres_with("diesel", diesel(url), url).await.unwrap();
    // Twice, so that each pool must have got its connection back.
    for way in [0, 1, 2, 3, 0, 1, 2, 3] {
        let work = pactum.begin().timeout(Duration::from_mins(10)).atomic_boxed(async |tx| {
            match way {
                0 => sqlx::raw_sql(WORK).execute(&mut *plain.begin(&tx).await?).await.map(drop)?,
                1 => tokio.begin(&tx).await?.batch_execute(WORK).await?,
                2 => sea.begin(&tx).await?.execute_unprepared(WORK).await.map(drop)?,
                _ => diesel.begin(&tx).await?.batch_execute(WORK).await?,
            }
            Ok(())
        });
        tokio::select! {
            ended = work => panic!("{way}: {ended:?}"),
            () = bank.until_sessions(SLEEPS, 1) => {}
        }
        bank.until_sessions(SLEEPS, 0).await;
    }
    pactum.shutdown().await;
    assert_eq!(bank.keys().await, [0; 0]);
}

/// A driver that sees no warnings must not believe the server's success.
#[tokio::test]
async fn without_warnings_a_branch_votes_yes_only_once_the_standby_has_it() {
    let (primary, bank) = Bank::on_own_server(&[]).await;
    let resource = PostgresResource::with_driver("bank", diesel(&bank.url), &bank.url).unwrap();
    let resource = resource.statements("insert", |payload| Ok(vec![insert(payload[0].into())]));
    let prepare = async |key: u8, time| {
        let branch = pactum::testing::branch_context(&bank.cluster, time);
        resource.prepare(&branch, Some(&Operation { name: "insert".into(), payload: [key].into() })).await
    };
    let standby = primary.standby("s1").unwrap();
    primary.set("synchronous_standby_names", "s1").unwrap();
    let is_synchronous = "SELECT true FROM pg_stat_replication WHERE sync_state = 'sync'";
    let ask = async |sql| sqlx::query_scalar::<_, bool>(sql).fetch_optional(&bank.outside).await.unwrap();
    until("the standby is synchronous", async || ask(is_synchronous).await).await;
    yes(prepare(1, Duration::from_mins(1)).await);

    drop(standby);
    let cancel = "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    let cancelling = async {
        loop {
            ask(cancel).await;
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        () = cancelling => {}
        vote = prepare(2, Duration::from_secs(30)) => assert!(vote.unwrap_err().message.contains("standby")),
    }
}

#[tokio::test]
async fn a_conflict_of_diesel_is_found_through_participate_and_anyhow() {
    let bank = Bank::open().await;
    let pactum = Pactum::embedded_strict(&bank.url).await.unwrap();
    let resource = pactum.postgres_with("bank", diesel(&bank.url), &bank.url).await.unwrap();
    let conflict = "DO $$ BEGIN RAISE serialization_failure USING MESSAGE = 'could not serialize access due to it'; END $$";
    for hides in [false, true] {
        let runs = std::cell::Cell::new(0);
        let helper = async |tx| -> Result<(), BoxError> {
            let error = resource.begin(&tx).await?.batch_execute(conflict).await.unwrap_err();
            Err(if hides { anyhow::Error::new(error).into() } else { error.into() })
        };
        let done = pactum.begin().atomic_boxed(|_| {
            runs.set(runs.get() + 1);
            pactum.participate(helper)
        });
        assert_eq!(SqlError::find(&*done.await.unwrap_err()).unwrap().sqlstate(), Some("40001"));
        assert_eq!(runs.get(), 5);
    }
}

/// The nested transactions outlive their branches.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deadlock_in_nested_transactions_of_sea_orm_is_repeated() {
    let banks = [Bank::open().await, Bank::open().await];
    let (pactum, mut resources) = (Pactum::embedded_strict(&banks[0].url).await.unwrap(), Vec::new());
    for (name, bank) in ["a", "b"].into_iter().zip(&banks) {
        bank.run("INSERT INTO ledger VALUES (0, 0)").await;
        resources
            .push(pactum.sea_orm(name, sea_orm::Database::connect(&bank.url).await.unwrap()).await.unwrap());
    }
    let resources = &resources;
    let transfer = |places: [usize; 2]| {
        pactum.atomic(async move |tx| -> Result<(), BoxError> {
            for place in places {
                let nested = resources[place].begin(&tx).await?.begin().await?;
                nested.execute_unprepared("UPDATE ledger SET key = key + 1; SELECT pg_sleep(0.01)").await?;
                nested.commit().await?;
            }
            Ok(())
        })
    };
    let rounds = scale(5, 15);
    for _ in 0..rounds {
        tokio::try_join!(transfer([0, 1]), transfer([1, 0])).unwrap();
    }
    assert_eq!([banks[0].keys().await, banks[1].keys().await], [[2 * rounds]; 2]);
}

/// Fails unless the snapshot has the row that was committed after the begin.
const SEES_ROW: &str = "SELECT 1 / count(*) FROM ledger";

#[tokio::test]
async fn the_guard_takes_no_snapshot_at_the_begin_and_still_refuses_a_first_commit() {
    use sqlx::Executor as _;

    let bank = Bank::open().await;
    let url = &bank.url;
    macro_rules! check {
        ($resource:expr, |$branch:pat_param, $sql:ident| $send:expr) => {
            let resource = $resource.unwrap();
            let pactum = pactum::testing::start_strict().await.unwrap().0;
            pactum.attach(resource.clone()).await.unwrap();
            for ($sql, succeeds) in [(SEES_ROW, true), ("INSERT INTO ledger VALUES (2); COMMIT", false)] {
                bank.run("DELETE FROM ledger").await;
                let options = BeginOptions::new().serializable();
                let tx = pactum.begin().await.unwrap();
                let $branch = resource.begin_with(tx.context(), options).await.unwrap();
                bank.run("INSERT INTO ledger VALUES (1)").await;
                assert_eq!($send.await.is_ok(), succeeds, "{}", stringify!($resource));
                assert_eq!(bank.keys().await, [1]);
            }
        };
    }
    check!(PostgresResource::new("bank", pool(url, 1)), |mut branch, sql| branch.execute(sql));
    check!(PostgresResource::with_driver("bank", deadpool(url.parse().unwrap()), url), |branch, sql| branch
        .batch_execute(sql));
    check!(PostgresResource::with_driver("bank", diesel(url), url), |mut branch, sql| branch
        .batch_execute(sql));
    check!(PostgresResource::with_driver("bank", diesel(url), url), |branch, sql| (&**branch)
        .batch_execute(sql));
    check!(PostgresResource::sea_orm("bank", sea_orm(url).await), |branch, sql| branch
        .execute_unprepared(sql));
}

#[tokio::test]
async fn a_pool_may_discard_all() {
    let bank = Bank::open().await;
    let recycling_method = deadpool_postgres::RecyclingMethod::Custom("DISCARD ALL".into());
    let manager = Manager::from_config(
        bank.url.parse().unwrap(),
        NoTls,
        deadpool_postgres::ManagerConfig { recycling_method },
    );
    let pactum = Pactum::embedded_strict(&bank.url).await.unwrap();
    let resource = pactum
        .postgres_with("bank", Pool::builder(manager).max_size(1).build().unwrap(), &bank.url)
        .await
        .unwrap();
    for key in 1..=4_i64 {
        let done = pactum.atomic(async |tx| -> Result<_, BoxError> {
            Ok(resource.begin(&tx).await?.execute("INSERT INTO ledger (key) VALUES ($1)", &[&key]).await?)
        });
        done.await.unwrap();
    }
    assert_eq!(bank.keys().await, [1, 2, 3, 4]);
}
