//! Requests that are repeated, late or malformed.

use pactum_proto::v1;
use pactum_proto::v1::transactions_service_client::TransactionsServiceClient;
use pactum_test_kit::wait::until;
use pactum_tests::bank::{Entry, Teller};
use pactum_tests::cluster::Cluster;
use pactum_tests::history::{TIMEOUT, fresh_key};
use tonic::transport::Channel;
use tonic::{Code, Status};
use tonic_types::StatusExt;
use uuid::Uuid;

use crate::support::{Banks, commit_request, submit_request};

type Client = TransactionsServiceClient<Channel>;

async fn client(cluster: &Cluster) -> Client {
    TransactionsServiceClient::connect(cluster.coordinator.public_url()).await.unwrap()
}

/// The reason that every error carries beside its code.
#[track_caller]
fn reason(status: &Status) -> String {
    let info = status.get_details_error_info().unwrap_or_else(|| panic!("ErrorInfo: {status:?}"));
    assert_eq!(info.domain, "pactum.dev");
    let code = info.metadata.get("code").cloned().unwrap_or_default();
    assert!(code.starts_with("PACTUM-") && code.len() == 11, "{status:?}");
    info.reason
}

/// How many entries with this key both banks have together.
async fn entries(banks: &Banks, key: &str) -> usize {
    banks.a.books.entries_with(key).await + banks.b.books.entries_with(key).await
}

