//! `pactum log status`, `doubt` and `release`, with a log in a file and with one in PostgreSQL.

use pactum_postgres_server::Restored;
use pactum_test_kit::Psql as _;

use crate::support::{Folder, Ran, Running, document, find, pactum, password, run, server_with, until};

/// The command can show and release doubts without a coordinator (B5).
fn doubts_are_seen_and_released(url: &str) {
    run(&["log", "migrate", "--log", url]).exits(0);
    let fresh = document(&["log", "status", "--log", url]);
    assert_eq!((fresh["switches"].as_u64(), fresh["absent_doubted"].as_bool()), (Some(0), Some(false)));
    let doubted = document(&["log", "doubt", "--log", url, "--reason", "put back on Tuesday"]);
    assert_eq!(doubted["doubted"].as_array().unwrap().len(), 0, "nobody was on it");
    let status = document(&["log", "status", "--log", url]);
    assert_eq!((status["switches"].as_u64(), status["absent_doubted"].as_bool()), (Some(1), Some(true)));
    let told = status["events"][0]["detail"].as_str().unwrap();
    assert!(told.starts_with("put back on Tuesday"), "{told}");
    run(&["log", "status", "--log", url]).exits(0).prints("incarnations that are not listed are in doubt");
    let one = "0199c3d0-0000-7000-8000-000000000001";
    let released =
        document(&["log", "release", "--log", url, "--incarnation", one, "--reason", "compared with bank-a"]);
    assert_eq!(released["released"], 1);
    run(&["log", "release", "--log", url, "--all", "--reason", "compared with all banks"]).exits(0);
    let status = document(&["log", "status", "--log", url]);
    assert_eq!(status["absent_doubted"], false);
    assert_eq!(status["events"][0]["kind"], "released");
    assert_eq!(status["events"].as_array().unwrap().len(), 3);
}

#[test]
fn doubts_of_a_log_in_a_file_are_seen_and_released() {
    let directory = Folder::new();
    doubts_are_seen_and_released(&directory.log());
}

#[test]
fn doubts_of_a_log_in_postgresql_are_seen_and_released() {
    let (_server, url) = server_with("log");
    doubts_are_seen_and_released(&url);
    let status = document(&["log", "status", "--log", &url]);
    assert_eq!(status["timeline"], 1);
    assert_eq!(status["replication"]["required"], 0);
    assert!(!status.to_string().contains(password(&url)), "no password is shown: {status}");
    let who = status["events"][0]["who"].as_str().unwrap();
    assert!(who.starts_with("postgres from "), "{who}");
}

#[test]
fn what_is_not_meant_is_refused_before_the_log_is_touched() {
    let nowhere = "postgres://nobody@127.0.0.1:1/log";
    for (args, exit) in [
        (&["log", "release", "--log", nowhere, "--reason", "r"][..], 2),
        (&["log", "release", "--log", nowhere, "--all", "--incarnation", "0199", "--reason", "r"], 2),
        (&["log", "release", "--log", nowhere, "--all"], 2),
        (&["log", "release", "--log", nowhere, "--all", "--reason", " "], 2),
        (&["log", "release", "--log", nowhere, "--incarnation", "0199", "--reason", "r"], 2),
        (&["log", "status", "--log", "memory:"], 2),
        (&["log", "status", "--log", nowhere], 4),
    ] {
        let refused = run(args).exits(exit);
        assert_ne!(refused.stderr, "");
    }
}

#[test]
fn a_coordinator_reads_a_new_password_from_its_files() {
    let ((server, _), directory) = (server_with("log"), Folder::new());
    let url = |user: &str| format!("postgres://{user}@127.0.0.1:{}/log", server.port());
    let set = |verb: &str, password: &str| {
        directory.write("url", url(&format!("one:{password}")));
        directory.write_with(0o600, "pgpass", format!("*:*:*:two:{password}\n"));
        for role in ["one", "two"] {
            server.sql("log", &format!("{verb} ROLE {role} SUPERUSER LOGIN PASSWORD '{password}'"));
        }
    };
    set("CREATE", "first");
    let coordinators = [["--log-file", &directory.file("url")], ["--log", &url("two")]].map(|log| {
        let serve = ["serve", "--listen", "127.0.0.1:0", "--admin-listen", "127.0.0.1:0", "-o", "json"];
        let mut command = pactum(&[&serve[..], &log].concat());
        command.env("PGPASSFILE", directory.file("pgpass")).env_remove("PGPASSWORD");
        Running::start(command)
    });

    set("ALTER", "second");
    server.restart().unwrap();
    for coordinator in coordinators {
        until("it reads the log again", || coordinator.ask(&["audit", "verify"]).status.success());
    }
}

/// The original is in use. Its copy is in doubt, until it is forked.
fn a_copy_is_forked_and_the_original_is_not(original: &str, copy: &str) {
    let status = |url| document(&["log", "status", "--log", url]);
    let refused = |url, why| fork(url).fails().says(why);
    let cluster = status(original)["cluster"].clone();
    refused(original, "not known to be a copy");
    assert_eq!(status(original)["cluster"], cluster);
    assert_eq!(status(copy)["absent_doubted"], true, "a command that only reads sees it too");

    drop(Running::coordinator(copy));
    let told = status(copy)["events"][0]["detail"].to_string();
    assert!(told.contains("pactum log fork"), "{told}");
    refused(copy, "in use by 1 coordinators");
    document(&["log", "doubt", "--log", copy]);

    refused(copy, "gives up the open transactions of the incarnation");
    let forked = document(&["log", "fork", "--log", copy, "--reason", "for tests", "--yes"]);
    assert!(forked["cluster_before"] == cluster && forked["cluster"] != cluster, "{forked}");
    let after = status(copy);
    assert!(after["cluster"] == forked["cluster"] && after["absent_doubted"] == false, "{after}");
    assert_eq!(after["incarnations"], serde_json::json!([]), "nothing is left to recover");
    refused(copy, "not known to be a copy");
}

