//! Addresses that lead to the wrong database: another server of the log, a copy of one, or a server of another log.

use std::collections::BTreeSet;

use pactum_coordinator::decision_log::majority::found;
use pactum_coordinator::decision_log::postgres::PostgresLog;
use pactum_coordinator::decision_log::{DecisionLog as _, Release};
use pactum_core::id::Incarnation;
use pactum_core::outcome::ProposalResult;
use pactum_log_contract::{abort, beginning, commit, gid};
use pactum_postgres_server::{PostgresServer, Restored};
use pactum_test_kit::{Proxy, Psql as _, assert_fails};

use super::fixture::{Fixture, holds, open, options, settled, write};
use super::servers::{migrated_databases, new_databases, servers, start_server};

/// A server of the test's own, with an empty database.
fn server(database: &str) -> PostgresServer {
    let server = start_server();
    server.create_database(database).unwrap();
    server
}

/// A log in use. The address of its second server can lead elsewhere.
struct Scene {
    fixture: Fixture,
    second: Proxy,
    own: Incarnation,
}

impl Scene {
    async fn start() -> Self {
        let (name, urls) = migrated_databases().await;
        Self::on(&name, urls).await
    }

    /// Also returns the first server. It is not shared, so that its files can be copied.
    async fn with_own_first() -> (Self, PostgresServer) {
        let (name, mut urls) = migrated_databases().await;
        let first = server(&name);
        urls[0] = first.url(&name);
        (Self::on(&name, urls).await, first)
    }

    async fn on(name: &str, mut urls: Vec<String>) -> Self {
        let second = Proxy::start(servers()[1].port()).await;
        urls[1] = format!("postgres://keeper:same@{}/{name}", second.address());
        let fixture = Fixture::open(name, &urls).await;
        let own = fixture.log.start_incarnation("here").await.unwrap();
        Self { fixture, second, own }
    }

    /// While the second address leads to `wrong`, that database has no vote. Afterwards the right one votes as before.
    async fn stays_out(&self, wrong: &PostgresServer, why: &str) {
        let Self { fixture, own, .. } = self;
        let log = &fixture.log;
        let mut writer = log.open_writer().await.unwrap();
        fixture.away(1).await;
        fixture.away(2).await;
        self.second.lead_to(wrong.port());
        let mut refusals = 0;
        settled(async || {
            assert!(log.heartbeat(*own).await.is_err(), "one server is no majority");
            assert!(log.look_up(&[gid(1)]).await.is_err());
            assert!(log.open_writer().await.is_err());
            assert_eq!(writer.write(*own, &[commit(*own, gid(1), 1)]).await, [ProposalResult::Unknown]);
            refusals += u32::from(log.servers()[1].problem.contains(why));
            holds(refusals >= 3)
        })
        .await;
        assert_fails(open(&fixture.urls).await, why);

        fixture.back(1).await;
        self.second.lead_to(servers()[1].port());
        fixture.beat_until(*own, |_| log.servers()[1].down_since.is_none()).await;
        assert_eq!(write(log, *own, &commit(*own, gid(2), 2)).await, ProposalResult::Won);
    }
}

#[tokio::test]
async fn a_server_at_two_addresses_votes_once() {
    let scene = Scene::start().await;
    scene.stays_out(&servers()[0], "given twice").await;
}

/// No act of an operator runs without its entry.
#[tokio::test]
async fn the_audit_is_written_while_the_first_address_is_refused() {
    let scene = Scene::start().await;
    let log = open(&[1, 0, 2].map(|place| scene.fixture.urls[place].clone())).await.unwrap();
    scene.fixture.away(1).await;
    scene.second.lead_to(servers()[0].port());
    settled(async || {
        log.append_audit(&beginning(None, "all")).await.unwrap();
        holds(log.servers()[0].problem.contains("given twice"))
    })
    .await;
}

#[tokio::test]
async fn a_base_backup_of_one_server_does_not_vote_as_another() {
    for how in [Restored::SameTimeline, Restored::NewTimeline] {
        let (scene, first) = Scene::with_own_first().await;
        let (backup, copy) = (first.copy().unwrap(), first.standby("copy").unwrap());
        copy.restore(&backup, how).unwrap();
        scene.stays_out(&copy, "given twice").await;
    }
}

