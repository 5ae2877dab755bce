//! Helpers that the system tests in this folder share, in addition to those in the library `pactum_tests`.
//!
//! A *transfer* is a transaction that moves money from the database `bank-a` to `bank-b`. A *one-shot* transfer sends
//! the operations for both banks to the coordinator in one request. A *heuristic outcome* records that a branch has
//! ended without following the decision, for example because a person ended it by hand.

mod banks;
mod memory;

use pactum::{HeuristicOutcome, Pactum, Standing, Tls, TransactionId};
use pactum_coordinator::decision_log::{ListPage, StoredTransaction};
use pactum_postgres_server::PostgresServer;
use pactum_proto::v1;
use pactum_test_kit::wait::until;
use pactum_tests::bank::{APPLY, Entry};
use pactum_tests::history::Transfer;

pub(crate) use self::banks::Banks;
pub(crate) use self::memory::Memory;

/// The name of the database in a URL.
pub(crate) fn database_name(url: &str) -> &str {
    url.rsplit('/').next().unwrap()
}

/// Returns the first ten transactions that are stored in the decision log at `log_url`.
pub(crate) async fn stored(log_url: &str) -> Vec<StoredTransaction> {
    let log = pactum_coordinator::open_log(log_url).await.unwrap();
    log.list(&ListPage { limit: 10, ..ListPage::default() }).await.unwrap()
}

/// Returns the heuristic outcomes of the first ten transactions in the decision log.
pub(crate) async fn heuristics(log_url: &str) -> Vec<HeuristicOutcome> {
    stored(log_url).await.iter().flat_map(|one| one.heuristics.iter().map(|kept| kept.outcome)).collect()
}

/// Waits until the decision log has at least one heuristic outcome, and returns the heuristic outcomes.
pub(crate) async fn until_heuristics(log_url: &str) -> Vec<HeuristicOutcome> {
    until("a heuristic outcome", async || Some(heuristics(log_url).await).filter(|kept| !kept.is_empty()))
        .await
}

/// Asks for a transfer's outcome until the answer is committed or aborted. Returns the heuristic outcome that comes
/// with that answer, if there is one.
pub(crate) async fn heuristic_answer(pactum: &Pactum, transfer: &Transfer) -> Option<HeuristicOutcome> {
    until("an outcome", async || {
        match pactum.outcome(transfer.id.unwrap(), transfer.branches.clone()).await {
            Ok(Standing::Decided(outcome)) => Some(outcome.heuristic()),
            _ => None,
        }
    })
    .await
}

/// Asks five times for the outcome of a transaction, and checks that no answer says committed or aborted.
pub(crate) async fn assert_undecided(pactum: &Pactum, id: TransactionId) {
    for _ in 0..5 {
        let standing = pactum.outcome(id, Vec::new()).await;
        assert!(!matches!(standing, Ok(Standing::Decided(_))), "{standing:?}");
    }
}

/// Waits until the standby has all that the primary has written so far, and then disconnects it from the primary.
pub(crate) async fn detach_when_caught_up(primary: &PostgresServer, standby: &PostgresServer) {
    let position = primary.wal_position().unwrap();
    until("the standby catching up", async || standby.wal_position().is_ok_and(|at| at >= position)).await;
    standby.detach().unwrap();
}

/// Builds the gRPC request with which an application asks the coordinator to commit this transfer.
pub(crate) fn commit_request(transfer: &Transfer) -> v1::CommitRequest {
    let branches = transfer.branches.iter().cloned().map(Into::into).collect();
    v1::CommitRequest { id: transfer.id.map(Into::into), branches, ..v1::CommitRequest::default() }
}

/// Builds the gRPC request for a one-shot transfer of the amount 1. The transaction's id consists of `gid` and of the
/// id of the coordinator to which `pactum` is connected.
pub(crate) async fn submit_request(pactum: &Pactum, gid: uuid::Uuid, key: &str) -> v1::SubmitRequest {
    let id = v1::TransactionId { gid: gid.as_bytes().to_vec(), ..pactum.begin().await.unwrap().id().into() };
    let operation = |branch, resource: &str, amount| v1::Operation {
        branch,
        resource: resource.to_owned(),
        name: APPLY.to_owned(),
        payload: Entry::new(key, "1", amount).payload(),
    };
    let operations = vec![operation(1, "bank-a", -1), operation(2, "bank-b", 1)];
    v1::SubmitRequest { id: Some(id), operations, ..v1::SubmitRequest::default() }
}

/// Returns the SDK's builder for a one-shot transfer of `amount` from `bank-a` to `bank-b`. Nothing is sent yet.
pub(crate) fn submit(pactum: &Pactum, key: &str, account: &str, amount: i64) -> pactum::application::Submit {
    let [debit, credit] = [-amount, amount].map(|amount| Entry::new(key, account, amount).payload());
    pactum.submit().operation("bank-a", APPLY, debit).operation("bank-b", APPLY, credit)
}

/// Checks that an application cannot connect to the coordinator at `address`. Returns the text of the error, followed
/// by its causes.
pub(crate) async fn refusal(address: &str, tls: impl Into<Option<Tls>>) -> String {
    let mut builder = Pactum::builder_strict([address]).connect_timeout(std::time::Duration::from_secs(5));
    if let Some(tls) = tls.into() {
        builder = builder.tls(tls);
    }
    format!("{:#}", anyhow::Error::new(builder.connect().await.unwrap_err()))
}
