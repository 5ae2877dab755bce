//! The decision log is restored from a backup (B5). It lacks every transaction since then, and the branches of some are
//! still prepared.

use std::sync::Arc;

use pactum::Pactum;
use pactum::resource::PreparedName;
use pactum_coordinator::decision_log::{DecisionLog, Release};
use pactum_postgres_server::{DataCopy, PostgresServer, Restored};
use pactum_test_kit::postgres;
use pactum_test_kit::wait::until;
use pactum_tests::history::{Told, Transfer};
use pactum_tests::process::{At, BankProcess, Role, coordinator};

use crate::support::{Banks, assert_undecided, database_name};

/// A log on a server of its own, a copy of it, and a transfer that was decided after the copy. The coordinator is
/// stopped before it sends that decision.
struct Scene {
    banks: Banks<Role, BankProcess>,
    server: PostgresServer,
    copy: DataCopy,
    /// Committed before the copy.
    first: Transfer,
}

/// With `told`, one more transfer was committed after the copy, and its participants know it.
async fn scene(told: bool) -> Scene {
    let server = postgres::own(&[]);
    let log_url = postgres::database(&server, "log");
    let c = coordinator(&log_url, Some(At::Pause("decision-durable", if told { 3 } else { 2 }))).await;
    let banks = Banks::around(c, None).await;
    let first = banks.commit_transfer("1", 5).await;
    let copy = server.copy().unwrap();
    if told {
        assert_eq!(banks.transfer("4", 3).await.told, Told::Committed);
    }
    banks.abandon_transfer("2", 7, banks.coordinator.paused()).await;
    Scene { banks, server, copy, first }
}

impl Scene {
    /// Kills the coordinator, and replaces the log's files by those of the copy.
    async fn restore(&self, how: Restored) {
        self.banks.coordinator.kill().await;
        tokio::task::block_in_place(|| self.server.restore(&self.copy, how).unwrap());
    }

    async fn open_log(&self) -> Arc<dyn DecisionLog> {
        pactum_coordinator::open_log(self.banks.coordinator.log_url()).await.unwrap()
    }

    /// Waits until both participants report their branch. Both must stay prepared, and their outcome unknown.
    async fn both_stay_prepared(&self) {
        for bank in [&self.banks.a, &self.banks.b] {
            bank.role.until_logged("stays prepared", 1).await;
        }
        let held = self.banks.a.books.prepared().await.unwrap();
        let name: PreparedName = held[0].parse().unwrap();
        assert_undecided(&self.banks.pactum, name.id).await;
        assert_eq!(self.banks.b.books.prepared().await.unwrap().len(), 1);
    }

    /// New transfers commit. Then an operator releases the log's doubts, and the branches end.
    async fn both_end_after_a_release(self) {
        let next = self.banks.until_commit("3", 1).await;
        assert_eq!(self.banks.a.books.prepared().await.unwrap().len(), 1, "it is still prepared");
        let log = self.open_log().await;
        assert!(log.release(Release::All, "the books were compared").await.unwrap() >= 1);
        self.banks.until_prepared(0).await;
        assert_eq!(self.banks.check([self.first, next]).await, (2, 0));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_restored_while_all_coordinators_are_down_is_noticed_by_its_timeline() {
    let scene = scene(false).await;
    scene.restore(Restored::NewTimeline).await;
    scene.banks.coordinator.restart(None).await;
    scene.both_stay_prepared().await;
    scene.both_end_after_a_release().await;
}

/// A test system is made from a base backup of the log. One of its services still has the original's database.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_leaves_the_branches_of_the_original_alone() {
    let scene = scene(false).await;
    let copy = tokio::task::block_in_place(|| {
        let copy = scene.server.standby("copy").unwrap();
        copy.restore(&scene.copy, Restored::SameTimeline).unwrap();
        copy
    });
    let staging = coordinator(&copy.url(database_name(scene.banks.coordinator.log_url())), None).await;
    let url = &scene.banks.b.database_url;
    let stray = BankProcess::start_on("bank-b", url, url, &staging.url(), false, None).await.role;
    stray.until_logged("stays prepared", 1).await;
    assert_eq!(scene.banks.b.books.prepared().await.unwrap().len(), 1);

    scene.banks.coordinator.kill().await;
    scene.banks.coordinator.restart(None).await;
    scene.banks.until_prepared(0).await;
    for bank in [&scene.banks.a, &scene.banks.b] {
        assert_eq!(bank.books.ledger().await.unwrap().len(), 2, "both transfers");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_replaced_by_old_files_is_noticed_by_a_running_coordinator() {
    // Another coordinator is running, and remembers the log's position.
    let scene = scene(false).await;
    scene.server.psql("postgres", "create table filler as select generate_series(1, 20000)").unwrap();
    let other = coordinator(scene.banks.coordinator.log_url(), None).await;
    let alive = Pactum::connect_strict(other.url()).await.unwrap();
    // This question makes it read the log.
    let name: PreparedName = scene.banks.a.books.prepared().await.unwrap()[0].parse().unwrap();
    alive.outcome(name.id, Vec::new()).await.unwrap();
    scene.restore(Restored::SameTimeline).await;
    let log = scene.open_log().await;
    until("a doubt in the log", async || log.doubts().await.is_ok_and(|doubts| !doubts.is_empty())).await;
    scene.banks.coordinator.restart(None).await;
    scene.both_stay_prepared().await;
    scene.both_end_after_a_release().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_can_declare_that_a_log_was_replaced_by_old_files() {
    // The log itself does not show that it went back.
    let scene = scene(false).await;
    scene.restore(Restored::SameTimeline).await;
    let log = scene.open_log().await;
    log.doubt_all("restored from the nightly copy").await.unwrap();
    scene.banks.coordinator.restart(None).await;
    scene.both_stay_prepared().await;
    scene.both_end_after_a_release().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_replaced_by_old_files_is_noticed_from_what_participants_were_told() {
    let scene = scene(true).await;
    scene.restore(Restored::SameTimeline).await;
    scene.banks.coordinator.restart(None).await;
    scene.both_stay_prepared().await;
    let log = scene.open_log().await;
    let events = log.status().await.unwrap().events;
    assert!(events.iter().any(|event| event.detail.contains("bank-")), "{events:?}");
}
