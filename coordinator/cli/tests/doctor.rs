//! `pactum check`, `doctor`, `debug bundle` and `config`, with real coordinators and real logs.

use std::io::Read as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use serde_json::Value;

use crate::support::{Folder, Ran, Run as _, Running, find, pactum, password, run, server_with, until};

/// How many findings say that a write was far too slow. That depends on the machine.
fn slow_writes(findings: &[Value]) -> i32 {
    let is_latency = |finding: &Value| finding["what"].as_str().unwrap().starts_with("write latency");
    findings.iter().map(|finding| i32::from(is_latency(finding) && finding["level"] == "bad")).sum()
}

#[test]
fn a_check_answers_with_the_numbers_that_monitors_know() {
    let directory = tempfile::tempdir().unwrap();
    let coordinator = Running::dev(directory.path());
    coordinator.ask(&["check"]).exits(0).prints("OK  no problems");
    let nagios = coordinator.ask(&["check", "--format", "nagios"]).exits(0);
    let line = "PACTUM OK - no problems | problems=0";
    assert!(nagios.stdout.starts_with(line), "{nagios:?}");
    coordinator.ask(&["check", "--format", "prometheus"]).prints("\npactum_check_status 0\n");
    let document = coordinator.ask(&["check", "-o", "json"]).json();
    assert_eq!(document["status"], "ok");
    assert_eq!(document["problems"], serde_json::json!([]));

    let missing = coordinator.ask(&["check", "--expect", "bank-a", "--format", "json"]).exits(2);
    assert_eq!(missing.json()["status"], "critical");
    coordinator.ask(&["check", "--min-coordinators", "2"]).exits(2);
    // Wrong usage exits with 3 (unknown), since monitoring would take 2 for critical.
    coordinator.ask(&["check", "--max-age", "soon"]).exits(3);
    coordinator.ask(&["status", "--timeout", "soon"]).exits(2);
    // The public port does not have this service, so the state is unknown.
    run(&["check", "--server", coordinator.public()]).exits(3);
    let admin = coordinator.admin().to_owned();
    drop(coordinator);
    let gone = run(&["check", "--server", &admin, "--format", "nagios"]).exits(2);
    assert!(gone.stdout.starts_with("PACTUM CRITICAL - no connection"), "{gone:?}");
}

#[test]
fn a_check_sees_a_log_that_is_gone() {
    let (server, log) = server_with("log");
    let coordinator = Running::coordinator(&log);
    coordinator.ask(&["check"]).exits(0);
    coordinator.ask(&["check", "--min-standbys", "1"]).exits(1);
    server.stop().unwrap();
    let critical = || Some(coordinator.ask(&["check"])).filter(|seen| seen.status.code() == Some(2));
    until("the coordinator has noticed", critical).prints("CRITICAL");
}

#[test]
fn the_doctor_finds_what_is_wrong_with_a_log_and_says_what_to_do() {
    let (server, log) = server_with("log");
    let look =
        |args: &[&str]| run(&[&["doctor", "--no-coordinator", "--log", &log, "-o", "json"], args].concat());
    let finding = |document: &Value, what: &str| find(&document["findings"], "what", what).clone();
    // The log has no schema yet, and `doctor` does not create it.
    for _ in 0..2 {
        let empty = look(&[]).exits(1);
        assert_eq!(finding(&empty.json(), "schema")["found"], "not found");
    }
    run(&["log", "migrate", "--log", &log]).exits(0);
    let well = look(&[]);
    let document = well.json();
    let slow = slow_writes(document["findings"].as_array().unwrap());
    well.exits(slow);
    assert_eq!(document["bad"], slow);
    for what in [
        "server version",
        "fsync",
        "full_page_writes",
        "synchronous_commit",
        "autovacuum",
        "clock, against ours",
        "write latency, from here",
        "size",
        "schema",
        "oldest decision",
        "dead rows",
        "connections",
    ] {
        assert!(finding(&document, what)["found"].as_str().is_some());
    }
    let standbys = finding(&document, "synchronous standbys");
    assert_eq!(standbys["level"], "warn");
    assert!(standbys["next"].as_str().unwrap().contains("ANY 1 (a, b)") && standbys["reference"].is_string());
    look(&["--strict"]).exits(1);

    server.set("synchronous_commit", "off").unwrap();
    let loses = look(&["--problems"]).exits(1);
    let document = loses.json();
    assert_eq!(finding(&document, "synchronous_commit")["level"], "bad");
    assert_eq!(document["findings"][0]["level"], "bad", "the worst first");
    assert!(document["findings"].as_array().unwrap().iter().all(|finding| finding["level"] != "ok"));
    loses.omits(password(&log));
    run(&["doctor", "--no-coordinator", "--log", &log]).prints("-> set it to on");

    server.stop().unwrap();
    let gone = look(&[]).exits(1);
    assert_eq!(finding(&gone.json(), "answers")["level"], "bad");
    run(&["doctor", "--no-coordinator"]).exits(2);
}

