//! A bank in MySQL or MariaDB. It runs ordinary SQL on an ordinary connection, like the one in PostgreSQL.

use pactum::Context;
use pactum::resource::MysqlResource;
use pactum_terminal::{Context as _, Failure};
use sqlx::mysql::{MySqlDatabaseError, MySqlPoolOptions};

use super::ChangeError;

/// A bank in MySQL or MariaDB.
#[derive(Clone, Debug)]
pub(super) struct MysqlBank {
    resource: MysqlResource,
}

/// A violated CHECK constraint, at MySQL and at MariaDB. Here it means that the account would be overdrawn.
const CHECK_VIOLATIONS: [u16; 2] = [3819, 4025];

impl MysqlBank {
    pub(super) fn open(name: &str, url: &str, connections: u32) -> Result<Self, Failure> {
        let failed = format!("{name} cannot use its database");
        let pool = MySqlPoolOptions::new().max_connections(connections).connect_lazy(url).context(&failed)?;
        let resource = MysqlResource::new(name, pool).context(&failed)?;
        Ok(Self { resource })
    }

    /// The resource for the participant.
    pub(super) fn resource(&self) -> MysqlResource {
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
        let updated = sqlx::query("UPDATE accounts SET balance = balance + ? WHERE id = ?")
            .bind(amount)
            .bind(account)
            .execute(&mut *branch)
            .await;
        // On an error the branch is dropped and rolled back.
        match updated {
            Ok(done) if done.rows_affected() == 1 => {}
            Ok(_) => return Err(ChangeError::Refused(format!("there is no account {account}"))),
            Err(error) if is_overdrawn(&error) => {
                return Err(ChangeError::Refused(format!("account {account} holds less than {}", -amount)));
            }
            Err(error) => return Err(ChangeError::not_now(&error)),
        }
        branch.enlist().await.map_err(|error| ChangeError::not_now(&error))
    }
}

fn is_overdrawn(error: &sqlx::Error) -> bool {
    let refused = error.as_database_error().and_then(|error| error.try_downcast_ref::<MySqlDatabaseError>());
    refused.is_some_and(|error| CHECK_VIOLATIONS.contains(&error.number()))
}
