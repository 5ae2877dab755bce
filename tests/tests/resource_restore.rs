//! Tests what happens when a participant's database loses its latest changes, by a restore from a backup or by a
//! failover. The database then lacks a branch that was prepared, or shows a finished branch as prepared again.
//!
//! Each test transfers money from bank `a` to bank `b`, and `b` is the database that loses changes. A *hazard* is the
//! report that a branch's outcome is unknown. Ids such as D7 are rows of `docs/evidence/failures.md`.

use pactum::{HeuristicOutcome, Participant, Standing};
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

/// Starts both banks, and a coordinator that pauses as soon as its first decision is in the log. Also returns the
/// PostgreSQL server of bank `b`, which nothing else uses, so that the test can restore it.
async fn start() -> (Banks<Role, BankProcess>, PostgresServer) {
    let server = postgres::own(&[]);
    (Banks::with_bank_b_on(&server, At::Pause("decision-durable", 1)).await, server)
}

/// Commits a transfer. Returns it with a backup of bank `b`'s server, taken while the branch there was still prepared.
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

/// D7: the server is restored from a backup that was taken before the branch was prepared. The lost branch must be
/// reported as a hazard.
async fn a_lost_prepare_is_a_hazard(how: Restored) {
    let (banks @ Banks { coordinator: c, a, b, pactum }, server) = &start().await;
    let copy = server.copy().unwrap();
    // Write a lot of data, so that the vote records a WAL position far beyond that of the backup. Pactum detects the
    // restore because the server's position is lower than the vote's, so later writes must not catch up with the vote.
    server.psql("postgres", "create table filler as select generate_series(1, 20000)").unwrap();
    let restoring = async {
        assert_eq!(b.books.prepared().await.unwrap().len(), 1);
        server.restore(&copy, how).unwrap();
        // H6: commit other transactions, so that one of them reuses the PostgreSQL transaction id of the lost branch.
        // Pactum must not mistake that commit for the branch's.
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

/// D5, D6: the server is restored from a backup in which a branch that has since committed is still prepared. Pactum
/// must commit that branch again.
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
    // D5: the standby has received the branch's PREPARE TRANSACTION, but not its COMMIT PREPARED. After the standby is
    // promoted, Pactum must commit the branch there.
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

/// Bank `b` gets a new, empty database while its old one still has a prepared branch. The coordinator keeps running,
/// and must report that branch as a hazard.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_branch_of_a_replaced_database_is_reported_as_a_hazard() {
    let (banks @ Banks { coordinator: c, b, .. }, server) = &start().await;
    let done = banks.transfer_with_pause(b.role.kill()).await;
    assert_eq!(done.told, Told::Committed, "{done:?}");
    let former = server.psql("postgres", "select system_identifier from pg_control_system()").unwrap();
    let replacement = postgres::own(&[]);
    let url = postgres::database(&replacement, "bank-b");
    let bank = bank::resource("bank-b", &url, false).await.replaces(former.trim().parse().unwrap());
    let participant = Participant::builder_strict([c.url()]).resource(bank).start().await.unwrap();
    assert_eq!(until_heuristics(c.log_url()).await, [HeuristicOutcome::Hazard]);
    participant.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_branch_that_reappears_after_its_decision_was_deleted_waits_for_an_operator() {
    // B8, D5, D6: a restore makes a committed branch prepared again, after its decision was deleted from the log.
    // Pactum cannot know the outcome any more, so the branch must stay prepared until an operator ends it.
    let (banks @ Banks { coordinator: c, b, pactum, .. }, server) = &start().await;
    let (done, copy) = finished_transfer(banks, server).await;
    let (id, branches) = (done.id.unwrap(), done.branches.clone());
    delete_decisions(c.log_url(), id.gid).await;
    server.restore(&copy, Restored::SameTimeline).unwrap();
    b.books.until_prepared(1).await;
    b.role.until_logged("stays prepared", 1).await;
    // The branch must also stay prepared after the coordinator and the participant have restarted.
    c.restart(None).await;
    b.role.restart(None).await;
    b.role.until_logged("stays prepared", 2).await;
    for _ in 0..5 {
        let standing = pactum.outcome(id, branches.clone()).await.unwrap();
        assert_eq!(standing, Standing::Forgotten);
    }
    assert_eq!(b.books.prepared().await.unwrap().len(), 1, "it stays prepared");
    assert_eq!(b.books.ledger().await.unwrap(), [] as [Entry; 0]);
    // Act as an operator, who sees that bank `a` has committed the transfer, and so commits the branch in `b` by hand.
    b.books.end_by_hand("commit prepared").await;
    assert_eq!(banks.check([done]).await, (1, 0));
    let next = banks.until_commit("2", 1).await;
    assert!(b.books.ledger().await.unwrap().iter().any(|entry| entry.key == next.key));
}

/// Deletes the decisions of all transactions up to `gid` from the log, as the coordinator does when their retention
/// time is over.
async fn delete_decisions(log_url: &str, gid: Gid) {
    let log = pactum_coordinator::open_log(log_url).await.unwrap();
    // The *floor* is the id up to which decisions may be deleted. The log raises it to `gid` only after it has recorded
    // that this transaction is finished, so retry until then.
    until("the new floor", async || log.raise_floor(gid).await.is_ok_and(|floor| floor >= gid)).await;
    assert_eq!(log.delete_below_floor(100).await.unwrap(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_decision_of_an_unfinished_transaction_cannot_be_deleted() {
    // G4: while a committed transaction still has prepared branches, the log must refuse to delete its decision.
    let (banks @ Banks { coordinator: c, .. }, _server) = &start().await;
    let deleting = async {
        let log = pactum_coordinator::open_log(c.log_url()).await.unwrap();
        let floor = log.raise_floor(Gid::from_uuid(uuid::Uuid::max())).await.unwrap();
        assert_eq!(floor, Gid::NIL, "a commit is unfinished");
        assert_eq!(log.delete_below_floor(100).await.unwrap(), 0, "a commit is unfinished");
    };
    let done = banks.transfer_with_pause(deleting).await;
    assert_eq!(banks.check([done]).await, (1, 0));
}
