//! The notes that versions 0.4.0 and 0.6.0 stored in their logs. `tests/compat/README.md` describes the samples.
//!
//! A vanished process is listed only for a day, so each test first changes the times of the notes in its copy.

use pactum_postgres_server::PostgresServer;
use pactum_proto::v1::GetOverviewRequest;
use pactum_proto::v1::problems_service_client::ProblemsServiceClient;
use pactum_test_kit::Psql as _;
use serde_json::{Value, json};
use sqlx::Connection as _;
use sqlx::sqlite::SqliteConnection;
use tokio::runtime::Runtime;

use super::{fixture, serve};
use crate::support::{Folder, Running, column, find, server_with, until};

/// Makes the notes a minute old. Those of coordinators get a time in the future, because the note of a coordinator that
/// has ended is removed once it is a few seconds old.
const RENEW_POSTGRES: &str = "UPDATE pactum.notes \
    SET written_at = now() + CASE WHEN name LIKE 'node/%' THEN interval '1 day' ELSE '-1 minute' END";

/// Shifts all times, so that the newest note is a minute old.
const RENEW_SQLITE: &str = "UPDATE notes \
    SET written_at = written_at - (SELECT max(written_at) FROM notes) + (unixepoch() - 60) * 1000";

fn restore() -> (PostgresServer, String) {
    let (server, log) = server_with("log");
    server.run_script("log", &fixture("0.4.0/notes-postgres.sql")).unwrap();
    server.sql("log", RENEW_POSTGRES);
    (server, log)
}

/// Starts two coordinators, and gives the note of the `ended` incarnation to the first. Only the note of a running coordinator is shown.
fn serve_with_revived(server: &PostgresServer, log: &str, ended: &str) -> [Running; 2] {
    let stand_in = serve(log);
    let running = format!("pactum.incarnations WHERE ended_at IS NULL AND id <> '{ended}'");
    until("the coordinator has registered", || server.count("log", &running) == 1);
    let revive = format!(
        "UPDATE pactum.notes SET content = overlay(content PLACING uuid_send(running.id) FROM position(ended IN content)) \
         FROM (SELECT id FROM {running}) AS running, uuid_send('{ended}') AS ended \
         WHERE name LIKE 'node/%' AND position(ended IN content) > 0"
    );
    server.sql("log", &revive);
    [stand_in, serve(log)]
}

/// Waits until the coordinator lists this problem, and returns the output of `pactum status`.
fn status_with(coordinator: &Running, problem: &str) -> Value {
    until(problem, || {
        let status = coordinator.document(&["status"]);
        let is_listed =
            status["problems"].as_array().is_some_and(|all| all.iter().any(|one| one["id"] == problem));
        if is_listed { Ok(status) } else { Err(status) }
    })
}

/// Checks what both samples contain: a vanished service, a dismissed one, and the mark of an unblocked transaction.
fn assert_is_read(coordinator: &Running, vanished: &str, dismissed: &str, unblocked: &str) {
    let status = status_with(coordinator, "rows_suspect:shelf");
    let service = find(&status["nodes"], "name", vanished);
    assert_eq!(service["vanished"], true);
    assert_eq!([&service["role"], &service["host"]], ["participant", "web-1"]);
    assert_eq!(service["resources"], json!(["billing"]));
    assert!(column(&status["nodes"], "name").iter().all(|name| **name != dismissed), "{status}");

    let mark = coordinator.document(&["problem", "show", "rows_suspect:shelf"]);
    assert_eq!(mark["severity"], "page");
    assert_eq!(column(&mark["transactions"], "gid"), [unblocked]);

    let audit = coordinator.document(&["audit", "list"]);
    assert_eq!(column(&audit["entries"], "act"), ["dismiss", "dismiss", "unblock-all", "unblock-all"]);
    coordinator.ask(&["audit", "verify"]).exits(0);
}

#[test]
fn the_notes_of_an_embedded_log_are_read() {
    let directory = Folder::copy_of(fixture("0.4.0/notes-sqlite"));
    Runtime::new().unwrap().block_on(async {
        let mut connection = SqliteConnection::connect(&directory.log()).await.unwrap();
        sqlx::query(RENEW_SQLITE).execute(&mut connection).await.unwrap();
        connection.close().await.unwrap();
    });

    let coordinator = serve(&directory.log());
    assert_is_read(&coordinator, "web-1/19758", "web-1/19812", "01a2d370-2dbf-7035-90d4-9cea03e642f6");
}

#[test]
fn the_notes_of_a_postgresql_log_are_read() {
    let (_server, log) = restore();
    let coordinator = serve(&log);
    assert_is_read(&coordinator, "web-1/19755", "web-1/19814", "01a2d370-30d7-7e81-8c07-c24c055701a1");

    let status = status_with(&coordinator, "process_vanished:web-1/19878");
    assert_eq!(find(&status["nodes"], "name", "web-1/19878")["role"], "coordinator");
    assert_eq!(find(&status["problems"], "part", "web-1/19878")["since"], "2027-01-01T22:47:56Z");
}

#[test]
fn the_note_of_a_running_coordinator_is_read() {
    let (server, log) = restore();
    let [_stand_in, reader] = serve_with_revived(&server, &log, "01a2d370-0666-746c-a28b-561470bd8670");

    let status = status_with(&reader, "branches_failing:shelf");
    assert_eq!(find(&status["nodes"], "name", "web-1/19733")["version"], "0.4.0");
    assert_eq!(
        find(&status["nodes"], "name", "web-1/19943")["resources"],
        json!(["archive", "orders", "shelf"])
    );
    assert_eq!(find(&status["problems"], "id", "database_down:archive")["since"], "2027-01-01T22:48:20Z");
    // This time is only in the note's copy of the old coordinator's list of problems.
    assert_eq!(find(&status["problems"], "id", "branches_failing:shelf")["since"], "2027-01-01T22:47:54Z");

    // An abort has no record in the log, so these facts come from the note too.
    let aborting = reader.document(&["tx", "show", "26938915b06d"]);
    assert_eq!(aborting["state"], "aborting");
    assert_eq!(aborting["branches"][0]["attempts"], 7);

    let aborts = Runtime::new().unwrap().block_on(async {
        let mut client = ProblemsServiceClient::connect(reader.admin().to_owned()).await.unwrap();
        client.get_overview(GetOverviewRequest::default()).await.unwrap().into_inner().aborts
    });
    assert!(aborts.iter().any(|group| group.resource == "archive" && group.count == 1), "{aborts:?}");
}

#[test]
fn the_log_of_0_6_0_has_a_vote_without_writes_and_a_drained_participant() {
    let (server, log) = server_with("log");
    server.run_script("log", &fixture("0.6.0/log-postgres.sql")).unwrap();
    server.sql("log", RENEW_POSTGRES);
    let [_stand_in, reader] = serve_with_revived(&server, &log, "01a2e5e9-a7b8-7649-acca-98b900ae60a3");

    status_with(&reader, "drained:reports");
    let report = reader.document(&["tx", "show", "01a2e5e9-a8ce-77fa-9553-894443d26991"]);
    assert_eq!((&report["name"], &report["state"]), (&json!("report"), &json!("committed")));
    assert_eq!(column(&report["branches"], "resource").len(), 3);
}
