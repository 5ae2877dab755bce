//! `pactum branch` when the log is lost, unreachable, or a file that a coordinator has open.

use std::time::Duration;

use pactum_postgres_server::PostgresServer;
use pactum_timers::log::{CONNECT_LIMIT_MAX, CONNECT_LIMIT_MIN};

use super::gid;
use super::scene::Scene;
use crate::support::{Coordinator, assert_exit, run, run_with, serve, stderr, stdout};

#[test]
fn branches_of_a_former_cluster_are_listed_and_can_be_ended_although_its_log_is_gone() {
    let scene = Scene::new();
    let name = scene.name();
    scene.prepare(&name, 1);
    let log = scene.server.create_database("new_log").unwrap();
    assert_exit(&run(&["log", "migrate", "--log", &log]), 0);
    let with_new_log = |args: &[&str]| {
        let (verb, rest) = args.split_first().unwrap();
        run(&[&["branch", verb, "--database", &scene.bank_url, "--log", &log], rest].concat())
    };
    let former = name.cluster.to_string();
    let list = with_new_log(&["list"]);
    assert_exit(&list, 0);
    assert!(stdout(&list).contains(&format!("1 branch of cluster {former} prepared here too")), "{list:?}");
    let list: serde_json::Value =
        serde_json::from_str(&stdout(&with_new_log(&["list", "-o", "json"]))).unwrap();
    assert_eq!(list["branches"], serde_json::json!([]));
    assert_eq!(list["other_clusters"][0]["count"], 1);

    let reason = ["--yes", "--reason", "the log was deleted"];
    let refused = with_new_log(&[&["finish", &gid(&name)], &reason[..]].concat());
    assert_exit(&refused, 6);
    assert!(stderr(&refused).contains(&format!("it belongs to cluster {former}")), "{}", stderr(&refused));
    assert!(stderr(&refused).contains("--log-lost"), "{}", stderr(&refused));

    let by_hand = ["--cluster", &former, "--overrule", "rollback", "--log-lost"];
    let answers = scene.finish(&[&[gid(&name).as_str()], &by_hand[..]].concat());
    assert_exit(&answers, 2);
    assert!(stderr(&answers).contains("the log of that cluster answers"), "{}", stderr(&answers));
    // The log's server answers, but refuses the login. The log may still exist, and have the decision.
    scene.server.psql("log", "CREATE ROLE stranger LOGIN PASSWORD 'other'").unwrap();
    let stranger = scene.log_url.replacen("//postgres:", "//stranger:", 1);
    let with_log = |log: &str| {
        let place = ["branch", "finish", "--database", &scene.bank_url, "--log", log, &gid(&name)];
        run(&[&place[..], &by_hand[..], &reason[..]].concat())
    };
    let refused = with_log(&stranger);
    assert!(!refused.status.success());
    assert!(stderr(&refused).contains("the log may still exist"), "{}", stderr(&refused));
    assert!(scene.is_prepared(&name));
    assert_exit(&with_log("sqlite:/nowhere/deleted.db"), 0);
    assert!(!scene.is_prepared(&name));
    scene.prepare(&name, 1);
    assert_exit(&with_new_log(&[&["finish", &gid(&name)], &by_hand[..], &reason[..]].concat()), 0);
    assert!(!scene.is_prepared(&name));
    assert_eq!(scene.balance(1), 100);
}

