//! Mutation tests for the SQL that the SDK sends only on *owned sessions*, which are connections that a resource opens
//! itself. A *mutant* is a deliberate change to a statement, made by a proxy, which a test must detect. The mutants in
//! `resource.rs` run on owned sessions too.
//!
//! Before it prepares a branch, the SDK runs a *check* query, for example to see whether the branch has changed
//! anything.

use pactum::resource::{BeginOptions, BranchContext, Prepared};
use pactum::{Resource as _, testing};
use pactum_core::coordinator::Operation;
use pactum_core::vote::AbortReason;
use pactum_test_kit::wait::{eventually, until};
use pactum_test_kit::{Sql as _, postgres};
use pactum_tests::rewrite::Rule;

use crate::sql_mutants::resource::{Bank, a_yes_vote_keeps_all_of_an_operation};
use crate::sql_mutants::{Front, Verdict, caught_with, require};

/// Runs `sql` in the branch and prepares the branch, with the check and the PREPARE in one message. Returns the vote.
async fn vote(bank: &Bank, branch: &BranchContext, sql: &'static str) -> Result<Prepared, AbortReason> {
    // A participant calls `Resource::check` when it starts. The resource learns from it which role commits prepared
    // branches, and only then does it send a branch's check in one message with the PREPARE.
    bank.resource.check().await.unwrap();
    let resource = bank.resource.clone().operation("work", move |session, _| {
        Box::pin(async move { Ok(sqlx::raw_sql(sql).execute(session).await.map(drop)?) })
    });
    resource.prepare(branch, Some(&Operation { name: "work".into(), payload: [].into() })).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn preparing_after_a_check_that_the_transaction_has_not_outlived_is_caught() {
    let scenario = async |front: &Front| a_yes_vote_keeps_all_of_an_operation(front, "select").await;
    let mutant = [Rule::Replace("CLOSE ALL; PREPARE TRANSACTION", "ROLLBACK; PREPARE TRANSACTION")];
    caught_with(true, "the transaction ends between the check and the PREPARE", &mutant, scenario).await;
    let guarded = [Rule::Replace("SAVEPOINT pactum; EXECUTE", "ROLLBACK; SAVEPOINT pactum; EXECUTE")];
    assert_eq!(scenario(&Front::new(&guarded).with_sessions(true)).await, Ok(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn preparing_a_branch_without_changes_is_caught() {
    let mutant = [Rule::Replace("AND pg_current_xact_id_if_assigned() IS", "AND pg_current_xact_id() IS")];
    caught_with(true, "the check accepts a branch without changes", &mutant, async |front: &Front| {
        let bank = Bank::shared(front).await;
        match vote(&bank, &Bank::branch(), "set transaction read only; select from ledger").await {
            Ok(Prepared::ReadOnly) => Ok(()),
            other => Err(format!("law 3: a branch that has only read votes {other:?}")),
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn preparing_as_the_role_of_the_work_is_caught() {
    let mutant = [Rule::Replace("AND current_user = ", "AND session_user = ")];
    caught_with(true, "the check ignores the present role", &mutant, async |front: &Front| {
        let (bank, branch) = (Bank::shared(front).await, Bank::branch());
        vote(&bank, &branch, "insert into ledger values (1); set local role pg_monitor").await.unwrap();
        let owner = sqlx::query_scalar("select owner::text from pg_prepared_xacts where gid = $1");
        let owner: String = owner.bind(branch.name.to_string()).fetch_one(&bank.direct).await.unwrap();
        require(owner == "postgres", format!("only {owner} and superusers may end the branch"))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_that_writes_outside_of_its_branches_is_caught() {
    let mutant = [
        Rule::Replace("SET default_transaction_read_only = on; PREPARE", "PREPARE"),
        Rule::Replace("set_config('default_transaction_read_only', 'on', false)", "''"),
    ];
    caught_with(true, "the session is not read-only", &mutant, async |front: &Front| -> Verdict {
        let bank = Bank::shared(front).await;
        vote(&bank, &Bank::branch(), "rollback; insert into ledger values (1)").await.unwrap_err();
        require(!bank.has(1).await, "AC1: the branch voted no, but its row is there")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writing_to_a_server_that_was_made_read_only_is_caught() {
    let mutant = [Rule::Replace("set_config('transaction_read_only', set_config(", "concat(set_config(")];
    let server = postgres::own(&[]);
    caught_with(true, "the begin overrides the server's default", &mutant, async |front: &Front| {
        let bank = Bank::open(front, &server).await;
        let session_is_read_only = async || {
            let mut work = testing::begin(&bank.resource, &Bank::branch(), BeginOptions::new()).await.unwrap();
            let ask = "select reset_val::bool, current_setting('transaction_read_only')::bool from pg_settings \
                       where name = 'default_transaction_read_only'";
            let (by_default, now): (bool, bool) = sqlx::query_as(ask).fetch_one(&mut *work).await.unwrap();
            work.leave().await;
            by_default.then_some(now)
        };
        assert_eq!(session_is_read_only().await, None);

        // Wait until the resource's session is idle before changing the server's setting, so that the session loads the
        // new value before it begins its next branch.
        let others = "select count(*) = 0 from pg_stat_activity where state <> 'idle' and pid <> pg_backend_pid() \
                      and datname = current_database() and backend_type = 'client backend'";
        until("an idle session", async || bank.direct.value::<bool>(others).await).await;
        server.set("default_transaction_read_only", "on").unwrap();
        let is_read_only = eventually("the new setting", session_is_read_only).await;
        server.set("default_transaction_read_only", "off").unwrap();
        require(is_read_only, "a branch can write to a read-only server")
    })
    .await;
}
