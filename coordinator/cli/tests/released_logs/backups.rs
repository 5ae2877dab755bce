//! The backups of released versions, with their logs, messages and idempotency keys.

use pactum_postgres_server::PostgresServer;
use pactum_test_kit::Psql as _;

use super::{fixture, outcomes, serve};
use crate::support::{Run as _, document, pactum, path_with, run, server_with};

const CLAIM: &str = "SELECT pactum_participant.claim_key(U&'J\\00FCrgen', 'a81f', 'order lamp')";

/// Restores the sample of a version, and checks what all samples contain.
fn restore(version: &str) -> PostgresServer {
    let (server, orders) = server_with("orders");
    let stock = server.create_database("stock").unwrap();
    let mut command = pactum(&["backup", "restore", "--as=replacement", "--no-owner", "--log", &orders]);
    command.args([format!("--database=orders={orders}"), format!("--database=stock={stock}")]);
    command.arg("--from").arg(fixture(version).join("backup"));
    command.env("PATH", path_with(&[server.bin()]));
    command.run().exits(0);
    for database in ["orders", "stock"] {
        assert_eq!(server.sql(database, "SELECT id FROM t"), "1");
    }

    let coordinator = serve(&orders);
    let gid = server.sql("orders", "SELECT gid FROM pactum.decisions");
    let transaction = coordinator.document(&["tx", "show", &gid]);
    assert_eq!(outcomes(&transaction), [("orders", Some("committed")), ("stock", Some("committed"))]);

    run(&["outbox", "install", "--keys", "--database", &orders]).exits(0);
    // A service of 0.3.0 may start beside a later one, and install its own functions.
    server.run_script("orders", &fixture("0.3.0/idempotency.sql")).unwrap();
    assert_eq!(server.sql("orders", CLAIM), r#"{"order": 1}"#);
    let refused = server.psql("orders", &CLAIM.replace("a81f", r#""""#)).unwrap_err();
    assert!(refused.to_string().contains("more than quotes"), "the functions were not upgraded: {refused}");
    server.run_script("orders", &fixture("0.4.0/idempotency.sql")).unwrap();
    assert_eq!(server.sql("orders", CLAIM), r#"{"order": 1}"#);
    let outbox = document(&["outbox", "list", "--database", &orders]);
    assert_eq!(outbox["destinations"][0]["waiting"], 1, "{outbox}");
    server
}

#[test]
fn a_backup_of_format_1_is_restored() {
    restore("0.2.0");
}

#[test]
fn a_backup_of_format_2_is_restored_with_its_settings() {
    let server = restore("0.3.0");
    assert_eq!(server.sql("orders", "SHOW pactum.commit_order"), "unlimited");
}
