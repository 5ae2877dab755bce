//! `pactum demo transfer` with its options, and that it leaves no processes or files behind.

use std::process::Stdio;

use pactum_test_kit::Psql as _;
use pactum_test_kit::postgres;
use rustix::process::Signal;
use serde_json::Value;

use crate::support::{Run as _, Running, children, end, first, pactum, path_with, run, server_with, until};

/// Runs the demo, which must succeed, and returns its JSON object.
fn transfer(args: &[&str]) -> Value {
    let output = run(&[&["demo", "transfer", "--transfers", "40", "-o", "json"], args].concat()).exits(0);
    let summary = output.json();
    assert_eq!(output.stdout.lines().count(), 1, "{output:?}");
    assert_eq!(summary["ok"], true, "{summary}");
    assert_eq!(summary["in_doubt"], 0, "{summary}");
    assert_eq!(summary["sum_before"], summary["sum_after"], "{summary}");
    let (committed, aborted) = (summary["committed"].as_u64().unwrap(), summary["aborted"].as_u64().unwrap());
    assert_eq!(committed + aborted, 40, "{summary}");
    assert!(committed > 0 && aborted > 0, "{summary}");
    for number in ["transfers_per_second", "p50_ms", "p99_ms"] {
        assert!(summary[number].as_f64().unwrap() > 0.0, "{summary}");
    }
    summary
}

/// Runs the demo without a crash. Exactly the tenth of the transfers that exceeds the balance must be refused.
fn moves_money(args: &[&str], database: &str) {
    let summary = transfer(args);
    assert_eq!(summary["database"], database);
    assert_eq!([&summary["committed"], &summary["refused"]], [36, 4], "{summary}");
}

/// Runs the demo with a crash, which must happen. Returns what the demo reports of the crash.
fn crash(args: &[&str], at: &str) -> Value {
    let report = transfer(&[args, &["--crash", at]].concat())["crash"].take();
    assert_eq!(report["happened"], true, "{at}");
    report
}

#[test]
fn money_is_moved_and_none_is_lost() {
    moves_money(&[], "sqlite");
}

/// The README's first command.
#[test]
fn money_is_moved_on_a_machine_without_database_servers() {
    let empty = tempfile::tempdir().unwrap();
    let places = ["PATH", "PACTUM_POSTGRES_BIN", "PACTUM_MARIADB_BIN", "PACTUM_MYSQL_BIN"];
    let run = |args| pactum(args).envs(places.map(|name| (name, empty.path()))).run();
    let output = run(&["demo", "transfer"]).exits(0);
    let page = output.text();
    for words in ["SQLite", "bank-a committed", "bank-b committed", "the same"] {
        assert!(page.contains(words), "{words}:\n{page}");
    }
    run(&["demo", "transfer", "--postgres"]).says("PACTUM-0042");
}

/// As in `docs/operations/install.md`.
#[test]
fn a_visit_to_a_running_coordinator_shows_the_banks_steps_and_spoils_no_backup() {
    let (server, shop) = server_with("shop");
    server.sql("shop", "CREATE TABLE items (id int)");
    let coordinator = Running::coordinator(&shop);

    let output = run(&["demo", "transfer", "--transfers", "3", "--coordinator", coordinator.public()]);
    let page = output.exits(0).stdout;
    let counts =
        ["bank-a YES", "bank-b committed", "a bank had refused"].map(|words| page.matches(words).count());
    assert_eq!(counts, [2, 2, 0], "{page}");

    let folder = tempfile::tempdir().unwrap();
    let mut dump = pactum(&["backup", "dump", "--to=backup", "--log", &shop]);
    dump.arg(format!("--database=shop={shop}")).env("PATH", path_with(&[server.bin()])).current_dir(&folder);
    dump.run().exits(0).prints("is complete").omits("bank");
}

#[test]
fn money_is_moved_over_mutual_tls_also_through_a_crash() {
    for crash in first(1, [&["--secure", "--crash", "coordinator@decided"][..], &["--secure"]]) {
        transfer(crash);
    }
}

