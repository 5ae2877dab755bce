//! How a branch votes at Prepare.

use std::time::Duration;

use pactum::resource::{BeginOptions, BranchContext, NoVote, Prepared};
use pactum::{AbortKind, PostgresBranch, PostgresResource, Resource, testing};
use pactum_core::coordinator::Operation;
use pactum_core::vote::AbortReason;
use pactum_test_kit::{Sql as _, assert_fails};
use sqlx::PgConnection;

use crate::postgres_resource::bank::{ABORTED, Bank, COMMITTED, no, operation, refused, write, yes};

async fn xid(session: &mut PgConnection) -> u64 {
    session.value::<String>("SELECT pg_current_xact_id()::text").await.parse().unwrap()
}

/// Returns why a branch votes no. With `look`, the enlistment must notice the reason, and otherwise the prepare hook.
async fn no_vote(
    bank: &Bank,
    branch: &BranchContext,
    work: PostgresBranch,
    xid: u64,
    look: bool,
) -> AbortReason {
    if look {
        return refused(work.enlist().await);
    }
    testing::hold_unseen(work, xid);
    no(bank.resource.prepare(branch, None).await)
}

/// [C6] In a failed transaction PREPARE TRANSACTION returns success.
#[tokio::test]
async fn a_failed_transaction_votes_no() {
    let bank = Bank::open().await;
    for look in [true, false] {
        let (branch, mut work) = bank.work().await;
        write(&mut work, 1).await;
        let xid = xid(&mut work).await;
        work.try_run("SELECT 1/0").await.unwrap_err();
        let reason = no_vote(&bank, &branch, work, xid, look).await;
        assert_eq!(reason.kind, AbortKind::LocalFailure, "{reason}");
        assert!(reason.message.contains("25P02"), "{reason}");
        assert_eq!(bank.prepared_count().await, 0);
        assert!(!bank.sees(1).await);
    }
}

/// [C6] The same for a transaction that its user ended or replaced by another one.
#[tokio::test]
async fn a_transaction_ended_by_its_user_votes_no() {
    let bank = Bank::open().await;
    // Another transaction is noticed only when the branch is enlisted. After that its user cannot begin one.
    let all = [("COMMIT", false), ("ROLLBACK", false), ("COMMIT AND CHAIN", true), ("COMMIT; BEGIN", true)];
    for (ended, is_replaced) in all {
        for look in [true, false] {
            if is_replaced && !look {
                continue;
            }
            let (branch, mut work) = bank.work().await;
            let xid = xid(&mut work).await;
            // Without the guard cursor, the server does not refuse a COMMIT.
            work.run(&format!("CLOSE ALL; {ended}")).await;
            let reason = no_vote(&bank, &branch, work, xid, look).await;
            assert_eq!(reason.kind, AbortKind::LocalFailure, "{ended}: {reason}");
            assert_eq!(bank.prepared_count().await, 0, "{ended}");
        }
    }
}

/// [C6] The same for an operation whose handler did this without an error.
#[tokio::test]
async fn an_operation_that_ended_or_broke_its_transaction_votes_no() {
    let bank = Bank::open().await;
    for statement in ["SELECT 1/0", "COMMIT", "ROLLBACK", "COMMIT AND CHAIN", "ROLLBACK; BEGIN"] {
        let resource = bank.restarted().operation("careless", move |bank, _| {
            Box::pin(async move {
                bank.try_run(statement).await.ok();
                bank.try_run("INSERT INTO ledger (key) VALUES (1)").await.ok();
                Ok(())
            })
        });
        let reason = no(resource.prepare(&bank.branch(), Some(&operation("careless"))).await);
        assert_eq!(reason.kind, AbortKind::LocalFailure, "{statement}: {reason}");
        assert_eq!(bank.prepared_count().await, 0, "{statement}");
        bank.run("DELETE FROM ledger").await;
    }
}

/// Every lock has to be written at the PREPARE and released at the end.
#[tokio::test]
async fn a_prepared_branch_locks_nothing_but_what_its_work_locked() {
    let bank = Bank::open().await;
    bank.run("INSERT INTO ledger (key) VALUES (1)").await;
    let resource = with_add(bank.restarted());
    // Twice, since the first check in a session reads more.
    for _ in 0..2 {
        let branch = bank.branch();
        let evidence = yes(resource.prepare(&branch, Some(&add(1))).await);
        let relations = "SELECT relation::regclass::text FROM pg_locks \
              WHERE pid IS NULL AND locktype = 'relation' \
                AND database = (SELECT oid FROM pg_database WHERE datname = current_database()) ORDER BY 1";
        let locked: Vec<String> = bank.outside.column(relations).await;
        assert_eq!(locked, ["ledger", "ledger_pkey"]);
        assert_eq!(resource.abort(&branch, Some(&evidence)).await, ABORTED);
    }
}

