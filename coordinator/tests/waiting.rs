//! The problems, as `pactum status` and `check` get it. Participants disconnect, and other coordinators share the log.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::common::acts::{digits, resolve};
use crate::common::database::Database;
use crate::common::{Node, answer, config, owned_by, stored_branch, until};
use pactum_coordinator::Config;
use pactum_coordinator::decision_log::memory::MemoryLog;
use pactum_coordinator::decision_log::sqlite::SqliteLog;
use pactum_coordinator::decision_log::{DecisionLog, HeuristicRecord, UndecidedRecord};
use pactum_core::id::{Gid, Incarnation, TransactionId};
use pactum_core::outcome::{Details, HeuristicOutcome};
use pactum_proto::v1;
use pactum_timers::coordinator::{FINISHED_WITHIN, ORDINARY_DOUBT};
use pactum_timers::log::{IDLE_CHECK, TRY_WRITE_PERIOD};
use uuid::Uuid;
use v1::Concern;

/// Aborts wait only briefly for their branches, and questions for participants that do not answer them.
fn impatient() -> Config {
    let short = Duration::from_millis(200);
    Config { finished_bound: short, participant_grace: short, examine_timeout: short, ..config() }
}

async fn ask(node: &Node, request: v1::GetOverviewRequest) -> v1::GetOverviewResponse {
    node.overview(request).await
}

async fn now(node: &Node) -> v1::GetOverviewResponse {
    ask(node, v1::GetOverviewRequest { look_anew: true, ..Default::default() }).await
}

/// Resources without a participant that may hold branches.
fn absent(told: &v1::GetOverviewResponse) -> Vec<&str> {
    told.problems.iter().filter(|one| one.kind == "participant_absent").map(|one| one.part.as_str()).collect()
}

fn of_kind<'a>(told: &'a v1::GetOverviewResponse, kind: &str) -> Option<&'a v1::Problem> {
    told.problems.iter().find(|one| one.kind == kind)
}

/// The participant votes, its process dies, and the transaction aborts. Its database keeps the locks.
#[tokio::test]
async fn a_branch_that_an_abort_left_prepared_is_told_until_its_participant_is_back() {
    let node = Node::with_config(impatient()).await;
    let (mut a, mut b) = (Database::attach(&node, "bank-a").await, node.participant("bank-b").await);
    let id = node.draw().await;
    let (in_a, in_b) = (a.enlist(&id, 1).await, b.enlist(&id, 2).await);
    let commit = node.commit(&id, &[&in_a, &in_b], v1::Wait::Finished);
    let prepare = b.prepare().await;
    until("its vote", async || node.inspect(&id).await.branches[0].vote == "commit").await;
    drop(a);
    let no = v1::AbortReason { message: "too little money".to_owned(), ..Default::default() };
    b.vote(&prepare, v1::vote::Vote::Abort(no)).await;
    assert_eq!(answer(commit).await.state(), v1::OutcomeState::Aborted);
    drop(b);
    node.until_idle().await;
    until("what is left", async || absent(&now(&node).await) == ["bank-a"]).await;

    let back = Database::attach(&node, "bank-a").await;
    assert_eq!(absent(&now(&node).await), [""; 0]);
    drop(back);
    node.end().await;
}

/// The process may have prepared the branch before it died. Only its database can tell.
#[tokio::test]
async fn a_branch_whose_process_died_before_its_vote_is_told_too() {
    let node = Node::with_config(impatient()).await;
    let (mut a, mut b) = node.banks().await;
    let (id, [_, in_b], commit) = node.begin_commit([&mut a, &mut b], v1::Wait::Finished).await;
    a.prepare().await;
    b.prepare().await;
    drop(a);
    b.ack_abort(&id, &in_b).await;
    assert_eq!(answer(commit).await.state(), v1::OutcomeState::Aborted);
    // Its transaction was still active, so it has no prepared branch.
    let active = node.draw().await;
    b.enlist(&active, 1).await;
    drop(b);
    node.until_idle().await;
    until("what is left", async || absent(&now(&node).await) == ["bank-a"]).await;
    node.end().await;
}

/// The other coordinator knows of it only from the log.
#[tokio::test]
async fn every_coordinator_tells_of_a_commit_that_does_not_finish() {
    for timer in [FINISHED_WITHIN, ORDINARY_DOUBT] {
        timer.set(Duration::from_millis(100));
    }
    let (owner, other) = Node::pair(impatient()).await;
    let (mut a, mut b) = owner.banks().await;
    let (id, [in_a, in_b], commit) = owner.begin_voted([&mut a, &mut b], v1::Wait::Decision).await;
    a.ack_commit(&id, &in_a).await;
    assert_eq!(answer(commit).await.state(), v1::OutcomeState::Committed);
    drop(b);
    for node in [&owner, &other] {
        until("the news", async || {
            let told = now(node).await;
            let problem = of_kind(&told, "participant_absent").filter(|one| one.part == "bank-b");
            problem.is_some_and(|one| {
                one.transactions.iter().any(|it| it.id.as_ref() == Some(&id)) && one.actions.is_empty()
            })
        })
        .await;
    }
    let mut b = owner.reattach(Uuid::from_slice(&in_b.instance).unwrap(), "bank-b").await;
    b.ack_commit(&id, &in_b).await;
    until("the end of it", async || absent(&now(&other).await).is_empty()).await;
    drop((a, b));
    owner.end().await;
    other.end().await;
}

