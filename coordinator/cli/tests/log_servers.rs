//! A log on three servers, as operators see it with the command, in the metrics and in the console, while one or two of
//! the servers are stopped. And how a log gets there.

use std::process::Command;

use pactum_postgres_server::PostgresServer;
use pactum_test_kit::Psql as _;
use pactum_test_kit::postgres;
use serde_json::Value;

use crate::support::page::block_after;
use crate::support::{Folder, Ran, Run as _, Running, column, get, pactum, run, serve, until};

struct Scene {
    servers: [PostgresServer; 3],
    urls: [String; 3],
    coordinator: Running,
}

impl Scene {
    fn start() -> Self {
        let servers: [PostgresServer; 3] = std::array::from_fn(|_| postgres::own(&[]));
        let urls = std::array::from_fn(|place| servers[place].create_database("log").unwrap());
        let coordinator = Running::start(serve(&urls[0], &["--log", &urls[1], "--log", &urls[2]]));
        Self { servers, urls, coordinator }
    }

    /// The server's address, as operators see it.
    fn address(&self, place: usize) -> String {
        self.urls[place].split_once('@').unwrap().1.split('?').next().unwrap().to_owned()
    }

    /// Runs a command that opens the log itself.
    fn with_log(&self, args: &[&str]) -> Ran {
        run(&[args, &logs(&self.urls)].concat())
    }

    /// Waits until `pactum check` exits with this code, and returns its lines.
    fn checked(&self, code: i32) -> String {
        let checked =
            || Some(self.coordinator.ask(&["check"])).filter(|check| check.status.code() == Some(code));
        until(&format!("a check exits with {code}"), checked).stdout
    }
}

fn logs(urls: &[String; 3]) -> Vec<&str> {
    urls.iter().flat_map(|url| ["--log", url.as_str()]).collect()
}

/// The findings of `pactum doctor` that are no `ok`: what they are about, and their level. Without those that
/// measure a time, and so depend on the machine.
fn problems(doctor: &Ran) -> Vec<(String, String)> {
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let document = doctor.json();
    let findings = document["findings"].as_array().unwrap().iter();
    findings
        .filter(|finding| finding["level"] != "ok" && text(&finding["about"]).starts_with("log"))
        .filter(|finding| !["write latency", "clock"].iter().any(|it| text(&finding["what"]).starts_with(it)))
        .map(|finding| (text(&finding["about"]), text(&finding["level"])))
        .collect()
}

