//! A log that serves some calls, and fails or delays others. Only work that needs the missing answers waits.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::common::pass_on::pass_on;
use crate::common::{Node, Participant, answer, config, owner_of, soon, until};
use pactum_coordinator::decision_log::memory::MemoryLog;
use pactum_coordinator::decision_log::{
    AuditDraft, AuditEntry, AuditPage, DecisionLog, DecisionLogError, DecisionWriter, FinishUpdate,
    HeuristicRecord, ListPage, LogStatus, LogView, NumberedCommit, Release, StoredHeuristic,
    StoredTransaction, UndecidedRecord,
};
use pactum_coordinator::{Coordinator, Listeners};
use pactum_core::id::{Gid, Incarnation, TransactionId};
use pactum_core::outcome::{HeuristicOutcome, LookUpResult, ProposalResult};
use pactum_log_contract::{branch, commit, gid};
use pactum_proto::v1;
use pactum_proto::v1::coordinator_message::Message as Down;
use uuid::Uuid;
use v1::OutcomeState;

/// A wrapper of a log in memory.
#[derive(Clone, Debug, Default)]
struct Partial {
    log: MemoryLog,
    part: Arc<Part>,
}

/// The calls that fail.
#[derive(Debug, Default)]
struct Part {
    no_heartbeats: AtomicBool,
    no_heuristics: AtomicBool,
    slow_pages: AtomicBool,
    no_hearing: AtomicBool,
    /// The commits that participants reported.
    heard: Mutex<Vec<TransactionId>>,
    beats: AtomicU64,
    pages: AtomicU64,
}

fn unless(broken: &AtomicBool) -> Result<(), DecisionLogError> {
    if broken.load(Ordering::Relaxed) { Err(DecisionLogError::Database("as ordered".into())) } else { Ok(()) }
}

pass_on! {
    impl DecisionLog for Partial {
        async fn heartbeat(&self, incarnation: Incarnation) -> Result<LogView, DecisionLogError> {
            unless(&self.part.no_heartbeats)?;
            self.part.beats.fetch_add(1, Ordering::Relaxed);
            self.log.heartbeat(incarnation).await
        }

        async fn unfinished_commits(
            &self,
            incarnation: Incarnation,
            after: Option<u64>,
            limit: u32,
        ) -> Result<Vec<NumberedCommit>, DecisionLogError> {
            if self.part.slow_pages.load(Ordering::Relaxed) {
                tokio::time::sleep(Duration::from_millis(100)).await;
                self.part.pages.fetch_add(1, Ordering::Relaxed);
                return self.log.unfinished_commits(incarnation, after, limit.min(2)).await;
            }
            self.log.unfinished_commits(incarnation, after, limit).await
        }

        async fn record_heuristics(&self, heuristics: &[HeuristicRecord]) -> Result<(), DecisionLogError> {
            unless(&self.part.no_heuristics)?;
            self.log.record_heuristics(heuristics).await
        }

        async fn heuristics(&self, gids: &[Gid]) -> Result<Vec<HeuristicRecord>, DecisionLogError> {
            unless(&self.part.no_heuristics)?;
            self.log.heuristics(gids).await
        }

        async fn hear_committed(
            &self,
            told: &[TransactionId],
            _by: &str,
        ) -> Result<Vec<TransactionId>, DecisionLogError> {
            unless(&self.part.no_hearing)?;
            self.part.heard.lock().unwrap().extend(told);
            Ok(Vec::new())
        }
    }

    start_incarnation(address: &str) -> Incarnation;
    end_incarnation(incarnation: Incarnation) -> ();
    open_writer() -> Box<dyn DecisionWriter>;
    look_up(gids: &[Gid]) -> Vec<LookUpResult>;
    unrecovered_incarnations() -> Vec<Incarnation>;
    mark_recovered(incarnation: Incarnation) -> ();
    record_finished(update: &FinishUpdate) -> ();
    record_undecided(add: &[UndecidedRecord], remove: &[Gid]) -> ();
    raise_floor(to: Gid) -> Gid;
    delete_below_floor(limit: u32) -> u64;
    newest_older_than(age: Duration) -> Option<Gid>;
    list(page: &ListPage) -> Vec<StoredTransaction>;
    status() -> LogStatus;
    release(which: Release, reason: &str) -> u64;
    doubt_all(reason: &str) -> ();
    doubted_of(incarnations: &[Incarnation]) -> BTreeSet<Incarnation>;
    list_heuristics(before: Option<Gid>, limit: u32) -> Vec<StoredHeuristic>;
    forget_heuristics(gid: Gid) -> u64;
    clear_agreeing_heuristics() -> Vec<HeuristicRecord>;
    append_audit(draft: &AuditDraft) -> AuditEntry;
    audit(page: AuditPage, limit: u32) -> Vec<AuditEntry>;
    unended_audits() -> Vec<AuditEntry>;
}

