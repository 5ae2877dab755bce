//! A bank in PostgreSQL. It runs ordinary SQL on an ordinary connection. The SDK does the rest, from
//! `PREPARE TRANSACTION` on.

use pactum::Context;
use pactum::resource::PostgresResource;
use pactum_coordinator::decision_log::postgres::connect_options;
use pactum_guards::session::{self, Pooler};
use pactum_terminal::{Context as _, Failure};
use sqlx::postgres::PgPoolOptions;

use super::ChangeError;

/// A bank in PostgreSQL.
#[derive(Clone, Debug)]
pub(super) struct PostgresBank {
    resource: PostgresResource,
}

/// The SQLSTATE of a violated CHECK constraint. Here it means that the account would be overdrawn.
const CHECK_VIOLATION: &str = "23514";

impl PostgresBank {
    pub(super) async fn open(name: &str, url: &str, connections: u32) -> Result<Self, Failure> {
        let failed = format!("{name} cannot use its database");
        let options = connect_options(url).cannot_connect(&failed)?;
        let pool = PgPoolOptions::new().max_connections(connections);
        let pool = session::pool(pool, options, Pooler::Refused).await.cannot_connect(&failed)?;
        let resource = PostgresResource::new(name, pool).cannot_connect(&failed)?;
        Ok(Self { resource })
    }

    /// The resource for the participant.
    pub(super) fn resource(&self) -> PostgresResource {
        self.resource.clone()
    }

    /// Changes an account's balance within a transaction.
    pub(super) async fn change(
        &self,
        context: &Context,
        account: i64,
        amount: i64,
    ) -> Result<(), ChangeError> {
        let mut branch = self.resource.begin(context).await.map_err(|error| ChangeError::not_now(&error))?;
        let updated = sqlx::query("UPDATE accounts SET balance = balance + $1 WHERE id = $2")
            .bind(amount)
            .bind(account)
            .execute(&mut *branch)
            .await;
        // On an error the branch is dropped and rolled back.
        match updated {
            Ok(done) if done.rows_affected() == 1 => {}
            Ok(_) => return Err(ChangeError::Refused(format!("there is no account {account}"))),
            Err(sqlx::Error::Database(error)) if error.code().as_deref() == Some(CHECK_VIOLATION) => {
                return Err(ChangeError::Refused(format!("account {account} holds less than {}", -amount)));
            }
            Err(error) => return Err(ChangeError::not_now(&error)),
        }
        branch.enlist().await.map_err(|error| ChangeError::not_now(&error))
    }
}
