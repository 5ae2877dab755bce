//! Tests that a coordinator or gateway that was killed is listed as a *vanished* process, and that one that was shut
//! down cleanly is not.

use rustix::process::Signal;
use serde_json::Value;

use super::{gateway, only_problem, start, until_no_problem};
use crate::support::{Running, ask_at, document_at, pactum, server_with, until};

fn coordinator(log: &str, listen: &str) -> Running {
    start(pactum(&["serve", "--log", log, "--listen", listen, "--admin-listen=127.0.0.1:0", "-o", "json"]))
}

fn is_named(name: &Value, process: &Running) -> bool {
    name.as_str().unwrap().ends_with(&format!("/{}", process.child.id()))
}

/// Waits until `pactum status` at the coordinator `at` lists `process` as a node of the cluster.
fn until_known(at: &Running, process: &Running) {
    until("the process is a node", || {
        let status = document_at(at.admin(), &["status"]);
        status["nodes"].as_array().unwrap().iter().any(|node| is_named(&node["name"], process))
    });
}

/// Waits until the coordinator `at` lists exactly one problem, namely that `process` has vanished. Returns the problem.
#[track_caller]
fn vanished(at: &Running, process: &Running) -> Value {
    only_problem(at.admin(), |problem| {
        problem["kind"] == "process_vanished" && is_named(&problem["part"], process)
    })
}

#[test]
fn a_killed_participant_is_listed_until_it_is_replaced_and_a_stopped_one_is_not() {
    let (server, log) = server_with("log");
    let port = pactum_process::Port::reserve().unwrap();
    let listen = port.address().to_string();
    let mut first = coordinator(&log, &listen);
    let participant = |name: &str| {
        let database = format!("--database={name}={}", server.url(name));
        gateway(&[&format!("--coordinator=http://{listen}"), &database])
    };
    for name in ["orders", "stock"] {
        server.create_database(name).unwrap();
    }
    let (mut stopped, mut killed) = (participant("orders"), participant("stock"));
    until_known(&first, &stopped);
    until_known(&first, &killed);

    // Shut down one gateway cleanly before killing the other. If a clean shutdown wrongly counted as vanishing, two
    // problems would be listed, and the wait for exactly one would fail.
    stopped.stop(Signal::TERM);
    killed.child.kill().unwrap();
    let problem = vanished(&first, &killed);
    // It was the only gateway of its database, so all clients of that fail.
    assert!(problem["host"].is_string() && problem["severity"] == "page", "{problem}");
    ask_at(first.admin(), &["check"]).exits(2);

    first.stop(Signal::TERM);
    let second = coordinator(&log, &listen);
    assert_eq!(vanished(&second, &killed), problem);

    let _replacement = participant("stock");
    until_no_problem(second.admin());
}

#[test]
fn a_killed_coordinator_is_listed_until_it_is_dismissed_and_a_stopped_one_is_not() {
    let (_server, log) = server_with("log");
    let [mut first, mut stopped, mut killed] = [(); 3].map(|()| coordinator(&log, "127.0.0.1:0"));
    until_known(&first, &stopped);
    until_known(&first, &killed);

    stopped.stop(Signal::TERM);
    killed.child.kill().unwrap();
    let problem = vanished(&first, &killed);
    let page = ask_at(first.admin(), &["status"]).stdout;
    assert!(page.contains("1 coordinator, 1 vanished coordinator"), "{page}");

    // Restarting the surviving coordinator does not replace the killed one, so the problem must stay listed.
    first.stop(Signal::TERM);
    let second = coordinator(&log, "127.0.0.1:0");
    assert_eq!(vanished(&second, &killed), problem);

    let id = problem["id"].as_str().unwrap();
    document_at(second.admin(), &["problem", "dismiss", id, "--reason", "its machine is retired", "--yes"]);
    until_no_problem(second.admin());
    ask_at(second.admin(), &["check"]).exits(0);
}
