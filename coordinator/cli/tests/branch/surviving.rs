//! What operators see and can do if a commit survives on one of the log's three servers.

use std::sync::Arc;

use pactum_coordinator::decision_log::memory::MemoryLog;
use pactum_coordinator::open_log;
use pactum_core::id::PreparedName;
use pactum_core::outcome::Decision;
use pactum_proto::v1;
use pactum_test_kit::Psql as _;
use uuid::Uuid;

use super::gid;
use super::same_answer::inquire;
use super::scene::Scene;
use crate::common::database::Database;
use crate::common::{Node, Participant, config};
use crate::support::{ask_at, get, run, until};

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
    let name = scene.prepared(1);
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
        scene.server.sql("postgres", &format!("DROP DATABASE {database} WITH (FORCE)"));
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
    scene.pactum(&["list"]).prints(SURVIVES);
    let refused = scene.finish(&[&gid(&name)]).exits(6);
    assert!(refused.stderr.contains(SURVIVES) && scene.is_prepared(&name), "{refused:?}");
    scene.finish(&["--overrule", "rollback", "--dry-run", &gid(&name)]).says(SURVIVES);

    scene.finish(&["--overrule", "commit", &gid(&name)]).exits(0);
    assert_eq!(scene.balance(1), 90);
}

#[test]
fn after_a_release_of_the_log_a_surviving_commit_is_the_decision() {
    let (scene, name) = survivor();
    let released = run(&["log", "release", "--all", "--reason", "two were lost", "--log", &scene.log_url]);
    released.exits(0).prints(&gid(&name));
    scene.finish(&[&gid(&name)]).exits(0);
    assert_eq!(scene.balance(1), 90);
    assert_eq!(scene.heuristics(&name), []);
}

/// The server that is away may have the commit too, or an abort.
#[test]
fn without_one_of_the_new_servers_the_commands_say_that_they_cannot_tell() {
    let (scene, name) = survivor();
    scene.server.sql("postgres", A_IS_AWAY);
    let refused = scene.finish(&[&gid(&name)]);
    assert!(refused.stderr.contains("too few of its servers can tell"), "{refused:?}");
    assert!(scene.is_prepared(&name), "{refused:?}");
    run(&["log", "status", "--log", &scene.log_url]).prints("not known until every server answers");
    scene.wait(async {
        let node = Node::over(config(), Arc::clone(&scene.log), MemoryLog::new()).await;
        let plan = ask_at(&node.coordinator.admin_url(), &["quarantine", "release", "--all", "--dry-run"]);
        plan.fails().says("a release needs every server");
        node.coordinator.kill();
    });
}

fn console_offers_no_abort(admin: &str, gid: &str) {
    let page = get(admin, &format!("/transactions/{gid}")).body;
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
        let admin = node.coordinator.admin_url();
        let says = |args: &[&str], code| {
            let output = ask_at(&admin, args).exits(code).omits("aborted: ");
            assert!(output.text().contains(SURVIVES), "{output:?}");
        };
        says(&["tx", "show", &gid], 0);
        console_offers_no_abort(&admin, &gid);
        // From now on the coordinator tries to close it.
        let mut participant = Participant::attach(&node, Uuid::now_v7(), &[("bank-a", false)]).await.unwrap();
        assert_eq!(inquire(&mut participant, &id, evidence.clone()).await, "quarantine");
        drop(participant);
        let bank = Database::attach(&node, "bank-a").await;
        bank.put_execution(&id, 1, &evidence.execution);
        says(&["tx", "show", &gid], 0);
        for command in [&["tx", "show", &gid][..], &["status"]] {
            ask_at(&admin, command).omits("tx resolve");
        }
        console_offers_no_abort(&admin, &gid);
        says(&["quarantine", "list"], 0);
        says(&["tx", "resolve", &gid, "--reason", "it waits", "--yes"], 6);
        says(&["quarantine", "release", "--all", "--reason", "two were lost", "--yes"], 0);
        node.coordinator.kill();
    });
    assert_eq!(scene.decision(&name).unwrap().decision, Decision::Commit);
}

#[test]
fn a_commit_that_one_of_two_answering_servers_has_missed_is_listed_without_a_write() {
    let (scene, name) = committed();
    scene.server.sql("log_c", "DELETE FROM pactum.decisions");
    scene.server.sql("postgres", A_IS_AWAY);
    assert_eq!(scene.says(&name), ("unsettled".into(), "leave".into()));
    let written = std::fs::read_to_string(scene.server.log_path()).unwrap();
    assert!(!written.contains("read-only transaction"), "{written}");
    scene.finish(&[&gid(&name)]).exits(0);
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
        scene.pactum(&["list"]).prints(SURVIVES);
        run(&["log", "status", "--log", &scene.log_url]).prints("IN DOUBT").says(advice);
    };
    reads("`pactum log migrate` with all of them");
    assert_eq!(scene.server.sql("new_a", "SELECT to_regnamespace('pactum') IS NULL"), "t");
    run(&["log", "migrate", "--log", &scene.log_url]).exits(0);
    reads("start a coordinator");

    run(&["log", "release", "--all", "--reason", "two were lost", "--log", &scene.log_url]).exits(0);
    scene.finish(&[&gid(&name)]).exits(0);
    assert_eq!(scene.balance(1), 90);
}
