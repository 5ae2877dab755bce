//! Tests that a gateway which cannot serve its clients is a problem, although its database is healthy.

use std::time::Duration;

use pactum_postgres_server::PostgresServer;
use pactum_timers::coordinator::{FAILURES_SPAN, NOTES_PERIOD, REPORT_KEPT};

use crate::certificates::certificates;
use crate::support::{Running, ask_at, gateway, psql, server_with, until};

fn start(server: &PostgresServer, more: &[&str]) -> Running {
    let url = server.url("orders");
    let mut command =
        gateway(&["--admin-listen=127.0.0.1:0", "--log", &url, &format!("--database=orders={url}")]);
    let short = Duration::from_secs(2);
    let timers = [(NOTES_PERIOD, Duration::from_millis(100)), (FAILURES_SPAN, short), (REPORT_KEPT, short)];
    Running::start(command.args(more).envs([pactum_timers::variable(&timers)]))
}

/// Tries to log in with this URL until `pactum check` pages with these words.
fn until_page(server: &PostgresServer, gateway: &Running, url: &str, words: &str) {
    until(words, || {
        assert!(!psql(server, url, &["SELECT 1"]).status.success());
        let check = ask_at(gateway.admin(), &["check"]);
        if check.status.code() == Some(2) && check.stdout.contains(words) {
            Ok(())
        } else {
            Err(check.stdout)
        }
    });
}

#[test]
fn a_certificate_that_clients_reject_pages() {
    let (server, _) = server_with("orders");
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [own, trusted] = folders.each_ref().map(|folder| certificates(folder.path(), 2100));
    let gateway = start(&server, &["--listen-cert", &own[1], "--listen-key", &own[2]]);

    let url = format!(
        "postgres://shop@127.0.0.1:{}/orders?sslmode=verify-full&sslrootcert={}",
        gateway.port(),
        trusted[0]
    );
    until_page(&server, &gateway, &url, "UnknownCA");
}

#[test]
fn a_database_that_the_gateway_does_not_serve_pages() {
    let (server, _) = server_with("orders");
    let gateway = start(&server, &[]);
    until_page(&server, &gateway, &gateway.through(&server.url("misspelt")), "misspelt");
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