/// Does the work of a transfer. Returns the request to commit it, and the key of its entries.
async fn enlisted(banks: &Banks) -> (v1::CommitRequest, String) {
    let transfer = banks.leave_open(1).await;
    (commit_request(&transfer), transfer.key)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_commits_and_aborts_all_get_the_same_outcome() {
    // A13.
    let banks @ Banks { coordinator: cluster, .. } = &Banks::start().await;
    for round in 0..6 {
        let (request, key) = enlisted(banks).await;
        let (id, branches) = (request.id.clone(), request.branches.clone());
        let abort = v1::AbortRequest { id, branches, ..Default::default() };
        let calls = (0..6).map(async |number| {
            let mut client = client(cluster).await;
            // The first round has six commits, the last one a single commit and five aborts.
            let answer = if number < 6 - round {
                client.commit(request.clone()).await.map(|answer| answer.into_inner().outcome)
            } else {
                client.abort(abort.clone()).await.map(|answer| answer.into_inner().outcome)
            };
            answer.unwrap().unwrap().state()
        });
        let states = futures::future::join_all(calls).await;
        let first = states[0];
        assert!(matches!(first, v1::OutcomeState::Committed | v1::OutcomeState::Aborted), "{states:?}");
        assert!(states.iter().all(|state| *state == first), "{states:?}");
        let expected = if first == v1::OutcomeState::Committed { 2 } else { 0 };
        until("books that agree with the answers", async || entries(banks, &key).await == expected).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_branch_cannot_enlist_after_commit_was_requested() {
    // E10.
    let banks @ Banks { coordinator: cluster, a, .. } = &Banks::start().await;
    let (tx, transfer) = banks.begin(TIMEOUT, "1", 1).await;
    let (request, key, context) = (commit_request(&transfer), transfer.key, tx.context().clone());
    std::mem::forget(tx);
    let outcome = client(cluster).await.commit(request).await.unwrap().into_inner().outcome.unwrap();
    assert_eq!(outcome.state(), v1::OutcomeState::Committed);
    a.apply(&context, &Entry::new(&key, "2", -1)).await.unwrap_err();
    assert_eq!(entries(banks, &key).await, 2);
    let lock = "select 1 from accounts where id = '2' for update nowait";
    sqlx::query(lock).execute(a.books.pool()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_branch_that_commit_does_not_name_aborts_the_transaction() {
    // Law 9, E11.
    let banks @ Banks { coordinator: cluster, .. } = &Banks::start().await;
    let (mut request, key) = enlisted(banks).await;
    request.branches.pop();
    let outcome = client(cluster).await.commit(request.clone()).await.unwrap().into_inner().outcome.unwrap();
    assert_eq!(outcome.state(), v1::OutcomeState::Aborted, "{outcome:?}");
    assert_eq!(outcome.reason.unwrap().kind(), v1::AbortKind::BranchSetDiffers);
    assert_eq!(entries(banks, &key).await, 0);
    // The right number of branches, one of them another one.
    let (mut request, key) = enlisted(banks).await;
    request.branches[0].id ^= 1;
    let outcome = client(cluster).await.commit(request).await.unwrap().into_inner().outcome.unwrap();
    assert_eq!(outcome.state(), v1::OutcomeState::Aborted, "{outcome:?}");
    assert_eq!(entries(banks, &key).await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_submit_is_not_run_again_and_other_content_is_refused() {
    // I8, H2, law 10.
    let banks @ Banks { coordinator: cluster, pactum, .. } = &Banks::start().await;
    let key = fresh_key();
    let request = submit_request(pactum, Uuid::now_v7(), &key).await;
    let mut client = client(cluster).await;
    for _ in 0..3 {
        let outcome = client.submit(request.clone()).await.unwrap().into_inner().outcome.unwrap();
        assert_eq!(outcome.state(), v1::OutcomeState::Committed, "{outcome:?}");
    }
    assert_eq!(entries(banks, &key).await, 2);
    let mut other = request.clone();
    other.operations[1].payload = Entry::new(&key, "1", 2).payload();
    let status = client.submit(other).await.unwrap_err();
    assert_eq!(status.code(), Code::AlreadyExists, "{status:?}");
    reason(&status);
    assert_eq!(entries(banks, &key).await, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn malformed_requests_are_refused_with_the_name_of_the_field() {
    let cluster = Cluster::start().await;
    let mut client = client(&cluster).await;
    let id = || Some(v1::TransactionId { incarnation: vec![1; 16], gid: Uuid::now_v7().as_bytes().to_vec() });
    let branch = |number, resource: &str| v1::Branch {
        id: number,
        resource: resource.to_owned(),
        instance: vec![7; 16],
        marker: false,
    };
    let commit = |id, branches| v1::CommitRequest { id, branches, ..v1::CommitRequest::default() };
    let short = Some(v1::TransactionId { incarnation: vec![1; 16], gid: vec![1; 3] });
    let cases = [
        ("id", commit(None, vec![])),
        ("gid", commit(short, vec![])),
        ("resource", commit(id(), vec![branch(1, "Bank A")])),
        ("branches", commit(id(), (0..65).map(|number| branch(number, "bank-a")).collect())),
    ];
    for (field, request) in cases {
        let status = client.commit(request).await.unwrap_err();
        assert_eq!(status.code(), Code::InvalidArgument, "{field}: {status:?}");
        reason(&status);
        let bad = status.get_details_bad_request().unwrap_or_else(|| panic!("{field}: {status:?}"));
        assert!(bad.field_violations.iter().any(|one| one.field.contains(field)), "{field}: {bad:?}");
    }
    let oversized = v1::BeginRequest { request_id: "x".repeat(65), ..v1::BeginRequest::default() };
    let status = client.begin(oversized).await.unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument, "{status:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unknown_transaction_is_neither_committed_nor_aborted() {
    // H9.
    let cluster = Cluster::start().await;
    let mut client = client(&cluster).await;
    let id = v1::TransactionId {
        incarnation: Uuid::now_v7().as_bytes().to_vec(),
        gid: Uuid::now_v7().as_bytes().to_vec(),
    };
    let request = v1::GetTransactionRequest { id: Some(id), branches: vec![] };
    match client.get_transaction(request).await {
        Ok(answer) => {
            let outcome = answer.into_inner().outcome.unwrap();
            assert_eq!(outcome.state(), v1::OutcomeState::NoRecord, "{outcome:?}");
        }
        Err(status) => assert_eq!(status.code(), Code::NotFound, "{status:?}"),
    }
}
