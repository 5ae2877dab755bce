//! A log on three servers, as operators see it with the command, in the metrics and in the console, while one or two of
//! the servers are stopped. And how a log gets there.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Output;

use crate::support::{Coordinator, assert_exit, pactum, run, serve, stderr, stdout, until};
use pactum_postgres_server::PostgresServer;
use serde_json::Value;

struct Scene {
    servers: [PostgresServer; 3],
    urls: [String; 3],
    coordinator: Coordinator,
}

impl Scene {
    fn start() -> Self {
        let servers: [PostgresServer; 3] = std::array::from_fn(|_| PostgresServer::start().unwrap());
        let urls = std::array::from_fn(|place| servers[place].create_database("log").unwrap());
        let mut serve =
            vec!["serve", "--listen", "127.0.0.1:0", "--admin-listen", "127.0.0.1:0", "-o", "json"];
        serve.extend(logs(&urls));
        let coordinator = Coordinator::start(pactum(&serve));
        Self { servers, urls, coordinator }
    }

    /// The server's address, as operators see it.
    fn address(&self, place: usize) -> String {
        self.urls[place].split_once('@').unwrap().1.split('?').next().unwrap().to_owned()
    }

    /// Runs a command that opens the log itself.
    fn with_log(&self, args: &[&str]) -> Output {
        run(&[args, &logs(&self.urls)].concat())
    }

    /// A page of the admin address.
    fn page(&self, path: &str) -> String {
        let host = self.coordinator.admin.strip_prefix("http://").unwrap();
        let mut stream = TcpStream::connect(host).unwrap();
        let accept = if path == "/metrics" { "text/plain" } else { "text/html" };
        write!(
            stream,
            "GET {path} HTTP/1.1\r\nHost: {host}\r\nAccept: {accept}\r\nConnection: close\r\n\r\n"
        )
        .unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        answer
    }

    /// Waits until `pactum check` exits with this code, and returns its lines.
    fn checked(&self, code: i32) -> String {
        let checked = until(&format!("a check exits with {code}"), || {
            let checked = self.coordinator.ask(&["check"]);
            (checked.status.code() == Some(code)).then_some(checked)
        });
        stdout(&checked)
    }
}

fn logs(urls: &[String; 3]) -> Vec<&str> {
    urls.iter().flat_map(|url| ["--log", url.as_str()]).collect()
}

fn json(output: &Output) -> Value {
    serde_json::from_str(&stdout(output)).unwrap_or_else(|error| panic!("{error}: {output:?}"))
}

