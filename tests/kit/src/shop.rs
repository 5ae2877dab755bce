//! Two databases for a test's transactions.

use crate::postgres::{self, Database, PostgresServer};
use crate::{Sql as _, wait};

/// The databases `orders` and `stock`, both with the tables of [`Shop::TABLES`]. A test adds the resources, the gateway
/// or the command that it is about.
#[derive(Clone, Debug)]
pub struct Shop {
    /// The database that a sale changes first.
    pub orders: Database,
    /// The database that a sale changes second.
    pub stock: Database,
}

impl Shop {
    /// A transaction inserts its number into `items`. A duplicate in `once` fails only when the branch is prepared.
    pub const TABLES: &str = "CREATE TABLE items (id int PRIMARY KEY); \
        CREATE TABLE once (id int UNIQUE DEFERRABLE INITIALLY DEFERRED); GRANT ALL ON items, once TO PUBLIC";

    /// Creates both databases on the shared server.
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

    /// Waits until no branch has a lock on the tables. Then returns the items of `orders` and of `stock`.
    pub async fn items(&self) -> [Vec<i32>; 2] {
        [items(&self.orders).await, items(&self.stock).await]
    }
}

async fn items(database: &Database) -> Vec<i32> {
    // LOCK needs a transaction, and several statements in one message form one.
    let lock = "SELECT 1; LOCK items, once IN EXCLUSIVE MODE NOWAIT";
    wait::until("the end of all locks", async || database.try_run(lock).await).await;

    database.column("SELECT id FROM items ORDER BY id").await
}