#[test]
fn money_is_moved_between_postgresql_databases() {
    moves_money(&["--postgres"], "postgres");
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs MariaDB: tests/run all")]
fn money_is_moved_between_postgresql_and_mariadb() {
    moves_money(&["--mysql"], "postgres+mysql");
}

#[test]
#[ignore = "tests/full repetitions"]
fn crashes_lose_no_money_in_mariadb_either() {
    for at in ["coordinator@decided", "participant@prepared", "participant@promised"] {
        crash(&["--mysql"], at);
    }
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs MariaDB: tests/run all")]
fn the_database_made_on_a_mysql_server_that_was_given_is_dropped_again() {
    use pactum_postgres_server::{MysqlKind, MysqlServer};
    for kind in MysqlKind::under_test() {
        let server = MysqlServer::start(kind).unwrap();
        transfer(&["--mysql", &server.url("")]);
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let left: Vec<String> = runtime.block_on(async {
            let pool = sqlx::MySqlPool::connect(&server.url("shop")).await.unwrap();
            let names =
                "SELECT schema_name FROM information_schema.schemata WHERE schema_name LIKE 'pactum\\_demo%'";
            sqlx::query_scalar(names).fetch_all(&pool).await.unwrap()
        });
        assert!(left.is_empty(), "{kind}: {left:?}");
    }
}

#[test]
fn a_coordinator_killed_after_the_decision_commits_all_the_same() {
    // The decision was durable before the kill, so the application must learn it (law 2).
    assert_eq!(crash(&[], "coordinator@decided")["outcome"], "committed");
}

#[test]
fn a_participant_killed_after_its_vote_keeps_its_promise() {
    assert!(crash(&[], "participant@prepared")["down_ms"].as_f64().unwrap() > 0.0);
}

#[test]
#[ignore = "tests/full repetitions"]
fn crashes_lose_no_money_in_postgresql_either() {
    for at in ["coordinator@decided", "participant@prepared"] {
        crash(&["--postgres"], at);
    }
}

#[test]
#[ignore = "tests/full repetitions"]
fn every_other_step_can_be_crashed_at_too() {
    for at in ["coordinator@vote-received", "participant@prepare-received", "participant@branch-ended"] {
        crash(&[], at);
    }
}

#[test]
fn databases_made_on_a_server_that_was_given_are_dropped_again() {
    let server = postgres::own(&[]);
    // The first host is down.
    transfer(&["--postgres", &server.superuser_url().replace('@', "@127.0.0.1:1,")]);
    let left = "select count(*) from pg_database where datname like 'pactum_demo%'";
    assert_eq!(server.sql("postgres", left), "0");
}

#[test]
fn people_see_the_steps_the_crash_and_the_sums() {
    let output = run(&["demo", "transfer", "--transfers", "20", "--crash", "coordinator@decided"]).exits(0);
    let steps =
        output.prints("prepare").prints("COMMIT durable").prints("bank-a committed").prints("refused: bank-");
    steps.prints("KILLED").prints("STARTED AGAIN").prints("the same").says("Next: pactum demo transfer");
}

#[test]
fn a_run_too_short_for_a_refusal_does_not_count_as_done() {
    let output = run(&["demo", "transfer", "--transfers", "1", "-o", "json"]).exits(1);
    assert_eq!(output.says("PACTUM-0041").json_lines().pop().unwrap()["ok"], false);
}

/// Whether the process runs. A zombie does not count.
fn runs(pid: u32) -> bool {
    std::fs::read_to_string(format!("/proc/{pid}/stat"))
        .is_ok_and(|stat| !stat.rsplit_once(')').is_some_and(|(_, rest)| rest.trim_start().starts_with('Z')))
}

#[test]
fn no_child_outlives_the_command_however_that_ends() {
    for signal in [Signal::KILL, Signal::INT, Signal::TERM] {
        let directory = tempfile::tempdir().unwrap();
        let mut demo = pactum(&["demo", "transfer", "--transfers", "1000000", "-o", "json"]);
        demo.env("TMPDIR", directory.path()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut parent = demo.spawn().unwrap();
        let children = until("three children run", || Some(children(&parent)).filter(|all| all.len() == 3));
        let status = end(&mut parent, signal);
        if signal != Signal::KILL {
            assert_eq!(status.code(), Some(130), "{signal:?}");
        }
        for child in children {
            until("the child has ended", || !runs(child));
        }
        let left: Vec<_> = std::fs::read_dir(directory.path()).unwrap().collect();
        assert!(left.is_empty(), "{signal:?} left {left:?}");
    }
}