/// The findings of `pactum doctor` that are no `ok`: what they are about, and their level. Without those that
/// measure a time, and so depend on the machine.
fn problems(doctor: &Output) -> Vec<(String, String)> {
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let document = json(doctor);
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
    let well = scene.checked(0);
    assert!(well.contains("all 3 answer"), "{well}");
    let doctor = ["doctor", "--no-coordinator", "-o", "json"];
    assert_eq!(problems(&scene.with_log(&doctor)), []);
    let status = json(&scene.coordinator.ask(&["status", "-o", "json"]));
    let servers = status["log"]["servers"].as_array().unwrap();
    let addresses: Vec<&str> = servers.iter().map(|server| server["address"].as_str().unwrap()).collect();
    assert_eq!(addresses, [scene.address(0), scene.address(1), scene.address(2)]);
    assert!(
        servers.iter().all(|server| server["answers"] == true && server["without_vote"] == 0),
        "{status}"
    );

    // One of three: work goes on, and everything names the server.
    scene.servers[1].stop().unwrap();
    let gone = scene.address(1);
    let check = scene.checked(1);
    let line = check.lines().find(|line| line.contains("log-servers")).unwrap();
    for part in ["WARNING", &gone, "is down (2 of 3 answer)", "; for ", "Next: start it"] {
        assert!(line.contains(part), "{part}: {line}");
    }
    let status = scene.coordinator.ask(&["status"]);
    let page = stdout(&status);
    assert!(page.contains("postgres, can be written, 2 of 3 servers answer"), "{page}");
    assert!(page.lines().any(|line| line.starts_with(&gone) && line.contains("down for ")), "{page}");
    let seen = scene.coordinator.ask(&["doctor", "-o", "json"]);
    assert!(problems(&seen).contains(&("log".to_owned(), "warn".to_owned())), "{}", stdout(&seen));
    assert!(stdout(&seen).contains(&gone));
    assert_eq!(problems(&scene.with_log(&doctor)), [(format!("log {gone}"), "warn".to_owned())]);
    let status = scene.with_log(&["log", "status"]);
    assert_exit(&status, 0);
    let page = stdout(&status);
    assert!(page.lines().any(|line| line.starts_with(&gone) && line.contains("does not answer: ")), "{page}");
    assert!(
        page.lines().any(|line| line.starts_with(&scene.address(0)) && line.ends_with("votes")),
        "{page}"
    );
    assert!(stderr(&status).contains(&format!("start {gone}")), "{status:?}");
    let status = json(&scene.with_log(&["log", "status", "-o", "json"]));
    assert_eq!(
        (&status["servers"][1]["answers"], &status["servers"][2]["answers"]),
        (&false.into(), &true.into())
    );
    for command in ["export", "verify"] {
        let refused = scene.coordinator.ask(&["audit", command]);
        assert!(!refused.status.success() && stderr(&refused).contains(&gone), "{refused:?}");
    }
    assert_exit(&scene.coordinator.ask(&["audit", "list"]), 0);
    let metrics = scene.page("/metrics");
    for (place, up) in [(0, 1), (1, 0), (2, 1)] {
        let sample = format!("pactum_log_server_up{{server=\"{}\"}} {up}", scene.address(place));
        assert!(metrics.contains(&sample), "{sample}: {metrics}");
    }
    assert!(metrics.contains("pactum_waiting{kind=\"log_server\"} 1"), "{metrics}");
    let overview = scene.page("/");
    for part in [&*format!("server {gone} of the log is down"), "start it;"] {
        assert!(overview.contains(part), "{part}: {overview}");
    }
    let cluster = scene.page("/cluster");
    assert!(cluster.contains("2 of 3 servers answer"), "{cluster}");
    let configuration = scene.page("/configuration");
    assert!(configuration.contains("Its servers") && configuration.contains(&gone), "{configuration}");

    // Two of three: nothing can be decided.
    scene.servers[2].stop().unwrap();
    let check = until("the check counts the servers", || {
        let check = scene.checked(2);
        check.contains("1 of 3 answers").then_some(check)
    });
    let line = check.lines().find(|line| line.contains("log-servers")).unwrap();
    for part in ["CRITICAL", &gone, &scene.address(2), "1 of 3 answers"] {
        assert!(line.contains(part), "{part}: {line}");
    }
    assert!(problems(&scene.with_log(&doctor)).contains(&("log".to_owned(), "bad".to_owned())));

    scene.servers[1].restart().unwrap();
    scene.servers[2].restart().unwrap();
    scene.checked(0);
}

#[test]
fn a_log_on_one_server_grows_to_three() {
    let server = PostgresServer::start().unwrap();
    let urls: [String; 3] = ["old", "second", "third"].map(|name| server.create_database(name).unwrap());
    let alone = ["log", "migrate", "--log", &urls[0]];
    assert_exit(&run(&alone), 0);
    let found = run(&["log", "found", "--log", &urls[0]]);
    assert_exit(&found, 2);
    assert!(stderr(&found).contains("three are needed"), "{found:?}");

    let found = [&["log", "found", "-o", "json"], &*logs(&urls)].concat();
    let first = run(&found);
    assert_exit(&first, 0);
    assert_eq!(json(&first)["servers"], 3);
    assert_eq!(stdout(&run(&found)), stdout(&first), "it can be repeated");
    let status = json(&run(&[&["log", "status", "-o", "json"], &*logs(&urls)].concat()));
    let servers = status["servers"].as_array().unwrap();
    assert!(servers.len() == 3 && servers.iter().all(|server| server["answers"] == true), "{status}");
    // Nobody can go on with the old server alone.
    let old = run(&["log", "status", "--log", &urls[0]]);
    assert!(!old.status.success() && stderr(&old).contains("one of the servers of a log"), "{old:?}");
    assert!(
        stderr(&old).contains("next:    give each with --log") && !stderr(&old).contains("migrate"),
        "{old:?}"
    );

    assert!(
        stdout(&run(&["doctor", "--no-coordinator", "--log", &urls[0]]))
            .contains("the others are not checked")
    );

    // All three would fail together.
    let doctor = run(&[&["doctor", "--no-coordinator"], &*logs(&urls)].concat());
    let check = Coordinator::start(serve(&urls.join(" "), &[])).ask(&["check"]);
    assert_exit(&check, 1);
    for output in [doctor, check] {
        assert!(stdout(&output).contains("are databases of one PostgreSQL server"), "{output:?}");
    }
}

