//! The same books in MariaDB.

use std::time::Duration;

use sqlx::mysql::MySqlPoolOptions;
use sqlx::{MySqlConnection, MySqlPool, Row};

use super::{Leg, Line, Statement};

const SCHEMA: &str = "
    create table accounts (id int primary key, balance bigint not null, turns bigint not null) engine = innodb;
    create table ledger (
        entry bigint auto_increment primary key,
        `key` varchar(80) not null, account int not null, turn bigint not null, amount bigint not null
    ) engine = innodb;
    insert into accounts select seq, 1000000, 0 from seq_0_to_3999;
";

/// Makes the schema in an empty database.
pub(super) async fn create(pool: &MySqlPool) -> Result<(), sqlx::Error> {
    sqlx::raw_sql(SCHEMA).execute(pool).await.map(drop)
}

/// Makes the change in the open transaction.
pub(crate) async fn apply(connection: &mut MySqlConnection, leg: &Leg) -> Result<(), sqlx::Error> {
    let change = "update accounts set balance = balance + ?, turns = turns + 1 where id = ?";
    sqlx::query(change).bind(leg.amount).bind(leg.account).execute(&mut *connection).await?;
    let note =
        "insert into ledger (`key`, account, turn, amount) select ?, id, turns, ? from accounts where id = ?";
    sqlx::query(note).bind(&leg.key).bind(leg.amount).bind(leg.account).execute(connection).await?;
    Ok(())
}

/// Names of all prepared transactions of the server.
pub(super) async fn prepared(pool: &MySqlPool) -> Result<Vec<String>, sqlx::Error> {
    let rows = sqlx::raw_sql("xa recover").fetch_all(pool).await?;
    rows.iter().map(|row| Ok(name(&row.try_get::<Vec<u8>, _>("data")?))).collect()
}

/// `<incarnation><gid>pactum:<cluster>:<branch>:<tag>` in the usual order.
fn name(data: &[u8]) -> String {
    let text = String::from_utf8_lossy(data);
    let parts =
        text.split_at_checked(64).map(|(ids, rest)| (ids.split_at(32), rest.split(':').collect::<Vec<_>>()));
    match parts {
        Some(((incarnation, gid), rest)) if rest.len() == 4 => {
            format!("{}:{}:{incarnation}:{gid}:{}", rest[0], rest[1], rest[2])
        }
        _ => text.into_owned(),
    }
}

/// Reads everything, and locks every account for a moment.
pub(super) async fn statement(pool: &MySqlPool) -> Result<Statement, sqlx::Error> {
    let mut statement = Statement { prepared: prepared(pool).await?, ..Statement::default() };
    let mut transaction = pool.begin().await?;
    sqlx::query("set session innodb_lock_wait_timeout = 5").execute(&mut *transaction).await?;
    let accounts = sqlx::query("select balance, turns from accounts order by id for update");
    for row in accounts.fetch_all(&mut *transaction).await? {
        statement.balances.push(row.try_get(0)?);
        statement.turns.push(row.try_get(1)?);
    }
    // A prepared transaction belongs to no connection. Nor do InnoDB's own, but these end by themselves.
    let locks = "select count(*) from information_schema.innodb_trx where trx_mysql_thread_id = 0";
    for _ in 0..20 {
        statement.locks = sqlx::query_scalar(locks).fetch_one(&mut *transaction).await?;
        if statement.locks == 0 {
            break;
        }
        // The server renews the list only if it was not read for 100 ms.
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
    let lines = sqlx::query("select `key`, account, turn, amount from ledger");
    for row in lines.fetch_all(&mut *transaction).await? {
        let leg = Leg { key: row.try_get(0)?, account: row.try_get(1)?, amount: row.try_get(3)? };
        statement.lines.push(Line { leg, turn: row.try_get(2)? });
    }
    transaction.rollback().await?;
    Ok(statement)
}

/// The pool of a bank's process.
pub(crate) fn pool(url: &str, connections_max: u32) -> anyhow::Result<MySqlPool> {
    let options = MySqlPoolOptions::new().max_connections(connections_max);
    Ok(options.acquire_timeout(Duration::from_secs(5)).connect_lazy(url)?)
}
