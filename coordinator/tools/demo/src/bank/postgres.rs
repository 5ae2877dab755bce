//! One of the demo's banks, with its accounts in PostgreSQL. It runs ordinary SQL on an ordinary connection. The SDK
//! prepares and ends the branches.

use pactum::{Context, PostgresResource};
use pactum_coordinator::decision_log::postgres::connect_options;
use pactum_guards::session::{self, Pooler};
use pactum_terminal::{Context as _, Failure};
use sqlx::postgres::PgPoolOptions;

use super::{ChangeError, check_update};

/// Connects to the database of the bank `name`.
pub(super) async fn open(name: &str, url: &str, connections: u32) -> Result<PostgresResource, Failure> {
    let failed = format!("{name} cannot use its database");
    let options = connect_options(url).cannot_connect(&failed)?;
    let pool = PgPoolOptions::new().max_connections(connections);
    let pool = session::pool(pool, options, Pooler::Refused).await.cannot_connect(&failed)?;
    PostgresResource::new(name, pool).cannot_connect(&failed)
}

/// Changes an account's balance within a transaction. After an error, the branch is dropped and so rolled back.
pub(super) async fn change(
    bank: &PostgresResource,
    context: &Context,
    account: i64,
    amount: i64,
) -> Result<(), ChangeError> {
    let mut branch = bank.begin(context).await.map_err(|error| ChangeError::not_now(&error))?;
    let update = sqlx::query("UPDATE accounts SET balance = balance + $1 WHERE id = $2");
    let updated = update.bind(amount).bind(account).execute(&mut *branch).await;
    check_update(updated.map(|done| done.rows_affected()), account, amount)?;
    branch.enlist().await.map_err(|error| ChangeError::not_now(&error))
}
