//! The contract tests with several configurations of the resource.

use pactum::resource::{BeginOptions, BranchContext, NoVote};
use pactum::testing::{self, Fixture};
use pactum::{PostgresResource, Resource as _};
use pactum_core::coordinator::Operation;

use crate::postgres_resource::bank::{Bank, insert, operation, owned, pool, resource, write};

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
                    Ok(vec![insert(key).rows(1)])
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
        write(&mut work, key.cast_signed()).await;
        work.enlist().await.map_err(|error| error.to_string())
    }

    async fn count(&self, key: u64) -> Result<u64, String> {
        Ok(u64::from(self.bank.sees(key.cast_signed()).await))
    }

    fn operation(&self, key: u64) -> Option<Operation> {
        Some(Operation { name: "credit".into(), payload: key.to_le_bytes().into() })
    }

    fn refused_operation(&self) -> Option<Operation> {
        Some(operation("refuse"))
    }
}

/// Runs the contract tests, of which exactly `count` must apply.
async fn holds(bank: Bank, options: Options, count: usize) {
    let checked = testing::contract(&Ledger { bank, options }).await.unwrap();
    assert_eq!(checked.len(), count, "{checked:?}");
}

/// [C2, C4, C10, H3]
#[tokio::test]
async fn the_contract_holds() {
    holds(Bank::open().await, Options::default(), 24).await;
}

/// [H5]
#[tokio::test]
#[ignore = "tests/full repetitions"]
async fn the_contract_holds_with_marker_tables() {
    holds(Bank::open_with_marker().await, Options::default(), 27).await;
}

#[tokio::test]
#[ignore = "tests/full repetitions"]
async fn the_contract_holds_with_statements_and_no_marker_tables() {
    holds(Bank::open().await, Options { statements: true, ..Options::default() }, 24).await;
}

/// [H5]
#[tokio::test]
async fn the_contract_holds_with_operations_of_statements() {
    holds(Bank::open_with_marker().await, Options { statements: true, ..Options::default() }, 27).await;
}

#[tokio::test]
async fn the_contract_holds_on_owned_sessions() {
    holds(Bank::open_with_marker().await, Options { owns_sessions: true, ..Options::default() }, 27).await;
}

/// `docs/databases/managed.md`
#[tokio::test]
async fn the_contract_holds_for_a_providers_role_with_only_what_the_refusals_ask_for() {
    let (_server, mut bank) = Bank::on_own_server(&[("fsync", "off"), ("full_page_writes", "off")]).await;
    bank.run(include_str!("../../../tests/provider.sql")).await;
    bank.run("ALTER TABLE ledger OWNER TO customer").await;
    bank.url = bank.url_as("customer:secret");

    let refused = bank.restarted().check().await.unwrap_err().to_string();
    bank.run(refused.split_once("in that database: ").expect(&refused).1).await;
    let refused = bank.restarted().check().await.unwrap_err().to_string();
    let parameter = refused.split(' ').find(|word| word.starts_with("options=")).expect(&refused);
    bank.url = format!("{}?{parameter}", bank.url);

    // The role can do without those that only end waits.
    let withheld = bank.restarted().check().await.unwrap().settings["withheld"].clone();
    assert_eq!(withheld, "pg_blocking_pids, pg_cancel_backend, pg_terminate_backend");
    PostgresResource::install(&pool(&bank.url, 1)).await.unwrap();
    holds(bank, Options::default(), 27).await;
}
