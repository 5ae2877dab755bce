//! The contract tests with several configurations of the resource.

use pactum::resource::{BeginOptions, BranchContext, NoVote, PostgresResource, Resource as _, Statement};
use pactum::testing::{self, Fixture};
use pactum_core::coordinator::Operation;
use pactum_postgres_server::PostgresServer;

use crate::postgres_resource::bank::{Bank, owned, pool, resource};

#[derive(Default)]
struct Options {
    witnessed: bool,
    /// Whether operations consist of statements.
    statements: bool,
    owns_sessions: bool,
}

struct Ledger {
    bank: Bank,
    options: Options,
}

fn key_of(payload: &[u8]) -> Option<i64> {
    Some(i64::from_le_bytes(payload.try_into().ok()?))
}

impl Fixture for Ledger {
    type Resource = PostgresResource;

    async fn restart(&self) -> PostgresResource {
        let resource =
            if self.options.owns_sessions { owned(&self.bank.url, 4) } else { resource(&self.bank.url) };
        let resource = if self.options.witnessed { resource.witnessed() } else { resource };
        if self.options.statements {
            return resource
                .statements("credit", |payload| {
                    let key = key_of(payload).ok_or_else(|| NoVote::new("no key"))?;
                    Ok(vec![Statement::new("INSERT INTO ledger (key) VALUES ($1)").bind(key).rows(1)])
                })
                .statements("refuse", |_| Err(NoVote::new("insufficient funds")));
        }
        resource
            .operation("credit", |bank, payload| {
                Box::pin(async move {
                    let key = key_of(&payload).ok_or_else(|| NoVote::new("no key"))?;
                    sqlx::query("INSERT INTO ledger (key) VALUES ($1)").bind(key).execute(bank).await?;
                    Ok(())
                })
            })
            .operation("refuse", |_, _| Box::pin(async { Err(NoVote::new("insufficient funds")) }))
    }

    async fn work(
        &self,
        resource: &PostgresResource,
        branch: &BranchContext,
        key: u64,
    ) -> Result<(), String> {
        let mut work =
            testing::begin(resource, branch, BeginOptions::new()).await.map_err(|error| error.to_string())?;
        crate::postgres_resource::bank::write(&mut work, key.cast_signed()).await;
        work.enlist().await.map_err(|error| error.to_string())
    }

    async fn count(&self, key: u64) -> Result<u64, String> {
        Ok(u64::from(self.bank.sees(key.cast_signed()).await))
    }

    fn operation(&self, key: u64) -> Option<Operation> {
        Some(Operation { name: "credit".into(), payload: key.to_le_bytes().into() })
    }

    fn refused_operation(&self) -> Option<Operation> {
        Some(Operation { name: "refuse".into(), payload: [].into() })
    }
}

/// [C2, C4, C10, H3]
#[tokio::test]
async fn the_contract_holds() {
    let bank = Bank::open().await;
    let checked = testing::contract(&Ledger { bank, options: Options::default() }).await.unwrap();
    assert_eq!(checked.len(), 24, "{checked:?}");
}

/// [H5]
#[tokio::test]
#[ignore = "tests/full repetitions"]
async fn the_contract_holds_with_marker_tables() {
    let bank = Bank::open_with_marker().await;
    let checked = testing::contract(&Ledger { bank, options: Options::default() }).await.unwrap();
    assert_eq!(checked.len(), 27, "{checked:?}");
}

#[tokio::test]
#[ignore = "tests/full repetitions"]
async fn the_contract_holds_with_statements_and_no_marker_tables() {
    let options = Options { statements: true, ..Options::default() };
    let checked = testing::contract(&Ledger { bank: Bank::open().await, options }).await.unwrap();
    assert_eq!(checked.len(), 24, "{checked:?}");
}

/// [H5]
#[tokio::test]
async fn the_contract_holds_with_operations_of_statements() {
    let options = Options { statements: true, ..Options::default() };
    let checked = testing::contract(&Ledger { bank: Bank::open_with_marker().await, options }).await.unwrap();
    assert_eq!(checked.len(), 27, "{checked:?}");
}

#[tokio::test]
async fn the_contract_holds_on_owned_sessions() {
    let options = Options { owns_sessions: true, ..Options::default() };
    let checked = testing::contract(&Ledger { bank: Bank::open_with_marker().await, options }).await.unwrap();
    assert_eq!(checked.len(), 27, "{checked:?}");
}

/// `docs/managed.md`
#[tokio::test]
async fn the_contract_holds_for_a_providers_role_with_only_what_the_refusals_ask_for() {
    let server = PostgresServer::start_with(&[("fsync", "off"), ("full_page_writes", "off")]).unwrap();
    let mut bank = Bank::open_on(&server).await;
    bank.run(include_str!("../../../tests/provider.sql")).await;
    bank.run("ALTER TABLE ledger OWNER TO customer").await;
    bank.url = format!("postgres://customer:secret@{}", bank.url.split_once('@').unwrap().1);

    let refused = bank.restarted().check().await.unwrap_err().to_string();
    bank.run(refused.split_once("in that database: ").expect(&refused).1).await;
    let refused = bank.restarted().check().await.unwrap_err().to_string();
    let parameter = refused.split(' ').find(|word| word.starts_with("options=")).expect(&refused);
    bank.url = format!("{}?{parameter}", bank.url);

    // The role can do without those that only end waits.
    let withheld = bank.restarted().check().await.unwrap().settings["withheld"].clone();
    assert_eq!(withheld, "pg_blocking_pids, pg_cancel_backend, pg_terminate_backend");
    PostgresResource::install(&pool(&bank.url, 1)).await.unwrap();
    let checked = testing::contract(&Ledger { bank, options: Options::default() }).await.unwrap();
    assert_eq!(checked.len(), 27, "{checked:?}");
}
