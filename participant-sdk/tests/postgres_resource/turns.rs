//! Branches of statements wait for room among the prepared transactions.

use pactum::resource::{BranchContext, Evidence};
use pactum::{PostgresResource, Resource as _, Statement};
use pactum_test_kit::postgres;
use pactum_timers::NEVER;
use pactum_timers::sdk::CROWDED_TIME_MAX;

use crate::postgres_resource::bank::{Bank, operation, until, yes};

async fn checked(bank: &Bank) -> PostgresResource {
    let resource = bank.restarted().statements("run", |_| Ok(vec![Statement::new("SELECT 1")]));
    resource.check().await.unwrap();
    resource
}

async fn vote(resource: &PostgresResource, branch: &BranchContext) -> Evidence {
    yes(resource.prepare(branch, Some(&operation("run"))).await)
}

/// Each transaction has the only turn at one resource, and needs that at the other.
#[tokio::test]
async fn turns_at_two_resources_cause_no_deadlock() {
    let server = postgres::own(&[("max_prepared_transactions", "4")]);
    let (a, b) = (Bank::open_on(&server).await, Bank::open_on(&server).await);
    let (one, two) = (checked(&a).await, checked(&b).await);
    let branches = [(); 4].map(|()| a.branch());
    vote(&one, &branches[0]).await;
    vote(&two, &branches[1]).await;
    tokio::join!(vote(&two, &branches[2]), vote(&one, &branches[3]));
}

#[tokio::test]
async fn a_branch_waits_while_others_use_all_the_room() {
    CROWDED_TIME_MAX.set(NEVER);
    let (server, bank) = Bank::on_own_server(&[("max_prepared_transactions", "1")]).await;
    let (resource, branch) = (checked(&bank).await, bank.branch());
    let (other, _) = bank.prepared(1).await;
    let make_room = async {
        let log = || std::fs::read_to_string(server.log_path()).unwrap();
        until("a refusal", async || log().contains("maximum number of prepared")).await;
        bank.by_hand("ROLLBACK", &other).await;
    };
    tokio::join!(vote(&resource, &branch), make_room);
    assert_eq!(bank.prepared_count().await, 1);
}
