//! Tests that a gateway which cannot serve its clients is a problem, although its database is healthy.

use std::time::Duration;

use pactum_postgres_server::PostgresServer;
use pactum_timers::coordinator::{FAILURES_SPAN, NOTES_PERIOD, REPORT_KEPT};
use pactum_timers::sdk::PROBE_TRUSTED;
use rustix::process::Signal;

use crate::certificates::certificates;
use crate::support::{Running, ask_at, gateway, psql, send, server_with, until};

fn start(server: &PostgresServer, more: &[&str]) -> Running {
    let url = server.url("orders");
    let mut command =
        gateway(&["--admin-listen=127.0.0.1:0", "--log", &url, &format!("--database=orders={url}")]);
    let short = Duration::from_secs(2);
    let timers = [
        (NOTES_PERIOD, Duration::from_millis(100)),
        (FAILURES_SPAN, short),
        (REPORT_KEPT, short),
        (PROBE_TRUSTED, short),
    ];
    Running::start(command.args(more).envs([pactum_timers::variable(&timers)]))
}

/// Tries to log in with this URL until `pactum check` warns with these words.
fn until_warning(server: &PostgresServer, gateway: &Running, url: &str, words: &str) {
    until(words, || {
        assert!(!psql(server, url, &["SELECT 1"]).status.success());
        let check = ask_at(gateway.admin(), &["check"]);
        if check.status.code() == Some(1) && check.stdout.contains(words) {
            Ok(())
        } else {
            Err(check.stdout)
        }
    });
}

#[test]
fn a_certificate_that_clients_reject_warns() {
    let (server, _) = server_with("orders");
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [own, trusted] = folders.each_ref().map(|folder| certificates(folder.path(), 2100));
    let gateway = start(&server, &["--listen-cert", &own[1], "--listen-key", &own[2]]);

    let url = format!(
        "postgres://shop@127.0.0.1:{}/orders?sslmode=verify-full&sslrootcert={}",
        gateway.port(),
        trusted[0]
    );
    until_warning(&server, &gateway, &url, "UnknownCA");
}

#[test]
fn a_database_that_the_gateway_does_not_serve_warns() {
    let (server, _) = server_with("orders");
    let gateway = start(&server, &[]);
    for words in ["misspelt", "from 127.0.0.1"] {
        until_warning(&server, &gateway, &gateway.through(&server.url("misspelt")), words);
    }
}

#[test]
fn failures_at_one_gateway_are_no_problem_while_another_one_commits() {
    let (server, url) = server_with("orders");
    let [failing, other] = [(); 2].map(|()| start(&server, &[]));
    until_warning(&server, &failing, &failing.through(&server.url("misspelt")), "misspelt");

    until("no problem", || {
        psql(&server, &failing.through(&server.url("misspelt")), &["SELECT 1"]).fails();
        psql(
            &server,
            &other.through(&url),
            &["BEGIN", "SELECT pactum.begin()", "SELECT pg_current_xact_id()", "COMMIT"],
        )
        .exits(0);
        let check = failing.ask(&["check"]);
        if check.status.success() { Ok(()) } else { Err(check.stdout) }
    });
}

#[test]
fn a_gateway_is_not_ready_while_its_database_is_unfit_and_outlives_a_hangup() {
    let (server, _) = server_with("orders");
    let gateway = start(&server, &[]);
    send(&gateway.child, Signal::HUP);

    for (fsync, status) in [("off", 503), ("on", 200)] {
        server.set("fsync", fsync).unwrap();
        until(fsync, || gateway.monitor("/health/ready").status == status);
    }
}

#[test]
fn doctor_finds_that_the_certificate_for_clients_has_expired() {
    let (server, _) = server_with("orders");
    let folder = tempfile::tempdir().unwrap();
    let [_, certificate, key] = certificates(folder.path(), 2001);
    let gateway = start(&server, &["--listen-cert", &certificate, "--listen-key", &key]);

    gateway.ask(&["doctor"]).fails().prints("has expired");
}

#[test]
fn a_gateway_that_cannot_reach_its_own_coordinator_pages() {
    let (server, _) = server_with("orders");
    let nobody = pactum_process::Port::reserve().unwrap();
    let gateway =
        start(&server, &["--peer-listen=127.0.0.1:0", &format!("--set=advertise={}", nobody.address())]);

    until("a page", || {
        let check = gateway.ask(&["check"]);
        if check.status.code() == Some(2) { Ok(check.prints("advertise")) } else { Err(check.stdout) }
    });
}