#[test]
fn without_the_log_only_an_overruling_that_says_so_goes_on_and_leaves_a_row() {
    let scene = Scene::apart();
    let (name, other) = (scene.name(), scene.name());
    scene.prepare(&name, 1);
    scene.prepare(&other, 2);
    scene.owner_ends();
    // The log answers, so a commit before the decision is refused, even with --log-unreachable.
    let refused = scene.finish(&["--overrule", "commit", "--log-unreachable", &gid(&name)]);
    assert_exit(&refused, 6);
    assert!(stderr(&refused).contains("PACTUM-0025"), "{}", stderr(&refused));

    let log_server = scene.log_server.as_ref().unwrap();
    log_server.stop().unwrap();
    assert_eq!(scene.says(&name), ("unreachable".into(), "leave".into()));
    for args in [&["--all"][..], &[&gid(&name)], &["--overrule", "commit", &gid(&name)]] {
        let refused = scene.finish(args);
        assert_exit(&refused, 4);
        assert!(stderr(&refused).contains("LOG_UNREACHABLE (PACTUM-0032)"), "{}", stderr(&refused));
    }
    assert!(scene.is_prepared(&name) && scene.is_prepared(&other));

    // The table for the record would stop a subscriber that lacks it.
    scene.server.psql("bank", "CREATE PUBLICATION everything FOR ALL TABLES").unwrap();
    let refused = scene.finish(&["--overrule", "commit", "--log-unreachable", &gid(&name)]);
    assert!(scene.is_prepared(&name));
    scene.server.psql("bank", &crate::support::step(&stderr(&refused), "2. State")).unwrap();

    let args = ["--overrule", "commit", "--log-unreachable", "--who", "ada", "-o", "json", &gid(&name)];
    let output = scene.finish(&args);
    assert_exit(&output, 0);
    let json: serde_json::Value = serde_json::from_str(&stdout(&output)).unwrap();
    assert_eq!(
        (json["branches"][0]["did"].as_str(), json["branches"][0]["overruled_row"].as_i64()),
        (Some("committed"), Some(1))
    );
    assert!(
        json["branches"][0]["notes"].to_string().contains("coordinators detect it by evidence"),
        "{json}"
    );
    assert_eq!(scene.balance(1), 90);
    let row = scene
        .server
        .psql("bank", "SELECT name, action, who, reason, result, ended_at >= begun_at FROM pactum_participant.overruled")
        .unwrap();
    assert_eq!(row.trim(), format!("{name}|commit|ada|no coordinator left|committed|t"));
    assert_exit(&scene.finish(&["--overrule", "rollback", "--log-unreachable", &gid(&other)]), 0);
    assert_eq!(scene.balance(2), 100);

    // The server runs again. If it answers, the log does not count as unreachable, even if it cannot be opened.
    log_server.restart().unwrap();
    let third = scene.name();
    scene.prepare(&third, 3);
    let wrong = scene.log_url.replace("/log", "/nowhere");
    let refused = run(&[
        "branch",
        "finish",
        "--database",
        &scene.bank_url,
        "--log",
        &wrong,
        "--yes",
        "--reason",
        "r",
        "--overrule",
        "commit",
        "--log-unreachable",
        &gid(&third),
    ]);
    assert_exit(&refused, 4);
    assert!(stderr(&refused).contains("only allowed if the log's server"), "{}", stderr(&refused));
    assert!(scene.is_prepared(&third));
    // A server that accepts connections but never answers counts as unreachable.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let hung = format!("postgres://u@{}/log", silent.local_addr().unwrap());
    let gid = gid(&third);
    let args = ["branch", "finish", "--database", &scene.bank_url, "--log", &hung, "--yes", "--reason", "r"];
    let overrule = ["--overrule", "rollback", "--log-unreachable", &gid];
    let timers = [CONNECT_LIMIT_MIN, CONNECT_LIMIT_MAX].map(|timer| (timer, Duration::from_millis(300)));
    assert_exit(&run_with(&timers, &[&args[..], &overrule[..]].concat()), 0);
    assert!(!scene.is_prepared(&third));
}

#[test]
fn a_log_in_a_file_is_asked_only_if_nobody_has_it_and_never_made_anew() {
    let directory = tempfile::tempdir().unwrap();
    let server = PostgresServer::start().unwrap();
    let bank = server.create_database("bank").unwrap();
    let missing = directory.path().join("missing.db");
    let log = format!("sqlite:{}", missing.display());
    let args = ["branch", "finish", "--database", &bank, "--log", &log, "--yes", "--reason", "r", "--all"];
    let refused = run(&args);
    assert_exit(&refused, 4);
    assert!(stderr(&refused).contains("there is no such file") && !missing.exists(), "{}", stderr(&refused));

    let used = directory.path().join("used.db");
    let log = format!("sqlite:{}", used.display());
    let coordinator = Coordinator::start(serve(&log, &[]));
    let args = ["branch", "finish", "--database", &bank, "--log", &log, "--yes", "--reason", "r", "--all"];
    let refused = run(&args);
    assert_exit(&refused, 6);
    assert!(stderr(&refused).contains("LOG_IN_USE (PACTUM-0035)"), "{}", stderr(&refused));
    drop(coordinator);
    let free = run(&args);
    assert_exit(&free, 0);
    assert!(stderr(&free).contains("there is nothing to finish"), "{}", stderr(&free));
}
