//! What operators see, and how they abort an undecided transaction.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use pactum::resource::BranchOutcome;
use pactum::{HeuristicOutcome, Participant};
use pactum_proto::v1;
use pactum_proto::v1::act::Act;
use pactum_proto::v1::admin_service_client::AdminServiceClient;
use pactum_test_kit::Cut;
use pactum_test_kit::wait::until;
use pactum_tests::bank::{APPLY, Entry, OPENING};
use pactum_tests::cluster::Cluster;
use pactum_tests::history::{TIMEOUT, Told, Transfer, fresh_key};
use tonic::Code;
use tonic::transport::Channel;

use crate::support::{Banks, Memory, until_heuristics};

/// A client with the coordinator's own token.
#[derive(Clone)]
struct Admin {
    client: AdminServiceClient<Channel>,
    token: String,
}

async fn admin(cluster: &Cluster) -> Admin {
    let client = AdminServiceClient::connect(cluster.coordinator.admin_url()).await.unwrap();
    Admin { client, token: cluster.coordinator.admin_token().unwrap().to_owned() }
}

async fn inspect(admin: &Admin, gid: &str) -> v1::Transaction {
    let request = v1::InspectTransactionRequest { gid: gid.to_owned(), examine: false };
    let shown = admin.client.clone().inspect_transaction(request).await.unwrap();
    shown.into_inner().transaction.unwrap()
}

/// Plans an act and performs it.
async fn perform(admin: &Admin, act: Act, reason: &str) -> Result<v1::PerformActResponse, tonic::Status> {
    let request = v1::PlanActRequest { act: Some(v1::Act { act: Some(act) }) };
    let plan = admin.client.clone().plan_act(request).await?.into_inner().plan.unwrap();
    let request = v1::PerformActRequest {
        act: plan.act,
        plan_hash: plan.hash,
        reason: reason.to_owned(),
        who: "a test".to_owned(),
    };
    let mut request = tonic::Request::new(request);
    request.metadata_mut().insert("authorization", format!("Bearer {}", admin.token).parse().unwrap());
    admin.client.clone().perform_act(request).await.map(tonic::Response::into_inner)
}

