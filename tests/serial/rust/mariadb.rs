//! Lends a temporary MariaDB server to the driver, which has no client for MariaDB.

use pactum_postgres_server::{MysqlKind, MysqlServer};
use sqlx::{AssertSqlSafe, Connection, MySqlConnection, Row};
use tokio::io::{AsyncBufReadExt, BufReader};

/// Prints the URL of a database. Then runs each line of the input there, and prints the first column as JSON.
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
