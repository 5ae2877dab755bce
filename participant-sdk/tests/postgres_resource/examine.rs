//! What operators see of branches in a real database.

use pactum::Resource;
use pactum::resource::{BranchContext, BranchFinding, BranchPresence, BranchQuestion};
use pactum_core::vote::Evidence;
use pactum_test_kit::{Sql as _, postgres};
use sqlx::PgConnection;

use crate::postgres_resource::bank::{Bank, resource, until, write};

async fn shown(
    resource: &impl Resource,
    branch: &BranchContext,
    evidence: Option<&Evidence>,
) -> BranchFinding {
    let question = BranchQuestion::new(branch.name.clone(), evidence.cloned());
    let mut found = resource.examine(&[question]).await.unwrap();
    assert_eq!(found.len(), 1, "{found:?}");
    found.remove(0)
}

/// Opens a session with this application name. Returns its process id as well.
async fn session(bank: &Bank, name: &str) -> (PgConnection, i32) {
    let mut session = postgres::connect(&format!("{}?application_name={name}", bank.url)).await;
    let pid = session.value("SELECT pg_backend_pid()").await;
    (session, pid)
}

/// Waits until that session is waiting for a lock.
async fn waits(bank: &Bank, pid: i32) {
    let waiting = format!("pg_locks WHERE pid = {pid} AND NOT granted AND waitstart IS NOT NULL");
    until("the session waits for a lock", async || bank.count(&waiting).await > 0).await;
}

#[tokio::test]
async fn a_prepared_branch_is_shown_with_its_locks_and_whom_it_keeps_waiting() {
    let (bank, branch, evidence) = Bank::with_prepared(1).await;
    let (other, _) = bank.prepared(2).await;
    let (mut row, row_pid) = session(&bank, "waits-for-row").await;
    let (mut table, table_pid) = session(&bank, "waits-for-table").await;
    let inserting = tokio::spawn(async move { write(&mut row, 1).await });
    waits(&bank, row_pid).await;
    let locking = tokio::spawn(async move {
        table.run("BEGIN; LOCK TABLE ledger IN SHARE MODE; ROLLBACK").await;
    });
    waits(&bank, table_pid).await;
    // Use up some transaction ids, so that the branch gets older.
    for _ in 0..5 {
        bank.run("SELECT pg_current_xact_id()").await;
    }
    let question = |branch: &BranchContext| BranchQuestion::new(branch.name.clone(), None);
    let found = bank.restarted().examine(&[question(&branch), question(&other)]).await.unwrap();
    let of = |branch: &BranchContext| found.iter().find(|found| found.name == branch.name).unwrap();
    let first = of(&branch);
    assert_eq!(first.presence, BranchPresence::Prepared);
    assert!(first.evidence.as_ref().unwrap().same_execution(&evidence));
    assert!(first.prepared_for.is_some() && first.locks >= 2, "{first:?}");
    assert!(first.pinned_transactions >= 5, "{first:?}");
    let mut blocked: Vec<_> =
        first.blocked.iter().map(|session| (session.pid, session.application.as_str())).collect();
    blocked.sort_unstable_by_key(|(_, application)| *application);
    assert_eq!(blocked, [(row_pid, "waits-for-row"), (table_pid, "waits-for-table")]);
    assert!(first.blocked.iter().all(|session| !session.user.is_empty()), "{first:?}");
    assert_eq!(first.note, "tables: ledger");
    // The other branch does not block this row, but it has a lock on the table.
    let blocked: Vec<_> = of(&other).blocked.iter().map(|session| session.pid).collect();
    assert_eq!(blocked, [table_pid]);

    for branch in [&branch, &other] {
        bank.by_hand("ROLLBACK", branch).await;
    }
    inserting.await.unwrap();
    locking.await.unwrap();
}

/// Law 8: a missing branch alone proves nothing.
#[tokio::test]
async fn a_branch_that_is_gone_is_shown_as_the_evidence_says_or_as_unknown() {
    let bank = Bank::open().await;
    for (verb, presence) in [("COMMIT", BranchPresence::Committed), ("ROLLBACK", BranchPresence::Aborted)] {
        let (branch, evidence) = bank.prepared(rand::random()).await;
        bank.by_hand(verb, &branch).await;
        let found = shown(&bank.resource, &branch, Some(&evidence)).await;
        assert_eq!((found.presence, found.evidence), (presence, None));
        let found = shown(&bank.resource, &branch, None).await;
        assert_eq!(found.presence, BranchPresence::Unknown);
        assert!(found.note.contains("evidence"), "{found:?}");
        // H6: evidence from before a restore.
        let (system, rest) = evidence.anchor.split_once('/').unwrap();
        let void = Evidence::new(evidence.execution.clone(), format!("1{system}/{rest}"));
        let found = shown(&bank.resource, &branch, Some(&void)).await;
        assert_eq!(found.presence, BranchPresence::Unknown);
        assert!(found.note.contains("restored"), "{found:?}");
        let old = Evidence::new("3", evidence.anchor.clone());
        assert_eq!(shown(&bank.resource, &branch, Some(&old)).await.presence, BranchPresence::Unknown);
        let strange = Evidence::new("strange", "strange");
        assert_eq!(shown(&bank.resource, &branch, Some(&strange)).await.presence, BranchPresence::Unknown);
    }
}

#[tokio::test]
async fn work_that_is_not_prepared_is_open_here_and_unknown_elsewhere() {
    let bank = Bank::open().await;
    let branch = bank.worked(1).await;
    assert_eq!(shown(&bank.resource, &branch, None).await.presence, BranchPresence::Open);
    assert_eq!(shown(&bank.restarted(), &branch, None).await.presence, BranchPresence::Unknown);
    // One database must not answer for another.
    let (prepared, evidence) = bank.prepared(2).await;
    let elsewhere = Bank::open().await;
    let found = shown(&elsewhere.resource, &prepared, Some(&evidence)).await;
    assert_eq!(found.presence, BranchPresence::Unknown);
    assert!(found.note.contains("another database"), "{found:?}");
}