#[test]
fn operators_see_a_server_that_is_refused() {
    let scene = Scene::start();
    scene.checked(0);
    let [first, second, _] = &scene.servers;
    let dump = std::process::Command::new(first.bin().join("pg_dump")).arg(&scene.urls[0]).output().unwrap();
    assert_exit(&dump, 0);
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), dump.stdout).unwrap();
    second.create_database("copy").unwrap();
    second.run_script("copy", file.path()).unwrap();
    second.psql("postgres", "DROP DATABASE log WITH (FORCE)").unwrap();
    second.psql("postgres", "ALTER DATABASE copy RENAME TO log").unwrap();

    let doctor = scene.with_log(&["doctor", "--no-coordinator", "-o", "json"]);
    assert!(problems(&doctor).contains(&("log".to_owned(), "bad".to_owned())), "{doctor:?}");
    assert!(stdout(&doctor).contains("given twice"), "{doctor:?}");
    let refused = format!("server {} of the log is refused (2 of 3 answer)", scene.address(1));
    let check =
        until("the check names it", || Some(scene.checked(1)).filter(|check| check.contains(&refused)));
    assert!(check.contains(&scene.address(0)) && check.contains("Next: correct its address"), "{check}");
    for command in ["status", "doctor"] {
        let page = stdout(&scene.coordinator.ask(&[command]));
        assert!(page.contains("given twice"), "{page}");
    }

    second.psql("postgres", "DROP DATABASE log WITH (FORCE)").unwrap();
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
    let status = json(&command.output().unwrap());
    scene.servers[0].resume().unwrap();
    let answers = [0, 1, 2].map(|place| status["servers"][place]["answers"] == true);
    assert_eq!(answers, [false, true, true], "{status}");

    scene.servers[1].psql("postgres", "ALTER DATABASE log SET default_transaction_read_only = on").unwrap();
    let doctor = scene.with_log(&["doctor", "--no-coordinator", "-o", "json"]);
    assert_eq!(problems(&doctor), [(format!("log {}", scene.address(1)), "bad".to_owned())]);
}

/// The coordinator's role may not make tables.
#[test]
fn the_advice_for_an_empty_replacement_works() {
    let servers: [PostgresServer; 3] = std::array::from_fn(|_| PostgresServer::start().unwrap());
    let owner: [String; 3] = std::array::from_fn(|place| servers[place].create_database("log").unwrap());
    let migrate = || assert_exit(&run(&[&["log", "migrate"], &*logs(&owner)].concat()), 0);
    let (_, grants) = include_str!("../../../migrations/README.md").split_once("```sql\n").unwrap();
    let (grants, _) = grants.split_once("```").unwrap();
    migrate();
    for server in &servers {
        server.psql("log", "CREATE ROLE serving_role LOGIN PASSWORD 'serving'").unwrap();
        server.psql("log", grants).unwrap();
        // The rights on the audit are passed on by an upgrade.
        let (_, undo) = include_str!("../../../docs/majority.md").split_once("```sql\n").unwrap();
        server.psql("log", undo.split_once("```").unwrap().0).unwrap();
    }
    migrate();
    let urls = servers
        .each_ref()
        .map(|server| format!("postgres://serving_role:serving@127.0.0.1:{}/log", server.port()));
    assert_exit(&run(&[&["log", "status"], &*logs(&urls)].concat()), 0);
    let scene = Scene { coordinator: Coordinator::start(serve(&urls.join(" "), &[])), servers, urls };
    scene.checked(0);
    assert_exit(&scene.coordinator.ask(&["audit", "verify"]), 0);

    let advises = |advice: &str| until(advice, || scene.checked(1).contains(advice).then_some(()));
    scene.servers[1].psql("postgres", "DROP DATABASE log WITH (FORCE)").unwrap();
    scene.servers[1].create_database("log").unwrap();
    advises("run `pactum log migrate` with all addresses");
    migrate();
    until("it asks for the rights", || {
        let check = scene.checked(1);
        (check.contains("grant this role what migrations/README.md lists")
            && !check.contains("may not make it"))
        .then_some(())
    });
    scene.servers[1].psql("log", grants).unwrap();
    until("every server votes", || {
        let status = scene.with_log(&["log", "status"]);
        (stdout(&status).lines().filter(|line| line.ends_with("votes")).count() == 3).then_some(())
    });
    scene.checked(0);
}
