//! The cost of a log, and what it survives while it runs.

use std::time::Duration;

use pactum_coordinator::decision_log::postgres;
use pactum_coordinator::decision_log::{
    DecisionLog as _, HeuristicRecord, ListPage, Proposal, UndecidedRecord,
};
use pactum_core::id::Gid;
use pactum_core::outcome::{Details, HeuristicOutcome, LookUpResult, ProposalResult};
use pactum_log_contract::{abort, branch, commit, gid};
use pactum_test_kit::postgres::own as own_server;
use pactum_test_kit::wait::within;
use pactum_test_kit::{Psql as _, Sql as _};
use pactum_timers::log::MIGRATION_PAUSE;
use sqlx::{Connection as _, PgConnection};

use crate::decision_log_postgres::fixture::{Fixture, LIMIT, commit_each, open};

#[tokio::test]
async fn a_cancelled_call_leaves_no_transaction_behind_for_the_next_one() {
    // A bug in sqlx's pool: it reuses a connection after a cancelled begin. The next write is then answered Ok, but is
    // invisible to all others.
    let (fixture, own, _) = Fixture::running().await;
    let record = |n: u64| UndecidedRecord {
        id: abort(own, gid(n)).record.id,
        branches: vec![branch(1)],
        details: Details::default(),
        age: Duration::ZERO,
    };
    let heuristic = |n: u64| HeuristicRecord {
        id: abort(own, gid(n)).record.id,
        branch: branch(1),
        outcome: HeuristicOutcome::Hazard,
    };
    let mut other = fixture.connection().await;
    for n in 1..=100_u64 {
        // Cancelled after some polls: while it gets a connection, during a statement, or at its end.
        for _ in 0..2 {
            let mut call = std::pin::pin!(fixture.log.raise_floor(Gid::NIL));
            for _ in 0..n % 7 {
                if futures::poll!(call.as_mut()).is_ready() {
                    break;
                }
                tokio::task::yield_now().await;
            }
        }
        fixture.log.record_heuristics(&[heuristic(n)]).await.unwrap();
        fixture.log.record_undecided(&[record(n)], &[]).await.unwrap();
        let sql = "SELECT (SELECT count(*) FROM pactum.heuristics), (SELECT count(*) FROM pactum.undecided)";
        let seen: (i64, i64) = sqlx::query_as(sql).fetch_one(&mut other).await.unwrap();
        assert_eq!(seen, (n.cast_signed(), n.cast_signed()), "what was acknowledged is visible to others");
    }
}

#[tokio::test]
async fn a_writer_shares_the_last_connection_while_the_server_accepts_no_other() {
    let server = own_server(&[]);
    let url = server.create_database("log").unwrap();
    let own = open(&url).await.start_incarnation("here").await.unwrap();
    let log = open(&url).await;
    let mut writer = log.open_writer().await.unwrap();
    writer.check().await.unwrap();
    assert_eq!(writer.write(own, &[commit(own, gid(1), 1)]).await, [ProposalResult::Won]);
    server.sql("postgres", "ALTER DATABASE log ALLOW_CONNECTIONS false");
    let asked = [gid(1)];
    for found in futures::future::join_all((0..4).map(|_| log.look_up(&asked))).await {
        found.unwrap();
    }
    for number in 2..4 {
        let proposal = commit(own, gid(number), number);
        assert_eq!(writer.write(own, std::slice::from_ref(&proposal)).await, [ProposalResult::Won]);
        let stands = LookUpResult::Stands(Box::new(proposal.record));
        assert_eq!(log.look_up(&[gid(number)]).await.unwrap(), [stands]);
    }
}

#[tokio::test]
async fn one_force_serves_a_batch_and_an_abort_costs_one_only_if_it_is_written() {
    // The server's WAL writer also forces lazy writes from time to time. These settings prevent that.
    let settings = [("autovacuum", "off"), ("checkpoint_timeout", "1h"), ("wal_writer_delay", "10s")];
    let (_server, fixture) = Fixture::on_own_server(&settings).await;
    let (own, mut writer) = fixture.started().await;
    // PostgreSQL reports a session's counters when it is idle, once a second at most, and completely when it ends. So
    // each step uses a new writer.
    let forces_of = async |batch: Vec<Proposal>| {
        let before = syncs(&fixture.url).await;
        let mut writer = fixture.log.open_writer().await.unwrap();
        let results = writer.write(own, &batch).await;
        drop(writer);
        fixture.end_writing_sessions().await;
        // Opening a writer makes one forced write.
        (results, syncs(&fixture.url).await - before - 1)
    };
    assert_eq!(writer.write(own, &[commit(own, gid(1), 1)]).await, [ProposalResult::Won]);
    drop(writer);
    fixture.end_writing_sessions().await;
    let (won, forces) = forces_of(vec![commit(own, gid(2), 2)]).await;
    assert_eq!(won, [ProposalResult::Won]);
    assert!(
        (1..=2).contains(&forces),
        "a lone commit costs one, and one more if the WAL writer came by: {forces}"
    );
    let batch: Vec<Proposal> = (3..=1000).map(|n| commit(own, gid(n), n)).collect();
    let (won, forces) = forces_of(batch).await;
    assert!(won.iter().all(|result| *result == ProposalResult::Won));
    assert!(forces <= 2, "a batch of 998 costs one, and one more if it fills a segment: {forces}");
    let (won, forces) = forces_of(vec![abort(own, gid(2000))]).await;
    assert_eq!(won, [ProposalResult::Won]);
    assert!((1..=2).contains(&forces), "closing costs one, as a commit does: {forces}");
}

