//! The backups of released versions, with their logs, messages and idempotency keys.

use pactum_postgres_server::PostgresServer;

use super::{document, fixture, outcomes, serve};
use crate::support::{assert_exit, pactum, run, stdout};

const CLAIM: &str = "SELECT pactum_participant.claim_key(U&'J\\00FCrgen', 'a81f', 'order lamp')";

/// Restores the sample of a version, and checks what all samples contain.
fn restore(version: &str) -> PostgresServer {
    let server = PostgresServer::start().unwrap();
    let orders = server.create_database("orders").unwrap();
    let stock = server.create_database("stock").unwrap();
    let mut command = pactum(&["backup", "restore", "--as=replacement", "--no-owner", "--log", &orders]);
    command.args([format!("--database=orders={orders}"), format!("--database=stock={stock}")]);
    command.arg("--from").arg(fixture(version).join("backup"));
    command.env("PATH", format!("{}:{}", server.bin().display(), std::env::var("PATH").unwrap()));
    assert_exit(&command.output().unwrap(), 0);
    for database in ["orders", "stock"] {
        assert_eq!(server.psql(database, "SELECT id FROM t").unwrap(), "1");
    }

    let coordinator = serve(&orders);
    let gid = server.psql("orders", "SELECT gid FROM pactum.decisions").unwrap();
    let transaction = document(&coordinator, &["tx", "show", &gid]);
    assert_eq!(outcomes(&transaction), [("orders", Some("committed")), ("stock", Some("committed"))]);

    assert_exit(&run(&["outbox", "install", "--keys", "--database", &orders]), 0);
    // A service of 0.3.0 may start beside a later one, and install its own functions.
    server.run_script("orders", &fixture("0.3.0/idempotency.sql")).unwrap();
    assert_eq!(server.psql("orders", CLAIM).unwrap(), r#"{"order": 1}"#);
    let outbox = stdout(&run(&["outbox", "list", "--database", &orders, "-o", "json"]));
    let outbox: serde_json::Value = serde_json::from_str(&outbox).unwrap();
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
    assert_eq!(server.psql("orders", "SHOW pactum.commit_order").unwrap(), "unlimited");
}
