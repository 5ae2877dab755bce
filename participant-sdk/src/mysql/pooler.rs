//! What the check for poolers (`sql/pooler.rs`) needs of MySQL and MariaDB.

use pactum_guards::pooler::{MYSQL_SESSION, shares_sessions};
use sqlx::MySqlConnection;

use super::sql::{Sql, column, send};
use crate::sql::pooler::ServerSession;

impl ServerSession for MySqlConnection {
    const CURE: &'static str = "a proxy between here and the database, such as ProxySQL or MaxScale, must keep each \
         connection on a session of its own: connect to the server itself, or through a TCP proxy";

    async fn has_pooler(options: &Self::Options) -> Result<bool, sqlx::Error> {
        shares_sessions::<Self>(options, |connection, before| Box::pin(session(connection, before))).await
    }
}

async fn session(connection: &mut MySqlConnection, before: &'static str) -> Result<String, sqlx::Error> {
    let rows = send(connection, Sql::default().text(before).text(MYSQL_SESSION)).await?;
    column(rows.first().ok_or(sqlx::Error::RowNotFound)?, 0)?.ok_or(sqlx::Error::RowNotFound)
}
