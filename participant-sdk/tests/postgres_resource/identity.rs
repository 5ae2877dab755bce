//! [H6] After a restore or failover the xid proves nothing.

use pactum::{PostgresResource, Resource};
use pactum_core::vote::Evidence;
use pactum_test_kit::assert_fails;

use crate::postgres_resource::bank::{Bank, COMMITTED, HAZARD, LOST};

/// The evidence as it would be if the server had gone back or been replaced since.
fn from_before_a_restore(evidence: &Evidence) -> Vec<Evidence> {
    let anchor: Vec<&str> = evidence.anchor.split('/').collect();
    let [system, timeline, high, low] = anchor[..] else { panic!("{evidence:?}") };
    [
        format!("{system}/{timeline}/FFFF/{low}"),
        // A promotion has changed the timeline since.
        format!("{system}/00000000/{high}/{low}"),
    ]
    .into_iter()
    .map(|anchor| Evidence::new(evidence.execution.clone(), anchor))
    .collect()
}

/// The evidence as it would be if another server, or a later primary, had prepared the branch.
fn from_elsewhere(evidence: &Evidence) -> [Evidence; 2] {
    let anchor: Vec<&str> = evidence.anchor.split('/').collect();
    let [system, timeline, high, low] = anchor[..] else { panic!("{evidence:?}") };
    [format!("1/{timeline}/{high}/{low}"), format!("{system}/000000FF/{high}/{low}")]
        .map(|anchor| Evidence::new(evidence.execution.clone(), anchor))
}

/// The xid counts as committed, but may belong to another transaction.
#[tokio::test]
async fn a_branch_gone_from_a_database_that_went_back_is_a_hazard() {
    let (bank, branch, evidence) = Bank::with_prepared(1).await;
    bank.by_hand("COMMIT", &branch).await;
    for void in from_before_a_restore(&evidence) {
        for prepared in [Some(&void), None] {
            assert_eq!(bank.resource.commit(&branch, &void, prepared).await, HAZARD, "{void:?}");
        }
    }
}

/// Two databases have the same resource name, or an address still leads to the old primary.
#[tokio::test]
async fn an_order_that_reaches_another_server_is_not_acknowledged() {
    let (right, wrong) = (Bank::open().await, Bank::open().await);
    let (branch, evidence) = right.prepared(1).await;
    for elsewhere in from_elsewhere(&evidence) {
        for prepared in [Some(&elsewhere), None] {
            let outcome = wrong.resource.commit(&branch, &elsewhere, prepared).await;
            let error = outcome.unwrap_err().to_string();
            assert!(error.contains("another server") || error.contains("another database"), "{error}");
        }
    }
    // On the same server the xid shows that the branch is prepared in another database.
    assert_fails(wrong.resource.commit(&branch, &evidence, None).await, "another database");
    assert_eq!(right.prepared_count().await, 1);
    assert_eq!(right.resource.commit(&branch, &evidence, None).await, COMMITTED);
    // With `replaces`, the end of the branch is reported as unknown.
    let restored = wrong.restarted().replaces(1);
    let [other_system, _] = from_elsewhere(&evidence);
    assert_eq!(restored.commit(&branch, &other_system, None).await, HAZARD);
}

/// If the branch is still prepared with the same name and xid, it is the decided work.
#[tokio::test]
async fn a_branch_still_prepared_in_a_database_that_went_back_is_finished() {
    let bank = Bank::open().await;
    for (key, kind) in (1..).zip(0..2) {
        let (branch, evidence) = bank.prepared(key).await;
        let void = &from_before_a_restore(&evidence)[kind];
        assert_eq!(bank.resource.commit(&branch, void, None).await, COMMITTED);
        assert!(bank.sees(key).await);
    }
}

/// The marker row proves the commit, whether or not the xid does.
#[tokio::test]
async fn a_witness_row_tells_after_a_restore() {
    let bank = Bank::open_with_marker().await;
    let resource: PostgresResource = bank.restarted().witnessed();
    for (verb, expected) in [("COMMIT", COMMITTED), ("ROLLBACK", LOST)] {
        let (branch, evidence) = bank.prepared_on(&resource, rand::random()).await;
        bank.by_hand(verb, &branch).await;
        for void in from_before_a_restore(&evidence) {
            let outcome = resource.commit(&branch, &void, None).await;
            assert_eq!(outcome, expected, "{void:?}");
        }
        // After its deletion it proves neither outcome.
        resource.forget_markers(branch.name.id.gid).await.unwrap();
        let void = &from_before_a_restore(&evidence)[0];
        assert_eq!(resource.commit(&branch, void, None).await, HAZARD);
        let outcome = resource.commit(&branch, &evidence, None).await;
        assert_eq!(outcome, expected);
    }
}
