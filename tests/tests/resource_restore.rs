//! A participant's database goes back in time, by a restore or a failover. It has then lost branches, or shows branches
//! as prepared that have ended.

use pactum::HeuristicOutcome;
use pactum::application::Standing;
use pactum::participant::Participant;
use pactum_core::id::Gid;
use pactum_postgres_server::{DataCopy, PostgresServer, Restored};
use pactum_test_kit::postgres;
use pactum_test_kit::wait::until;
use pactum_tests::bank::{self, Entry, OPENING};
use pactum_tests::history::{Told, Transfer, check};
use pactum_tests::process::{At, BankProcess, Role};

use crate::support::{
    Banks, database_name, detach_when_caught_up, heuristic_answer, heuristics, until_heuristics,
};

/// The coordinator stops itself after its first decision is durable. The second bank has the returned server for itself.
async fn start() -> (Banks<Role, BankProcess>, PostgresServer) {
    let server = postgres::own(&[]);
    (Banks::with_bank_b_on(&server, At::Pause("decision-durable", 1)).await, server)
}

/// A committed transfer, and a copy of the second bank's server from when its branch was prepared.
async fn finished_transfer(
    banks: &Banks<Role, BankProcess>,
    server: &PostgresServer,
) -> (Transfer, DataCopy) {
    let mut copy = None;
    let done = banks.transfer_with_pause(async { copy = Some(server.copy().unwrap()) }).await;
    assert_eq!(done.told, Told::Committed, "{done:?}");
    banks.until_entries(1).await;
    (done, copy.unwrap())
}

