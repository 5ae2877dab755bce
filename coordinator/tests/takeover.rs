//! The other coordinators take over what a dead one left. Each takes a share, at a limited rate.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use crate::common::{Node, Participant, answer, config, decided_commit, until};
use pactum_coordinator::Config;
use pactum_coordinator::decision_log::memory::MemoryLog;
use pactum_coordinator::decision_log::{DecisionLog, Proposal};
use pactum_coordinator::observe::{Observer, Step};
use pactum_core::id::{Gid, Incarnation, TransactionId};
use pactum_core::outcome::ProposalResult;
use pactum_log_contract::gid;
use pactum_proto::v1;
use pactum_proto::v1::coordinator_message::Message as Down;
use tokio_util::task::AbortOnDropHandle;

/// Returns a new log, and a dead incarnation that has left these commits there. A commit is a number and a resource.
async fn orphans(commits: impl Iterator<Item = (u64, &str)>) -> (MemoryLog, Incarnation) {
    let log = MemoryLog::new();
    let dead = log.start_incarnation("elsewhere").await.unwrap();
    let proposals: Vec<Proposal> = commits
        .map(|(number, resource)| {
            let record = decided_commit(TransactionId { incarnation: dead, gid: gid(number) }, resource);
            Proposal { record, number }
        })
        .collect();
    let written = log.open_writer().await.unwrap().write(dead, &proposals).await;
    assert!(written.iter().all(|result| *result == ProposalResult::Won));
    (log, dead)
}

/// A participant that carries out every Commit, until it is dropped.
struct Committer {
    committed: Arc<Mutex<Vec<Gid>>>,
    task: AbortOnDropHandle<()>,
}

impl Committer {
    fn start(mut participant: Participant) -> Self {
        let committed = Arc::<Mutex<Vec<Gid>>>::default();
        let seen = Arc::clone(&committed);
        let task = tokio::spawn(async move {
            while let Ok(Some(message)) = participant.receive().await {
                if let Down::Commit(commit) = message {
                    let id = commit.id.unwrap();
                    seen.lock().unwrap().push(Gid::from_slice(&id.gid).unwrap());
                    let branch = commit.branch.unwrap();
                    participant.finished(&id, &branch, v1::BranchOutcome::Committed).await;
                }
            }
        });
        Self { committed, task: AbortOnDropHandle::new(task) }
    }

    async fn at(node: &Node, resource: &str) -> Self {
        Self::start(node.participant(resource).await)
    }

    fn committed(&self) -> BTreeSet<Gid> {
        self.committed.lock().unwrap().iter().copied().collect()
    }
}

async fn unfinished(log: &MemoryLog, of: Incarnation) -> usize {
    log.unfinished_commits(of, None, 100_000).await.unwrap().len()
}

/// Records how many commits each scan of an ended incarnation found.
fn scans() -> (Observer, Arc<Mutex<Vec<usize>>>) {
    let scans = Arc::<Mutex<Vec<usize>>>::default();
    let record = Arc::clone(&scans);
    let observer = Observer::new(move |step: &Step| {
        if let Step::RecoveryScanned { commits, .. } = step {
            record.lock().unwrap().push(*commits);
        }
    });
    (observer, scans)
}

const ORPHANS: u64 = 600;

fn all() -> BTreeSet<Gid> {
    (1..=ORPHANS).map(gid).collect()
}

#[tokio::test]
async fn a6_a12_the_living_share_what_a_dead_coordinator_left() {
    let (log, dead) = orphans((1..=ORPHANS).map(|number| (number, "bank-a"))).await;
    let (first_observer, first_scans) = scans();
    let (second_observer, second_scans) = scans();
    let first = Node::with(Config { observer: first_observer, ..config() }, log.clone()).await;
    let second = Node::with(Config { observer: second_observer, ..config() }, log.clone()).await;
    let (at_first, at_second) =
        (Committer::at(&first, "bank-a").await, Committer::at(&second, "bank-a").await);
    // Both notice that the dead one's heartbeat has stopped for a lease. Nothing else delays them.
    until("every commit's end", async || {
        &at_first.committed() | &at_second.committed() == all() && unfinished(&log, dead).await == 0
    })
    .await;
    let shares = (at_first.committed(), at_second.committed());
    // About half each. Some come twice, while only one of them knows of the other.
    for share in [&shares.0, &shares.1] {
        assert!(share.len() > 600 / 4, "{}", share.len());
    }
    assert!(shares.0.intersection(&shares.1).count() < 600 / 2);
    for scans in [first_scans, second_scans] {
        assert!(!scans.lock().unwrap().is_empty(), "the end of the reading is a step");
    }
    drop((at_first, at_second));
    first.end().await;
    second.end().await;
}

/// A6: if the first dies in the middle, the second also takes over its share.
#[tokio::test]
async fn a6_a_member_that_dies_in_the_middle_of_its_share_leaves_it_to_the_others() {
    let (log, dead) = orphans((1..=ORPHANS).map(|number| (number, "bank-a"))).await;
    let first = Node::with(config(), log.clone()).await;
    let second = Node::with(config(), log.clone()).await;
    // The first one has no participants, so it cannot finish its share.
    until("the first one's share", async || first.coordinator.transactions_open() > 100).await;
    let at_second = Committer::at(&second, "bank-a").await;
    until("the second one's share", async || at_second.committed().len() > 100).await;
    first.coordinator.kill();
    until("every commit's end", async || at_second.committed() == all() && unfinished(&log, dead).await == 0)
        .await;
    drop(at_second);
    second.end().await;
}

