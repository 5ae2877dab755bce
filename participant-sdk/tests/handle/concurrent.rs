//! Draws concurrent programs, and runs each on two plain pools and on two handles. `PACTUM_SEED` chooses other programs.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, FuturesUnordered};
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use pactum::{Context, MysqlHandle, PostgresHandle};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use sqlx::{AssertSqlSafe, Executor as _, MySqlPool, PgPool};
use tokio::time::timeout;

use super::{ALL, Done, add_mariadb, add_postgres, insert};

/// A program that has not ended by then waits for itself.
const PATIENCE: Duration = Duration::from_secs(20);

/// Each `usize` names a database, and is 0 or 1.
#[derive(Debug)]
enum Program {
    Insert {
        database: usize,
        number: i32,
    },
    /// A statement that takes a few milliseconds.
    Slow(usize),
    Both(Part, Part),
    Join(Part, Part),
    /// Runs the first two in a `select!`, then the third, and then the rest of the slower one.
    Select(Part, Part, Part),
    /// A `select!` that drops a slow statement if the part is faster.
    Cancel(usize, Part),
    /// A loop over the results of the first parts, whose body runs the second parts.
    Buffered(Vec<Part>, Vec<Part>),
    Unordered(Vec<Part>, Vec<Part>),
    /// A loop over three rows, which is left when no part remains.
    Stream(usize, Vec<Part>),
    Savepoint {
        database: usize,
        part: Part,
        fails: bool,
    },
    Task(Part),
}
type Part = Arc<Program>;

struct Writer {
    dice: StdRng,
    number: i32,
    /// Whether the program does something for which handles may abort it, by a documented rule.
    may_abort: bool,
}

impl Writer {
    fn part(&mut self, depth: u32) -> Part {
        let database = self.dice.random_range(0..2);
        let kind = self.dice.random_range(if depth == 0 { 0..3 } else { 2..14 });
        let (fails, count) = (self.dice.random_ratio(1, 3), self.dice.random_range(1..=3));
        self.number += 1;
        self.may_abort |= matches!(kind, 6 | 11 | 12) && fails;
        let number = self.number;
        let mut part = || self.part(depth - 1);
        Arc::new(match kind {
            0 => Program::Slow(database),
            1 | 2 => Program::Insert { database, number },
            3 => Program::Both(part(), part()),
            4 => Program::Join(part(), part()),
            6 if fails => Program::Cancel(database, part()),
            5 | 6 => Program::Select(part(), part(), part()),
            7 => Program::Buffered(vec![part(), part(), part()], vec![part()]),
            8 => Program::Unordered(vec![part(), part()], vec![part(), part()]),
            9 | 10 => Program::Stream(database, (0..count).map(|_| part()).collect()),
            11 | 12 => Program::Savepoint { database, part: part(), fails },
            _ => Program::Task(part()),
        })
    }
}

#[derive(Clone)]
enum Database {
    Pool(PgPool),
    MysqlPool(MySqlPool),
    Handle(PostgresHandle),
    MysqlHandle(MysqlHandle),
}

impl Database {
    fn rows(&self, sql: AssertSqlSafe<String>) -> BoxStream<'static, sqlx::Result<()>> {
        match self {
            Self::Pool(pool) => pool.fetch(sql).map_ok(drop).boxed(),
            Self::MysqlPool(pool) => pool.fetch(sql).map_ok(drop).boxed(),
            Self::Handle(handle) => handle.fetch(sql).map_ok(drop).boxed(),
            Self::MysqlHandle(handle) => handle.fetch(sql).map_ok(drop).boxed(),
        }
    }

    async fn pause(&self) -> Done {
        match self {
            Self::Pool(pool) => pool.fetch_one("SELECT pg_sleep(0.003)").await.map(drop)?,
            Self::MysqlPool(pool) => pool.fetch_one("SELECT SLEEP(0.003)").await.map(drop)?,
            Self::Handle(handle) => handle.fetch_one("SELECT pg_sleep(0.003)").await.map(drop)?,
            Self::MysqlHandle(handle) => handle.fetch_one("SELECT SLEEP(0.003)").await.map(drop)?,
        }
        Ok(())
    }

    /// Returns the numbers in the pool's database, and deletes them.
    async fn take_numbers(&self) -> Vec<i32> {
        let numbers = match self {
            Self::Pool(pool) => sqlx::query_scalar(ALL).fetch_all(pool).await,
            Self::MysqlPool(pool) => sqlx::query_scalar(ALL).fetch_all(pool).await,
            Self::Handle(_) | Self::MysqlHandle(_) => unreachable!("only pools see what has committed"),
        };
        self.rows(AssertSqlSafe("DELETE FROM numbers".into())).try_collect::<()>().await.unwrap();
        numbers.unwrap()
    }
}

/// Where a program runs.
#[derive(Clone)]
struct Site {
    databases: [Database; 2],
    tx: Option<Context>,
    /// A pool has no savepoints. So it skips the inserts that a failing savepoint would undo.
    skips: [bool; 2],
}