/// The original has voted for a commit since, which the copy and the third server would abort.
#[tokio::test]
async fn a_base_backup_has_none_of_the_votes_of_its_original() {
    let (Scene { fixture, own, second: _second }, first) = Scene::with_own_first().await;
    let Fixture { name, urls, log, .. } = &fixture;
    let copy = first.start_copy().unwrap();
    fixture.away(2).await;
    assert_eq!(write(log, own, &commit(own, gid(1), 1)).await, ProposalResult::Won);
    first.stop().unwrap();
    fixture.away(1).await;
    fixture.back(2).await;

    let log = open(&[urls[0].clone(), copy.url(name), urls[2].clone()]).await.unwrap();
    let closer = settled(async || log.start_incarnation("there").await).await;
    let mut writer = settled(async || log.open_writer().await).await;
    let results = writer.write(closer, &[abort(own, gid(1))]).await;
    assert!(matches!(results[..], [ProposalResult::Doubted | ProposalResult::Unknown]), "{results:?}");
    let doubted = copy.psql(name, &format!("SELECT doubted FROM pactum.incarnations WHERE id = '{own}'"));
    assert_eq!(doubted.unwrap(), "t");
}

/// It has another system identifier and other object ids, but the votes of the original.
#[tokio::test]
async fn a_dump_of_one_server_does_not_vote_as_another() {
    let scene = Scene::start().await;
    let name = &scene.fixture.name;
    let copy = server(name);
    let mut dump = std::process::Command::new(copy.bin().join("pg_dump"));
    let dump = dump.arg(&scene.fixture.urls[0]).output().unwrap();
    assert!(dump.status.success(), "{dump:?}");
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), dump.stdout).unwrap();
    copy.run_script(name, file.path()).unwrap();
    scene.stays_out(&copy, "given twice").await;
}

#[tokio::test]
async fn a_server_of_another_log_does_not_vote() {
    let scene = Scene::start().await;
    let name = &scene.fixture.name;
    let other = server(name);
    let urls = [other.url(name), other.create_database("b").unwrap(), other.create_database("c").unwrap()];
    open(&urls).await.unwrap();
    scene.stays_out(&other, "give the servers of one log").await;
}

#[tokio::test]
async fn a_log_of_one_server_does_not_vote() {
    let scene = Scene::start().await;
    let name = &scene.fixture.name;
    let other = server(name);
    let single = PostgresLog::open(options(&[other.url(name)]).remove(0)).await.unwrap();
    single.start_incarnation("there").await.unwrap();
    scene.stays_out(&other, "a log of its own").await;
}

#[tokio::test]
async fn a_log_does_not_grow_to_one_new_server_given_twice() {
    let (_, urls) = new_databases();
    let options = options(&[0, 1, 1].map(|place| urls[place].clone()));
    PostgresLog::open(options[0].clone()).await.unwrap();
    assert_fails(found(options).await, "given twice");
}

/// They have the same system identifier, and their tables get the same object ids.
#[tokio::test]
async fn servers_from_one_machine_image_are_independent() {
    let first = server("log");
    let image = first.copy().unwrap();
    let [second, third] = ["second", "third"].map(|name| first.standby(name).unwrap());
    let servers = [first, second, third];
    for server in &servers {
        server.restore(&image, Restored::SameTimeline).unwrap();
    }
    let log = open(&servers.each_ref().map(|server| server.url("log"))).await.unwrap();
    let own = log.start_incarnation("here").await.unwrap();
    assert_eq!(write(&log, own, &commit(own, gid(1), 1)).await, ProposalResult::Won);
    assert_eq!(log.servers_together(), [""; 0]);
    let distinct = |sql: &str| BTreeSet::from(servers.each_ref().map(|server| server.sql("log", sql)));
    assert_eq!(distinct("SELECT system_identifier || objects FROM pactum.log_state").len(), 1);

    // Votes are bound to servers, so these must differ in their identities.
    settled(async || log.doubt_all("restored").await).await;
    settled(async || log.release(Release::All, "compared").await).await;
    let voters = distinct("SELECT count(DISTINCT voter) FROM pactum.incarnations, unnest(voters) voter");
    assert_eq!(voters, BTreeSet::from(["3".to_owned()]));
}