fn digits(id: pactum::TransactionId) -> String {
    id.gid.as_uuid().simple().to_string()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_operators_who_resolve_during_a_commit_get_the_same_outcome_as_the_application() {
    // G1, G5.
    let banks @ Banks { coordinator: cluster, .. } = &Banks::start().await;
    let admin = admin(cluster).await;
    let mut outcomes = BTreeMap::<bool, u32>::new();
    for round in 0..12 {
        let (tx, Transfer { key, .. }) = banks.begin(TIMEOUT, "1", 1).await;
        let gid = digits(tx.id());
        let resolve = |who: &str| {
            let (admin, gid, reason) = (admin.clone(), gid.clone(), format!("{who} says so"));
            async move { perform(&admin, Act::Resolve(v1::ResolveAct { gid }), &reason).await }
        };
        // In every second round the operators come first.
        let (commit, one, two) = if round % 2 == 0 {
            let (one, two) = futures::join!(resolve("one"), resolve("two"));
            (tx.commit().outcome().await, one, two)
        } else {
            futures::join!(async { tx.commit().outcome().await }, resolve("one"), resolve("two"))
        };
        let committed = commit.is_ok_and(|outcome| outcome.is_committed());
        for answer in [one, two] {
            match answer {
                Ok(_) => assert!(!committed, "round {round}: resolved and committed"),
                // The operator was too late.
                Err(status) => assert!(
                    matches!(status.code(), Code::FailedPrecondition | Code::NotFound | Code::Unavailable),
                    "round {round}: {status:?}"
                ),
            }
        }
        for books in banks.books() {
            books.until_settled(&key, committed).await;
        }
        *outcomes.entry(committed).or_default() += 1;
    }
    assert!(outcomes.contains_key(&false), "{outcomes:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_branch_rolled_back_by_hand_during_the_votes_is_reported_as_a_heuristic_outcome() {
    // H11, D8: it is rolled back in the database itself, after its vote. The decision is commit.
    let banks @ Banks { coordinator: c, a, b, .. } = &Banks::paused_at("vote-received", 2).await;
    let done = banks.transfer_with_pause(a.books.end_by_hand("rollback prepared")).await;
    assert_eq!(done.told, Told::Committed, "the decision does not change: {done:?}");
    assert_eq!(until_heuristics(c.log_url()).await[0], HeuristicOutcome::Aborted);
    assert_eq!(a.books.balance("1").await.unwrap(), OPENING);
    assert_eq!(b.books.balance("1").await.unwrap(), OPENING + 5);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_branch_that_stays_prepared_is_shown_with_its_age_and_what_it_waits_for() {
    // D14.
    let cluster = Cluster::start().await;
    let (b, database) = cluster.bank_behind_proxy("bank-b", false).await;
    let banks @ Banks { coordinator: cluster, b, .. } =
        &Banks::of(cluster.bank("bank-a").await, b, cluster).await;
    let admin = admin(cluster).await;
    // The second bank loses its database after it has voted.
    database.arm(Cut::Outage, "COMMIT PREPARED");
    let (tx, _) = banks.begin(TIMEOUT, "1", 1).await;
    let gid = digits(tx.id());
    let (outcome, ()) =
        futures::join!(async { tx.commit().wait_decision().outcome().await }, database.fired(1));
    assert!(outcome.unwrap().is_committed());
    let listed = async |older: Duration| {
        let older_than = Some(older.try_into().unwrap());
        let request = v1::ListTransactionsRequest { in_doubt: true, older_than, ..Default::default() };
        admin.client.clone().list_transactions(request).await.unwrap().into_inner().transactions
    };
    let oldest = async || listed(Duration::from_secs(1)).await.into_iter().next();
    let shown = until("a listed branch that is a second old", oldest).await;
    assert_eq!(shown.state(), v1::TransactionState::Committing, "{shown:?}");
    assert!(shown.age.is_some_and(|age| age.seconds >= 1), "{shown:?}");
    assert_eq!(listed(Duration::from_hours(1)).await, []);
    let shown = inspect(&admin, &gid).await;
    assert!(shown.waits_for.contains("bank-b"), "{shown:?}");
    let branch = shown.branches.iter().find(|one| one.branch.as_ref().unwrap().resource == "bank-b");
    let branch = branch.unwrap();
    assert!(branch.attempts >= 1 && branch.attached, "{branch:?}");
    database.refuse(false);
    b.books.until_entries(1).await;
    b.books.until_prepared(0).await;
    until("an empty list", async || listed(Duration::ZERO).await.is_empty()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_hook_that_fails_or_panics_is_repeated_and_never_becomes_an_abort() {
    // C8.
    let cluster = Cluster::start().await;
    let a = cluster.bank("bank-a").await;
    let stubborn = Memory::new("stubborn");
    stubborn.is_broken.store(true, Ordering::SeqCst);
    let builder = Participant::builder_strict([cluster.coordinator.public_url()]);
    let participant = builder.resource(stubborn.clone()).start().await.unwrap();
    participant.attached().await;
    let (pactum, admin) = (cluster.application().await, admin(&cluster).await);
    let key = fresh_key();
    let submit = pactum
        .submit()
        .operation("bank-a", APPLY, Entry::new(&key, "1", 0).payload())
        .operation("stubborn", "print", Vec::new())
        .timeout(TIMEOUT)
        .wait_decision();
    let outcome = submit.outcome().await.unwrap();
    assert!(outcome.is_committed());
    let shown = until("four attempts to commit", async || {
        let request =
            v1::ListTransactionsRequest { in_doubt: true, ..v1::ListTransactionsRequest::default() };
        let listed = admin.client.clone().list_transactions(request).await.ok()?.into_inner().transactions;
        let gid = uuid::Uuid::from_slice(&listed.first()?.id.as_ref()?.gid).ok()?.simple().to_string();
        let shown = inspect(&admin, &gid).await;
        (stubborn.ends().len() >= 4).then_some(shown)
    })
    .await;
    assert_eq!(shown.state(), v1::TransactionState::Committing, "{shown:?}");
    assert!(shown.waits_for.contains("stubborn"), "{shown:?}");
    stubborn.is_broken.store(false, Ordering::SeqCst);
    until("the end of the branch", async || stubborn.is_empty()).await;
    assert!(
        stubborn.ends().iter().all(|(_, outcome)| *outcome == BranchOutcome::Committed),
        "a decision is never undone"
    );
    assert_eq!(a.books.ledger().await.unwrap().len(), 1);
    assert_eq!(participant.violations(), 0);
    participant.shutdown().await;
}
