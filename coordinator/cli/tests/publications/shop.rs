//! A published database and its subscriber, on one server.

use pactum_postgres_server::PostgresServer;
use pactum_test_kit::Psql as _;
use pactum_test_kit::postgres;

use crate::support::{Run as _, path_with, step, until};

/// PostgreSQL never publishes an unlogged table.
const TABLES: &str = "SELECT nspname || '.' || relname FROM pg_namespace n JOIN pg_class ON relnamespace = n.oid \
                      WHERE nspname LIKE 'pactum%' AND relkind IN ('r', 'p') AND relpersistence = 'p' ORDER BY 1";

const CATALOG: &str = "SELECT nspname, relname, relnatts FROM pg_namespace n LEFT JOIN pg_class ON relnamespace = n.oid \
                       WHERE nspname LIKE 'pactum%' ORDER BY 1, 2";

/// The databases `shop` and `reports`. Both have the user's table `orders`.
pub(super) struct Shop {
    pub(super) server: PostgresServer,
    pub(super) url: String,
}

impl Shop {
    pub(super) fn new() -> Self {
        let settings = [
            ("wal_level", "logical"),
            ("max_logical_replication_workers", "4"),
            ("wal_retrieve_retry_interval", "50ms"),
        ];
        let server = postgres::own(&settings);
        for database in ["shop", "reports"] {
            server.create_database(database).unwrap();
            server.sql(database, "CREATE TABLE orders (id serial PRIMARY KEY)");
        }
        Self { url: server.url("shop"), server }
    }

    pub(super) fn sql(&self, sql: &str) -> String {
        self.server.sql("shop", sql)
    }

    pub(super) fn at_subscriber(&self, sql: &str) -> String {
        self.server.sql("reports", sql)
    }

    /// Runs a line of the shell, with the programs of this server.
    pub(super) fn shell(&self, line: &str) {
        let mut shell = std::process::Command::new("sh");
        shell.env("PATH", path_with(&[self.server.bin()])).env("SUBSCRIBER", self.server.url("reports"));
        shell.args(["-c", line]).run().exits(0);
    }

    pub(super) fn publish(&self, what: &str) {
        self.sql(&format!("CREATE PUBLICATION sales FOR {what}"));
        // On the same server, a subscription that creates its slot would wait for itself.
        self.sql("SELECT pg_create_logical_replication_slot('reports', 'pgoutput')");
        self.at_subscriber(&format!(
            "CREATE SUBSCRIPTION reports CONNECTION '{}' PUBLICATION sales WITH (create_slot = false)",
            self.url
        ));
        self.orders_arrive();
    }

    /// `attempt` must be refused without an effect, and succeed once its message was followed.
    pub(super) fn stops_and_goes_on(&self, attempt: impl Fn() -> Result<(), String>) {
        let before = self.sql(CATALOG);
        let message = attempt().unwrap_err();
        assert_eq!(self.sql(CATALOG), before, "{message}");
        self.follow(&message);
        attempt().unwrap();
        self.orders_arrive();
    }

    fn follow(&self, message: &str) {
        self.at_subscriber(&step(message, "1. Run this at each subscriber"));
        self.sql(&step(message, "2. State that this is done"));
    }

    pub(super) fn orders_arrive(&self) {
        let copying = "SELECT count(*) FROM pg_subscription_rel WHERE srsubstate <> 'r'";
        until("all tables are copied", || {
            // The subscriber looks at its tables when something arrives.
            self.sql("INSERT INTO orders DEFAULT VALUES");
            self.at_subscriber(copying) == "0"
        });
        let id = self.sql("INSERT INTO orders DEFAULT VALUES RETURNING id");
        until("the order has arrived", || self.at_subscriber("SELECT max(id) FROM orders") == id);
    }

    /// The user does this after adding a table. From then on, the subscriber also stores the rows of Pactum's tables.
    pub(super) fn refresh(&self) {
        self.at_subscriber("ALTER SUBSCRIPTION reports REFRESH PUBLICATION");
        self.orders_arrive();
    }

    /// Each table of Pactum has the same rows on both sides, and may be changed while it is published.
    pub(super) fn assert_replicated(&self) {
        self.orders_arrive();
        let rows = |table| format!("SELECT t::text FROM {table} t ORDER BY 1");
        let tables = self.sql(TABLES);
        for query in tables.lines().map(rows) {
            assert_eq!(self.at_subscriber(&query), self.sql(&query), "{query}");
        }
        let without_identity = "SELECT relname FROM pg_class c WHERE relnamespace::regnamespace::text LIKE 'pactum%' \
             AND relkind = 'r' AND relreplident <> 'f' AND pg_get_replica_identity_index(c.oid) IS NULL";
        assert_eq!(self.sql(without_identity), "");
    }
}