#[test]
fn the_doctor_asks_a_coordinator_and_one_that_is_gone_is_a_finding() {
    let directory = tempfile::tempdir().unwrap();
    let coordinator = Running::dev(directory.path());
    let output = coordinator.ask(&["doctor", "-o", "jsonl"]);
    let lines = output.json_lines();
    output.exits(slow_writes(&lines));
    let found = |about: &str, what: &str| {
        let line = lines.iter().find(|line| line["about"] == about && line["what"] == what);
        line.unwrap_or_else(|| panic!("no {about} {what}: {lines:?}"))["level"].as_str().unwrap().to_owned()
    };
    assert_eq!(found("coordinator", "version"), "ok");
    assert_eq!(found("cluster", "problems"), "ok");
    assert_eq!(found("log", "kind"), "warn");
    assert!(["ok", "warn", "bad"].contains(&found("log", "write latency, from the coordinator").as_str()));
    assert_eq!(found("participants", "attached"), "warn");
    let admin = coordinator.admin().to_owned();
    drop(coordinator);
    let gone = run(&["doctor", "--server", &admin]);
    gone.exits(1).prints("BAD  coordinator  answers  no connection").prints("pactum branch list");
}

/// The names and texts of a bundle's files.
fn read(path: &Path) -> Vec<(String, String)> {
    let file = std::fs::File::open(path).unwrap();
    let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(file));
    let mut files = Vec::new();
    for entry in archive.entries().unwrap() {
        let mut entry = entry.unwrap();
        let name = entry.path().unwrap().display().to_string();
        let mut text = String::new();
        entry.read_to_string(&mut text).unwrap();
        files.push((name.strip_prefix("pactum-debug/").unwrap().to_owned(), text));
    }
    files
}

#[test]
fn a_bundle_holds_every_part_and_no_secret_and_overwrites_nothing() {
    let (_server, log) = server_with("log");
    let coordinator = Running::coordinator(&log);
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("bundle.tar.gz");
    let file = path.display().to_string();
    let output = coordinator.ask(&["debug", "bundle", "--file", &file, "--log", &log, "-o", "json"]);
    let document = output.json();
    assert_eq!(document["left_out"].as_array().unwrap().len(), 0, "{document}");
    output.exits(0);
    assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);

    let files = read(&path);
    let text =
        |name: &str| &files.iter().find(|(found, _)| found == name).unwrap_or_else(|| panic!("no {name}")).1;
    for name in [
        "versions.json",
        "doctor.json",
        "coordinator.json",
        "overview.json",
        "log.json",
        "configuration.json",
        "in-doubt.json",
        "transactions.json",
        "participants.json",
        "branches.json",
        "heuristics.json",
        "audit.json",
    ] {
        serde_json::from_str::<Value>(text(name)).unwrap();
        assert!(text("README.txt").contains(name), "{name} is not told of");
    }
    assert!(text("metrics.txt").contains("pactum_"), "{}", text("metrics.txt"));
    assert!(text("README.txt").contains("Left out on purpose"));
    let configuration = text("configuration.json");
    assert!(configuration.contains("postgres://postgres@127.0.0.1"), "{configuration}");
    assert!(text("doctor.json").contains("write latency, from here"));
    let password = password(&log);
    assert!(password.len() > 3);
    for (name, text) in &files {
        assert!(!text.contains(password), "{name} shows the password");
    }

    let before = std::fs::read(&path).unwrap();
    coordinator.ask(&["debug", "bundle", "--file", &file]).exits(6);
    assert_eq!(std::fs::read(&path).unwrap(), before);

    // A bundle is needed most when the coordinator does not answer.
    let admin = coordinator.admin().to_owned();
    drop(coordinator);
    let partial = directory.path().join("partial.tar.gz");
    let mut bundle = pactum(&["debug", "bundle", "--server", &admin, "--log", &log, "--file"]);
    bundle.arg(&partial).run().exits(8);
    let files = read(&partial);
    assert!(files[0].1.contains("everything that a coordinator tells"), "{}", files[0].1);
    assert!(
        files.iter().any(|(name, text)| name == "doctor.json" && text.contains("write latency, from here"))
    );
}