#[tokio::test]
async fn what_was_acknowledged_survives_the_death_of_the_server() {
    let (server, fixture) = Fixture::on_own_server(&[]).await;
    let (own, mut writer) = fixture.started().await;
    commit_each(&mut *writer, own, 1..=50).await;
    server.kill().unwrap();
    assert_eq!(writer.write(own, &[commit(own, gid(51), 51)]).await, [ProposalResult::Unknown]);
    assert!(fixture.log.heartbeat(own).await.is_err());
    server.restart().unwrap();
    let mut writer = fixture.log.open_writer().await.unwrap();
    assert_eq!(writer.write(own, &[commit(own, gid(51), 51)]).await, [ProposalResult::Won]);
    let gids: Vec<Gid> = (1..=51).map(gid).collect();
    let found = match fixture.log.look_up(&gids).await {
        Ok(found) => found,
        // An idle connection that broke with the server. The next one is new.
        Err(_) => fixture.log.look_up(&gids).await.unwrap(),
    };
    assert!(found.iter().all(|found| matches!(found, LookUpResult::Stands(_))));
}

/// Operators who list a large log must not delay heartbeats until the incarnation is ended.
#[tokio::test]
async fn heartbeats_do_not_wait_for_listings() {
    let (fixture, own, _writer) = Fixture::running().await;
    let mut slow = fixture.session_after("BEGIN; LOCK TABLE pactum.undecided IN ACCESS EXCLUSIVE MODE").await;
    let page = ListPage { limit: 10, ..ListPage::default() };
    let listings: Vec<_> = (0..4)
        .map(|_| {
            let (log, page) = (fixture.log(), page.clone());
            tokio::spawn(async move { log.list(&page).await })
        })
        .collect();
    fixture.until_waiting(4).await;
    // If it waited for a listing, that one would have ended with a lock timeout.
    assert!(fixture.log.heartbeat(own).await.unwrap().live);
    slow.run("ROLLBACK").await;
    for listing in listings {
        assert_eq!(listing.await.unwrap().unwrap(), []);
    }
}

impl Fixture {
    /// Ends the sessions on which decisions were written, and waits until they are gone.
    async fn end_writing_sessions(&self) {
        let sql = "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE application_name = 'pactum log' \
                   AND query LIKE '%INSERT INTO pactum.decisions%'";
        let mut watcher = self.connection().await;
        within(LIMIT, "the end of the sessions", async || watcher.value::<i64>(sql).await == 0).await;
    }
}

async fn syncs(url: &str) -> i64 {
    let mut connection = PgConnection::connect(url).await.unwrap();
    let version = "SELECT current_setting('server_version_num')::int";
    let version: i32 = connection.value(version).await;
    if version < 150_000 {
        // It may answer with statistics that are half a second old.
        tokio::time::sleep(Duration::from_millis(600)).await;
    }
    let count = if version < 180_000 {
        "SELECT wal_sync FROM pg_stat_wal"
    } else {
        // The context `init` counts the creation of an empty WAL segment, which `wal_sync` leaves out too.
        "SELECT sum(fsyncs)::bigint FROM pg_stat_io WHERE object = 'wal' AND context = 'normal'"
    };
    connection.value(count).await
}

/// A migration waits for sessions that read the tables, and all later sessions would wait behind it.
#[tokio::test]
async fn decisions_are_written_while_an_upgrade_waits_for_a_backup() {
    MIGRATION_PAUSE.set(Duration::from_millis(200));
    let (fixture, own, mut writer) = Fixture::running().await;
    // The state before the last migration.
    let back =
        "ALTER TABLE pactum.log_state DROP COLUMN objects; DELETE FROM pactum.migrations WHERE version = 4";
    let mut backup = fixture.session_after(back).await;
    backup.run("BEGIN; LOCK TABLE pactum.log_state IN ACCESS SHARE MODE").await;
    let url = fixture.url.clone();
    let upgrade = tokio::spawn(async move { postgres::migrate(&url).await });
    fixture.until_waiting(1).await;
    assert_eq!(writer.write(own, &[commit(own, gid(1), 1)]).await, [ProposalResult::Won]);
    assert!(!upgrade.is_finished());
    backup.run("COMMIT").await;
    let migrated = tokio::time::timeout(LIMIT, upgrade).await.unwrap().unwrap().unwrap();
    assert_eq!(migrated.applied, [4]);
}
