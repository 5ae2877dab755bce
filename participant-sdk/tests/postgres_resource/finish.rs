//! Phase 2 for a branch whose state has changed since the vote.

use pactum::{HeuristicOutcome, Resource};
use pactum_core::outcome::BranchOutcome;
use pactum_core::vote::Evidence;
use pactum_postgres_server::PostgresServer;
use pactum_test_kit::{Sql as _, assert_fails};

use crate::postgres_resource::bank::{ABORTED, Bank, COMMITTED, HAZARD, LOST, resource, until};

fn with_xid(evidence: &Evidence, xid: u64) -> Evidence {
    Evidence::new(xid.to_string(), &*evidence.anchor)
}

/// Waits until a session waits for a standby. Cancels the wait if `cancel` is set.
async fn a_session_waits(bank: &Bank, cancel: bool) {
    let action = if cancel { "pg_cancel_backend(pid)" } else { "true" };
    let sql = format!("SELECT {action} FROM pg_stat_activity WHERE wait_event = 'SyncRep'");
    until("a session waits for the standby", async || bank.outside.column::<bool>(&sql).await.pop()).await;
}

/// Makes every commit wait for a missing standby. The setting takes effect only after the checkpointer has
/// read it, so this tries commits until one waits.
async fn miss_a_standby(server: &PostgresServer, bank: &Bank) {
    server.set("synchronous_standby_names", "absent").unwrap();
    loop {
        let commit = bank.run("SELECT pg_logical_emit_message(true, 'test', '')");
        tokio::pin!(commit);
        tokio::select! {
            () = &mut commit => {}
            () = a_session_waits(bank, true) => {
                commit.await;
                return;
            }
        }
    }
}

/// [D16] Otherwise a failover could bring back a branch that was reported as committed.
#[tokio::test]
async fn a_commit_waits_for_the_standby_whatever_was_set() {
    let (server, bank) = Bank::on_own_server(&[]).await;
    let (branch, evidence) = bank.prepared(1).await;
    miss_a_standby(&server, &bank).await;
    server.set("synchronous_commit", "local").unwrap();
    let resource = bank.restarted();
    let mut commit = Box::pin(resource.commit(&branch, &evidence, Some(&evidence)));
    tokio::select! {
        outcome = &mut commit => panic!("answered without the standby: {outcome:?}"),
        () = a_session_waits(&bank, false) => {}
    }
    server.set("synchronous_standby_names", "").unwrap();
    assert_eq!(commit.await, COMMITTED);
}

/// [C4, D3]
#[tokio::test]
async fn gone_and_committed_is_committed() {
    let (bank, branch, evidence) = Bank::with_prepared(1).await;
    bank.by_hand("COMMIT", &branch).await;
    for prepared in [Some(&evidence), None] {
        assert_eq!(bank.resource.commit(&branch, &evidence, prepared).await, COMMITTED);
    }
    let outcome = bank.resource.abort(&branch, Some(&evidence)).await;
    assert_eq!(outcome, Ok(BranchOutcome::Heuristic(HeuristicOutcome::Committed)));
}

/// [D3, D8]
#[tokio::test]
async fn gone_and_rolled_back_by_hand_is_a_heuristic_abort() {
    let (bank, branch, evidence) = Bank::with_prepared(1).await;
    bank.by_hand("ROLLBACK", &branch).await;
    for prepared in [Some(&evidence), None] {
        assert_eq!(bank.resource.commit(&branch, &evidence, prepared).await, LOST);
    }
    assert_eq!(bank.resource.abort(&branch, Some(&evidence)).await, ABORTED);
}

/// [D3] The branch is prepared in another database of the same server.
#[tokio::test]
async fn gone_and_in_progress_is_no_outcome() {
    let (bank, elsewhere) = (Bank::open().await, Bank::open().await);
    let (branch, evidence) = bank.prepared(1).await;
    assert_fails(elsewhere.resource.commit(&branch, &evidence, None).await, "another database");
    elsewhere.resource.abort(&branch, Some(&evidence)).await.unwrap_err();
    // [D11] An order by name gets this answer from the server.
    assert_fails(elsewhere.resource.commit(&branch, &evidence, Some(&evidence)).await, "another database");
    assert_eq!(bank.resource.commit(&branch, &evidence, None).await, COMMITTED);
}