#[tokio::test]
async fn a_coordinator_that_only_sheds_load_is_a_warning_and_not_out_of_service() {
    let node = Node::with_config(Config { transactions_open_max: 1, shards: 1, ..impatient() }).await;
    let trial = v1::GetOverviewRequest { try_commit: true, ..Default::default() };
    assert_eq!(ask(&node, trial).await.problems, []);
    let mut a = node.participant("bank-a").await;
    let (id, [in_a]) = node.begin([&mut a]).await;
    let told = ask(&node, trial).await;
    // Its participant does not answer questions, which is a warning of its own.
    let load = of_kind(&told, "node_not_ready").unwrap();
    assert!(load.concern() == Concern::Warning && load.cause.contains("was refused"), "{load:?}");
    node.aborts(&id, [(&mut a, &in_a)]).await;
    drop(a);
    node.end().await;
}

/// Two databases with one name: a mistake, or a migration.
#[tokio::test]
async fn each_database_of_a_name_is_looked_at_and_what_is_said_to_help_does() {
    let log = MemoryLog::new();
    let node = Node::with(config(), log.clone()).await;
    let first = Database::attach(&node, "bank-a").await;
    let second = Database::attach_as(&node, "bank-a", "another database").await;
    // The coordinator is gone and left no record.
    let gone = log.start_incarnation("").await.unwrap();
    log.end_incarnation(gone).await.unwrap();
    let [one, two] = [gone; 2].map(owned_by);
    first.put(&one, 1, v1::BranchPresence::Prepared);
    second.put(&two, 1, v1::BranchPresence::Prepared);
    let told = now(&node).await;
    let (totals, stuck) = (told.waiting.as_ref().unwrap(), of_kind(&told, "transactions_stuck").unwrap());
    assert_eq!(totals.prepared.len(), 1, "one series for the name");
    assert_eq!((totals.prepared[0].count, totals.transactions_in_doubt), (2, 2));
    assert_eq!(stuck.next, format!("`pactum tx resolve {} --reason TEXT`", digits(&one.gid)));
    for id in [&one, &two] {
        assert!(stuck.transactions.iter().any(|it| it.id.as_ref() == Some(id) && it.branches_only));
        let gid = digits(&id.gid);
        node.find(&gid).await.unwrap_err();
        node.act(resolve(&id.gid), "its coordinator has gone").await.unwrap();
    }
    drop((first, second));
    node.end().await;
}

/// The prepare record of an ended coordinator only says that its transaction was undecided.
#[tokio::test]
async fn an_undecided_transaction_without_a_coordinator_waits_only_if_a_database_may_hold_it() {
    let log = MemoryLog::new();
    let gone = log.start_incarnation("").await.unwrap();
    let begun = (SystemTime::now() - Duration::from_mins(10)).duration_since(UNIX_EPOCH).unwrap();
    let id =
        TransactionId { incarnation: gone, gid: Gid::last_of(u64::try_from(begun.as_millis()).unwrap()) };
    let branch = stored_branch("bank-a");
    let age = Duration::from_secs(1);
    let record = UndecidedRecord { id, branches: vec![branch], details: Details::default(), age };
    log.record_undecided(&[record], &[]).await.unwrap();
    log.end_incarnation(gone).await.unwrap();
    let node = Node::with(config(), log).await;
    assert_eq!(now(&node).await.waiting.unwrap().transactions_in_doubt, 1, "its database cannot be asked");
    let a = Database::attach(&node, "bank-a").await;
    assert_eq!(now(&node).await.waiting.unwrap().transactions_in_doubt, 0);
    a.put(&id.into(), 1, v1::BranchPresence::Prepared);
    assert_eq!(now(&node).await.waiting.unwrap().transactions_in_doubt, 1);
    drop(a);
    node.end().await;
}

/// The log is a single file, whose disk becomes full.
#[tokio::test]
async fn a_running_coordinator_whose_embedded_log_is_full_is_not_ready() {
    IDLE_CHECK.set(Duration::from_millis(50));
    TRY_WRITE_PERIOD.set(Duration::from_millis(100));
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("log.db");
    pactum_coordinator::decision_log::sqlite::migrate(&path).await.unwrap();
    let full = "CREATE TRIGGER full BEFORE INSERT ON decisions WHEN EXISTS (SELECT 1 FROM heuristics) \
                BEGIN SELECT RAISE(ABORT, 'database or disk is full'); END";
    crate::decision_log_sqlite::change(&path, full).await;
    let log = Arc::new(SqliteLog::open(&path).await.unwrap());
    let node = Node::over(config(), log.clone(), MemoryLog::new()).await;
    assert_eq!(now(&node).await.problems, []);

    let branch = stored_branch("bank-a");
    let id = TransactionId { incarnation: Incarnation::NIL, gid: Gid::from_uuid(Uuid::now_v7()) };
    log.record_heuristics(&[HeuristicRecord { id, branch, outcome: HeuristicOutcome::Hazard }])
        .await
        .unwrap();
    // No commits run, so the coordinator must notice by itself.
    until("the news", async || {
        let told = now(&node).await;
        of_kind(&told, "log_unavailable")
            .is_some_and(|one| one.concern() == Concern::Critical && one.cause.contains("full"))
    })
    .await;
    node.coordinator.kill();
}