#[test]
fn a_copy_of_a_file_is_in_doubt_until_it_is_forked() {
    let original = Folder::new();
    drop(Running::coordinator(&original.log()));
    let copy = Folder::copy_of(&original);
    a_copy_is_forked_and_the_original_is_not(&original.log(), &copy.log());
}

#[test]
fn a_copy_of_a_server_is_in_doubt_until_it_is_forked() {
    let (server, url) = server_with("log");
    let _original = Running::coordinator(&url);
    let copy = server.start_copy().unwrap();
    a_copy_is_forked_and_the_original_is_not(&url, &copy.url("log"));
}

fn fork(url: &str) -> Ran {
    run(&["log", "fork", "--log", url, "--reason", "for tests"])
}

fn is_not_forked(url: &str, exit: i32, why: &str) {
    let cluster = || document(&["log", "status", "--log", url])["cluster"].clone();
    let (before, refused) = (cluster(), fork(url));
    assert_eq!(cluster(), before, "{refused:?}");
    refused.says(why).exits(exit);
}

#[test]
fn a_file_is_forked_only_after_a_move_that_was_not_released() {
    let folder = tempfile::tempdir().unwrap();
    let [first, second, third] = ["first", "second", "third"].map(|name| folder.path().join(name));
    let url = |folder: &std::path::Path| format!("sqlite:{}/log.db", folder.display());
    std::fs::create_dir(&first).unwrap();
    document(&["log", "migrate", "--log", &url(&first)]);
    document(&["log", "doubt", "--log", &url(&first)]);
    is_not_forked(&url(&first), 6, "not at a new address");

    std::fs::rename(&first, &second).unwrap();
    document(&["log", "release", "--log", &url(&second), "--all", "--reason", "moved"]);
    document(&["log", "doubt", "--log", &url(&second)]);
    is_not_forked(&url(&second), 6, "not at a new address");

    // It gives up nothing, and so does not ask.
    std::fs::rename(&second, &third).unwrap();
    fork(&url(&third)).exits(0);
}

#[test]
fn a_restored_original_is_not_forked_and_a_promoted_standby_asks() {
    const GID: &str = "0199c3d0-0000-7000-8000-000000000002";
    const BRANCHES: &str = r#"[{"branch":"00000000000000b1","resource":"bank",
        "instance":"0199c3d0-0000-7000-8000-000000000003","marker":false,"execution":"7"}]"#;
    let (server, url) = server_with("log");
    document(&["log", "migrate", "--log", &url]);
    document(&["log", "release", "--log", &url, "--all", "--reason", "the first use"]);
    let standby = server.standby("other").unwrap();
    standby.promote().unwrap();

    let backup = server.copy().unwrap();
    server.restore(&backup, Restored::NewTimeline).unwrap();
    is_not_forked(&url, 6, "not at a new address");

    let commit = format!(
        "INSERT INTO pactum.incarnations (id, address, ended_at) VALUES ('{GID}', '', now());
         INSERT INTO pactum.progress (incarnation) VALUES ('{GID}');
         INSERT INTO pactum.decisions (gid, incarnation, number, decision, branches)
         VALUES ('{GID}', '{GID}', 1, 'commit', '{BRANCHES}')"
    );
    standby.sql("log", &commit);
    let url = standby.url("log");
    is_not_forked(&url, 2, &format!("gives up the unfinished commit {GID}"));
    document(&["log", "fork", "--log", &url, "--reason", "for tests", "--yes"]);
}

#[test]
fn an_older_log_gets_the_table_of_addresses_with_its_rights_or_says_why_not() {
    let (server, owner) = server_with("log");
    let serving = format!("postgres://serving:secret@127.0.0.1:{}/log", server.port());
    let sql = |sql: &str| server.sql("log", sql);
    let copies = || {
        let report = run(&["doctor", "--no-coordinator", "--log", &serving, "-o", "json"]).json();
        find(&report["findings"], "what", "copies of the log")["level"].clone()
    };
    document(&["log", "migrate", "--log", &owner]);
    sql("DROP TABLE pactum.addresses; CREATE ROLE serving LOGIN PASSWORD 'secret';
         GRANT USAGE ON SCHEMA pactum TO serving;
         GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA pactum TO serving");

    run(&["log", "migrate", "--log", &serving]).fails().says("pactum.addresses");
    assert_eq!(copies(), "warn");
    // The log works without the table.
    document(&["log", "doubt", "--log", &serving]);

    document(&["log", "migrate", "--log", &owner]);
    let rights = |table: &str| {
        sql(&format!(
            "SELECT grantee::regrole, privilege_type FROM pg_class, aclexplode(relacl) \
             WHERE oid = 'pactum.{table}'::regclass ORDER BY 1, 2"
        ))
    };
    assert_eq!(rights("addresses"), rights("incarnations"));
    assert_eq!(copies(), "ok");
    document(&["log", "doubt", "--log", &serving]);
    assert_eq!(sql("SELECT count(*) FROM pactum.addresses").trim(), "1");

    sql("REVOKE DELETE ON pactum.addresses FROM serving");
    assert_eq!(copies(), "warn");
}
