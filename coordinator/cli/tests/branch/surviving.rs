//! What operators see and can do if a commit survives on one of the log's three servers.

use std::sync::Arc;

use pactum_coordinator::decision_log::memory::MemoryLog;
use pactum_coordinator::open_log;
use pactum_core::id::PreparedName;
use pactum_core::outcome::Decision;
use pactum_proto::v1;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use uuid::Uuid;

use super::gid;
use super::same_answer::{ask, inquire};
use super::scene::Scene;
use crate::common::database::Database;
use crate::common::{Node, Participant, config};
use crate::support::{assert_exit, run, stderr, stdout, until};

const SURVIVES: &str = "its commit survives on a minority of the log's servers";

const A_IS_AWAY: &str = "ALTER DATABASE log_a ALLOW_CONNECTIONS false; \
                         SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = 'log_a'";

fn until_one(scene: &Scene, database: &str, rows: &str) {
    until(rows, || {
        drop(scene.wait(scene.log.heartbeat(scene.owner)));
        scene.server.psql(database, &format!("SELECT count(*) FROM {rows}")).ok().filter(|count| count == "1")
    });
}

/// A prepared branch, whose commit all servers have.
fn committed() -> (Scene, PreparedName) {
    let scene = Scene::of_three();
    let name = scene.name();
    scene.prepare(&name, 1);
    let on_all = |rows| ["log_a", "log_b", "log_c"].map(|database| until_one(&scene, database, rows));
    on_all("pactum.incarnations");
    scene.decide_commit(&name);
    on_all("pactum.decisions");
    (scene, name)
}

/// A prepared branch, whose commit only the third server still has.
fn survivor() -> (Scene, PreparedName) {
    let (mut scene, name) = committed();
    for database in ["log_a", "log_b"] {
        scene.server.psql("postgres", &format!("DROP DATABASE {database} WITH (FORCE)")).unwrap();
        scene.server.create_database(database).unwrap();
    }
    scene.log = scene.wait(open_log(&scene.log_url)).unwrap();
    for database in ["log_a", "log_b"] {
        until_one(&scene, database, "pactum.log_state WHERE servers = 3");
    }
    scene.owner_ends();
    (scene, name)
}

#[test]
fn a_surviving_commit_is_shown_and_can_be_committed_by_hand() {
    let (scene, name) = survivor();
    assert_eq!(scene.says(&name), ("in-doubt".into(), "leave".into()));
    assert!(stdout(&scene.pactum(&["list"])).contains(SURVIVES));
    let refused = scene.finish(&[&gid(&name)]);
    assert_exit(&refused, 6);
    assert!(stderr(&refused).contains(SURVIVES) && scene.is_prepared(&name), "{refused:?}");
    let against = scene.finish(&["--overrule", "rollback", "--dry-run", &gid(&name)]);
    assert!(stderr(&against).contains(SURVIVES), "{against:?}");

    assert_exit(&scene.finish(&["--overrule", "commit", &gid(&name)]), 0);
    assert_eq!(scene.balance(1), 90);
}

#[test]
fn after_a_release_of_the_log_a_surviving_commit_is_the_decision() {
    let (scene, name) = survivor();
    let released = run(&["log", "release", "--all", "--reason", "two were lost", "--log", &scene.log_url]);
    assert_exit(&released, 0);
    assert!(stdout(&released).contains(&gid(&name)), "{released:?}");
    assert_exit(&scene.finish(&[&gid(&name)]), 0);
    assert_eq!(scene.balance(1), 90);
    assert_eq!(scene.heuristics(&name), []);
}

/// The server that is away may have the commit too, or an abort.
#[test]
fn without_one_of_the_new_servers_the_commands_say_that_they_cannot_tell() {
    let (scene, name) = survivor();
    scene.server.psql("postgres", A_IS_AWAY).unwrap();
    let refused = scene.finish(&[&gid(&name)]);
    assert!(
        stderr(&refused).contains("too few of its servers can tell") && scene.is_prepared(&name),
        "{refused:?}"
    );
    let status = run(&["log", "status", "--log", &scene.log_url]);
    assert!(stdout(&status).contains("not known until every server answers"), "{status:?}");
    scene.wait(async {
        let node = Node::over(config(), Arc::clone(&scene.log), MemoryLog::new()).await;
        let plan = ask(&node, &["quarantine", "release", "--all", "--dry-run"]).await;
        assert!(!plan.status.success() && stderr(&plan).contains("a release needs every server"), "{plan:?}");
        node.coordinator.kill();
    });
}

