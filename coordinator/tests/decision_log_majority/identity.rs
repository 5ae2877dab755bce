//! Addresses that lead to the wrong database: another server of the log, a copy of one, or a server of another log.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use pactum_coordinator::decision_log::contract::{abort, beginning, commit, gid};
use pactum_coordinator::decision_log::majority::{MajorityLog, found};
use pactum_coordinator::decision_log::postgres::{PostgresLog, PostgresLogOptions};
use pactum_coordinator::decision_log::{DecisionLog as _, Release};
use pactum_core::id::Incarnation;
use pactum_core::outcome::ProposalResult;
use pactum_postgres_server::{PostgresServer, Restored};
use pactum_process::Forwarder;
use tokio::net::TcpStream;

use crate::decision_log_majority::fixture::{holds, new_databases, open, settled, write};

/// A server with the database `log`. All have the same role, so that one URL fits any of them.
fn server() -> PostgresServer {
    let server = PostgresServer::start().unwrap();
    server.create_database("log").unwrap();
    server.psql("postgres", "CREATE ROLE keeper SUPERUSER LOGIN PASSWORD 'same'").unwrap();
    server
}

/// A log in use. The address of its second server can lead elsewhere.
struct Scene {
    servers: [PostgresServer; 3],
    urls: [String; 3],
    second: Arc<AtomicU16>,
    _relay: Forwarder,
    log: MajorityLog,
    own: Incarnation,
}

impl Scene {
    async fn start() -> Self {
        let servers = [server(), server(), server()];
        let second = Arc::new(AtomicU16::new(servers[1].port()));
        let target = Arc::clone(&second);
        let forwarder = Forwarder::start(move |mut client| {
            let port = target.load(Ordering::Relaxed);
            async move {
                if let Ok(mut server) = TcpStream::connect(("127.0.0.1", port)).await {
                    drop(tokio::io::copy_bidirectional(&mut client, &mut server).await);
                }
            }
        });
        let forwarder = forwarder.await.unwrap();
        let by_port = format!("postgres://keeper:same@{}/log", forwarder.address());
        let urls = [servers[0].url("log"), by_port, servers[2].url("log")];
        let log = open(&urls).await.unwrap();
        let own = log.start_incarnation("here").await.unwrap();
        let scene = Self { servers, urls, second, _relay: forwarder, log, own };
        let knows = |server: &PostgresServer| {
            server.psql("log", "SELECT count(*) FROM pactum.incarnations").unwrap() == "1"
        };
        scene.beat_until(|| scene.servers.iter().all(knows)).await;
        scene
    }

    async fn beat_until(&self, is: impl Fn() -> bool) {
        settled(async || {
            self.log.heartbeat(self.own).await?;
            holds(is())
        })
        .await;
    }

    /// While the second address leads to `wrong`, that database has no vote. Afterwards the right one votes as before.
    async fn stays_out(&self, wrong: &PostgresServer, why: &str) {
        let Self { servers, log, own, .. } = self;
        let mut writer = log.open_writer().await.unwrap();
        servers[1].stop().unwrap();
        servers[2].stop().unwrap();
        self.second.store(wrong.port(), Ordering::Relaxed);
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
        let command = open(&self.urls).await.unwrap_err().to_string();
        assert!(command.contains(why), "{command}");

        servers[1].restart().unwrap();
        self.second.store(servers[1].port(), Ordering::Relaxed);
        self.beat_until(|| log.servers()[1].down_since.is_none()).await;
        assert_eq!(write(log, *own, &commit(*own, gid(2), 2)).await, ProposalResult::Won);
    }
}

#[tokio::test]
async fn a_server_at_two_addresses_votes_once() {
    let scene = Scene::start().await;
    scene.stays_out(&scene.servers[0], "given twice").await;
}

/// No act of an operator runs without its entry.
#[tokio::test]
async fn the_audit_is_written_while_the_first_address_is_refused() {
    let scene = Scene::start().await;
    let log = open(&[1, 0, 2].map(|place| scene.urls[place].clone())).await.unwrap();
    settled(async || log.newest_older_than(std::time::Duration::ZERO).await).await;
    scene.servers[1].stop().unwrap();
    scene.second.store(scene.servers[0].port(), Ordering::Relaxed);
    settled(async || {
        log.append_audit(&beginning(None, "all")).await.unwrap();
        holds(log.servers()[0].problem.contains("given twice"))
    })
    .await;
}