/// [C9]
#[tokio::test]
async fn a_branch_that_wrote_nothing_votes_read_only_and_holds_nothing() {
    let bank = Bank::open().await;
    for options in [BeginOptions::new(), BeginOptions::new().read_only()] {
        let (branch, mut work) = bank.work_with(options).await;
        work.run(
            "SET TRANSACTION READ ONLY; SELECT count(*) FROM ledger; LOCK TABLE ledger IN ACCESS SHARE MODE",
        )
        .await;
        work.enlist().await.unwrap();
        assert_eq!(bank.resource.prepare(&branch, None).await, Ok(Prepared::ReadOnly));
        bank.run("BEGIN; LOCK TABLE ledger IN ACCESS EXCLUSIVE MODE NOWAIT; ROLLBACK").await;
        assert_eq!(bank.prepared_count().await, 0);
    }
}

/// [C9] READ ONLY is not final: in PostgreSQL the first statement can undo it.
#[tokio::test]
async fn a_branch_begun_read_only_that_wrote_all_the_same_is_prepared() {
    let bank = Bank::open().await;
    let (branch, mut work) = bank.work_with(BeginOptions::new().read_only()).await;
    work.run("SET TRANSACTION READ WRITE").await;
    write(&mut work, 1).await;
    work.enlist().await.unwrap();
    let evidence = yes(bank.resource.prepare(&branch, None).await);
    assert!(!bank.sees(1).await);
    assert_eq!(bank.resource.commit(&branch, &evidence, None).await, COMMITTED);
    assert!(bank.sees(1).await);
}

/// [C9, H7] A write through `postgres_fdw` assigns no xid, but is not read-only.
#[tokio::test]
async fn a_write_through_a_foreign_table_is_not_read_only() {
    let bank = Bank::open().await;
    bank.lead_far_to(&bank).await;

    let (branch, mut work) = bank.work().await;
    work.run("INSERT INTO far (key) VALUES (1)").await;
    let xid: Option<String> = work.value("SELECT pg_current_xact_id_if_assigned()::text").await;
    assert_eq!(xid, None, "the premise of this test");
    work.enlist().await.unwrap();
    let reason = no(bank.resource.prepare(&branch, None).await);
    assert!(reason.message.contains("0A000"), "{reason}");
    assert!(!bank.sees(1).await);

    // If there are foreign servers, a missing xid proves nothing, even if this branch used none.
    let branch = bank.branch();
    bank.begin(&branch).await.enlist().await.unwrap();
    let evidence = yes(bank.resource.prepare(&branch, None).await);
    assert_eq!(bank.resource.commit(&branch, &evidence, None).await, COMMITTED);

    // A branch that began READ ONLY could not write there either.
    let (branch, work) = bank.work_with(BeginOptions::new().read_only()).await;
    work.enlist().await.unwrap();
    assert_eq!(bank.resource.prepare(&branch, None).await, Ok(Prepared::ReadOnly));
}

/// [D10]
#[tokio::test]
async fn a_full_server_votes_no_and_names_the_setting() {
    let (server, bank) = Bank::on_own_server(&[("max_prepared_transactions", "1")]).await;
    let (first, evidence) = bank.prepared(1).await;
    let second = bank.worked(2).await;
    let reason = no(bank.resource.prepare(&second, None).await);
    assert!(reason.message.contains("max_prepared_transactions"), "{reason}");
    assert_eq!(bank.resource.commit(&first, &evidence, Some(&evidence)).await, COMMITTED);

    server.set("max_prepared_transactions", "0").unwrap();
    server.restart().unwrap();
    let bank = Bank::open_on(&server).await;
    let third = bank.worked(3).await;
    let reason = no(bank.resource.prepare(&third, None).await);
    assert!(reason.message.contains("55000"), "{reason}");
    assert_fails(bank.resource.check().await, "max_prepared_transactions is 0");
}

/// [D12]
#[tokio::test]
async fn a_name_that_is_prepared_already_votes_no_and_leaves_the_first_alone() {
    let (bank, branch, evidence) = Bank::with_prepared(1).await;
    let mut work = bank.begin(&branch).await;
    write(&mut work, 2).await;
    work.enlist().await.unwrap();
    let reason = no(bank.resource.prepare(&branch, None).await);
    assert!(reason.message.contains("42710"), "{reason}");
    assert_eq!(bank.resource.commit(&branch, &evidence, Some(&evidence)).await, COMMITTED);
    assert!(bank.sees(1).await && !bank.sees(2).await);
}

/// [D13]
#[tokio::test]
async fn what_postgresql_cannot_prepare_votes_no_with_the_reason() {
    let bank = Bank::open().await;
    for statement in [
        "CREATE TEMPORARY TABLE t (x int)",
        "NOTIFY somebody; INSERT INTO ledger (key) VALUES (1)",
        "LISTEN something; INSERT INTO ledger (key) VALUES (1)",
    ] {
        let (branch, mut work) = bank.work().await;
        work.run(statement).await;
        work.enlist().await.unwrap();
        let reason = no(bank.resource.prepare(&branch, None).await);
        assert!(reason.message.contains("0A000"), "{statement}: {reason}");
        assert!(!bank.sees(1).await, "{statement}");
        assert_eq!(bank.prepared_count().await, 0, "{statement}");
    }
}