impl Site {
    fn run(&self, part: &Part) -> BoxFuture<'static, Done> {
        let (site, part) = (self.clone(), Arc::clone(part));
        async move { site.step(&part).await }.boxed()
    }

    async fn step(&self, program: &Program) -> Done {
        match program {
            Program::Insert { database, .. } if self.skips[*database] => Ok(()),
            Program::Insert { database, number } => {
                Ok(self.databases[*database].rows(insert(*number)).try_collect().await?)
            }
            Program::Slow(database) => self.databases[*database].pause().await,
            Program::Both(first, second) => self.run(first).await.and(self.run(second).await),
            Program::Join(first, second) => {
                let (first, second) = tokio::join!(self.run(first), self.run(second));
                first.and(second)
            }
            Program::Select(first, second, between) => {
                let (mut first, mut second) = (self.run(first), self.run(second));
                let slower = tokio::select! {
                    done = &mut first => done.map(|()| second)?,
                    done = &mut second => done.map(|()| first)?,
                };
                self.run(between).await?;
                slower.await
            }
            Program::Cancel(database, part) => {
                let mut part = self.run(part);
                tokio::select! {
                    done = &mut part => done,
                    done = self.databases[*database].pause() => done.and(part.await),
                }
            }
            Program::Buffered(parts, bodies) => {
                let parts: Vec<_> = parts.iter().map(|part| self.run(part)).collect();
                self.for_each(stream::iter(parts).buffered(2).boxed(), bodies).await
            }
            Program::Unordered(parts, bodies) => {
                let parts: FuturesUnordered<_> = parts.iter().map(|part| self.run(part)).collect();
                self.for_each(parts.boxed(), bodies).await
            }
            Program::Stream(database, bodies) => {
                let three = AssertSqlSafe("SELECT 1 UNION SELECT 2 UNION SELECT 3".into());
                let rows = self.databases[*database].rows(three).take(bodies.len());
                self.for_each(rows.err_into().boxed(), bodies).await
            }
            Program::Savepoint { database, part, fails } => self.savepoint(*database, part, *fails).await,
            Program::Task(part) => match &self.tx {
                Some(tx) => tx.spawn(|_| self.run(part)).await?,
                None => tokio::spawn(self.run(part)).await?,
            },
        }
    }

    async fn for_each(&self, results: BoxStream<'_, Done>, bodies: &[Part]) -> Done {
        let (mut results, mut bodies) = (pin!(results), bodies.iter());
        while results.try_next().await?.is_some() {
            if let Some(body) = bodies.next() {
                self.run(body).await?;
            }
        }
        Ok(())
    }

    async fn savepoint(&self, database: usize, part: &Part, fails: bool) -> Done {
        const ON_PURPOSE: &str = "on purpose";
        let mut inner = self.clone();
        inner.skips[database] |= fails && self.tx.is_none();
        let work = async { inner.run(part).await.and(if fails { Err(ON_PURPOSE.into()) } else { Ok(()) }) };
        let done: Done = match &self.databases[database] {
            Database::Handle(handle) => handle.savepoint(work).await,
            Database::MysqlHandle(handle) => handle.savepoint(work).await,
            Database::Pool(_) | Database::MysqlPool(_) => work.await,
        };
        done.or_else(|error| if error.to_string() == ON_PURPOSE { Ok(()) } else { Err(error) })
    }
}

/// `on` makes the handle for the second database, whose plain pool is `second`.
async fn compare(pactum: pactum::Pactum, second: Database, on: impl Fn(&Context) -> Database) {
    let (first, pool) = add_postgres(&pactum, "first").await;
    let pools = [Database::Pool(PgPool::connect_lazy_with((*pool.connect_options()).clone())), second];
    let numbers = async || [pools[0].take_numbers().await, pools[1].take_numbers().await];
    let base: u64 = std::env::var("PACTUM_SEED").map_or(0, |seed| seed.parse().unwrap());
    let (count, mut committed) = (pactum_test_kit::scale(80, 2000), 0);

    for seed in base..base + count {
        let mut writer = Writer { dice: StdRng::seed_from_u64(seed), number: 0, may_abort: false };
        let program = writer.part(3);
        let on_pools = Site { databases: pools.clone(), tx: None, skips: [false; 2] }.run(&program);
        let on_pools = timeout(PATIENCE, on_pools).await;
        let expected = numbers().await;
        // Unpolled futures can keep all connections of a pool.
        let Ok(on_pools) = on_pools else { continue };
        on_pools.unwrap();

        let on_handles = pactum.begin().timeout(PATIENCE).atomic_once(|tx| {
            Site { databases: [Database::Handle(first.on(&tx)), on(&tx)], tx: Some(tx), skips: [false; 2] }
                .run(&program)
        });
        let (done, left) = (on_handles.await.map_err(|error| error.to_string()), numbers().await);
        let story = format!("seed {seed} ends with {done:?}: {program:#?}");
        if let Err(why) = done {
            let is_documented = why.contains("was cancelled") || why.contains("a savepoint cannot roll back");
            assert!(writer.may_abort && is_documented, "it has not ended as on pools: {story}");
            assert_eq!(left, [[0; 0]; 2], "{story}");
        } else {
            assert_eq!(left, expected, "{story}");
            committed += 1;
        }
    }
    assert!(committed > count * 2 / 3, "only {committed} of {count} programs have committed");
}

#[tokio::test(flavor = "multi_thread")]
async fn programs_end_as_on_pools_at_postgres() {
    let pactum = pactum::testing::start_strict().await.unwrap().0;
    let (second, pool) = add_postgres(&pactum, "second").await;
    let pool = PgPool::connect_lazy_with((*pool.connect_options()).clone());
    compare(pactum, Database::Pool(pool), |tx| Database::Handle(second.on(tx))).await;
}

#[tokio::test]
async fn programs_end_as_on_pools_with_mariadb() {
    let pactum = pactum::testing::start_strict().await.unwrap().0;
    let (second, pool) = add_mariadb(&pactum, "second").await;
    let pool = MySqlPool::connect_lazy_with((*pool.connect_options()).clone());
    compare(pactum, Database::MysqlPool(pool), |tx| Database::MysqlHandle(second.on(tx))).await;
}
