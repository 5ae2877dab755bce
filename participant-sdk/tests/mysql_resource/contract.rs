//! The contract tests on both kinds of servers.

use pactum::resource::{BeginOptions, BranchContext, NoVote};
use pactum::testing::{self, Fixture};
use pactum::{MysqlResource, Resource as _};
use pactum_core::coordinator::Operation;
use pactum_postgres_server::MysqlKind;

use crate::mysql_resource::bank::{Bank, operation, resource, write};

struct Ledger(Bank);

impl Fixture for Ledger {
    type Resource = MysqlResource;

    async fn restart(&self) -> MysqlResource {
        resource(&self.0.url)
            .durable_storage()
            .operation("credit", |bank, payload| {
                Box::pin(async move {
                    let entry = (*payload)
                        .try_into()
                        .map(i64::from_le_bytes)
                        .map_err(|_other_form| NoVote::new("no key"))?;
                    sqlx::query("INSERT INTO ledger (entry) VALUES (?)").bind(entry).execute(bank).await?;
                    Ok(())
                })
            })
            .operation("refuse", |_, _| Box::pin(async { Err(NoVote::new("insufficient funds")) }))
    }

    async fn work(&self, resource: &MysqlResource, branch: &BranchContext, key: u64) -> Result<(), String> {
        let work = testing::begin_mysql(resource, branch, BeginOptions::new()).await;
        let mut work = work.map_err(|error| error.to_string())?;
        write(&mut work, key.cast_signed()).await;
        work.enlist().await.map_err(|error| error.to_string())
    }

    async fn count(&self, key: u64) -> Result<u64, String> {
        Ok(u64::from(self.0.sees(key.cast_signed()).await))
    }

    fn operation(&self, key: u64) -> Option<Operation> {
        Some(Operation { name: "credit".into(), payload: key.to_le_bytes().into() })
    }

    fn refused_operation(&self) -> Option<Operation> {
        Some(operation("refuse"))
    }
}

/// [C2, C4, C10, H3, H5, M1, M2, M6]
#[tokio::test]
async fn the_contract_holds() {
    for kind in MysqlKind::under_test() {
        let checked = testing::contract(&Ledger(Bank::open(kind).await)).await;
        let checked = checked.unwrap_or_else(|broken| panic!("{kind}: {broken}"));
        assert_eq!(checked.len(), 27, "{kind}: {checked:?}");
    }
}

/// `docs/databases/managed.md`
#[tokio::test]
async fn the_contract_holds_for_a_providers_user_on_storage_that_replaces_the_double_write() {
    for kind in MysqlKind::under_test() {
        let (_server, mut bank) = Bank::on_own_server(kind, &[("innodb_doublewrite", "OFF")]).await;
        bank.url = bank.user("SELECT, INSERT, UPDATE, DELETE, LOCK TABLES").await.1;

        let refused = bank.restarted().check().await.unwrap_err().to_string();
        assert!(refused.contains("MysqlResource::durable_storage"), "{kind}: {refused}");
        let refused = bank.restarted().durable_storage().check().await.unwrap_err().to_string();
        bank.run(refused.split_once("run ").expect(&refused).1).await;
        let settings = bank.restarted().durable_storage().check().await.unwrap().settings;
        assert_eq!(settings["pactum.durable_storage"], "on");

        let checked = testing::contract(&Ledger(bank)).await;
        assert_eq!(checked.unwrap_or_else(|broken| panic!("{kind}: {broken}")).len(), 27);
    }
}