impl Partial {
    async fn node(&self) -> Node {
        Node::over(config(), Arc::new(self.clone()), self.log.clone()).await
    }

    /// Adds this many commits of a dead coordinator.
    async fn orphans(&self, count: u64) -> Incarnation {
        let dead = self.log.start_incarnation("elsewhere").await.unwrap();
        let proposals: Vec<_> = (1..=count).map(|number| commit(dead, gid(number), number)).collect();
        let written = self.log.open_writer().await.unwrap().write(dead, &proposals).await;
        assert!(written.iter().all(|result| *result == ProposalResult::Won), "{written:?}");
        self.log.end_incarnation(dead).await.unwrap();
        dead
    }
}

/// Otherwise an inquiry could abort a transaction whose owner is alive.
#[tokio::test]
async fn nobody_is_served_before_it_is_known_who_else_lives() {
    let log = Partial::default();
    log.part.no_heartbeats.store(true, Ordering::Relaxed);
    let config = config();
    let listeners = Listeners::bind(&config).await.unwrap();
    let coordinator = Coordinator::start(listeners, Arc::new(log.clone()), config).unwrap();
    let early = tokio::time::timeout(Duration::from_millis(300), coordinator.ready()).await;
    assert!(early.is_err(), "ready before it has seen the others");
    log.part.no_heartbeats.store(false, Ordering::Relaxed);
    soon("an incarnation", coordinator.ready()).await;
    soon("the stop", coordinator.stop()).await.unwrap();
}

#[tokio::test]
async fn a_long_recovery_does_not_hold_up_the_heartbeats_f5() {
    let log = Partial::default();
    let dead = log.orphans(9).await;
    log.part.slow_pages.store(true, Ordering::Relaxed);
    let node = log.node().await;
    until("two pages", async || log.part.pages.load(Ordering::Relaxed) >= 2).await;
    let beats = log.part.beats.load(Ordering::Relaxed);
    until("two more", async || log.part.pages.load(Ordering::Relaxed) >= 4).await;
    assert!(log.part.beats.load(Ordering::Relaxed) > beats, "none between the pages");
    until("all", async || node.coordinator.transactions_open() == 9).await;
    until("the mark", async || log.part.pages.load(Ordering::Relaxed) >= 6).await;
    assert_eq!(log.log.unfinished_commits(dead, None, 100).await.unwrap().len(), 9, "none has finished");
}

/// The commits of a page are passed on from it, so that none is read twice.
#[tokio::test]
async fn whoever_lists_what_is_unfinished_reads_it_once() {
    let log = Partial::default();
    let dead = log.orphans(9).await;
    log.part.slow_pages.store(true, Ordering::Relaxed);
    let node = log.node().await;
    until("the mark", async || {
        let status = log.log.status().await.unwrap();
        !status.incarnations.iter().any(|seen| seen.incarnation == dead && !seen.recovered)
    })
    .await;
    until("all", async || node.coordinator.transactions_open() == 9).await;
    assert_eq!(log.part.pages.load(Ordering::Relaxed), 6, "five pages of two, and one that shows the end");
}

#[tokio::test]
async fn an_outcome_whose_heuristics_cannot_be_read_is_unknown_law_5() {
    let log = Partial::default();
    let dead = log.orphans(1).await;
    let id = commit(dead, gid(1), 1).record.id;
    let heuristic = HeuristicRecord { id, branch: branch(1), outcome: HeuristicOutcome::Aborted };
    log.log.record_heuristics(&[heuristic]).await.unwrap();
    let update = FinishUpdate { mark: Some((dead, 1)), ..FinishUpdate::default() };
    log.log.record_finished(&update).await.unwrap();
    log.part.no_heuristics.store(true, Ordering::Relaxed);
    let node = log.node().await;
    let name = v1::TransactionId::from(id);
    assert_eq!(node.outcome(&name, &[]).await, OutcomeState::Unknown);
    log.part.no_heuristics.store(false, Ordering::Relaxed);
    assert_eq!(node.outcome(&name, &[]).await, OutcomeState::Committed);
    node.end().await;
}