#[tokio::test]
async fn a_deferred_constraint_that_fails_votes_no() {
    let bank = Bank::open().await;
    bank.run("CREATE TABLE child (parent bigint REFERENCES ledger (key) DEFERRABLE INITIALLY DEFERRED)")
        .await;
    let (branch, mut work) = bank.work().await;
    work.run("INSERT INTO child VALUES (404)").await;
    work.enlist().await.unwrap();
    let reason = no(bank.resource.prepare(&branch, None).await);
    assert_eq!(reason.kind, AbortKind::VotedNo);
    assert!(reason.message.contains("23503"), "{reason}");
}

fn add(key: i64) -> Operation {
    Operation { name: "add".into(), payload: key.to_le_bytes().into() }
}

fn with_add(resource: PostgresResource) -> PostgresResource {
    resource.operation("add", |bank, payload| {
        Box::pin(async move {
            let key = i64::from_le_bytes(
                (*payload).try_into().map_err(|error| NoVote::new(format!("no key: {error}")))?,
            );
            sqlx::query("UPDATE ledger SET amount = amount + 1 WHERE key = $1")
                .bind(key)
                .execute(bank)
                .await?;
            Ok(())
        })
    })
}

/// [D15, H12] Two transactions are each prepared in one database and wait in the other, which no database can
/// detect. Both waits end soon, and say why.
#[tokio::test]
async fn a_deadlock_across_databases_ends_at_the_deadline() {
    let (a, b) = (Bank::open().await, Bank::open().await);
    let (at_a, at_b) = (with_add(a.restarted()), with_add(b.restarted()));
    for bank in [&a, &b] {
        bank.run("INSERT INTO ledger (key) VALUES (1)").await;
    }
    let (first, second) = (a.branch(), b.branch());
    let first_evidence = yes(at_a.prepare(&first, Some(&add(1))).await);
    let second_evidence = yes(at_b.prepare(&second, Some(&add(1))).await);
    let short = Duration::from_secs(2);
    let (first_waits, second_waits) =
        (testing::branch_context(&b.cluster, short), testing::branch_context(&a.cluster, short));
    let first_row = add(1);
    let (at_first, at_second) = tokio::join!(
        at_b.prepare(&first_waits, Some(&first_row)),
        at_a.prepare(&second_waits, Some(&first_row)),
    );
    for vote in [at_first, at_second] {
        let reason = no(vote);
        assert_eq!(reason.kind, AbortKind::Deadline, "{reason}");
    }
    for bank in [&a, &b] {
        bank.until_sessions("wait_event_type = 'Lock'", 0).await;
    }
    for (resource, branch, evidence) in [(&at_a, &first, &first_evidence), (&at_b, &second, &second_evidence)]
    {
        assert_eq!(resource.abort(branch, Some(evidence)).await, ABORTED);
    }
}

/// [H12] The lock timeout is reported if it is the shorter limit.
#[tokio::test]
async fn a_lock_that_is_not_had_in_time_is_told_as_such() {
    let bank = Bank::open().await;
    bank.run("INSERT INTO ledger (key) VALUES (1)").await;
    let resource = bank.restarted().operation("hasty", |bank, _| {
        Box::pin(async move {
            sqlx::raw_sql("SET LOCAL lock_timeout = 20; UPDATE ledger SET amount = 2 WHERE key = 1")
                .execute(bank)
                .await?;
            Ok(())
        })
    });
    let mut holder = bank.outside.begin().await.unwrap();
    holder.run("UPDATE ledger SET amount = 3").await;
    let reason = no(resource.prepare(&bank.branch(), Some(&operation("hasty"))).await);
    assert_eq!(reason.kind, AbortKind::LockTimeout, "{reason}");
}

#[tokio::test]
async fn a_handler_that_panics_or_never_returns_votes_no_and_leaves_nothing() {
    let bank = Bank::open().await;
    let resource = bank
        .restarted()
        .operation("panic", |bank, _| {
            Box::pin(async move {
                write(bank, 1).await;
                panic!("on purpose")
            })
        })
        .operation("hang", |bank, _| {
            Box::pin(async move {
                write(bank, 2).await;
                std::future::pending().await
            })
        });
    let reason = no(resource.prepare(&bank.branch(), Some(&operation("panic"))).await);
    assert!(reason.message.contains("on purpose"), "{reason}");
    // The panic has closed the connection. This time must be enough for a new one and the write.
    let soon = testing::branch_context(&bank.cluster, Duration::from_secs(3));
    let reason = no(resource.prepare(&soon, Some(&operation("hang"))).await);
    assert_eq!(reason.kind, AbortKind::Deadline);
    assert!(!bank.sees(1).await && !bank.sees(2).await);
    assert_eq!(bank.prepared_count().await, 0);
}
