//! The relay's unit and manifest, and the image's health check at a relay and a gateway.

use pactum_postgres_server::PostgresServer;
use serde_json::Value;

use crate::deployment::kubernetes::documents_in;
use crate::deployment::{read, succeed};
use crate::relay::receiver;
use crate::support::running::Running;
use crate::support::{Coordinator, LONG, pactum, run, stderr, until};

#[test]
fn the_unit_delivers_and_the_health_check_accepts_a_relay_and_a_gateway() {
    let (server, (hook, bodies)) = (PostgresServer::start().unwrap(), receiver());
    let (url, directory) = (server.create_database("orders").unwrap(), tempfile::tempdir().unwrap());
    let coordinator = Coordinator::dev(directory.path());
    succeed(&mut pactum(&["outbox", "install", "--database", &url]));
    let (unit, page) = (read("coordinator/deploy/debian/pactum-relay@.service"), read("docs/install.md"));
    for (name, value) in [("database-url", &url), ("to-url", &hook)] {
        assert!(unit.contains(&format!("\nLoadCredential={name}:")), "{name}");
        std::fs::write(directory.path().join(name), value).unwrap();
    }
    let options = page.lines().find_map(|line| line.strip_prefix("OPTIONS=")).unwrap();
    let options = options.replace(":7604", ":0").replace("http://127.0.0.1:7600", &coordinator.public);
    let command = unit.lines().find_map(|line| line.strip_prefix("ExecStart=/usr/bin/pactum ")).unwrap();
    let command = command
        .replace("$OPTIONS", &options)
        .replace("${CREDENTIALS_DIRECTORY}", directory.path().to_str().unwrap());
    let relay = Running::start(&command.split(' ').collect::<Vec<_>>());
    server.psql("orders", "SELECT pactum_participant.publish('events', 'orders', 'one')").unwrap();
    assert_eq!(bodies.recv_timeout(LONG).unwrap(), "one");

    let gateway = Running::start(&[
        "gateway",
        "--listen=127.0.0.1:0",
        "--monitor-listen=127.0.0.1:0",
        &format!("--database=orders={url}"),
        &format!("--coordinator={}", coordinator.public),
    ]);
    let expect_exit = |code: i32| {
        for process in [&relay, &gateway] {
            until("the result of the health check", || {
                let mut check = pactum(&["check", "--ready"]);
                check.env("PACTUM_SERVER", process.1["monitor"].as_str().unwrap());
                (check.output().unwrap().status.code() == Some(code)).then_some(())
            });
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
    let told = stderr(&run(&arguments.iter().filter_map(Value::as_str).collect::<Vec<_>>()));
    assert!(told.contains("/etc/pactum/relay/to-url cannot be read"), "{told}");
}

#[test]
fn the_package_lists_the_unit() {
    assert!(read("coordinator/cli/Cargo.toml").contains("../deploy/debian/pactum-relay@.service"));
}