/// A crash in between would lose the heuristic outcome, because finished commits are not driven again.
#[tokio::test]
async fn a_commit_is_not_recorded_as_finished_before_its_heuristic_outcome_g2() {
    let log = Partial::default();
    let node = log.node().await;
    let (mut a, mut b) = node.banks().await;
    let id = node.draw().await;
    let own = owner_of(&id);
    let (in_a, in_b) = (a.enlist(&id, 1).await, b.enlist(&id, 2).await);
    log.part.no_heuristics.store(true, Ordering::Relaxed);
    let commit = node.commit(&id, &[&in_a, &in_b], v1::Wait::Finished);
    a.vote_commit().await;
    b.vote_commit().await;
    a.ack_commit(&id, &in_a).await;
    b.finished(&id, &in_b, v1::BranchOutcome::HeuristicAborted).await;
    answer(commit).await;
    let unfinished = async || log.log.unfinished_commits(own, None, 10).await.unwrap().len();
    // Longer than several rounds of end records.
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(unfinished().await, 1);
    log.part.no_heuristics.store(false, Ordering::Relaxed);
    until("the end record", async || unfinished().await == 0).await;
    let gid = Gid::from_slice(&id.gid).unwrap();
    assert_eq!(log.log.heuristics(&[gid]).await.unwrap().len(), 1);
    node.end().await;
}

/// H10: another coordinator may have ended its incarnation, so it starts nothing. When the log is back, it learns that
/// this has happened, aborts what it had not proposed, and continues with a new incarnation.
#[tokio::test]
async fn a_coordinator_that_cannot_reach_the_log_starts_nothing_and_comes_back_as_another_h10() {
    let log = Partial::default();
    let node = log.node().await;
    let mut a = node.participant("bank-a").await;
    let (id, [in_a]) = node.begin([&mut a]).await;
    log.part.no_heartbeats.store(true, Ordering::Relaxed);
    until("the news", async || !node.info().await.log_available).await;
    let refused = soon("a refusal", node.commit(&id, &[&in_a], v1::Wait::Finished)).await.unwrap();
    assert_eq!(refused.unwrap_err().code(), tonic::Code::Unavailable);
    log.end_incarnation(owner_of(&id)).await.unwrap();
    log.part.no_heartbeats.store(false, Ordering::Relaxed);
    a.ack_abort(&id, &in_a).await;
    until("a new incarnation", async || {
        let drawn = node.draw().await.incarnation;
        !drawn.is_empty() && drawn != id.incarnation
    })
    .await;
    let again = node.draw().await;
    let in_a = a.enlist(&again, 2).await;
    node.commits(&again, [(&mut a, &in_a)]).await;
    node.end().await;
}

/// A bank that reports these commits of that cluster.
async fn who_was_told(node: &Node, cluster: &str, told: &[TransactionId]) -> Participant {
    let says = |hello: &mut v1::Hello| {
        cluster.clone_into(&mut hello.cluster);
        hello.committed = told.iter().map(|id| (*id).into()).collect();
    };
    Participant::attach_saying(node, Uuid::now_v7(), &[("bank-a", false)], says).await.unwrap()
}

/// Its log does not know them, and would be doubted.
#[tokio::test]
async fn commits_of_another_cluster_are_not_looked_for() {
    let log = Partial::default();
    let node = log.node().await;
    let told = |number| commit(Incarnation::from_uuid(Uuid::from_u128(7)), gid(number), 1).record.id;
    let _other = who_was_told(&node, "another", &[told(1)]).await;
    let _unnamed = who_was_told(&node, "", &[told(2)]).await;
    let _own = who_was_told(&node, log.cluster().as_str(), &[told(3)]).await;
    until("what was told here", async || !log.part.heard.lock().unwrap().is_empty()).await;
    assert_eq!(*log.part.heard.lock().unwrap(), [told(3)]);
}

/// The log may have lost the record, and the missing record would be answered with abort.
#[tokio::test]
async fn inquiries_wait_until_the_log_has_heard_what_their_participant_was_told_and_nothing_else_does() {
    let log = Partial::default();
    log.part.no_hearing.store(true, Ordering::Relaxed);
    let node = log.node().await;
    let dead = Incarnation::from_uuid(Uuid::from_u128(7));
    let in_doubt = commit(dead, gid(1), 1).record.id;
    let mut bank = who_was_told(&node, log.cluster().as_str(), &[commit(dead, gid(2), 2).record.id]).await;
    let ask = async |bank: &mut Participant| {
        bank.inquire(&in_doubt.into(), &bank.branch(1)).await;
        loop {
            match bank.next().await {
                Down::InquiryAnswer(answer) => return answer.answer.unwrap(),
                Down::Abort(_) => {}
                other => panic!("{other:?}"),
            }
        }
    };
    assert_eq!(ask(&mut bank).await, v1::inquiry_answer::Answer::Wait(true));
    let id = node.draw().await;
    let branch = bank.enlist(&id, 2).await;
    node.commits(&id, [(&mut bank, &branch)]).await;
    assert_eq!(ask(&mut bank).await, v1::inquiry_answer::Answer::Wait(true));
    log.part.no_hearing.store(false, Ordering::Relaxed);
    until("a decision", async || ask(&mut bank).await == v1::inquiry_answer::Answer::Abort(true)).await;
}