#[test]
fn operators_see_which_server_of_the_log_is_gone() {
    let scene = Scene::start();
    scene.checked(0);
    let doctor = ["doctor", "--no-coordinator", "-o", "json"];
    assert_eq!(problems(&scene.with_log(&doctor)), []);
    let status = scene.coordinator.ask(&["status", "-o", "json"]).json();
    let servers = status["log"]["servers"].as_array().unwrap();
    let addresses = [0, 1, 2].map(|place| scene.address(place));
    assert_eq!(column(&status["log"]["servers"], "address"), addresses.each_ref().map(String::as_str));
    let is_well = |server: &Value| server["answers"] == true && server["without_vote"] == 0;
    assert!(servers.iter().all(is_well), "{status}");

    // One of three: work goes on, and everything names the server.
    scene.servers[1].stop().unwrap();
    let gone = scene.address(1);
    let check = scene.checked(1);
    for part in ["WARNING", &gone, "is down (2 of 3 answer)", "since", "start it"] {
        assert!(check.contains(part), "{part}: {check}");
    }
    let status = scene.coordinator.ask(&["status"]);
    let page = status.stdout;
    assert!(page.contains("postgres, can be written, 2 of 3 servers answer"), "{page}");
    assert!(page.lines().any(|line| line.starts_with(&gone) && line.contains("down for ")), "{page}");
    let seen = scene.coordinator.ask(&["doctor", "-o", "json"]);
    let found = seen.json();
    assert_eq!(
        crate::support::find(&found["findings"], "what", &format!("log_server:{gone}"))["level"],
        "warn"
    );
    assert_eq!(problems(&scene.with_log(&doctor)), [(format!("log {gone}"), "warn".to_owned())]);
    let status = scene.with_log(&["log", "status"]).exits(0);
    let page = status.says(&format!("start {gone}")).stdout;
    assert!(page.lines().any(|line| line.starts_with(&gone) && line.contains("does not answer: ")), "{page}");
    assert!(page.lines().any(|line| line.starts_with(&addresses[0]) && line.ends_with("votes")), "{page}");
    let status = scene.with_log(&["log", "status", "-o", "json"]).json();
    assert_eq!([&status["servers"][1]["answers"], &status["servers"][2]["answers"]], [false, true]);
    for command in ["export", "verify"] {
        scene.coordinator.ask(&["audit", command]).fails().says(&gone);
    }
    scene.coordinator.ask(&["audit", "list"]).exits(0);
    let metrics = get(scene.coordinator.admin(), "/metrics").body;
    for (place, up) in [(0, 1), (1, 0), (2, 1)] {
        let sample = format!("pactum_log_server_up{{server=\"{}\"}} {up}", scene.address(place));
        assert!(metrics.contains(&sample), "{sample}: {metrics}");
    }
    assert!(metrics.contains("pactum_problem_age_seconds{kind=\"log_server\""), "{metrics}");
    let overview = get(scene.coordinator.admin(), "/").body;
    for part in [&*format!("server {gone} of the log is down"), "start it;"] {
        assert!(overview.contains(part), "{part}: {overview}");
    }
    let cluster = get(scene.coordinator.admin(), "/cluster").body;
    assert!(cluster.contains("2 of 3 servers answer"), "{cluster}");
    let configuration = get(scene.coordinator.admin(), "/configuration").body;
    assert!(configuration.contains("Its servers") && configuration.contains(&gone), "{configuration}");

    // Two of three: nothing can be decided.
    scene.servers[2].stop().unwrap();
    let counted = || Some(scene.checked(2)).filter(|check| check.contains("1 of 3 answers"));
    let check = until("the check counts the servers", counted);
    for part in ["CRITICAL", &gone, &scene.address(2), "1 of 3 answers"] {
        assert!(check.contains(part), "{part}: {check}");
    }
    assert!(problems(&scene.with_log(&doctor)).contains(&("log".to_owned(), "bad".to_owned())));

    scene.servers[1].restart().unwrap();
    scene.servers[2].restart().unwrap();
    scene.checked(0);
}

#[test]
fn a_log_on_one_server_grows_to_three() {
    let server = postgres::own(&[]);
    let urls: [String; 3] = ["old", "second", "third"].map(|name| server.create_database(name).unwrap());
    let alone = ["log", "migrate", "--log", &urls[0]];
    run(&alone).exits(0);
    run(&["log", "found", "--log", &urls[0]]).exits(2).says("three are needed");

    let found = [&["log", "found", "-o", "json"], &*logs(&urls)].concat();
    let first = run(&found).exits(0);
    assert_eq!(first.json()["servers"], 3);
    assert_eq!(run(&found).stdout, first.stdout, "it can be repeated");
    let status = run(&[&["log", "status", "-o", "json"], &*logs(&urls)].concat()).json();
    let servers = status["servers"].as_array().unwrap();
    assert!(servers.len() == 3 && servers.iter().all(|server| server["answers"] == true), "{status}");
    // Nobody can go on with the old server alone.
    let old = run(&["log", "status", "--log", &urls[0]]);
    old.fails().says("one of the servers of a log").says("next:    give each with --log").omits("migrate");

    run(&["doctor", "--no-coordinator", "--log", &urls[0]]).prints("the others are not checked");

    // All three would fail together.
    let doctor = run(&[&["doctor", "--no-coordinator"], &*logs(&urls)].concat());
    let check = Running::coordinator(&urls.join(" ")).ask(&["check"]).exits(1);
    for output in [doctor, check] {
        output.prints("are databases of one PostgreSQL server");
    }
}