#[test]
fn settings_are_shown_with_the_origin_of_each_and_the_running_ones_too() {
    let directory = Folder::new();
    let file = directory.write("pactum.toml", "lease = '9s'\nheartbeat = '1s'\nretry_cap = '4s'\n");
    let log = directory.log();
    let settings = ["--config", &file, "--log", &log, "--set", "heartbeat=2s", "--listen", "127.0.0.1:0"];
    let origins = |output: &Ran| -> Vec<(String, String, String)> {
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        let document = output.json();
        let list = document["settings"].as_array().unwrap().clone();
        list.iter().map(|one| (text(&one["key"]), text(&one["value"]), text(&one["origin"]))).collect()
    };
    let expected = [
        ("admin_listen", "127.0.0.1:0", "environment PACTUM_ADMIN_LISTEN".to_owned()),
        ("drain", "7s", "environment PACTUM_DRAIN".to_owned()),
        ("heartbeat", "2s", "option --set".to_owned()),
        ("lease", "9s", format!("file {file}")),
        ("listen", "127.0.0.1:0", "option --listen".to_owned()),
        ("log", log.as_str(), "option --log".to_owned()),
        ("retry_cap", "4s", format!("file {file}")),
    ];
    let shows = |found: &[(String, String, String)]| {
        for (key, value, origin) in &expected {
            let one = (String::from(*key), String::from(*value), origin.clone());
            assert!(found.contains(&one), "{one:?} is not among {found:?}");
        }
    };
    let with_environment = |args: &[&str]| {
        let mut command = pactum(&[args, &settings[..]].concat());
        command.env("PACTUM_DRAIN", "7s").env("PACTUM_ADMIN_LISTEN", "127.0.0.1:0");
        command
    };
    let effective = with_environment(&["config", "show", "-o", "json"]).run().exits(0);
    let found = origins(&effective);
    shows(&found);
    assert!(found.contains(&("retention".into(), "7days".into(), "default".into())), "{found:?}");
    let set = origins(&with_environment(&["config", "show", "--origin", "-o", "json"]).run());
    assert_eq!(set.len(), expected.len(), "{set:?}");
    with_environment(&["config", "check"]).run().exits(0);
    assert!(!directory.path().join("log.db").exists(), "looking opens no log");

    let coordinator = Running::start(with_environment(&["serve", "-o", "json"]));
    let running = coordinator.ask(&["config", "show", "--running", "-o", "json"]).exits(0);
    shows(&origins(&running));
    drop(coordinator);

    let missing = ["--tls-cert", "missing.pem", "--tls-key", "missing.pem"];
    let with_missing = [&["config", "check", "--log", "sqlite:x"][..], &missing].concat();
    for (args, said) in [
        (&["config", "check"][..], "no decision log"),
        (&["config", "check", "--log", "sqlite:x", "--set", "lease=1s"], "lease"),
        (&["config", "check", "--log", "sqlite:x", "--set", "leese=1s"], "did you mean lease?"),
        (&with_missing, "missing.pem"),
        (&["config", "show", "--set", "lease=soon"], "lease"),
    ] {
        run(args).exits(2).says(said);
    }
    // Invalid settings are shown as well, but never a password.
    let told = run(&["config", "show", "--log", "postgres://u:canary@h/db", "--set", "lease=1s"]);
    told.exits(0).prints("postgres://u@h/db").omits("canary");
}
