//! The decision log's PostgreSQL fails over while applications, coordinators and banks work (B4, B6, H8).

use std::time::Duration;

use pactum::Standing;
use pactum_coordinator::decision_log::{LogEventKind, LogStatus, Release};
use pactum_postgres_server::PostgresServer;
use pactum_test_kit::wait::until;
use pactum_test_kit::{Proxy, postgres};
use pactum_tests::bank::Entry;
use pactum_tests::cluster::{Cluster, config};
use pactum_tests::history::{Told, Transfer, definite_outcome, transfer_within};
use pactum_tests::process::{At, coordinator};

use crate::support::{Banks, assert_undecided, database_name, detach_when_caught_up};

/// Starts a primary with the database of a log, and its standby `s1`. Returns the log's URL too.
fn replicated_log() -> (PostgresServer, PostgresServer, String) {
    let primary = postgres::own(&[]);
    let log_url = postgres::database(&primary, "log");
    let standby = primary.standby("s1").unwrap();
    (primary, standby, log_url)
}

/// Kills the primary, promotes the standby, and leads the proxy to it.
fn replace_primary(primary: &PostgresServer, standby: &PostgresServer, proxy: &Proxy) {
    tokio::task::block_in_place(|| {
        primary.kill().unwrap();
        standby.promote().unwrap();
    });
    proxy.redirect(standby.port());
}

/// Kills the primary and promotes the standby that is ahead; the other one then follows it. Returns the new primary.
fn fail_over<'a>(
    primary: &PostgresServer,
    one: &'a PostgresServer,
    two: &'a PostgresServer,
) -> &'a PostgresServer {
    primary.kill().unwrap();
    let ahead = one.wal_position().unwrap() >= two.wal_position().unwrap();
    let (new, other, name) = if ahead { (one, two, "s2") } else { (two, one, "s1") };
    new.promote().unwrap();
    other.follow(new, name).unwrap();
    new.wait_for_standbys(&[name]).unwrap();
    new
}

