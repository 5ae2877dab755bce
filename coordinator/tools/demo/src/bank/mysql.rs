//! One of the demo's banks, with its accounts in MySQL or MariaDB. It runs ordinary SQL on an ordinary connection, like
//! the bank in PostgreSQL.

use pactum::{Context, MysqlResource};
use pactum_terminal::{Context as _, Failure};
use sqlx::mysql::MySqlPoolOptions;

use super::{ChangeError, check_update};

/// Sets up the pool for the database of the bank `name`. The pool connects at its first use.
pub(super) fn open(name: &str, url: &str, connections: u32) -> Result<MysqlResource, Failure> {
    let failed = format!("{name} cannot use its database");
    let pool = MySqlPoolOptions::new().max_connections(connections).connect_lazy(url).context(&failed)?;
    MysqlResource::new(name, pool).context(&failed)
}

/// Changes an account's balance within a transaction. After an error, the branch is dropped and so rolled back.
pub(super) async fn change(
    bank: &MysqlResource,
    context: &Context,
    account: i64,
    amount: i64,
) -> Result<(), ChangeError> {
    let mut branch = bank.begin(context).await.map_err(|error| ChangeError::not_now(&error))?;
    let update = sqlx::query("UPDATE accounts SET balance = balance + ? WHERE id = ?");
    let updated = update.bind(amount).bind(account).execute(&mut *branch).await;
    check_update(updated.map(|done| done.rows_affected()), account, amount)?;
    branch.enlist().await.map_err(|error| ChangeError::not_now(&error))
}
