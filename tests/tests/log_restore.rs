//! The decision log is restored from a backup (B5). It lacks every transaction since then, and the branches of some are
//! still prepared.

use pactum::Pactum;
use pactum::application::Standing;
use pactum::resource::PreparedName;
use pactum_coordinator::decision_log::Release;
use pactum_postgres_server::{DataCopy, PostgresServer, Restored};
use pactum_tests::history::{TIMEOUT, Told, Transfer, check, transfer, transfer_within};
use pactum_tests::postgres;
use pactum_tests::process::{At, BankProcess, Role, coordinator};
use pactum_tests::wait::eventually;

/// A log on a server of its own, a copy of it, and a transfer that was decided after the copy. The coordinator is
/// stopped before it sends that decision.
struct Scene {
    server: PostgresServer,
    copy: DataCopy,
    log_url: String,
    c: Role,
    a: BankProcess,
    b: BankProcess,
    pactum: Pactum,
    /// Committed before the copy.
    first: Transfer,
}

async fn scene() -> Scene {
    scene_with(false).await
}

/// With `told`, one more transfer was committed after the copy, and its participants know it.
async fn scene_with(told: bool) -> Scene {
    let server = postgres::own(&[]);
    let log_url = postgres::database(&server, "log");
    let c = coordinator(&log_url, Some(At::Pause("decision-durable", if told { 3 } else { 2 }))).await;
    let (a, b) = (BankProcess::start("bank-a", &c, None).await, BankProcess::start("bank-b", &c, None).await);
    let pactum = Pactum::connect(c.url()).await.unwrap();
    let first = transfer(&pactum, &a, &b, "1", 5).await;
    assert_eq!(first.told, Told::Committed, "{first:?}");
    let copy = server.copy().unwrap();
    if told {
        assert_eq!(transfer(&pactum, &a, &b, "4", 3).await.told, Told::Committed);
    }
    let losing = Box::pin(transfer_within(TIMEOUT, &pactum, &a, &b, "2", 7));
    match futures::future::select(losing, Box::pin(c.paused())).await {
        futures::future::Either::Left((done, _)) => panic!("the application was answered: {done:?}"),
        // Its application disappears as well.
        futures::future::Either::Right(((), losing)) => std::mem::forget(losing),
    }
    Scene { server, copy, log_url, c, a, b, pactum, first }
}

impl Scene {
    /// Waits until both participants report their branch. Both must stay prepared, and their outcome unknown.
    async fn both_stay_prepared(&self) {
        for bank in [&self.a, &self.b] {
            eventually("a report of the branch", || async {
                bank.role.log().contains("stays prepared").then_some(())
            })
            .await;
        }
        let held = self.a.books.prepared().await.unwrap();
        let name: PreparedName = held[0].parse().unwrap();
        for _ in 0..5 {
            let standing = self.pactum.outcome(name.id, Vec::new()).await;
            assert!(!matches!(standing, Ok(Standing::Decided(_))), "{standing:?}");
        }
        assert_eq!(self.b.books.prepared().await.unwrap().len(), 1);
    }

    /// New transfers commit. Then an operator releases the log's doubts, and the branches end.
    async fn both_end_after_a_release(self) {
        let next = eventually("another transfer", || async {
            let next = transfer(&self.pactum, &self.a, &self.b, "3", 1).await;
            (next.told == Told::Committed).then_some(next)
        })
        .await;
        assert_eq!(self.a.books.prepared().await.unwrap().len(), 1, "it is still prepared");
        let log = pactum_coordinator::open_log(&self.log_url).await.unwrap();
        assert!(log.release(Release::All, "the books were compared").await.unwrap() >= 1);
        for bank in [&self.a, &self.b] {
            eventually("the end of the branch", || async {
                bank.books.prepared().await.ok()?.is_empty().then_some(())
            })
            .await;
        }
        let books = [&self.a.books, &self.b.books];
        assert_eq!(check(&self.pactum, &books, vec![self.first, next]).await, (2, 0));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_restored_while_all_coordinators_are_down_is_noticed_by_its_timeline() {
    let scene = scene().await;
    scene.c.kill().await;
    tokio::task::block_in_place(|| scene.server.restore(&scene.copy, Restored::NewTimeline).unwrap());
    scene.c.restart(None).await;
    scene.both_stay_prepared().await;
    scene.both_end_after_a_release().await;
}

/// A test system is made from a base backup of the log. One of its services still has the original's database.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_leaves_the_branches_of_the_original_alone() {
    let scene = scene().await;
    let copy = tokio::task::block_in_place(|| {
        let copy = scene.server.standby("copy").unwrap();
        copy.restore(&scene.copy, Restored::SameTimeline).unwrap();
        copy
    });
    let staging = coordinator(&copy.url(scene.log_url.rsplit('/').next().unwrap()), None).await;
    let url = &scene.b.database_url;
    let stray = BankProcess::start_on("bank-b", url, url, &staging.url(), false, None).await.role;
    eventually("a report of the branch", || async { stray.log().contains("stays prepared").then_some(()) })
        .await;
    assert_eq!(scene.b.books.prepared().await.unwrap().len(), 1);

    scene.c.kill().await;
    scene.c.restart(None).await;
    for bank in [&scene.a, &scene.b] {
        eventually("the commit", || async { bank.books.prepared().await.ok()?.is_empty().then_some(()) })
            .await;
    }
    for bank in [&scene.a, &scene.b] {
        assert_eq!(bank.books.ledger().await.unwrap().len(), 2, "both transfers");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_replaced_by_old_files_is_noticed_by_a_running_coordinator() {
    // Another coordinator is running, and remembers the log's position.
    let scene = scene().await;
    scene.server.psql("postgres", "create table filler as select generate_series(1, 20000)").unwrap();
    let other = coordinator(&scene.log_url, None).await;
    let alive = Pactum::connect(other.url()).await.unwrap();
    // This question makes it read the log.
    let name: PreparedName = scene.a.books.prepared().await.unwrap()[0].parse().unwrap();
    alive.outcome(name.id, Vec::new()).await.unwrap();
    scene.c.kill().await;
    tokio::task::block_in_place(|| scene.server.restore(&scene.copy, Restored::SameTimeline).unwrap());
    let log = pactum_coordinator::open_log(&scene.log_url).await.unwrap();
    eventually("a doubt in the log", || async { (!log.doubts().await.ok()?.is_empty()).then_some(()) }).await;
    scene.c.restart(None).await;
    scene.both_stay_prepared().await;
    scene.both_end_after_a_release().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_can_declare_that_a_log_was_replaced_by_old_files() {
    // The log itself does not show that it went back.
    let scene = scene().await;
    scene.c.kill().await;
    tokio::task::block_in_place(|| scene.server.restore(&scene.copy, Restored::SameTimeline).unwrap());
    let log = pactum_coordinator::open_log(&scene.log_url).await.unwrap();
    log.doubt_all("restored from the nightly copy").await.unwrap();
    scene.c.restart(None).await;
    scene.both_stay_prepared().await;
    scene.both_end_after_a_release().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_replaced_by_old_files_is_noticed_from_what_participants_were_told() {
    let scene = scene_with(true).await;
    scene.c.kill().await;
    tokio::task::block_in_place(|| scene.server.restore(&scene.copy, Restored::SameTimeline).unwrap());
    scene.c.restart(None).await;
    scene.both_stay_prepared().await;
    let log = pactum_coordinator::open_log(&scene.log_url).await.unwrap();
    let events = log.status().await.unwrap().events;
    assert!(events.iter().any(|event| event.detail.contains("bank-")), "{events:?}");
}
