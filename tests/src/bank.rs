//! A bank: accounts, and a ledger of all changes.
//!
//! Each change has a *key* that the test has drawn. The ledger has no unique constraint, so that work that is done
//! twice is visible instead of failing.

use std::future::Future;
use std::sync::Arc;

use pactum::resource::{BeginOptions, NoVote};
use pactum::{Context, Participant, PostgresBranch, PostgresResource};
use pactum_test_kit::Sql as _;
use pactum_test_kit::postgres::{self, PostgresServer};
use pactum_test_kit::wait::until_eq;
use sqlx::{PgConnection, PgPool, Row};

/// The first balance of each account.
pub const OPENING: i64 = 1_000;
/// How many accounts a bank has: `0` to `9`.
pub const ACCOUNTS: i64 = 10;
/// The name of the one-shot operation that moves money.
pub const APPLY: &str = "apply";

/// The table `odd` checks its unique constraint only when the transaction is prepared.
const SCHEMA: &str = "
    create table accounts (id text primary key, balance bigint not null check (balance >= 0));
    create table ledger (key text not null, account text not null, amount bigint not null);
    create table odd (number int unique deferrable initially deferred);
    insert into accounts select generate_series::text, 1000 from generate_series(0, 9);
    insert into odd values (1);
";

/// A change to an account.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    /// The key of the work.
    pub key: String,
    /// The account.
    pub account: String,
    /// Added to its balance.
    pub amount: i64,
}

impl Entry {
    /// One change.
    pub fn new(key: &str, account: &str, amount: i64) -> Self {
        Self { key: key.to_owned(), account: account.to_owned(), amount }
    }

    /// The payload of the operation [`APPLY`].
    pub fn payload(&self) -> Vec<u8> {
        format!("{} {} {}", self.key, self.account, self.amount).into_bytes()
    }

    /// Parses a payload.
    pub fn parse(text: &str) -> Option<Self> {
        let mut words = text.split(' ');
        let (key, account, amount) = (words.next()?, words.next()?, words.next()?.parse().ok()?);
        words.next().is_none().then(|| Self::new(key, account, amount))
    }
}

/// Makes the change in the open transaction.
///
/// # Errors
/// The database returns an error, for example because the balance would be negative.
pub async fn apply(connection: &mut PgConnection, entry: &Entry) -> Result<(), sqlx::Error> {
    sqlx::query("update accounts set balance = balance + $2 where id = $1")
        .bind(&entry.account)
        .bind(entry.amount)
        .execute(&mut *connection)
        .await?;
    sqlx::query("insert into ledger values ($1, $2, $3)")
        .bind(&entry.key)
        .bind(&entry.account)
        .bind(entry.amount)
        .execute(connection)
        .await?;
    Ok(())
}

/// Creates a database with the schema of a bank, and returns its URL.
pub async fn database(server: &PostgresServer, name: &str) -> String {
    let url = postgres::database(server, name);
    Books::create(&url).await.pool.close().await;
    url
}

/// The bank's database, read directly.
#[derive(Clone, Debug)]
pub struct Books {
    pool: PgPool,
}

impl Books {
    /// Creates the schema in an empty database.
    ///
    /// # Panics
    /// The database returns an error.
    pub async fn create(url: &str) -> Self {
        let books = Self::open(url);
        books.pool.run(SCHEMA).await;
        books
    }

    /// Opens a database that has the schema.
    ///
    /// # Panics
    /// The URL is malformed.
    pub fn open(url: &str) -> Self {
        Self { pool: postgres::pool(url, 2) }
    }

    /// Connections to the database that do not use Pactum.
    pub fn pool(&self) -> &PgPool {
        &self.pool
    }

    /// The sum of all balances.
    ///
    /// # Errors
    /// The database does not answer.
    pub async fn total(&self) -> Result<i64, sqlx::Error> {
        sqlx::query("select sum(balance)::bigint from accounts").fetch_one(&self.pool).await?.try_get(0)
    }

    /// One balance.
    ///
    /// # Errors
    /// The database does not answer, or there is no such account.
    pub async fn balance(&self, account: &str) -> Result<i64, sqlx::Error> {
        let query = sqlx::query("select balance from accounts where id = $1").bind(account);
        query.fetch_one(&self.pool).await?.try_get(0)
    }

    /// All entries of the ledger, in no particular order.
    ///
    /// # Errors
    /// The database does not answer.
    pub async fn ledger(&self) -> Result<Vec<Entry>, sqlx::Error> {
        let rows = sqlx::query("select key, account, amount from ledger").fetch_all(&self.pool).await?;
        rows.iter()
            .map(|row| Ok(Entry { key: row.try_get(0)?, account: row.try_get(1)?, amount: row.try_get(2)? }))
            .collect()
    }

    /// The names of the transactions that are prepared in this database.
    ///
    /// # Errors
    /// The database does not answer.
    pub async fn prepared(&self) -> Result<Vec<String>, sqlx::Error> {
        let query = "select gid from pg_prepared_xacts where database = current_database() order by gid";
        sqlx::query(query).fetch_all(&self.pool).await?.iter().map(|row| row.try_get(0)).collect()
    }

    /// How many entries of the ledger have this key.
    ///
    /// # Panics
    /// The database does not answer.
    pub async fn entries_with(&self, key: &str) -> usize {
        self.ledger().await.expect("the database answers").iter().filter(|entry| entry.key == key).count()
    }

    /// Waits until the ledger has exactly this many entries.
    pub async fn until_entries(&self, count: usize) {
        until_eq("entries", Some(count), async || Some(self.ledger().await.ok()?.len())).await;
    }

