//! `pactum log move`: from a SQLite file to PostgreSQL, also if it is interrupted. `tests/tests/log_move.rs` has the
//! prepared branches.

use std::process::{Child, Stdio};

use pactum_postgres_server::PostgresServer;
use pactum_test_kit::Psql as _;
use pactum_test_kit::postgres;

use crate::support::{Folder, Ran, Running, document, in_repository, pactum, run, serve, until, wait};

/// The cluster of the log that the first version wrote, with its 8 commits.
const CLUSTER: &str = "aee043aa0232";

/// A copy of that log, and a database for it.
struct Move<'a> {
    server: &'a PostgresServer,
    database: &'a str,
    from: String,
    to: String,
    _folder: Folder,
}

impl<'a> Move<'a> {
    fn new(server: &'a PostgresServer, database: &'a str) -> Self {
        let folder = Folder::copy_of(in_repository("tests/compat/log-sqlite"));
        Self {
            server,
            database,
            from: folder.log(),
            to: server.create_database(database).unwrap(),
            _folder: folder,
        }
    }

    fn args(&self) -> [&str; 8] {
        ["log", "move", "--log", &self.from, "--to", &self.to, "-o", "json"]
    }

    fn run(&self) -> Ran {
        run(&self.args())
    }

    fn sql(&self, sql: &str) -> String {
        self.server.sql(self.database, sql)
    }

    /// Makes an empty log whose trigger runs `action` for each decision that arrives: at once, or in the COMMIT.
    fn trap(&self, when: &str, action: &str) {
        run(&["log", "migrate", "--log", &self.to]).exits(0);
        self.sql(&format!(
            "CREATE TABLE trap AS SELECT true AS is_set;
             CREATE FUNCTION trap() RETURNS trigger LANGUAGE plpgsql AS
             $$ BEGIN WHILE (SELECT is_set FROM public.trap) LOOP {action}; END LOOP; RETURN NULL; END $$;
             CREATE CONSTRAINT TRIGGER trap AFTER INSERT ON pactum.decisions INITIALLY {when}
             FOR EACH ROW EXECUTE FUNCTION trap()"
        ));
    }

    fn open_trap(&self) {
        self.sql("UPDATE trap SET is_set = false");
    }

    /// Starts the command, and waits until it stands at this step.
    fn held(&self, when: &str) -> Child {
        self.trap(when, "PERFORM pg_sleep(0.02)");
        let child = pactum(&self.args()).stdout(Stdio::null()).spawn().unwrap();
        self.until_waiting("wait_event = 'PgSleep'");
        child
    }

    fn until_waiting(&self, what: &str) {
        let sessions = format!("pg_stat_activity WHERE datname = current_database() AND {what}");
        until(what, || self.server.count(self.database, &sessions) > 0);
    }

    /// Leaves the file sealed and the database empty.
    fn fails_in_its_commit(&self) {
        self.trap("DEFERRED", "RAISE 'the disk is full'");
        self.run().exits(9);
        self.open_trap();
        self.file_is_refused("run `pactum log move` again");
    }

    #[track_caller]
    fn file_is_refused(&self, why: &str) {
        for mut command in [serve(&self.from, &[]), pactum(&["log", "doubt", "--log", &self.from])] {
            let mut child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
            wait(&mut child);
            Ran::wait_for(child).fails().says(why);
        }
        run(&["doctor", "--no-coordinator", "--log", &self.from, "-o", "json"]).fails().prints(why);
    }

    #[track_caller]
    fn file_is_usable(&self) {
        drop(Running::start(serve(&self.from, &["--set", "retention=36500days"])));
    }

    /// Runs the command to its end. Returns whether this run copied the rows.
    #[track_caller]
    fn completes(&self) -> bool {
        let moved = self.run().exits(0).json();
        assert!(moved["cluster"] == CLUSTER && moved["in_doubt"] == false, "{moved}");
        let found = "SELECT cluster, (SELECT count(*) FROM pactum.decisions), (SELECT count(*) FROM pactum.audit) \
                     FROM pactum.log_state";
        assert_eq!(self.sql(found), format!("{CLUSTER}|8|2"));
        self.file_is_refused("it was moved to 127.0.0.1");
        !moved["rows"].is_null()
    }
}

#[test]
fn a_move_that_is_killed_is_completed_by_the_next_run() {
    let server = postgres::own(&[]);
    for (database, when, is_sealed) in [("copying", "IMMEDIATE", false), ("committing", "DEFERRED", true)] {
        let log = Move::new(&server, database);
        let mut first = log.held(when);
        log.run().exits(6).says("in use by another process");
        first.kill().unwrap();
        first.wait().unwrap();
        if is_sealed {
            log.file_is_refused("run `pactum log move` again");
        } else {
            log.file_is_usable();
        }
        // The server goes on with a COMMIT that it has received.
        log.open_trap();
        assert_eq!(log.completes(), !is_sealed);
        assert!(!log.completes());
    }
}

