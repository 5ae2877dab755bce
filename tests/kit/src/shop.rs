//! The fixture `Shop`: two new databases, `orders` and `stock`, for tests of transactions that write to both.

use crate::postgres::{self, Database, PostgresServer};
use crate::{Sql as _, wait};

/// The databases `orders` and `stock`, both with the tables of [`Shop::TABLES`]. The fixture starts no part of Pactum:
/// each test adds the resources, the gateway or the command that it tests.
#[derive(Clone, Debug)]
pub struct Shop {
    /// The database that a test's transaction usually writes to first.
    pub orders: Database,
    /// The database that a test's transaction usually writes to second.
    pub stock: Database,
}

impl Shop {
    /// The schema of both databases. Tests insert ids into `items` to see which transactions have committed. `once` has
    /// a deferred unique constraint, so a test can insert a duplicate there to make a branch fail when it is prepared.
    pub const TABLES: &str = "CREATE TABLE items (id int PRIMARY KEY); \
        CREATE TABLE once (id int UNIQUE DEFERRABLE INITIALLY DEFERRED); GRANT ALL ON items, once TO PUBLIC";

    /// Creates both databases on the PostgreSQL server that all tests of this process share.
    pub async fn open() -> Self {
        Self::open_on(postgres::shared()).await
    }

    /// Creates both databases on this server.
    pub async fn open_on(server: &PostgresServer) -> Self {
        let orders = Database::create(server, "orders", Self::TABLES).await;
        let stock = Database::create(server, "stock", Self::TABLES).await;
        Self { orders, stock }
    }

    /// Returns `orders` and `stock`.
    pub fn databases(&self) -> [&Database; 2] {
        [&self.orders, &self.stock]
    }

    /// Returns the ids in the table `items` of `orders` and of `stock`. It first waits until no transaction holds a
    /// write lock on the tables, so that branches that are still committing are not missed.
    pub async fn items(&self) -> [Vec<i32>; 2] {
        [items(&self.orders).await, items(&self.stock).await]
    }
}

async fn items(database: &Database) -> Vec<i32> {
    // PostgreSQL allows LOCK only inside a transaction block. The extra `SELECT 1` provides one, because several
    // statements in one message run as an implicit block.
    let lock = "SELECT 1; LOCK items, once IN EXCLUSIVE MODE NOWAIT";
    wait::until("the end of all locks", async || database.try_run(lock).await).await;

    database.column("SELECT id FROM items ORDER BY id").await
}
