//! `pactum demo transfer` with its options, and that it leaves no processes or files behind.

use std::collections::BTreeSet;
use std::process::Stdio;

use crate::support::{Coordinator, assert_exit, first, pactum, run, serve, stderr, stdout};
use rustix::process::Signal;
use serde_json::Value;

/// Runs the demo, which must succeed, and returns its JSON object.
fn transfer(args: &[&str]) -> Value {
    let output = run(&[&["demo", "transfer", "--transfers", "40", "-o", "json"], args].concat());
    assert_exit(&output, 0);
    let text = stdout(&output);
    let summary: Value = serde_json::from_str(text.lines().last().unwrap()).unwrap();
    assert_eq!(text.lines().count(), 1, "{text}");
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

#[test]
fn money_is_moved_and_none_is_lost() {
    let summary = transfer(&[]);
    assert_eq!(summary["database"], "sqlite");
    // Exactly the tenth of the transfers that exceeds the balance.
    assert_eq!(
        (summary["committed"].as_u64(), summary["refused"].as_u64()),
        (Some(36), Some(4)),
        "{summary}"
    );
}

/// The README's first command.
#[test]
fn money_is_moved_on_a_machine_without_database_servers() {
    let empty = tempfile::tempdir().unwrap();
    let places = ["PATH", "PACTUM_POSTGRES_BIN", "PACTUM_MARIADB_BIN", "PACTUM_MYSQL_BIN"];
    let run = |args| pactum(args).envs(places.map(|name| (name, empty.path()))).output().unwrap();
    let output = run(&["demo", "transfer"]);
    assert_exit(&output, 0);
    let page = stdout(&output) + &stderr(&output);
    for words in ["SQLite", "bank-a committed", "bank-b committed", "the same"] {
        assert!(page.contains(words), "{words}:\n{page}");
    }
    let refused = run(&["demo", "transfer", "--postgres"]);
    assert!(stderr(&refused).contains("PACTUM-0042"), "PostgreSQL is missing: {refused:?}");
}

/// As in `docs/install.md`.
#[test]
fn a_visit_to_a_running_coordinator_shows_the_banks_steps_and_spoils_no_backup() {
    let server = pactum_postgres_server::PostgresServer::start().unwrap();
    let shop = server.create_database("shop").unwrap();
    server.psql("shop", "CREATE TABLE items (id int)").unwrap();
    let coordinator = Coordinator::start(serve(&shop, &[]));

    let output = run(&["demo", "transfer", "--transfers", "3", "--coordinator", &coordinator.public]);
    assert_exit(&output, 0);
    let page = stdout(&output);
    let counts =
        ["bank-a YES", "bank-b committed", "a bank had refused"].map(|words| page.matches(words).count());
    assert_eq!(counts, [2, 2, 0], "{page}");

    let folder = tempfile::tempdir().unwrap();
    let path = format!("{}:{}", server.bin().display(), std::env::var("PATH").unwrap());
    let mut dump = pactum(&["backup", "dump", "--require-all", "--to=backup", "--log", &shop]);
    dump.arg(format!("--database=shop={shop}")).env("PATH", path).current_dir(&folder);
    let output = dump.output().unwrap();
    assert_exit(&output, 0);
    assert!(stdout(&output).contains("is complete") && !stderr(&output).contains("bank"), "{output:?}");
}

#[test]
fn money_is_moved_over_mutual_tls_also_through_a_crash() {
    for crash in first(1, [&["--secure", "--crash", "coordinator@decided"][..], &["--secure"]]) {
        transfer(crash);
    }
}

#[test]
fn money_is_moved_between_postgresql_databases() {
    let summary = transfer(&["--postgres"]);
    assert_eq!(summary["database"], "postgres");
    assert_eq!(
        (summary["committed"].as_u64(), summary["refused"].as_u64()),
        (Some(36), Some(4)),
        "{summary}"
    );
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs MariaDB: tests/run all")]
fn money_is_moved_between_postgresql_and_mariadb() {
    let summary = transfer(&["--mysql"]);
    assert_eq!(summary["database"], "postgres+mysql");
    assert_eq!(
        (summary["committed"].as_u64(), summary["refused"].as_u64()),
        (Some(36), Some(4)),
        "{summary}"
    );
}

#[test]
#[ignore = "tests/full repetitions"]
fn crashes_lose_no_money_in_mariadb_either() {
    for crash in ["coordinator@decided", "participant@prepared", "participant@promised"] {
        let summary = transfer(&["--mysql", "--crash", crash]);
        assert_eq!(summary["crash"]["happened"], true, "{crash}");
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
    let summary = transfer(&["--crash", "coordinator@decided"]);
    assert_eq!(summary["crash"]["happened"], true);
    // The decision was durable before the kill, so the application must learn it (law 2).
    assert_eq!(summary["crash"]["outcome"], "committed", "{summary}");
}

#[test]
fn a_participant_killed_after_its_vote_keeps_its_promise() {
    let summary = transfer(&["--crash", "participant@prepared"]);
    assert_eq!(summary["crash"]["happened"], true);
    assert!(summary["crash"]["down_ms"].as_f64().unwrap() > 0.0, "{summary}");
}

#[test]
#[ignore = "tests/full repetitions"]
fn crashes_lose_no_money_in_postgresql_either() {
    for crash in ["coordinator@decided", "participant@prepared"] {
        let summary = transfer(&["--postgres", "--crash", crash]);
        assert_eq!(summary["crash"]["happened"], true, "{crash}");
    }
}

#[test]
#[ignore = "tests/full repetitions"]
fn every_other_step_can_be_crashed_at_too() {
    for crash in ["coordinator@vote-received", "participant@prepare-received", "participant@branch-ended"] {
        let summary = transfer(&["--crash", crash]);
        assert_eq!(summary["crash"]["happened"], true, "{crash}");
    }
}

#[test]
fn databases_made_on_a_server_that_was_given_are_dropped_again() {
    let server = pactum_postgres_server::PostgresServer::start().unwrap();
    // The first host is down.
    transfer(&["--postgres", &server.superuser_url().replace('@', "@127.0.0.1:1,")]);
    let left = server
        .psql("postgres", "select count(*) from pg_database where datname like 'pactum_demo%'")
        .unwrap();
    assert_eq!(left.trim(), "0");
}

#[test]
fn people_see_the_steps_the_crash_and_the_sums() {
    let output = run(&["demo", "transfer", "--transfers", "20", "--crash", "coordinator@decided"]);
    assert_exit(&output, 0);
    let page = stdout(&output);
    for word in [
        "prepare",
        "COMMIT durable",
        "bank-a committed",
        "refused: bank-",
        "KILLED",
        "STARTED AGAIN",
        "the same",
    ] {
        assert!(page.contains(word), "{word}:\n{page}");
    }
    assert!(stderr(&output).contains("Next: pactum demo transfer"), "{}", stderr(&output));
}

#[test]
fn a_run_too_short_for_a_refusal_does_not_count_as_done() {
    let output = run(&["demo", "transfer", "--transfers", "1", "-o", "json"]);
    assert_exit(&output, 1);
    let summary: Value = serde_json::from_str(stdout(&output).lines().last().unwrap()).unwrap();
    assert_eq!(summary["ok"], false);
    assert!(stderr(&output).contains("PACTUM-0041"), "{}", stderr(&output));
}

/// The child processes of this process.
fn children_of(parent: u32) -> BTreeSet<u32> {
    let processes = std::fs::read_dir("/proc").unwrap().filter_map(|entry| {
        let pid: u32 = entry.ok()?.file_name().to_str()?.parse().ok()?;
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        let its_parent: u32 = stat.rsplit_once(')')?.1.split_whitespace().nth(1)?.parse().ok()?;
        (its_parent == parent).then_some(pid)
    });
    processes.collect()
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
        let mut parent = pactum(&["demo", "transfer", "--transfers", "1000000", "-o", "json"])
            .env("TMPDIR", directory.path())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let children = crate::support::until("three children run", || {
            Some(children_of(parent.id())).filter(|children| children.len() == 3)
        });
        crate::support::send(&parent, signal);
        let status = crate::support::wait(&mut parent);
        if signal != Signal::KILL {
            assert_eq!(status.code(), Some(130), "{signal:?}");
        }
        for child in children {
            crate::support::until("the child has ended", || (!runs(child)).then_some(()));
        }
        let left: Vec<_> = std::fs::read_dir(directory.path()).unwrap().collect();
        assert!(left.is_empty(), "{signal:?} left {left:?}");
    }
}
