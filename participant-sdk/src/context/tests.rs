use std::time::Duration;

use http::HeaderMap;
use pactum_core::id::{Branch, BranchId, Gid, Incarnation, InstanceId, ResourceName, TransactionId};
use uuid::Uuid;

use super::*;

fn context() -> Context {
    let id = TransactionId {
        incarnation: Incarnation::from_uuid(Uuid::from_u128(7)),
        gid: Gid::from_uuid(Uuid::from_u128(9)),
    };
    Context::new(id, Duration::from_secs(30))
}

fn branch(number: u64) -> Branch {
    Branch {
        id: BranchId::new(number),
        resource: ResourceName::new("bank-a").unwrap(),
        instance: InstanceId::from_uuid(Uuid::from_u128(1)),
        marker: false,
    }
}

fn response(values: &[&str]) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for value in values {
        headers.append(ENLISTED_HEADER, value.parse().unwrap());
    }
    headers
}

#[test]
fn the_time_left_counts_down_and_ends_at_zero() {
    let context = context();
    let left = context.time_left();
    assert!(left <= Duration::from_secs(30) && left > Duration::from_secs(20));
    let passed = Context::new(context.id(), Duration::ZERO);
    assert_eq!(passed.time_left(), Duration::ZERO);
    let again = Context::parse(&context.header_value()).unwrap();
    assert_eq!(again.id(), context.id());
    assert!(again.time_left() <= left);
    let long = Context::new(context.id(), Duration::MAX);
    assert!(long.time_left() <= TIME_LEFT_MAX);
}

#[test]
fn clones_share_the_branches_and_repetitions_change_nothing() {
    let context = context();
    let clone = context.clone();
    clone.record_enlisted(branch(2));
    clone.record_enlisted(branch(1));
    context.record_enlisted(branch(2));
    assert_eq!(context.enlisted(), [branch(1), branch(2)]);
}

#[test]
fn a_call_without_an_answer_means_that_branches_may_be_missing() {
    let context = context();
    assert!(!context.branch_set().may_miss);
    let value = context.header_value();
    assert!(Context::parse(&value).is_ok());
    assert!(context.branch_set().may_miss);
    context.record_response(&HeaderMap::new());
    assert!(!context.branch_set().may_miss);
    // If a service reports that an answer was lost, later answers do not change that.
    context.header_value();
    context.record_response(&response(&["more"]));
    context.header_value();
    context.record_response(&HeaderMap::new());
    assert!(context.branch_set().may_miss);
}

#[test]
fn what_is_not_understood_or_too_much_leaves_a_set_that_cannot_be_committed() {
    let too_many = context();
    for number in 0..=64 {
        too_many.record_enlisted(branch(number));
    }
    assert!(too_many.branch_set().broken.is_some());
    assert_eq!(too_many.branch_set().branches.len(), BRANCHES_MAX);
    let value = too_many.response_headers()[ENLISTED_HEADER].to_str().unwrap().to_owned();

    for values in [&["nonsense"][..], &["", "more"], &[&value]] {
        let context = context();
        context.record_response(&response(values));
        assert!(context.branch_set().broken.is_some(), "{values:?}");
    }
}

#[tokio::test]
async fn the_current_context_is_the_innermost_and_ends_with_its_future() {
    assert!(Context::current().is_none());
    let (outer, inner) = (context(), Context::new(context().id(), Duration::ZERO));
    async {
        assert!(Context::current().unwrap().is_same(&outer));
        async { assert!(Context::current().unwrap().is_same(&inner)) }.with(&inner).await;
        assert!(Context::current().unwrap().is_same(&outer));
    }
    .with(&outer)
    .await;
    assert!(Context::current().is_none());
}