/// Fails the log over under load, with two coordinators that reach it by this URL.
async fn a_promotion_loses_nothing(
    primary: &PostgresServer,
    standbys: (&PostgresServer, &PostgresServer),
    log_url: &str,
    proxy: Option<&Proxy>,
) {
    let name = database_name(log_url);
    let (c1, c2) = (Cluster::start_on(log_url, config()).await, Cluster::start_on(log_url, config()).await);
    let (a, b) = (c1.bank("bank-a").await, c2.bank("bank-b").await);
    let banks @ Banks { coordinator: cluster, .. } = &Banks::of(a, b, c1).await;
    let mut new = None;
    let transfers = banks
        .under_load(Duration::from_secs(20), async {
            banks.until_more_commits(30).await;
            let promoted = tokio::task::block_in_place(|| fail_over(primary, standbys.0, standbys.1));
            if let Some(proxy) = proxy {
                proxy.redirect(promoted.port());
            }
            new = Some(promoted);
            banks.until_more_commits(30).await;
        })
        .await;
    let new = new.unwrap();
    let acknowledged: Vec<&Transfer> = transfers.iter().filter(|done| done.told == Told::Committed).collect();
    let gids: Vec<String> =
        acknowledged.iter().map(|done| format!("'{}'", done.id.unwrap().gid.as_uuid())).collect();
    let sql = format!(
        "select count(*) from pactum.decisions where decision = 'commit' and gid in ({})",
        gids.join(", ")
    );
    let found = new.psql(name, &sql).unwrap();
    assert_eq!(found, gids.len().to_string(), "every acknowledged decision is on the new primary");
    let (committed, _) = banks.check(transfers.clone()).await;
    assert!(committed >= 60, "{committed}");
    // Each coordinator noticed the failover, found all its acknowledged decisions, and lifted the doubt.
    let log = pactum_coordinator::open_log(&new.url(name)).await.unwrap();
    until("the end of all doubt", async || log.doubts().await.is_ok_and(|doubts| doubts.is_empty())).await;
    let status = log.status().await.unwrap();
    assert!(status.switches >= 1, "{status:?}");
    assert!(!status.events.iter().any(|event| event.kind == LogEventKind::Lost), "{status:?}");
    assert_eq!(cluster.coordinator.violations() + c2.coordinator.violations(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_promotion_under_load_loses_no_acknowledged_decision() {
    let (primary, one, log_url) = replicated_log();
    let two = primary.standby("s2").unwrap();
    primary.wait_for_standbys(&["s1", "s2"]).unwrap();
    let proxy = Proxy::start(primary.port()).await;
    Box::pin(a_promotion_loses_nothing(&primary, (&one, &two), &proxy.url(&log_url), Some(&proxy))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_url_of_several_hosts_follows_a_promotion_under_load() {
    let (primary, one, log_url) = replicated_log();
    let two = primary.standby("s2").unwrap();
    primary.wait_for_standbys(&["s1", "s2"]).unwrap();
    let port = |server: &PostgresServer| format!("127.0.0.1:{}", server.port());
    let hosts = [port(&primary), port(&one), port(&two)].join(",");
    let url = log_url.replace(&port(&primary), &hosts);
    Box::pin(a_promotion_loses_nothing(&primary, (&one, &two), &url, None)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_failover_that_loses_decisions_their_branches_stay_prepared() {
    let (primary, standby, log_url) = replicated_log();
    let proxy = Proxy::start(primary.port()).await;
    let c = coordinator(&proxy.url(&log_url), Some(At::Pause("decision-durable", 2))).await;
    let banks @ Banks { coordinator: c, a, b, pactum } = &Banks::around(c, None).await;
    let first = banks.commit_transfer("1", 5).await;
    detach_when_caught_up(&primary, &standby).await;
    // The next decision is durable only on the primary, and was not sent to anyone yet.
    banks.abandon_transfer("2", 7, c.paused()).await;
    assert_eq!(primary.psql(database_name(&log_url), "select count(*) from pactum.decisions").unwrap(), "2");
    c.kill().await;
    replace_primary(&primary, &standby, &proxy);
    assert_eq!(standby.psql(database_name(&log_url), "select count(*) from pactum.decisions").unwrap(), "1");
    c.restart(None).await;
    // Both branches stay prepared, and their participants report them.
    for bank in [a, b] {
        bank.role.until_logged("stays prepared", 1).await;
        assert_eq!(bank.books.prepared().await.unwrap().len(), 1);
    }
    // Questions about the transaction get no definite answer.
    let held = a.books.prepared().await.unwrap().remove(0);
    let name: pactum::resource::PreparedName = held.parse().unwrap();
    assert_undecided(pactum, name.id).await;
    // New transactions commit meanwhile, and the earlier outcome can still be asked for.
    let next = banks.until_commit("3", 1).await;
    let told = definite_outcome(pactum, first.id.unwrap(), &first.branches).await;
    assert_eq!(told, Told::Committed);
    assert_eq!(a.books.prepared().await.unwrap(), [held], "it is still prepared");
    // An operator's release ends it.
    let log = pactum_coordinator::open_log(&standby.url(database_name(&log_url))).await.unwrap();
    assert_ne!(log.doubts().await.unwrap(), []);
    assert!(log.release(Release::All, "looked at every account").await.unwrap() >= 1);
    banks.until_prepared(0).await;
    assert_eq!(banks.check([first, next]).await, (2, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_coordinator_reports_a_decision_that_the_log_lost_and_never_reverses_it() {
    // The decision was sent, and both banks have committed. Then its record is lost, while its coordinator is still
    // running.
    let (primary, standby, log_url) = replicated_log();
    let proxy = Proxy::start(primary.port()).await;
    let banks @ Banks { pactum, .. } = &Banks::on_log(&proxy.url(&log_url)).await;
    let first = banks.transfer("1", 5).await;
    detach_when_caught_up(&primary, &standby).await;
    let lost = banks.transfer("2", 7).await;
    assert_eq!((first.told, lost.told), (Told::Committed, Told::Committed));
    replace_primary(&primary, &standby, &proxy);
    let log = pactum_coordinator::open_log(&standby.url(database_name(&log_url))).await.unwrap();
    let has_loss = |status: LogStatus| status.events.iter().any(|event| event.kind == LogEventKind::Lost);
    until("a record of the loss", async || log.status().await.is_ok_and(has_loss)).await;
    assert_eq!(log.doubts().await.unwrap().len(), 1);
    // Under a new incarnation transactions commit, and the lost one is never called aborted.
    let next = banks.until_commit("3", 1).await;
    let aborted =
        |standing: &Standing| matches!(standing, Standing::Decided(outcome) if !outcome.is_committed());
    for _ in 0..5 {
        let standing = pactum.outcome(lost.id.unwrap(), lost.branches.clone()).await;
        assert!(!standing.as_ref().is_ok_and(aborted), "{standing:?}");
    }
    assert_eq!(banks.check([first, lost, next]).await, (3, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_primary_that_comes_back_is_refused() {
    // Split brain: clients are led back to the old primary, which still takes writes.
    let (primary, standby, log_url) = replicated_log();
    let name = database_name(&log_url);
    primary.wait_for_standbys(&["s1"]).unwrap();
    let proxy = Proxy::start(primary.port()).await;
    let banks @ Banks { coordinator: cluster, a, b, .. } = &Banks::on_log(&proxy.url(&log_url)).await;
    let mut transfers = vec![banks.transfer("1", 5).await];
    replace_primary(&primary, &standby, &proxy);
    transfers.push(banks.until_commit("2", 1).await);
    tokio::task::block_in_place(|| primary.restart().unwrap());
    primary.wait_for_standbys(&[]).unwrap(); // so that its commits do not wait
    let before = primary.psql(name, "select count(*) from pactum.decisions").unwrap();
    let impatient = cluster.impatient_application().await;
    proxy.redirect(primary.port());
    let refused = transfer_within(Duration::from_secs(5), &impatient, a, b, "3", 1).await;
    assert_ne!(refused.told, Told::Committed, "{refused:?}");
    transfers.push(refused);
    let after = primary.psql(name, "select count(*) from pactum.decisions").unwrap();
    assert_eq!(before, after, "nothing is written to the old primary");
    proxy.redirect(standby.port());
    transfers.push(banks.until_commit("4", 1).await);
    let (committed, _) = banks.check(transfers).await;
    assert!(committed >= 3, "{committed}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_decision_whose_wait_for_the_standby_was_cancelled_is_told_only_after_replication() {
    let (primary, standby, log_url) = replicated_log();
    primary.wait_for_standbys(&["s1"]).unwrap();
    let banks @ Banks { a, .. } = &Banks::on_log(&log_url).await;
    standby.detach().unwrap();
    let cancelling = async {
        // After each cancelled wait the server reports success, with a warning.
        let cancel =
            "select count(pg_cancel_backend(pid)) from pg_stat_activity where wait_event = 'SyncRep'";
        let mut cancelled = 0;
        while cancelled < 3 {
            cancelled += primary.psql("postgres", cancel).unwrap().parse::<i32>().unwrap();
            assert_eq!(a.books.ledger().await.unwrap(), [] as [Entry; 0], "not told before it is replicated");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        standby.follow(&primary, "s1").unwrap();
    };
    let done = banks.transfer_while(cancelling).await;
    assert_ne!(done.told, Told::Aborted, "{done:?}");
    let (committed, aborted) = banks.check([done]).await;
    assert_eq!(committed + aborted, 1);
}
