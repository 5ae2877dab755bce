//! Markers, witnesses and prepared branches that a released version of the SDK wrote still mean the same.
//! `tests/compat/participant.sql` describes them.

use std::path::Path;

use pactum::resource::BranchContext;
use pactum::{PostgresResource, Resource as _};
use pactum_core::coordinator::RegisterAnswer;
use pactum_core::id::PreparedName;
use pactum_core::vote::Evidence;
use pactum_test_kit::{Psql as _, postgres};

use crate::postgres_resource::bank::{COMMITTED, LOST, PATIENCE, resource, server};

const DUMP_FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/compat/participant.sql");

/// The branch with this title in the head of the dump, and the evidence of its vote.
fn branch(title: &str) -> (BranchContext, Evidence) {
    let dump = std::fs::read_to_string(DUMP_FILE).unwrap();
    let line = dump.lines().find_map(|line| line.strip_prefix("-- ")?.strip_prefix(title)).unwrap();
    let mut words = line.split_whitespace();
    let name: PreparedName = words.next().unwrap().parse().unwrap();
    let (execution, anchor) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
    let deadline = std::time::Instant::now() + PATIENCE;
    (BranchContext { name, deadline }, Evidence::new(execution, anchor))
}

/// Restores the database, and makes a resource that uses witnesses.
fn restored() -> (String, PostgresResource) {
    let database = postgres::unique_name("released");
    let url = server().create_database(&database).unwrap();
    server().run_script(&database, Path::new(DUMP_FILE)).unwrap();
    let resource = resource(&url).witnessed();
    (database, resource)
}

#[tokio::test]
async fn markers_of_the_first_version_settle_their_transactions() {
    let (_, resource) = restored();
    // The tables are the same as this version creates.
    resource.check().await.unwrap();
    let (committed, _) = branch("one branch committed: ");
    assert_eq!(resource.settle(&committed).await, RegisterAnswer::Committed);
    let (aborted, _) = branch("one branch aborted: ");
    assert!(matches!(resource.settle(&aborted).await, RegisterAnswer::Aborted(_)));
}

/// The database is not the one of the vote, so the xids prove nothing.
#[tokio::test]
async fn witnesses_of_the_first_version_prove_what_was_committed() {
    let (_, resource) = restored();
    let (committed, evidence) = branch("witness committed: ");
    assert_eq!(resource.commit(&committed, &evidence, None).await, COMMITTED);
    let (aborted, evidence) = branch("witness aborted: ");
    // A missing row proves an abort only if the branch cannot still be prepared on its old server.
    assert!(resource.commit(&aborted, &evidence, None).await.is_err());
    let resource = resource.replaces(evidence.anchor.split('/').next().unwrap().parse().unwrap());
    assert_eq!(resource.commit(&aborted, &evidence, None).await, LOST);
}

#[tokio::test]
async fn a_branch_that_the_first_version_prepared_is_found_and_finished() {
    let (database, resource) = restored();
    let (prepared, _) = branch("prepared: ");
    let (id, name) = (prepared.name.id, &prepared.name);
    let again = format!(
        "BEGIN; INSERT INTO ledger (key) VALUES (5); \
         INSERT INTO pactum_participant.marker VALUES ('{}', '{}', '{}', true); PREPARE TRANSACTION '{name}'",
        id.gid.as_uuid(),
        id.incarnation.as_uuid(),
        name.branch
    );
    server().sql(&database, &again);
    let found = resource.recover(&name.cluster).await.unwrap();
    assert_eq!(found.iter().map(|branch| &branch.name).collect::<Vec<_>>(), [name]);
    let evidence = &found[0].evidence;
    let ended = resource.commit(&prepared, evidence, Some(evidence)).await;
    assert_eq!(ended, COMMITTED);
    assert_eq!(server().sql(&database, "SELECT key FROM ledger ORDER BY key").trim(), "1\n3\n5");
    assert_eq!(resource.recover(&name.cluster).await.unwrap(), []);
}