/// [D3, E7]
#[tokio::test]
async fn gone_and_too_old_or_never_assigned_is_a_hazard() {
    let (bank, branch, evidence) = Bank::with_prepared(1).await;
    bank.by_hand("ROLLBACK", &branch).await;
    for xid in [3, u64::MAX >> 8] {
        let outcome = bank.resource.commit(&branch, &with_xid(&evidence, xid), None).await;
        assert_eq!(outcome, HAZARD, "{xid}");
    }
}

#[tokio::test]
async fn evidence_that_cannot_be_read_ends_nothing() {
    let (bank, branch, evidence) = Bank::with_prepared(1).await;
    let strange = Evidence::new("strange", "strange");
    bank.resource.commit(&branch, &strange, None).await.unwrap_err();
    bank.resource.commit(&branch, &strange, Some(&evidence)).await.unwrap_err();
    assert_eq!(bank.prepared_count().await, 1);
}

/// [H3] In both cases the server has evidence. If the decided execution aborted, the other one stays. If it
/// committed, the other one is rolled back.
#[tokio::test]
async fn another_execution_goes_only_once_the_decided_one_is_known_committed() {
    let bank = Bank::open().await;
    for (verb, expected, left) in [("ROLLBACK", LOST, 1), ("COMMIT", COMMITTED, 0)] {
        let key = rand::random();
        let (branch, decided) = bank.prepared(key).await;
        bank.by_hand(verb, &branch).await;
        let other = bank.prepared_again(&branch, key ^ 1).await;
        for prepared in [Some(&other), None] {
            let outcome = bank.resource.commit(&branch, &decided, prepared).await;
            assert_eq!(outcome, expected);
            assert_eq!(bank.prepared_count().await, left);
        }
        assert!(!bank.sees(key ^ 1).await);
        bank.resource.abort(&branch, Some(&other)).await.unwrap();
    }
}

/// [D4] Another session is committing it and waits for a missing standby.
#[tokio::test]
async fn a_busy_branch_is_waited_for() {
    let (server, bank) = Bank::on_own_server(&[]).await;
    let (branch, evidence) = bank.prepared(1).await;
    miss_a_standby(&server, &bank).await;
    let by_hand = bank.by_hand("COMMIT", &branch);
    let asking = async {
        a_session_waits(&bank, false).await;
        for prepared in [Some(&evidence), None] {
            assert_fails(bank.resource.commit(&branch, &evidence, prepared).await, "55000");
            assert_fails(bank.resource.abort(&branch, prepared).await, "55000");
        }
        for commit in [true, false] {
            let error = bank.resource.overrule(&branch, &evidence, commit).await.unwrap_err();
            assert!(error.to_string().contains("nothing was done"), "{error}");
            assert!(error.to_string().contains("55000"), "{error}");
        }
        server.set("synchronous_standby_names", "").unwrap();
    };
    tokio::join!(by_hand, asking);
    assert_eq!(bank.resource.commit(&branch, &evidence, None).await, COMMITTED);
}

/// [D4, H8] A visible commit may not be replicated, if its wait for the standby was cancelled. It is
/// acknowledged only once it cannot be lost.
#[tokio::test]
async fn a_commit_found_by_evidence_is_acknowledged_only_once_replicated() {
    let (server, bank) = Bank::on_own_server(&[]).await;
    let (branch, evidence) = bank.prepared(1).await;
    miss_a_standby(&server, &bank).await;
    tokio::join!(bank.by_hand("COMMIT", &branch), a_session_waits(&bank, true));
    assert!(bank.sees(1).await, "the premise of this test");
    let replicating = async {
        a_session_waits(&bank, false).await;
        server.set("synchronous_standby_names", "").unwrap();
    };
    let (outcome, ()) = tokio::join!(bank.resource.commit(&branch, &evidence, None), replicating);
    assert_eq!(outcome, COMMITTED);
}