async fn console_offers_no_abort(node: &Node, gid: &str) {
    let address = node.coordinator.admin_addr();
    let request = format!("GET /transactions/{gid} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    let (mut socket, mut page) = (TcpStream::connect(address).await.unwrap(), String::new());
    socket.write_all(request.as_bytes()).await.unwrap();
    socket.read_to_string(&mut page).await.unwrap();
    assert!(page.contains("its commit survives") && page.contains("pactum quarantine release"), "{page}");
    for act in ["do=resolve", "do=retry"] {
        assert!(!page.contains(act), "{act}: {page}");
    }
}

#[test]
fn a_coordinator_shows_a_surviving_commit_and_never_aborts_it() {
    let (scene, name) = survivor();
    let (gid, id): (_, v1::TransactionId) = (gid(&name), name.id.into());
    let evidence: v1::Evidence = scene.evidence(&name).into();
    scene.wait(async {
        let node = Node::over(config(), Arc::clone(&scene.log), MemoryLog::new()).await;
        let says = async |args: &[&str], code| {
            let output = ask(&node, args).await;
            let text = stdout(&output) + &stderr(&output);
            assert!(text.contains(SURVIVES) && !text.contains("aborted: "), "{args:?}: {text}");
            assert_exit(&output, code);
        };
        says(&["tx", "show", &gid], 0).await;
        console_offers_no_abort(&node, &gid).await;
        // From now on the coordinator tries to close it.
        let mut participant = Participant::attach(&node, Uuid::now_v7(), &[("bank-a", false)]).await.unwrap();
        assert_eq!(inquire(&mut participant, &id, evidence.clone()).await, "quarantine");
        drop(participant);
        let bank = Database::attach(&node, "bank-a").await;
        bank.put_execution(&id, 1, &evidence.execution);
        says(&["tx", "show", &gid], 0).await;
        for command in [&["tx", "show", &gid][..], &["status"]] {
            let shown = ask(&node, command).await;
            assert!(!(stdout(&shown) + &stderr(&shown)).contains("tx resolve"), "{shown:?}");
        }
        console_offers_no_abort(&node, &gid).await;
        says(&["quarantine", "list"], 0).await;
        says(&["tx", "resolve", &gid, "--reason", "it waits", "--yes"], 6).await;
        says(&["quarantine", "release", "--all", "--reason", "two were lost", "--yes"], 0).await;
        node.coordinator.kill();
    });
    assert_eq!(scene.decision(&name).unwrap().decision, Decision::Commit);
}

#[test]
fn a_commit_that_one_of_two_answering_servers_has_missed_is_listed_without_a_write() {
    let (scene, name) = committed();
    scene.server.psql("log_c", "DELETE FROM pactum.decisions").unwrap();
    scene.server.psql("postgres", A_IS_AWAY).unwrap();
    assert_eq!(scene.says(&name), ("unsettled".into(), "leave".into()));
    let written = std::fs::read_to_string(scene.server.log_path()).unwrap();
    assert!(!written.contains("read-only transaction"), "{written}");
    assert_exit(&scene.finish(&[&gid(&name)]), 0);
    assert_eq!(scene.balance(1), 90);
}

#[test]
fn commands_read_a_log_whose_new_servers_no_coordinator_has_seen() {
    let (mut scene, name) = committed();
    scene.owner_ends();
    // Only the commands reach the new databases.
    let urls = ["new_a", "new_b"].map(|name| scene.server.create_database(name).unwrap());
    scene.log_url = format!("{} {}", urls.join(" "), scene.server.url("log_c"));
    let reads = |advice: &str| {
        assert!(stdout(&scene.pactum(&["list"])).contains(SURVIVES));
        let status = run(&["log", "status", "--log", &scene.log_url]);
        assert!(stdout(&status).contains("IN DOUBT") && stderr(&status).contains(advice), "{status:?}");
    };
    reads("`pactum log migrate` with all of them");
    assert_eq!(scene.server.psql("new_a", "SELECT to_regnamespace('pactum') IS NULL").unwrap(), "t");
    assert_exit(&run(&["log", "migrate", "--log", &scene.log_url]), 0);
    reads("start a coordinator");

    assert_exit(&run(&["log", "release", "--all", "--reason", "two were lost", "--log", &scene.log_url]), 0);
    assert_exit(&scene.finish(&[&gid(&name)]), 0);
    assert_eq!(scene.balance(1), 90);
}
