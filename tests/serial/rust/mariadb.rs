//! Runs a temporary MariaDB server for the Python code of `tests/serial`, and executes SQL there on its behalf, because
//! that code has no client library for MariaDB.

use pactum_postgres_server::{MysqlKind, MysqlServer};
use sqlx::{AssertSqlSafe, Connection, MySqlConnection, Row};
use tokio::io::{AsyncBufReadExt, BufReader};

/// Starts the server and prints the URL of a database on it. Then runs each line of stdin as SQL in that database, and
/// prints the first column of the result as a JSON array.
#[expect(clippy::print_stdout, reason = "the driver reads these lines")]
pub(crate) async fn serve() -> anyhow::Result<()> {
    let server = MysqlServer::start(MysqlKind::MariaDb)?;
    let mut connection = MySqlConnection::connect(&server.url("shop")).await?;
    println!("{}", server.url("shop"));

    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        let rows = sqlx::raw_sql(AssertSqlSafe(line)).fetch_all(&mut connection).await?;
        let column: Vec<i64> = rows.iter().map(|row| row.get(0)).collect();
        println!("{column:?}");
    }
    Ok(())
}