#[test]
fn a_sealed_file_goes_only_to_its_own_target_and_only_once() {
    let server = postgres::own(&[]);
    let log = Move::new(&server, "log");
    log.fails_in_its_commit();
    let other = server.create_database("other").unwrap();
    let elsewhere = || run(&["log", "move", "--log", &log.from, "--to", &other]).exits(6).says("its move to");
    elsewhere();
    assert_eq!(server.sql("other", "SELECT to_regnamespace('pactum') IS NULL"), "t");
    run(&["log", "migrate", "--log", &other]).exits(0);
    elsewhere();

    until("no session is left", || server.count("postgres", "pg_stat_activity WHERE datname = 'log'") == 0);
    server.sql("postgres", "CREATE DATABASE backup TEMPLATE log");
    assert!(log.completes());
    // The new log may have decided something since. Neither its backup nor a new log at its address knows that.
    run(&["log", "move", "--log", &log.from, "--to", &server.url("backup")]).exits(6).says("its move to");
    log.sql("DROP SCHEMA pactum CASCADE");
    log.run().exits(6).says("its move to");
    log.file_is_refused("it was moved to");
}

#[test]
fn a_log_that_is_in_use_on_either_side_is_left_alone() {
    let server = postgres::own(&[]);
    let log = Move::new(&server, "log");
    let coordinator = Running::start(serve(&log.from, &["--set", "retention=36500days"]));
    log.run().exits(6).says("in use by another process");
    assert_eq!(log.sql("SELECT to_regnamespace('pactum') IS NULL"), "t");
    drop(coordinator);

    // A coordinator is started on the target between two runs.
    log.fails_in_its_commit();
    let _other = Running::coordinator(&log.to);
    for _ in 0..2 {
        log.run().exits(6).says("already used");
        log.file_is_usable();
    }
    assert_eq!(log.sql("SELECT count(*) FROM pactum.decisions"), "0");

    // It has no incarnation, like one whose coordinator has only just read the cluster's name.
    let opened = server.create_database("opened").unwrap();
    run(&["log", "migrate", "--log", &opened]).exits(0);
    run(&["log", "release", "--log", &opened, "--all", "--reason", "opens it"]).exits(0);
    run(&["log", "move", "--log", &log.from, "--to", &opened]).exits(6).says("already used");
}

#[test]
fn of_two_files_that_go_to_one_database_only_the_first_arrives() {
    let server = postgres::own(&[]);
    let log = Move::new(&server, "log");
    let mut first = log.held("IMMEDIATE");
    let copy = Move { to: log.to.clone(), ..Move::new(&server, "unused") };
    let second = pactum(&copy.args()).stderr(Stdio::piped()).spawn().unwrap();
    log.until_waiting("wait_event_type = 'Lock'");
    log.open_trap();
    assert!(wait(&mut first).success());
    Ran::wait_for(second).exits(6).says("start no coordinator on this file");
    copy.run().exits(6).says("from another copy of the file");
    assert!(!log.completes());
    Running::coordinator(&log.to).ask(&["audit", "verify"]).exits(0);
}

#[test]
fn a_file_can_still_be_put_in_doubt_after_a_move_that_has_failed() {
    let folder = Folder::new();
    let from = folder.log();
    let coordinator = Running::coordinator(&from);
    until("its incarnation", || coordinator.ask(&["check"]).status.success());
    drop(coordinator);
    let to = folder.write("to", "postgres://nobody@127.0.0.1:1/log\n");
    run(&["log", "move", "--log", &from, "--to-file", &to]).exits(4).says("127.0.0.1:1");
    let doubt = document(&["log", "doubt", "--log", &from]);
    assert_eq!(doubt["doubted"].as_array().unwrap().len(), 1, "{doubt}");
}

#[test]
fn wrong_addresses_are_refused_before_anything_is_made() {
    let folder = Folder::new();
    let missing = folder.log();
    let database = "postgres://nobody@127.0.0.1:1/log";
    for (from, to, exit, why) in [
        (database, database, 2, "not a SQLite file"),
        (&missing, &missing, 2, "not the URL of one PostgreSQL database"),
        (&missing, database, 4, "no such file"),
    ] {
        run(&["log", "move", "--log", from, "--to", to]).exits(exit).says(why);
    }
    assert_eq!(std::fs::read_dir(&folder).unwrap().count(), 0);
}