#[tokio::test]
async fn a_base_backup_of_one_server_does_not_vote_as_another() {
    for how in [Restored::SameTimeline, Restored::NewTimeline] {
        let scene = Scene::start().await;
        let (backup, copy) = (scene.servers[0].copy().unwrap(), scene.servers[0].standby("copy").unwrap());
        copy.restore(&backup, how).unwrap();
        scene.stays_out(&copy, "given twice").await;
    }
}

/// The original has voted for a commit since, which the copy and the third server would abort.
#[tokio::test]
async fn a_base_backup_has_none_of_the_votes_of_its_original() {
    let Scene { servers, urls, log, own, _relay, .. } = Scene::start().await;
    let copy = servers[0].start_copy().unwrap();
    servers[2].stop().unwrap();
    assert_eq!(write(&log, own, &commit(own, gid(1), 1)).await, ProposalResult::Won);
    drop(log);
    servers[0].stop().unwrap();
    servers[1].stop().unwrap();
    servers[2].restart().unwrap();

    let log = open(&[urls[0].clone(), copy.url("log"), urls[2].clone()]).await.unwrap();
    let closer = settled(async || log.start_incarnation("there").await).await;
    let mut writer = settled(async || log.open_writer().await).await;
    let results = writer.write(closer, &[abort(own, gid(1))]).await;
    assert!(matches!(results[..], [ProposalResult::Doubted | ProposalResult::Unknown]), "{results:?}");
    let doubted = copy.psql("log", &format!("SELECT doubted FROM pactum.incarnations WHERE id = '{own}'"));
    assert_eq!(doubted.unwrap(), "t");
}

/// It has another system identifier and other object ids, but the votes of the original.
#[tokio::test]
async fn a_dump_of_one_server_does_not_vote_as_another() {
    let (scene, copy) = (Scene::start().await, server());
    let mut dump = std::process::Command::new(copy.bin().join("pg_dump"));
    let dump = dump.arg(&scene.urls[0]).output().unwrap();
    assert!(dump.status.success(), "{dump:?}");
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), dump.stdout).unwrap();
    copy.run_script("log", file.path()).unwrap();
    scene.stays_out(&copy, "given twice").await;
}

#[tokio::test]
async fn a_server_of_another_log_does_not_vote() {
    let (scene, other) = (Scene::start().await, server());
    let urls = [other.url("log"), other.create_database("b").unwrap(), other.create_database("c").unwrap()];
    open(&urls).await.unwrap();
    scene.stays_out(&other, "give the servers of one log").await;
}

#[tokio::test]
async fn a_log_of_one_server_does_not_vote() {
    let (scene, other) = (Scene::start().await, server());
    let single = PostgresLog::open(PostgresLogOptions::from_url(&other.url("log")).unwrap()).await.unwrap();
    single.start_incarnation("there").await.unwrap();
    scene.stays_out(&other, "a log of its own").await;
}

#[tokio::test]
async fn a_log_does_not_grow_to_one_new_server_given_twice() {
    let (_, urls) = new_databases();
    let options = [0, 1, 1].map(|place| PostgresLogOptions::from_url(&urls[place]).unwrap());
    PostgresLog::open(options[0].clone()).await.unwrap();
    let refused = found(options.to_vec()).await.unwrap_err().to_string();
    assert!(refused.contains("given twice"), "{refused}");
}

/// They have the same system identifier, and their tables get the same object ids.
#[tokio::test]
async fn servers_from_one_machine_image_are_independent() {
    let first = server();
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
    let distinct =
        |sql: &str| BTreeSet::from(servers.each_ref().map(|server| server.psql("log", sql).unwrap()));
    assert_eq!(distinct("SELECT system_identifier || objects FROM pactum.log_state").len(), 1);

    // Votes are bound to servers, so these must differ in their identities.
    settled(async || log.doubt_all("restored").await).await;
    settled(async || log.release(Release::All, "compared").await).await;
    let voters = distinct("SELECT count(DISTINCT voter) FROM pactum.incarnations, unnest(voters) voter");
    assert_eq!(voters, BTreeSet::from(["3".to_owned()]));
}
