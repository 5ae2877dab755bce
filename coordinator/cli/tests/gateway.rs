//! `pactum gateway` as a process: its settings, its operation, and the examples of `examples/gateway`.

mod examples;
#[cfg(feature = "relay")]
mod footprint;
mod guest;
mod operation;
mod output;
mod settings;
mod tenants;
mod tls;

use std::process::Command;

use pactum_test_kit::Psql as _;
use pactum_test_kit::postgres::{self, PostgresServer, STORED_PASSWORD};
use sqlx::{Connection as _, Executor as _, PgConnection};

use crate::support::{Ran, Running, SOON, gateway_on, psql, read};

/// A global transaction with one branch, which orders a lamp.
const ORDER: [&str; 4] =
    ["BEGIN", "SELECT pactum.begin()", "INSERT INTO orders (item) VALUES ('lamp')", "COMMIT"];

const TAKE_LAMP: &str = "UPDATE items SET pieces = pieces - 1 WHERE name = 'lamp'";

/// A server with the databases and the login of the examples.
struct Shop(PostgresServer);

impl Shop {
    fn open() -> Self {
        Self::with(&[])
    }

    fn with(settings: &[(&str, &str)]) -> Self {
        let server = postgres::own(settings);
        server.sql("postgres", &format!("CREATE ROLE me LOGIN PASSWORD '{STORED_PASSWORD}'"));
        for name in ["orders", "stock"] {
            server.create_database(name).unwrap();
            let tables = read(&format!("examples/gateway/{name}.sql"));
            server.sql(name, &format!("ALTER DATABASE {name} OWNER TO me; SET ROLE me; {tables}"));
        }
        Self(server)
    }

    fn url(&self, database: &str) -> String {
        url(self.0.port(), database)
    }

    /// The gateway's command for both databases, with a coordinator inside.
    fn command(&self) -> Command {
        self.command_at(self.0.port())
    }

    /// Like [`Self::command`], for a gateway that reaches the databases at this port.
    fn command_at(&self, port: u16) -> Command {
        let [orders, stock] = ["orders", "stock"].map(|name| format!("{name}={}", url(port, name)));
        gateway_on(&self.url("orders"), &[&orders, &stock])
    }

    /// Waits until no branch has a lock. Returns the number of orders, which must be that of the missing pieces.
    #[track_caller]
    fn sold(&self) -> u32 {
        let count = |database, table, what| {
            let lock = format!("SET lock_timeout = {}; LOCK {table} IN EXCLUSIVE MODE", SOON.as_millis());
            let counted = self.0.sql(database, &format!("{lock}; SELECT {what} FROM {table}"));
            counted.trim().parse::<u32>().unwrap()
        };
        let (orders, missing) =
            (count("orders", "orders", "count(*)"), count("stock", "items", "2000 - sum(pieces)"));
        assert_eq!(orders, missing, "half a purchase");
        orders
    }

    /// Runs statements in a database, through the gateway.
    fn through(&self, gateway: &Running, database: &str, statements: &[&str]) -> Ran {
        psql(&self.0, &url(gateway.port(), database), statements)
    }
}

fn url(port: u16, database: &str) -> String {
    format!("postgres://me:secret@127.0.0.1:{port}/{database}")
}

/// Begins a transaction with one statement in each of two databases, whose URLs lead through a gateway. The second branch is
/// then prepared. Returns the session of the first, which has yet to commit.
pub(crate) async fn begin_in_both(
    urls: [String; 2],
    statements: [&'static str; 2],
) -> sqlx::Result<PgConnection> {
    let mut root = PgConnection::connect(&urls[0]).await?;
    root.execute("BEGIN").await?;
    let context: String = sqlx::query_scalar("SELECT pactum.begin(300)").fetch_one(&mut root).await?;
    root.execute(statements[0]).await?;

    let mut inner = PgConnection::connect(&urls[1]).await?;
    inner.execute("BEGIN").await?;
    let join = sqlx::query_scalar("SELECT pactum.join($1)").bind(context);
    let branch: String = join.fetch_one(&mut inner).await?;
    inner.execute(statements[1]).await?;
    inner.execute("COMMIT").await?;

    sqlx::query("SELECT pactum.include($1)").bind(branch).execute(&mut root).await?;
    Ok(root)
}
