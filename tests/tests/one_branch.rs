//! Transactions with one branch: its own database records the outcome, and not the log (H5).

use pactum::{Branch, Pactum, TransactionId};
use pactum_core::outcome::LookUpResult;
use pactum_test_kit::Cut;
use pactum_test_kit::postgres;
use pactum_tests::bank::{self, Entry, OPENING, Teller};
use pactum_tests::cluster::{Cluster, new_log};
use pactum_tests::history::{Told, definite_outcome, fresh_key, told};
use pactum_tests::process::{At, BankProcess, coordinator};

/// The end of the statement that writes the marker and commits.
const COMMIT: &str = ", true); COMMIT";

async fn in_the_log(log_url: &str, id: TransactionId) -> LookUpResult {
    let log = pactum_coordinator::open_log(log_url).await.unwrap();
    log.look_up(&[id.gid]).await.unwrap().remove(0)
}

/// Makes a transaction with one branch.
async fn deposit(pactum: &Pactum, bank: &impl Teller, key: &str) -> (TransactionId, Vec<Branch>, Told) {
    let tx = pactum.begin().timeout(std::time::Duration::from_secs(20)).await.unwrap();
    let (id, context) = (tx.id(), tx.context().clone());
    bank.apply(&context, &Entry::new(key, "1", 5)).await.unwrap();
    let outcome = tx.commit().outcome().await;
    (id, context.enlisted(), outcome.as_ref().map_or(Told::Unknown, told))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_branch_with_a_marker_commits_without_a_row_in_the_log() {
    let cluster = Cluster::start().await;
    let bank = cluster.bank_with_markers("bank-a").await;
    let pactum = cluster.application().await;
    let key = fresh_key();
    let (id, branches, told) = deposit(&pactum, &bank, &key).await;
    assert_eq!(told, Told::Committed);
    assert!(branches[0].marker);
    assert_eq!(bank.books.balance("1").await.unwrap(), OPENING + 5);
    assert!(matches!(in_the_log(&cluster.log_url, id).await, LookUpResult::NoRecord));
    assert_eq!(definite_outcome(&pactum, id, &branches).await, Told::Committed);
    bank.books.until_settled(&key, true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_branch_without_a_marker_commits_through_the_log() {
    let cluster = Cluster::start().await;
    let bank = cluster.bank("bank-a").await;
    let pactum = cluster.application().await;
    let key = fresh_key();
    let (id, branches, told) = deposit(&pactum, &bank, &key).await;
    assert_eq!(told, Told::Committed);
    assert!(!branches[0].marker);
    assert!(matches!(in_the_log(&cluster.log_url, id).await, LookUpResult::Stands(_)));
    bank.books.until_settled(&key, true).await;
}

/// The commit meets the fault. The outcome must become definite, and the same for all.
async fn commit_meets(cut: Cut, expected: Option<Told>) {
    let cluster = Cluster::start().await;
    let (bank, proxy) = cluster.bank_behind_proxy("bank-a", true).await;
    let pactum = cluster.application().await;
    proxy.arm(cut, COMMIT);
    let key = fresh_key();
    let (id, branches, told) = deposit(&pactum, &bank, &key).await;
    proxy.fired(1).await;
    let definite = definite_outcome(&pactum, id, &branches).await;
    assert!(told == definite || told == Told::Unknown, "told {told:?}, but it is {definite:?}");
    if let Some(expected) = expected {
        assert_eq!(definite, expected);
    }
    bank.books.until_settled(&key, definite == Told::Committed).await;
    assert!(!matches!(in_the_log(&cluster.log_url, id).await, LookUpResult::Stands(_)), "never in the log");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_lost_answer_to_a_one_phase_commit_its_database_tells_the_outcome() {
    // H5.
    commit_meets(Cut::Answer, Some(Told::Committed)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_one_phase_commit_that_never_arrived_is_aborted() {
    commit_meets(Cut::Before, Some(Told::Aborted)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_one_phase_commit_has_one_outcome_for_all() {
    commit_meets(Cut::During, None).await;
}

/// One of the processes dies during the commit, and restarts.
async fn dies_at(coordinator_at: Option<At>, bank_at: Option<At>) {
    let log = new_log();
    let c = coordinator(&log, coordinator_at).await;
    let url = bank::database(postgres::shared(), "bank-a").await;
    let bank = BankProcess::start_on("bank-a", &url, &url, &c.url(), true, bank_at).await;
    let pactum = Pactum::connect_strict(c.url()).await.unwrap();
    let key = fresh_key();
    let moving = deposit(&pactum, &bank, &key);
    let dying = async {
        let victim = if coordinator_at.is_some() { &c } else { &bank.role };
        victim.restart_after_death().await;
    };
    let ((id, branches, told), ()) = futures::join!(moving, dying);
    let definite = definite_outcome(&pactum, id, &branches).await;
    assert!(told == definite || told == Told::Unknown, "told {told:?}, but it is {definite:?}");
    bank.books.until_settled(&key, definite == Told::Committed).await;
    assert!(!matches!(in_the_log(&log, id).await, LookUpResult::Stands(_)), "never in the log");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn participant_killed_before_a_one_phase_commit_leaves_a_definite_outcome() {
    dies_at(None, Some(At::Kill("prepare-received", 1))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn participant_killed_after_a_one_phase_commit_leaves_a_definite_outcome() {
    dies_at(None, Some(At::Kill("vote-sent", 1))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn coordinator_killed_after_it_asked_for_a_one_phase_commit_leaves_a_definite_outcome() {
    dies_at(Some(At::Kill("prepare-sent", 1)), None).await;
}