#[test]
fn operators_see_a_server_that_is_refused() {
    let scene = Scene::start();
    scene.checked(0);
    let [first, second, _] = &scene.servers;
    let dump = Command::new(first.bin().join("pg_dump")).arg(&scene.urls[0]).run().exits(0);
    let folder = Folder::new();
    second.create_database("copy").unwrap();
    second.run_script("copy", folder.write("dump", dump.stdout).as_ref()).unwrap();
    second.sql("postgres", "DROP DATABASE log WITH (FORCE)");
    second.sql("postgres", "ALTER DATABASE copy RENAME TO log");

    let doctor = scene.with_log(&["doctor", "--no-coordinator", "-o", "json"]);
    assert!(problems(&doctor).contains(&("log".to_owned(), "bad".to_owned())), "{doctor:?}");
    doctor.prints("given twice");
    let refused = format!("server {} of the log is refused (2 of 3 answer)", scene.address(1));
    let check =
        until("the check names it", || Some(scene.checked(1)).filter(|check| check.contains(&refused)));
    assert!(check.contains(&scene.address(0)) && check.contains("correct its address"), "{check}");
    for command in ["status", "doctor"] {
        let page = scene.coordinator.ask(&[command]).stdout;
        assert!(page.contains("given twice"), "{page}");
    }

    second.sql("postgres", "DROP DATABASE log WITH (FORCE)");
    second.create_database("log").unwrap();
    scene.checked(0);
}

#[test]
fn a_server_that_hangs_or_is_read_only_is_not_shown_as_well() {
    let scene = Scene::start();
    scene.checked(0);
    scene.servers[0].pause().unwrap();
    let mut command = pactum(&["log", "status", "-o", "json"]);
    // The shipped timers leave out a server that hangs.
    command.args(logs(&scene.urls)).envs([pactum_timers::variable(&[])]);
    let status = command.run().json();
    scene.servers[0].resume().unwrap();
    let answers = [0, 1, 2].map(|place| status["servers"][place]["answers"] == true);
    assert_eq!(answers, [false, true, true], "{status}");

    scene.servers[1].sql("postgres", "ALTER DATABASE log SET default_transaction_read_only = on");
    let doctor = scene.with_log(&["doctor", "--no-coordinator", "-o", "json"]);
    assert_eq!(problems(&doctor), [(format!("log {}", scene.address(1)), "bad".to_owned())]);
}

/// Gives an empty log the schema that it had before its last migration.
const BACK_TO_SCHEMA_6: &str = "DROP TABLE pactum.audit_copies; ALTER TABLE pactum.log_state DROP COLUMN token; \
     DELETE FROM pactum.migrations WHERE version = 7";

/// The coordinator's role may not make tables.
#[test]
fn the_advice_for_an_empty_replacement_works() {
    let servers: [PostgresServer; 3] = std::array::from_fn(|_| postgres::own(&[]));
    let owner: [String; 3] = std::array::from_fn(|place| servers[place].create_database("log").unwrap());
    let migrate = || run(&[&["log", "migrate"], &*logs(&owner)].concat()).exits(0);
    let grants = block_after(include_str!("../../../migrations/README.md"), "", "sql");
    migrate();
    for server in &servers {
        server.sql("log", "CREATE ROLE serving_role LOGIN PASSWORD 'serving'");
        server.sql("log", grants);
        // The rights on the audit are passed on by an upgrade.
        server.sql("log", BACK_TO_SCHEMA_6);
    }
    migrate();
    let urls = servers
        .each_ref()
        .map(|server| format!("postgres://serving_role:serving@127.0.0.1:{}/log", server.port()));
    run(&[&["log", "status"], &*logs(&urls)].concat()).exits(0);
    let scene = Scene { coordinator: Running::coordinator(&urls.join(" ")), servers, urls };
    scene.checked(0);
    scene.coordinator.ask(&["audit", "verify"]).exits(0);

    let advises = |advice: &str| until(advice, || scene.checked(1).contains(advice));
    scene.servers[1].sql("postgres", "DROP DATABASE log WITH (FORCE)");
    scene.servers[1].create_database("log").unwrap();
    advises("run `pactum log migrate` with all addresses");
    migrate();
    until("it asks for the rights", || {
        let check = scene.checked(1);
        check.contains("grant this role what migrations/README.md lists")
            && !check.contains("may not make it")
    });
    scene.servers[1].sql("log", grants);
    until("every server votes", || {
        let status = scene.with_log(&["log", "status"]);
        status.stdout.lines().filter(|line| line.ends_with("votes")).count() == 3
    });
    scene.checked(0);
}
