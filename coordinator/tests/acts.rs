//! Operators' acts: what a plan says, what is done or refused, and what the audit records.

mod doubt;
mod ending;
mod lists;
mod overruling;
mod performing;
mod plans;
mod recovering;
mod unblocking;

use std::time::Duration;

use crate::common::database::Database;
use crate::common::{Node, Pending, answer, owned_by, soon, until};
use pactum_coordinator::Config;
use pactum_coordinator::decision_log::memory::MemoryLog;
use pactum_coordinator::decision_log::{DecisionLog as _, HeuristicRecord, ListPage};
use pactum_core::id::{Gid, Incarnation};
use pactum_core::outcome::HeuristicOutcome;
use pactum_proto::v1;
use v1::BranchPresence as Presence;

/// Short time limits for questions to participants, and immediate prepare records.
fn config() -> Config {
    Config {
        examine_timeout: Duration::from_millis(300),
        finished_bound: Duration::from_millis(200),
        prepare_record_after: Duration::ZERO,
        ..crate::common::config()
    }
}

/// A coordinator, and participants of `bank-a` and `bank-b`.
struct Scene {
    node: Node,
    a: Database,
    b: Database,
}

impl Scene {
    async fn new() -> Self {
        Self::on(MemoryLog::new()).await
    }

    /// A new scene with a transaction that is [committing](Self::committing).
    async fn with_committing() -> (Self, v1::TransactionId) {
        let mut scene = Self::new().await;
        let id = scene.committing().await;
        (scene, id)
    }

    /// A new scene with a transaction that is [undecided](Self::undecided).
    async fn with_undecided() -> (Self, v1::TransactionId, Pending) {
        let mut scene = Self::new().await;
        let (id, commit) = scene.undecided().await;
        (scene, id, commit)
    }

    async fn on(log: MemoryLog) -> Self {
        Self::at(Node::with(config(), log).await).await
    }

    async fn at(node: Node) -> Self {
        let (a, b) = (Database::attach(&node, "bank-a").await, Database::attach(&node, "bank-b").await);
        Self { node, a, b }
    }

    /// Another coordinator on the same log, with the same participants.
    async fn another(&self) -> Self {
        let node = Node::with(config(), self.node.log.clone()).await;
        let (a, b) = (self.a.also_at(&node).await, self.b.also_at(&node).await);
        Self { node, a, b }
    }

    /// Enlists branch 1 at `bank-a` and branch 2 at `bank-b`, and requests the commit.
    async fn commit(&mut self, wait: v1::Wait) -> (v1::TransactionId, Pending) {
        let id = self.node.draw().await;
        let (in_a, in_b) = (self.a.enlist(&id, 1).await, self.b.enlist(&id, 2).await);
        let commit = self.node.commit(&id, &[&in_a, &in_b], wait);
        (id, commit)
    }

    /// The heuristic outcomes that the log keeps for a transaction.
    async fn kept(&self, id: &v1::TransactionId) -> Vec<HeuristicOutcome> {
        let kept = self.node.log.heuristics(&[Gid::from_slice(&id.gid).unwrap()]).await.unwrap();
        kept.into_iter().map(|record| record.outcome).collect()
    }

    /// Writes a heuristic outcome of a branch at `bank-a` into the log.
    async fn keep(&self, id: &v1::TransactionId, branch: u64, outcome: HeuristicOutcome) {
        let (id, branch) = (id.clone().try_into().unwrap(), self.a.branch(branch).try_into().unwrap());
        self.node.log.record_heuristics(&[HeuristicRecord { id, branch, outcome }]).await.unwrap();
    }

    /// A log with one doubted incarnation, which has left a prepared branch at `bank-b`.
    async fn doubted() -> (Self, Incarnation, v1::TransactionId) {
        let log = MemoryLog::new();
        let owner = log.start_incarnation("10.0.0.7:7600").await.unwrap();
        log.go_back(0);

        let (scene, id) = (Self::on(log).await, owned_by(owner));
        scene.b.put(&id, 2, Presence::Prepared);
        (scene, owner, id)
    }

    /// A transaction with a vote from `bank-a`, and none from `bank-b`. Its commit was requested.
    async fn undecided(&mut self) -> (v1::TransactionId, Pending) {
        self.b.habits(|habits| habits.votes = false);
        let (id, commit) = self.commit(v1::Wait::Decision).await;
        self.a.stands(&id, 1, Presence::Prepared).await;
        (id, commit)
    }

    /// Waits for its prepare record, which names at least one of its branches.
    async fn recorded(&self, id: &v1::TransactionId) {
        let gid = Gid::from_slice(&id.gid).unwrap();
        let part = Some(gid.as_uuid().simple().to_string());
        let page = ListPage { limit: 1, part, ..ListPage::default() };
        until("the prepare record", async || !self.node.log.list(&page).await.unwrap().is_empty()).await;
    }

    /// A committed transaction that `bank-b` cannot finish.
    async fn committing(&mut self) -> v1::TransactionId {
        self.b.habits(|habits| habits.finishes = false);
        let (id, commit) = self.commit(v1::Wait::Decision).await;
        assert_eq!(answer(commit).await.state(), v1::OutcomeState::Committed);
        self.a.stands(&id, 1, Presence::Committed).await;
        id
    }

    /// A committed transaction that is finished in the log.
    async fn committed(&mut self) -> v1::TransactionId {
        let (id, commit) = self.commit(v1::Wait::Finished).await;
        assert_eq!(answer(commit).await.state(), v1::OutcomeState::Committed);
        self.ended(&id, v1::TransactionState::Committed).await;
        id
    }

    /// A resolved transaction whose branch `bank-b` cannot roll back.
    async fn aborted(&mut self) -> v1::TransactionId {
        let (id, commit) = self.undecided().await;
        self.b.put(&id, 2, Presence::Prepared);
        self.b.habits(|habits| habits.finishes = false);
        self.node.act(crate::common::acts::resolve(&id.gid), "stuck").await.unwrap();
        assert_eq!(answer(commit).await.state(), v1::OutcomeState::Aborted);
        self.ended(&id, v1::TransactionState::Aborted).await;
        self.b.habits(|habits| habits.votes = true);
        id
    }

    async fn ended(&self, id: &v1::TransactionId, state: v1::TransactionState) {
        until("its end", async || self.node.inspect(id).await.state() == state).await;
    }

    /// Waits until everything has finished.
    async fn end(self) {
        let Self { node, a, b } = self;
        for bank in [&a, &b] {
            bank.habits(|habits| {
                habits.votes = true;
                habits.finishes = true;
                habits.hears = true;
            });
        }
        soon("the end", node.end()).await;
        drop((a, b));
    }
}
