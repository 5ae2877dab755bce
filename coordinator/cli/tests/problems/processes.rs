//! Processes that end, with and without a stop.

use pactum_postgres_server::PostgresServer;
use rustix::process::Signal;
use serde_json::Value;

use super::{admin, document, gateway, only_problem, start, until_no_problem};
use crate::support::running::Running;
use crate::support::{ask_at, assert_exit, pactum, send, stdout, until, wait};

fn coordinator(log: &str, listen: &str) -> Running {
    start(pactum(&["serve", "--log", log, "--listen", listen, "--admin-listen=127.0.0.1:0"]))
}

fn is_named(name: &Value, process: &Running) -> bool {
    name.as_str().unwrap().ends_with(&format!("/{}", process.0.id()))
}

/// Waits until a coordinator lists the process among its nodes.
fn until_known(at: &Running, process: &Running) {
    until("the process is a node", || {
        let status = document(admin(at), &["status"]);
        status["nodes"].as_array().unwrap().iter().any(|node| is_named(&node["name"], process)).then_some(())
    });
}

fn stop(process: &mut Running) {
    send(&process.0, Signal::TERM);
    assert_eq!(wait(&mut process.0).code(), Some(0));
}

/// Waits until the only problem is that this process has vanished.
#[track_caller]
fn vanished(at: &Running, process: &Running) -> Value {
    only_problem(admin(at), |problem| {
        problem["kind"] == "process_vanished" && is_named(&problem["part"], process)
    })
}

#[test]
fn a_killed_participant_is_listed_until_it_is_replaced_and_a_stopped_one_is_not() {
    let server = PostgresServer::start().unwrap();
    let log = server.create_database("log").unwrap();
    let port = pactum_process::Port::reserve().unwrap();
    let listen = port.address().to_string();
    let mut first = coordinator(&log, &listen);
    let participant = |name: &str| {
        gateway(&[
            &format!("--coordinator=http://{listen}"),
            &format!("--database={name}={}", server.url(name)),
        ])
    };
    for name in ["orders", "stock"] {
        server.create_database(name).unwrap();
    }
    let (mut stopped, mut killed) = (participant("orders"), participant("stock"));
    until_known(&first, &stopped);
    until_known(&first, &killed);

    // The stopped one ends first. If it counted as vanished, the killed one would never be the only problem.
    stop(&mut stopped);
    killed.0.kill().unwrap();
    let problem = vanished(&first, &killed);
    assert!(problem["host"].is_string() && problem["severity"] == "ticket", "{problem}");
    assert_exit(&ask_at(admin(&first), &["check"]), 1);

    stop(&mut first);
    let second = coordinator(&log, &listen);
    assert_eq!(vanished(&second, &killed), problem);

    let _replacement = participant("stock");
    until_no_problem(admin(&second));
}

#[test]
fn a_killed_coordinator_is_listed_until_it_is_dismissed_and_a_stopped_one_is_not() {
    let server = PostgresServer::start().unwrap();
    let log = server.create_database("log").unwrap();
    let [mut first, mut stopped, mut killed] = [(); 3].map(|()| coordinator(&log, "127.0.0.1:0"));
    until_known(&first, &stopped);
    until_known(&first, &killed);

    stop(&mut stopped);
    killed.0.kill().unwrap();
    let problem = vanished(&first, &killed);
    let page = stdout(&ask_at(admin(&first), &["status"]));
    assert!(page.contains("1 coordinator, 1 vanished coordinator"), "{page}");

    // A restart is no replacement: one coordinator is still missing.
    stop(&mut first);
    let second = coordinator(&log, "127.0.0.1:0");
    assert_eq!(vanished(&second, &killed), problem);

    let id = problem["id"].as_str().unwrap();
    document(admin(&second), &["problem", "dismiss", id, "--reason", "its machine is retired", "--yes"]);
    until_no_problem(admin(&second));
    assert_exit(&ask_at(admin(&second), &["check"]), 0);
}
