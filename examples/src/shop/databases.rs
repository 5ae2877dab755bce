//! The two databases: those that were given, or new ones on temporary servers.

use pactum_postgres_server::{MysqlKind, MysqlServer, PostgresServer, ServerError};
use sqlx::{Connection as _, MySqlConnection, PgConnection};

type Error = pactum::BoxError;

const ORDERS: &str = "CREATE TABLE IF NOT EXISTS orders (item text)";
const STOCK: &str = "CREATE TABLE IF NOT EXISTS items (name text PRIMARY KEY, pieces bigint CHECK (pieces >= 0)); \
                     INSERT INTO items VALUES ('lamp', 10) ON CONFLICT DO NOTHING";
const STOCK_IN_MARIADB: &str = "CREATE TABLE IF NOT EXISTS items (name VARCHAR(40) PRIMARY KEY, pieces BIGINT); \
                                INSERT IGNORE INTO items VALUES ('lamp', 10)";

/// Two databases with their tables.
#[derive(Debug)]
pub(crate) struct Databases {
    urls: [String; 2],
    /// They end when this is dropped. `None` if the databases were given.
    _servers: Option<(PostgresServer, Option<MysqlServer>)>,
}

impl Databases {
    /// Creates the tables. Without URLs it starts servers first, with the stock in MariaDB if that is wanted.
    pub(crate) async fn open(urls: Vec<String>, mariadb: bool) -> Result<Self, Error> {
        let (urls, servers) = match <[String; 2]>::try_from(urls) {
            Ok(urls) => (urls, None),
            Err(none) if none.is_empty() => {
                let started = tokio::task::spawn_blocking(move || start(mariadb)).await?;
                let (urls, servers) = started.map_err(|error| {
                    anyhow::Error::new(error)
                        .context("no temporary server; `cargo run -- demo transfer` needs none")
                })?;
                (urls, Some(servers))
            }
            Err(_) => return Err("give the URLs of two databases, or none".into()),
        };
        for (url, sql) in urls.iter().zip([ORDERS, STOCK]) {
            if url.starts_with("mysql") {
                let mut connection = MySqlConnection::connect(url).await?;
                sqlx::raw_sql(STOCK_IN_MARIADB).execute(&mut connection).await?;
                connection.close().await?;
            } else {
                let mut connection = PgConnection::connect(url).await?;
                sqlx::raw_sql(sql).execute(&mut connection).await?;
                connection.close().await?;
            }
        }
        Ok(Self { urls, _servers: servers })
    }

    /// The URLs of the orders and of the stock.
    pub(crate) fn urls(&self) -> [&str; 2] {
        self.urls.each_ref().map(String::as_str)
    }

    /// Prints what the databases hold, and stops the servers.
    pub(crate) async fn report(self) -> Result<(), Error> {
        for (url, query, what) in [
            (&self.urls[0], "SELECT count(*) FROM orders", "orders"),
            (&self.urls[1], "SELECT pieces FROM items WHERE name = 'lamp'", "lamps in stock"),
        ] {
            let count: i64 = if url.starts_with("mysql") {
                sqlx::query_scalar(query).fetch_one(&mut MySqlConnection::connect(url).await?).await?
            } else {
                sqlx::query_scalar(query).fetch_one(&mut PgConnection::connect(url).await?).await?
            };
            println!("{what}: {count}");
        }
        Ok(tokio::task::spawn_blocking(move || drop(self)).await?)
    }
}

type Servers = ([String; 2], (PostgresServer, Option<MysqlServer>));

fn start(mariadb: bool) -> Result<Servers, ServerError> {
    let postgres = PostgresServer::start()?;
    let orders = postgres.create_database("orders")?;
    if !mariadb {
        let stock = postgres.create_database("stock")?;
        return Ok(([orders, stock], (postgres, None)));
    }
    let server = MysqlServer::start(MysqlKind::MariaDb)?;
    Ok(([orders, server.url("shop")], (postgres, Some(server))))
}