/// The restored server lacks the prepared branch (D7).
async fn a_lost_prepare_is_a_hazard(how: Restored) {
    let (banks @ Banks { coordinator: c, a, b, pactum }, server) = &start().await;
    let copy = server.copy().unwrap();
    // Moves the log position in the vote far ahead. A server that has passed that position again would show no sign of
    // the restore.
    server.psql("postgres", "create table filler as select generate_series(1, 20000)").unwrap();
    let restoring = async {
        assert_eq!(b.books.prepared().await.unwrap().len(), 1);
        server.restore(&copy, how).unwrap();
        // H6: other transactions get the same transaction id, and commit.
        for _ in 0..8 {
            server.psql("postgres", "create table again (); drop table again").unwrap();
        }
    };
    let done = banks.transfer_with_pause(restoring).await;
    assert_eq!(done.told, Told::Committed, "the decision does not change: {done:?}");
    let heuristic =
        until("an answer with the heuristic outcome", async || heuristic_answer(pactum, &done).await).await;
    assert!(matches!(heuristic, HeuristicOutcome::Mixed | HeuristicOutcome::Hazard), "{heuristic:?}");
    assert_eq!(until_heuristics(c.log_url()).await, [HeuristicOutcome::Hazard]);
    assert_eq!(a.books.balance("1").await.unwrap(), OPENING - 5);
    assert_eq!(b.books.ledger().await.unwrap(), [] as [Entry; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_prepared_branch_lost_by_a_restore_of_old_files_is_reported_as_a_hazard() {
    a_lost_prepare_is_a_hazard(Restored::SameTimeline).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_prepared_branch_lost_by_a_restore_with_a_new_timeline_is_reported_as_a_hazard() {
    a_lost_prepare_is_a_hazard(Restored::NewTimeline).await;
}

/// The restored server shows a committed branch as prepared (D5, D6).
async fn a_branch_that_reappears_is_committed_again(how: Restored) {
    let (banks @ Banks { coordinator: c, .. }, server) = &start().await;
    let (done, copy) = finished_transfer(banks, server).await;
    server.restore(&copy, how).unwrap();
    assert_eq!(banks.check([done]).await, (1, 0));
    assert_eq!(heuristics(c.log_url()).await, []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_branch_that_reappears_after_a_restore_of_old_files_is_committed_again() {
    a_branch_that_reappears_is_committed_again(Restored::SameTimeline).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_branch_that_reappears_on_a_new_timeline_is_committed_again() {
    a_branch_that_reappears_is_committed_again(Restored::NewTimeline).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_branch_that_reappears_on_a_promoted_standby_is_committed_again() {
    // D5: the standby has received the PREPARE TRANSACTION, and not the COMMIT PREPARED.
    let (banks @ Banks { coordinator: c, a, b, pactum }, server) = &start().await;
    let standby = server.standby("s1").unwrap();
    let done = banks.transfer_with_pause(detach_when_caught_up(server, &standby)).await;
    assert_eq!(done.told, Told::Committed, "{done:?}");
    server.kill().unwrap();
    b.role.kill().await;
    standby.promote().unwrap();
    let url = standby.url(database_name(&b.database_url));
    let promoted = BankProcess::start_on("bank-b", &url, &url, &c.url(), false, None).await;
    assert_eq!(check(pactum, &[&a.books, &promoted.books], vec![done]).await, (1, 0));
}

/// The bank's database is replaced by a new one while the coordinator keeps running.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_branch_of_a_replaced_database_is_reported_as_a_hazard() {
    let (banks @ Banks { coordinator: c, b, .. }, server) = &start().await;
    let done = banks.transfer_with_pause(b.role.kill()).await;
    assert_eq!(done.told, Told::Committed, "{done:?}");
    let former = server.psql("postgres", "select system_identifier from pg_control_system()").unwrap();
    let replacement = postgres::own(&[]);
    let url = postgres::database(&replacement, "bank-b");
    let bank = bank::resource("bank-b", &url, false).await.replaces(former.trim().parse().unwrap());
    let participant = Participant::builder([c.url()]).resource(bank).start().await.unwrap();
    assert_eq!(until_heuristics(c.log_url()).await, [HeuristicOutcome::Hazard]);
    participant.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_branch_that_reappears_after_its_decision_was_deleted_waits_for_an_operator() {
    // B8, D5, D6.
    let (banks @ Banks { coordinator: c, b, pactum, .. }, server) = &start().await;
    let (done, copy) = finished_transfer(banks, server).await;
    let (id, branches) = (done.id.unwrap(), done.branches.clone());
    delete_decisions(c.log_url(), id.gid).await;
    server.restore(&copy, Restored::SameTimeline).unwrap();
    b.books.until_prepared(1).await;
    b.role.until_logged("stays prepared", 1).await;
    // The same after a restart.
    c.restart(None).await;
    b.role.restart(None).await;
    b.role.until_logged("stays prepared", 2).await;
    for _ in 0..5 {
        let standing = pactum.outcome(id, branches.clone()).await.unwrap();
        assert_eq!(standing, Standing::Forgotten);
    }
    assert_eq!(b.books.prepared().await.unwrap().len(), 1, "it stays prepared");
    assert_eq!(b.books.ledger().await.unwrap(), [] as [Entry; 0]);
    // The operator knows that the other bank has committed.
    b.books.end_by_hand("commit prepared").await;
    assert_eq!(banks.check([done]).await, (1, 0));
    let next = banks.until_commit("2", 1).await;
    assert!(b.books.ledger().await.unwrap().iter().any(|entry| entry.key == next.key));
}

/// Deletes decisions up to the gid, as the coordinator does after the retention.
async fn delete_decisions(log_url: &str, gid: Gid) {
    let log = pactum_coordinator::open_log(log_url).await.unwrap();
    // This waits until the log has recorded that the transaction is finished.
    until("the new floor", async || log.raise_floor(gid).await.is_ok_and(|floor| floor >= gid)).await;
    assert_eq!(log.delete_below_floor(100).await.unwrap(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_decision_of_an_unfinished_transaction_cannot_be_deleted() {
    // G4.
    let (banks @ Banks { coordinator: c, .. }, _server) = &start().await;
    let deleting = async {
        let log = pactum_coordinator::open_log(c.log_url()).await.unwrap();
        let floor = log.raise_floor(Gid::from_uuid(uuid::Uuid::max())).await.unwrap();
        assert_eq!(
            (floor, log.delete_below_floor(100).await.unwrap()),
            (Gid::NIL, 0),
            "a commit is unfinished"
        );
    };
    let done = banks.transfer_with_pause(deleting).await;
    assert_eq!(banks.check([done]).await, (1, 0));
}