/// All commits are listed before any is driven. So recovery of the incarnation is complete at once, and commits that
/// wait for a participant do not hold back the floor (D5).
#[tokio::test]
async fn what_is_left_is_listed_although_nobody_can_finish_it() {
    let (log, dead) = orphans((1..=20).map(|number| (number, "bank-a"))).await;
    let node = Node::with(config(), log.clone()).await;
    until("the mark", async || {
        let status = log.status().await.unwrap();
        status.incarnations.iter().all(|seen| seen.incarnation != dead)
    })
    .await;
    assert_eq!(log.raise_floor(gid(20)).await.unwrap(), gid(20), "listed ones do not bar it");
    assert_eq!(unfinished(&log, dead).await, 20, "and none is forgotten");
    let a = Committer::at(&node, "bank-a").await;
    until("every commit's end", async || unfinished(&log, dead).await == 0).await;
    drop(a);
    node.end().await;
}

/// It was read before it finished, and listed afterwards. A second look finds that it has finished.
#[tokio::test]
async fn a_straggler_that_was_listed_after_it_had_finished_does_not_stay() {
    use pactum_coordinator::decision_log::FinishUpdate;
    let (log, dead) = orphans([(1, "bank-a")].into_iter()).await;
    let node = Node::with(config(), log.clone()).await;
    let a = Committer::at(&node, "bank-a").await;
    until("its end", async || a.committed().len() == 1 && unfinished(&log, dead).await == 0).await;
    let add_stragglers = vec![TransactionId { incarnation: dead, gid: gid(1) }];
    log.record_finished(&FinishUpdate { add_stragglers, ..FinishUpdate::default() }).await.unwrap();
    assert_eq!(unfinished(&log, dead).await, 1);
    until("its end", async || unfinished(&log, dead).await == 0).await;
    drop(a);
    node.end().await;
}

/// F5, F6: much more waits for one participant than its outbox holds. It is not disconnected, and neither other
/// resources' commits nor new transactions wait behind it.
#[tokio::test]
async fn f5_f6_a_backlog_is_paced_and_delays_neither_others_nor_what_is_new() {
    let resource = |number: u64| if number.is_multiple_of(10) { "bank-b" } else { "bank-a" };
    let (log, dead) = orphans((1..=3000).map(|number| (number, resource(number)))).await;
    log.end_incarnation(dead).await.unwrap();
    let small = Config { outbox_messages_max: 16, retry_cap: config().retry_first, ..config() };
    let node = Node::with(small, log.clone()).await;
    until("all of them", async || node.coordinator.transactions_open() == 3000).await;
    // The first attaches and does not read. The other one's commits are sent all the same.
    let unread = node.participant("bank-a").await;
    let b = Committer::at(&node, "bank-b").await;
    until("the other resource's commits", async || b.committed().len() == 300).await;
    let mut c = node.participant("bank-c").await;
    node.transaction([&mut c]).await;
    // Now it reads, on the same stream, which was never closed.
    let a = Committer::start(unread);
    for count in (100..=2700).step_by(100) {
        until("the next hundred commits", async || a.committed().len() >= count).await;
    }
    until("every commit's end", async || unfinished(&log, dead).await == 0).await;
    assert_eq!(a.committed().len(), 2700);
    assert!(!a.task.is_finished());
    drop((a, b, c));
    node.end().await;
}

/// A participant reconnects after an outage, and gets more of our own commits at once than the outbox holds.
#[tokio::test]
async fn f5_a_participant_that_comes_back_to_more_than_its_outbox_holds_is_not_cut_off() {
    // No timer repeats messages, so further ones are only sent because there is room.
    let never = std::time::Duration::from_mins(10);
    let patient = Config { outbox_messages_max: 16, retry_first: never, retry_cap: never, ..config() };
    let node = Node::with_config(patient).await;
    let (mut a, mut b) = node.banks().await;
    let instance = a.instance;
    let mut commits = Vec::new();
    for _ in 0..200 {
        let (id, [_, in_b], commit) = node.begin_voted([&mut a, &mut b], v1::Wait::Decision).await;
        b.ack_commit(&id, &in_b).await;
        assert_eq!(answer(commit).await.state(), v1::OutcomeState::Committed);
        // It does not carry out its order, so all of them remain.
        assert!(matches!(a.next().await, Down::Commit(_)));
        commits.push(Gid::from_slice(&id.gid).unwrap());
    }
    drop(a);
    let back = node.reattach(instance, "bank-a").await;
    let a = Committer::start(back);
    node.until_idle().await;
    assert_eq!(a.committed(), commits.into_iter().collect());
    assert!(!a.task.is_finished(), "cut off");
    drop((a, b));
    node.end().await;
}

/// C5: the instance that enlisted the branch is attached, but hangs. Another one finishes the branch.
#[tokio::test]
async fn c5_an_instance_that_hangs_is_passed_over() {
    pactum_timers::coordinator::LEFT_TO_HOLDER.set(std::time::Duration::from_millis(200));
    let (node, mut a, mut b) = Node::with_banks().await;
    let second = Committer::at(&node, "bank-a").await;
    let third = Committer::at(&node, "bank-a").await;
    let (id, [_, in_b], commit) = node.begin_voted([&mut a, &mut b], v1::Wait::Finished).await;
    b.ack_commit(&id, &in_b).await;
    // It is asked first, and never answers.
    assert!(matches!(a.next().await, Down::Commit(_)));
    assert_eq!(answer(commit).await.state(), v1::OutcomeState::Committed);
    node.until_idle().await;
    assert!(second.committed().len() + third.committed().len() >= 1);
    drop((a, b, second, third));
    node.end().await;
}
