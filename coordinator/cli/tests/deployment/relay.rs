//! The relay's unit and manifest, and the image's health check at a relay and a gateway.

use pactum_test_kit::Psql as _;
use serde_json::Value;

use crate::deployment::kubernetes::documents_in;
use crate::relay::receiver;
use crate::support::{Folder, Run as _, Running, SOON, gateway, pactum, read, run, server_with, until};

#[test]
fn the_unit_delivers_and_the_health_check_accepts_a_relay_and_a_gateway() {
    let ((server, url), (hook, bodies), directory) = (server_with("orders"), receiver(), Folder::new());
    let coordinator = Running::dev(directory.path());
    run(&["outbox", "install", "--database", &url]).exits(0);
    let (unit, page) =
        (read("coordinator/deploy/debian/pactum-relay@.service"), read("docs/operations/install.md"));
    for (name, value) in [("database-url", &url), ("to-url", &hook)] {
        assert!(unit.contains(&format!("\nLoadCredential={name}:")), "{name}");
        directory.write(name, value);
    }
    let options = page.lines().find_map(|line| line.strip_prefix("OPTIONS=")).unwrap();
    let options = options.replace(":7604", ":0").replace("http://127.0.0.1:7600", coordinator.public());
    let command = unit.lines().find_map(|line| line.strip_prefix("ExecStart=/usr/bin/pactum ")).unwrap();
    let command = command
        .replace("$OPTIONS", &options)
        .replace("${CREDENTIALS_DIRECTORY}", directory.path().to_str().unwrap());
    let relay = Running::start(pactum(&[]).args(command.split(' ')).args(["-o", "json"]));
    server.sql("orders", "SELECT pactum_participant.publish('events', 'orders', 'one')");
    assert_eq!(bodies.recv_timeout(SOON).unwrap(), "one");

    let database = format!("--database=orders={url}");
    let gateway = Running::start(gateway(&[&database, "--coordinator", coordinator.public()]));
    let expect_exit = |code: i32| {
        for process in [&relay, &gateway] {
            let mut check = pactum(&["check", "--ready"]);
            check.env("PACTUM_SERVER", process.address("monitor"));
            until("the result of the health check", || check.run().status.code() == Some(code));
        }
    };
    expect_exit(0);
    drop(coordinator);
    expect_exit(2);
}

#[test]
fn the_relay_accepts_the_arguments_of_the_manifest() {
    let manifest = documents_in("coordinator/deploy/kubernetes/relay/relay.yaml").remove(0);
    let arguments = manifest["spec"]["template"]["spec"]["containers"][0]["args"].as_array().unwrap();
    let refused = pactum(&[]).args(arguments.iter().filter_map(Value::as_str)).run();
    refused.says("/etc/pactum/relay/to-url cannot be read");
}

#[test]
fn the_package_lists_the_unit() {
    assert!(read("coordinator/cli/Cargo.toml").contains("../deploy/debian/pactum-relay@.service"));
}
