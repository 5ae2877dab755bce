//! `pactum branch` when the log is lost, unreachable, or a file that a coordinator has open.

use std::time::Duration;

use pactum_test_kit::Psql as _;
use pactum_timers::log::{CONNECT_LIMIT_MAX, CONNECT_LIMIT_MIN};

use super::gid;
use super::scene::Scene;
use crate::support::{Folder, Running, run, run_with, server_with, step};

#[test]
fn branches_of_a_former_cluster_are_listed_and_can_be_ended_although_its_log_is_gone() {
    let scene = Scene::new();
    let name = scene.prepared(1);
    let log = scene.server.create_database("new_log").unwrap();
    run(&["log", "migrate", "--log", &log]).exits(0);
    let with_new_log = |args: &[&str]| {
        let (verb, rest) = args.split_first().unwrap();
        run(&[&["branch", verb, "--database", &scene.bank_url, "--log", &log], rest].concat())
    };
    let former = name.cluster.to_string();
    with_new_log(&["list"]).exits(0).prints(&format!("1 branch of cluster {former} prepared here too"));
    let list = with_new_log(&["list", "-o", "json"]).json();
    assert_eq!(list["branches"], serde_json::json!([]));
    assert_eq!(list["other_clusters"][0]["count"], 1);

    let reason = ["--yes", "--reason", "the log was deleted"];
    let refused = with_new_log(&[&["finish", &gid(&name)], &reason[..]].concat());
    refused.exits(6).says(&format!("it belongs to cluster {former}")).says("--log-lost");

    let by_hand = ["--cluster", &former, "--overrule", "rollback", "--log-lost"];
    let answers = scene.finish(&[&[gid(&name).as_str()], &by_hand[..]].concat());
    answers.exits(2).says("the log of that cluster answers");
    // The log's server answers, but refuses the login. The log may still exist, and have the decision.
    scene.server.sql("log", "CREATE ROLE stranger LOGIN PASSWORD 'other'");
    let stranger = scene.log_url.replacen("//postgres:", "//stranger:", 1);
    let with_log = |log: &str| {
        let place = ["branch", "finish", "--database", &scene.bank_url, "--log", log, &gid(&name)];
        run(&[&place[..], &by_hand[..], &reason[..]].concat())
    };
    with_log(&stranger).fails().says("the log may still exist");
    assert!(scene.is_prepared(&name));
    with_log("sqlite:/nowhere/deleted.db").exits(0);
    assert!(!scene.is_prepared(&name));
    scene.prepare(&name, 1);
    with_new_log(&[&["finish", &gid(&name)], &by_hand[..], &reason[..]].concat()).exits(0);
    assert!(!scene.is_prepared(&name));
    assert_eq!(scene.balance(1), 100);
}

#[test]
fn without_the_log_only_an_overruling_that_says_so_goes_on_and_leaves_a_row() {
    let scene = Scene::apart();
    let (name, other) = (scene.prepared(1), scene.prepared(2));
    scene.owner_ends();
    // The log answers, so a commit before the decision is refused, even with --log-unreachable.
    let refused = scene.finish(&["--overrule", "commit", "--log-unreachable", &gid(&name)]);
    refused.exits(6).says("PACTUM-0025");

    let log_server = scene.log_server.as_ref().unwrap();
    log_server.stop().unwrap();
    assert_eq!(scene.says(&name), ("unreachable".into(), "leave".into()));
    for args in [&["--all"][..], &[&gid(&name)], &["--overrule", "commit", &gid(&name)]] {
        scene.finish(args).exits(4).says("LOG_UNREACHABLE (PACTUM-0032)");
    }
    assert!(scene.is_prepared(&name) && scene.is_prepared(&other));

    // The table for the record would stop a subscriber that lacks it.
    scene.sql("CREATE PUBLICATION everything FOR ALL TABLES");
    let refused = scene.finish(&["--overrule", "commit", "--log-unreachable", &gid(&name)]);
    assert!(scene.is_prepared(&name));
    scene.sql(&step(&refused.stderr, "2. State"));

    let args = ["--overrule", "commit", "--log-unreachable", "--who", "ada", "-o", "json", &gid(&name)];
    let json = scene.finish(&args).exits(0).json();
    let branch = &json["branches"][0];
    assert!(branch["did"] == "committed" && branch["overruled_row"] == 1, "{json}");
    assert!(branch["notes"].to_string().contains("coordinators detect it by evidence"), "{json}");
    assert_eq!(scene.balance(1), 90);
    let row =
        "SELECT name, action, who, reason, result, ended_at >= begun_at FROM pactum_participant.overruled";
    assert_eq!(scene.sql(row), format!("{name}|commit|ada|no coordinator left|committed|t"));
    scene.finish(&["--overrule", "rollback", "--log-unreachable", &gid(&other)]).exits(0);
    assert_eq!(scene.balance(2), 100);

    // The server runs again. If it answers, the log does not count as unreachable, even if it cannot be opened.
    log_server.restart().unwrap();
    let third = scene.prepared(3);
    let (wrong, gid) = (scene.log_url.replace("/log", "/nowhere"), gid(&third));
    let args = ["branch", "finish", "--database", &scene.bank_url, "--yes", "--reason", "r", &gid];
    let overrule = |how, log| [&args[..], &["--overrule", how, "--log", log, "--log-unreachable"]].concat();
    run(&overrule("commit", &wrong)).exits(4).says("only allowed if the log's server");
    assert!(scene.is_prepared(&third));
    // A server that accepts connections but never answers counts as unreachable.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let hung = format!("postgres://u@{}/log", silent.local_addr().unwrap());
    let timers = [CONNECT_LIMIT_MIN, CONNECT_LIMIT_MAX].map(|timer| (timer, Duration::from_millis(300)));
    run_with(&timers, &overrule("rollback", &hung)).exits(0);
    assert!(!scene.is_prepared(&third));
}

#[test]
fn a_log_in_a_file_is_asked_only_if_nobody_has_it_and_never_made_anew() {
    let (folder, (_server, bank)) = (Folder::new(), server_with("bank"));
    let log = folder.log();
    let args = ["branch", "finish", "--database", &bank, "--log", &log, "--yes", "--reason", "r", "--all"];
    run(&args).exits(4).says("there is no such file");
    assert!(!folder.path().join("log.db").exists());

    let coordinator = Running::coordinator(&log);
    run(&args).exits(6).says("LOG_IN_USE (PACTUM-0035)");
    drop(coordinator);
    run(&args).exits(0).says("there is nothing to finish");
}