/// [D11]
#[tokio::test]
async fn the_wrong_role_is_told_what_to_do() {
    let (bank, branch, evidence) = Bank::with_prepared(1).await;
    let (_, other) = bank.stranger().await;
    for error in [
        other.commit(&branch, &evidence, Some(&evidence)).await.unwrap_err(),
        other.abort(&branch, None).await.unwrap_err(),
    ] {
        assert!(error.to_string().contains("42501"), "{error}");
        assert!(error.to_string().contains("connect as that role"), "{error}");
    }
    assert_eq!(bank.prepared_count().await, 1);
}

/// A scan lists only names in the exact form that this cluster writes.
#[tokio::test]
async fn names_of_others_are_not_listed() {
    let (bank, ours, evidence) = Bank::with_prepared(1).await;
    for gid in ["by hand", "pactum:test:", "pactum:testing:1", "pactum:test:x:y:z"] {
        let sql = format!("BEGIN; CREATE TABLE \"{gid}\" (); PREPARE TRANSACTION '{gid}'");
        bank.run(&sql).await;
    }
    let found = bank.resource.recover(&bank.cluster).await.unwrap();
    assert_eq!(found.len(), 1, "{found:?}");
    assert_eq!(found[0].name, ours.name);
    assert!(found[0].evidence.same_execution(&evidence));
    assert_eq!(bank.prepared_count().await, 5);
}

/// However many branches are decided at once, the limit on connections holds and every branch ends.
#[tokio::test]
async fn branches_are_ended_on_no_more_connections_than_allowed() {
    let bank = Bank::open().await;
    let prepared = bank.prepared_many(24).await;
    let few = resource(&format!("{}?application_name=few", bank.url)).ending_connections(2);
    let commits = prepared.iter().map(|(branch, evidence)| few.commit(branch, evidence, Some(evidence)));
    for outcome in futures::future::join_all(commits).await {
        assert_eq!(outcome, COMMITTED);
    }
    let opened = bank.sessions("application_name = 'few'").await;
    assert!((1..=2).contains(&opened), "{opened} connections");
}

/// Look-ups and lists use the same queue as the end of branches, so one connection is enough.
#[tokio::test]
async fn a_recovery_needs_no_more_than_one_connection() {
    let bank = Bank::open().await;
    let prepared = bank.prepared_many(5).await;
    let restarted = bank.restarted().ending_connections(1);
    let commits = prepared.iter().map(|(branch, evidence)| restarted.commit(branch, evidence, None));
    let (outcomes, listed, listed_again) = tokio::join!(
        futures::future::join_all(commits),
        restarted.recover(&bank.cluster),
        restarted.recover(&bank.cluster),
    );
    for outcome in outcomes {
        assert_eq!(outcome, COMMITTED);
    }
    assert!(listed.is_ok() && listed_again.is_ok(), "{listed:?}, {listed_again:?}");
    assert_eq!(restarted.recover(&bank.cluster).await, Ok(Vec::new()));
}

/// After an outage a process without memory ends thousands of branches at once. They share their look-ups,
/// since each reads all prepared transactions.
#[tokio::test]
async fn branches_without_memory_share_their_look_ups() {
    const BRANCHES: i64 = 60;
    let settings =
        [("max_prepared_transactions", "100"), ("log_statement", "all"), ("logging_collector", "off")];
    let (server, bank) = Bank::on_own_server(&settings).await;
    let prepared = bank.prepared_many(BRANCHES).await;
    let look_ups = || {
        let log = std::fs::read_to_string(server.log_path()).unwrap();
        log.lines().filter(|line| line.contains("FROM pg_catalog.pg_prepared_xacts JOIN")).count()
    };
    let before = look_ups();
    let restarted = bank.restarted();
    let commits = prepared.iter().map(|(branch, evidence)| restarted.commit(branch, evidence, None));
    for outcome in futures::future::join_all(commits).await {
        assert_eq!(outcome, COMMITTED);
    }
    assert_eq!(bank.prepared_count().await, 0);
    let shared = look_ups() - before;
    assert!((1..=4).contains(&shared), "{shared} look-ups for {BRANCHES} branches");
}