/// H3
#[tokio::test]
async fn another_execution_than_the_one_asked_for_is_shown_and_said() {
    let (bank, branch, first) = Bank::with_prepared(1).await;
    bank.by_hand("COMMIT", &branch).await;
    let second = bank.prepared_again(&branch, 2).await;
    let found = shown(&bank.resource, &branch, Some(&first)).await;
    assert_eq!(found.presence, BranchPresence::Prepared);
    assert!(found.evidence.as_ref().unwrap().same_execution(&second));
    assert!(found.note.contains("another execution") && found.note.contains("was committed"), "{found:?}");
}

#[tokio::test]
async fn what_is_prepared_is_listed_oldest_first_and_page_by_page() {
    let bank = Bank::open().await;
    let names: Vec<_> = bank.prepared_many(4).await.into_iter().map(|(branch, _)| branch.name).collect();
    let sql = "BEGIN; CREATE TABLE other (); PREPARE TRANSACTION 'pactum:testing:2'";
    bank.run(sql).await;
    let all = bank.resource.examine_all(&bank.cluster, 10).await.unwrap();
    assert_eq!(all.findings.iter().map(|found| found.name.clone()).collect::<Vec<_>>(), names);
    assert!(!all.more && all.findings.iter().all(|found| found.locks > 0));
    assert_eq!(all.others, [], "a name in another spelling is of no other cluster");
    let first = bank.resource.examine_all(&bank.cluster, 3).await.unwrap();
    assert!(first.more && first.findings.len() == 3);
    let oldest: Vec<_> = first.findings.into_iter().map(|found| (found.name, found.evidence)).collect();
    let known: Vec<_> = all.findings.into_iter().map(|found| (found.name, found.evidence)).collect();
    assert_eq!(oldest.len(), 3);
    for (now, before) in oldest.iter().zip(&known) {
        assert_eq!(now.0, before.0);
        assert!(now.1.as_ref().unwrap().same_execution(before.1.as_ref().unwrap()));
    }
}

#[tokio::test]
async fn branches_of_other_clusters_are_counted_and_named_apart() {
    let (bank, branch, _) = Bank::with_prepared(1).await;
    for (cluster, gid) in [("former", 1), ("former", 2), ("neighbour", 1), ("Not-A-Cluster", 1)] {
        let name = format!("pactum:{cluster}:{gid:032x}:{gid:032x}:{gid:016x}");
        let table = cluster.replace('-', "_");
        let sql = format!("BEGIN; CREATE TABLE {table}_{gid} (); PREPARE TRANSACTION '{name}'");
        bank.run(&sql).await;
    }
    let all = bank.resource.examine_all(&bank.cluster, 10).await.unwrap();
    assert_eq!(all.findings.iter().map(|found| &found.name).collect::<Vec<_>>(), [&branch.name]);
    let others: Vec<_> = all.others.iter().map(|other| (other.cluster.as_str(), other.count)).collect();
    assert_eq!(others, [("former", 2), ("neighbour", 1)], "the oldest first");
}

/// If the role may not see something, the rest is still reported.
#[tokio::test]
async fn what_the_role_may_not_see_is_said() {
    let (bank, branch, evidence) = Bank::with_prepared(1).await;
    bank.run("REVOKE SELECT ON pg_catalog.pg_locks FROM PUBLIC").await;
    let (_, looker) = bank.stranger().await;
    let found = shown(&looker, &branch, Some(&evidence)).await;
    assert_eq!((found.presence, found.locks), (BranchPresence::Prepared, 0));
    assert!(found.note.contains("pg_locks") && found.note.contains("42501"), "{found:?}");
    // The session is still usable after the refusal.
    assert_eq!(shown(&looker, &branch, None).await.presence, BranchPresence::Prepared);
}

/// H5: the marker of a transaction with a single branch is read, and none is written.
#[tokio::test]
async fn a_marker_row_is_believed_and_none_proves_nothing() {
    let bank = Bank::open_with_marker().await;
    let ask = async |branch: &BranchContext| {
        let question = BranchQuestion::new(branch.name.clone(), None).with_marker(true);
        bank.resource.examine(&[question]).await.unwrap().remove(0).presence
    };
    let (committed, closed, unheard) = (bank.worked(1).await, bank.branch(), bank.branch());
    assert_eq!(ask(&committed).await, BranchPresence::Open);
    bank.resource.commit_one_phase(&committed, None).await;
    bank.resource.settle(&closed).await;
    assert_eq!(ask(&committed).await, BranchPresence::Committed);
    assert_eq!(ask(&closed).await, BranchPresence::Aborted);
    assert_eq!(ask(&unheard).await, BranchPresence::Unknown);
    assert_eq!(bank.count("pactum_participant.marker").await, 2, "a question closes nothing");
}

/// Questions do not use the connections that end branches.
#[tokio::test]
async fn branches_are_looked_at_on_connections_of_their_own() {
    let (bank, branch, evidence) = Bank::with_prepared(1).await;
    let looked = resource(&format!("{}?application_name=looks", bank.url)).ending_connections(1);
    assert_eq!(shown(&looked, &branch, None).await.presence, BranchPresence::Prepared);
    assert_eq!(bank.sessions("application_name = 'looks'").await, 1);
    looked.commit(&branch, &evidence, Some(&evidence)).await.unwrap();
    assert_eq!(bank.sessions("application_name = 'looks'").await, 2, "one looks, and one ends");
}