    /// Waits until exactly this many branches are prepared.
    pub async fn until_prepared(&self, count: usize) {
        until_eq("prepared branches", Some(count), async || Some(self.prepared().await.ok()?.len())).await;
    }

    /// Waits until nothing is prepared, and the work with this key is in the ledger once if it has committed, or else not at all.
    pub async fn until_settled(&self, key: &str, is_committed: bool) {
        let read = async || Some((self.entries_with(key).await, self.prepared().await.ok()?.len()));
        until_eq("entries and prepared branches", Some((usize::from(is_committed), 0)), read).await;
    }

    /// Ends the prepared branch in the database itself, with `commit prepared` or `rollback prepared`.
    ///
    /// # Panics
    /// Not exactly one branch is prepared.
    pub async fn end_by_hand(&self, statement: &str) {
        let names = postgres::prepared(&self.pool).await;
        let [name] = &names[..] else { panic!("one branch is prepared: {names:?}") };
        self.pool.run(&format!("{statement} '{name}'")).await;
    }
}

/// Does work at a bank, in this process or in another one.
pub trait Teller: Sync {
    /// Does the work in a branch of the context's transaction, and enlists it.
    fn apply(&self, context: &Context, entry: &Entry) -> impl Future<Output = Result<(), String>> + Send;

    /// The bank's books.
    fn books(&self) -> &Books;
}

/// A bank served by this process.
#[derive(Debug)]
pub struct Bank {
    /// The resource, with which tests can begin other branches.
    pub resource: PostgresResource,
    /// Its books.
    pub books: Books,
    participant: Participant,
}

impl Bank {
    /// Starts the participant of a bank. `url` is that of its database, which has the schema.
    ///
    /// # Panics
    /// The participant cannot attach.
    pub async fn start(name: &str, url: &str, coordinator: &str, markers: bool) -> Self {
        Box::pin(Self::start_with(Participant::builder_strict([coordinator]), name, url, markers)).await
    }

    /// Like [`Self::start`], with a participant that the test has configured.
    ///
    /// # Panics
    /// The participant cannot attach.
    pub async fn start_with(
        builder: pactum::participant::ParticipantBuilder,
        name: &str,
        url: &str,
        markers: bool,
    ) -> Self {
        let resource = resource(name, url, markers).await;
        let participant = builder.resource(resource.clone()).start().await.expect("the participant starts");
        crate::role::attached_everywhere(&participant).await;
        Self { resource, books: Books::open(url), participant }
    }

    /// Begins a branch and does the work in it. The branch is returned without being enlisted.
    ///
    /// # Errors
    /// The SDK or the database returns an error.
    pub async fn work(&self, context: &Context, entry: &Entry) -> Result<PostgresBranch, String> {
        let mut branch = self.resource.begin(context).await.map_err(|error| error.to_string())?;
        apply(&mut branch, entry).await.map_err(|error| error.to_string())?;
        Ok(branch)
    }

    /// Reads the sum of all balances in a read-only branch, and enlists it.
    ///
    /// # Errors
    /// The SDK or the database returns an error.
    pub async fn audit(&self, context: &Context) -> Result<i64, String> {
        let begun = self.resource.begin_with(context, BeginOptions::new().read_only()).await;
        let mut branch = begun.map_err(|error| error.to_string())?;
        let query = sqlx::query("select sum(balance)::bigint from accounts").fetch_one(&mut *branch).await;
        let sum = query.and_then(|row| row.try_get(0)).map_err(|error| error.to_string())?;
        branch.enlist().await.map_err(|error| error.to_string())?;
        Ok(sum)
    }

    /// Stops the participant cleanly.
    pub async fn stop(self) {
        self.participant.shutdown().await;
    }
}

impl Teller for Bank {
    async fn apply(&self, context: &Context, entry: &Entry) -> Result<(), String> {
        let branch = self.work(context, entry).await?;
        branch.enlist().await.map_err(|error| error.to_string())
    }

    fn books(&self) -> &Books {
        &self.books
    }
}

/// The resource of a bank, with the one-shot operation [`APPLY`] and some faulty ones: `swallow` ignores a failed
/// statement, `odd` fails when it is prepared, `refuse` votes no, and `panic` panics.
///
/// # Panics
/// The marker tables cannot be created.
pub async fn resource(name: &str, url: &str, markers: bool) -> PostgresResource {
    let pool = postgres::pool(url, 8);
    if markers {
        PostgresResource::install(&pool).await.expect("the marker tables can be made");
    }
    PostgresResource::new(name, pool)
        .expect("a valid name")
        .operation(APPLY, |bank, payload| Box::pin(async move { one_shot(bank, payload).await }))
        .operation("swallow", |bank, payload| {
            Box::pin(async move {
                one_shot(&mut *bank, payload).await?;
                drop(sqlx::query("select 1 / 0").execute(bank).await);
                Ok(())
            })
        })
        .operation("odd", |bank, payload| {
            Box::pin(async move {
                one_shot(&mut *bank, payload).await?;
                sqlx::query("insert into odd values (1)").execute(bank).await?;
                Ok(())
            })
        })
        .operation("refuse", |_, _| Box::pin(async { Err(NoVote::new("we are closed today")) }))
        .operation("panic", |_, _| Box::pin(async { panic!("the teller fainted") }))
}

async fn one_shot(bank: &mut PgConnection, payload: Arc<[u8]>) -> Result<(), NoVote> {
    let entry = std::str::from_utf8(&payload).ok().and_then(Entry::parse);
    let entry = entry.ok_or_else(|| NoVote::new("the payload is not an entry"))?;
    Ok(apply(bank, &entry).await?)
}
