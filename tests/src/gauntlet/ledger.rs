//! The banks' databases: accounts, and a ledger that shows the order in which each account was changed.
//!
//! Every change takes the account's next *turn*, a number that the account's row holds. The row is locked until the
//! branch ends, and an aborted branch gives its turn back. So the turns of an account are the order in which its changes
//! were committed, without a gap. There is no unique constraint, so that work that is done twice is visible.

pub(crate) mod mariadb;

use std::time::Duration;

use sqlx::postgres::{PgConnectOptions, PgPoolOptions};
use sqlx::{MySqlPool, PgConnection, PgPool, Row};

/// The last one is in MariaDB, the others in PostgreSQL.
pub(crate) const BANKS: [&str; 3] = ["bank-a", "bank-b", "bank-c"];
/// How many of them are in PostgreSQL.
pub(crate) const IN_POSTGRES: usize = 2;
/// Accounts of each bank: so many that transfers seldom wait for one another.
pub(crate) const ACCOUNTS: i32 = 4000;
/// Accounts that are chosen more often, so that some transfers do wait.
pub(crate) const POPULAR: i32 = 40;
/// The first balance of each account.
pub(crate) const OPENING: i64 = 1_000_000;

const SCHEMA: &str = "
    create table accounts (id int primary key, balance bigint not null, turns bigint not null) with (fillfactor = 50);
    create table ledger (key text not null, account int not null, turn bigint not null, amount bigint not null);
    create table once (id int unique deferrable initially deferred);
    insert into accounts select id, 1000000, 0 from generate_series(0, 3999) id;
";

/// One change to one account: one leg of a transfer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Leg {
    /// The transfer's key, drawn by the application.
    pub(crate) key: String,
    pub(crate) account: i32,
    pub(crate) amount: i64,
}

impl Leg {
    pub(crate) fn text(&self) -> String {
        format!("{} {} {}", self.key, self.account, self.amount)
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut words = text.split(' ');
        let (key, account, amount) =
            (words.next()?, words.next()?.parse().ok()?, words.next()?.parse().ok()?);
        words.next().is_none().then(|| Self { key: key.to_owned(), account, amount })
    }
}

/// The statement of every change.
const CHANGE: &str = "
    with moved as (update accounts set balance = balance + $2, turns = turns + 1 where id = $1 returning turns)
    insert into ledger select $3, $1, turns, $2 from moved";

/// The change as a statement.
pub(crate) fn statement(leg: &Leg) -> pactum::Statement {
    pactum::Statement::new(CHANGE).bind(leg.account).bind(leg.amount).bind(&leg.key).rows(1)
}

/// Makes the change in the open transaction.
pub(crate) async fn apply(connection: &mut PgConnection, leg: &Leg) -> Result<(), sqlx::Error> {
    sqlx::query(CHANGE).bind(leg.account).bind(leg.amount).bind(&leg.key).execute(connection).await?;
    Ok(())
}

/// A line of the ledger.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Line {
    pub(crate) leg: Leg,
    pub(crate) turn: i64,
}

/// The contents of a bank's database.
#[derive(Clone, Debug, Default)]
pub(crate) struct Statement {
    /// By account, in order.
    pub(crate) balances: Vec<i64>,
    /// How often each account was changed.
    pub(crate) turns: Vec<i64>,
    pub(crate) lines: Vec<Line>,
    /// Names of all prepared transactions of the server.
    pub(crate) prepared: Vec<String>,
    /// Locks of prepared transactions of the server.
    pub(crate) locks: i64,
}

/// A bank's database, read directly and not through a link.
#[derive(Clone, Debug)]
pub(crate) enum Books {
    Postgres(PgPool),
    Mariadb(MySqlPool),
}

impl Books {
    /// Connects when it is first used, and again after the server was killed.
    pub(crate) fn open(url: &str) -> anyhow::Result<Self> {
        Ok(if url.starts_with("mysql") {
            Self::Mariadb(mariadb::pool(url, 2)?)
        } else {
            Self::Postgres(pool(url, 2)?)
        })
    }

    /// Makes the schema in an empty database.
    pub(crate) async fn create(&self) -> anyhow::Result<()> {
        match self {
            Self::Postgres(pool) => {
                sqlx::raw_sql(SCHEMA).execute(pool).await?;
                Ok(pactum::Lease::install(pool).await?)
            }
            Self::Mariadb(pool) => Ok(mariadb::create(pool).await?),
        }
    }

    /// Names of all prepared transactions of the server.
    pub(crate) async fn prepared(&self) -> Result<Vec<String>, sqlx::Error> {
        match self {
            Self::Postgres(pool) => {
                sqlx::query_scalar("select gid from pg_prepared_xacts").fetch_all(pool).await
            }
            Self::Mariadb(pool) => mariadb::prepared(pool).await,
        }
    }

    /// Reads everything. Locks every account for a moment, so that it fails if a lock was left behind.
    pub(crate) async fn statement(&self) -> Result<Statement, sqlx::Error> {
        match self {
            Self::Postgres(pool) => statement_of(pool, self.prepared().await?).await,
            Self::Mariadb(pool) => mariadb::statement(pool).await,
        }
    }
}

async fn statement_of(pool: &PgPool, prepared: Vec<String>) -> Result<Statement, sqlx::Error> {
    let mut statement = Statement { prepared, ..Statement::default() };
    let mut transaction = pool.begin().await?;
    sqlx::query("set local lock_timeout = '5s'").execute(&mut *transaction).await?;
    let accounts = sqlx::query("select balance, turns from accounts order by id for update");
    for row in accounts.fetch_all(&mut *transaction).await? {
        statement.balances.push(row.try_get(0)?);
        statement.turns.push(row.try_get(1)?);
    }
    // A prepared transaction's locks belong to no process.
    let locks = sqlx::query("select count(*) from pg_locks where pid is null");
    statement.locks = locks.fetch_one(&mut *transaction).await?.try_get(0)?;
    for row in
        sqlx::query("select key, account, turn, amount from ledger").fetch_all(&mut *transaction).await?
    {
        let leg = Leg { key: row.try_get(0)?, account: row.try_get(1)?, amount: row.try_get(3)? };
        statement.lines.push(Line { leg, turn: row.try_get(2)? });
    }
    transaction.rollback().await?;
    Ok(statement)
}

/// The pool of a bank's process.
pub(crate) fn pool(url: &str, connections_max: u32) -> anyhow::Result<PgPool> {
    let options: PgConnectOptions = url.parse()?;
    Ok(pool_options(connections_max).connect_lazy_with(options))
}

pub(crate) fn pool_options(connections_max: u32) -> PgPoolOptions {
    PgPoolOptions::new().max_connections(connections_max).acquire_timeout(Duration::from_secs(5))
}
