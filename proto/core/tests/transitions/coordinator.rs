//! The coordinator's transitions: each test builds a state, feeds events, and compares the exact orders. Rows of
//! docs/evidence/failures.md and laws are cited by id.

mod calls;
mod deciding;
mod doubt;
mod finishing;
mod instances;
mod last_branch;
mod late;
mod nesting;
mod order;
mod proof;
mod questions;
mod registers;
mod voting;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use uuid::Uuid;

use pactum_core::coordinator::*;
use pactum_core::id::{Branch, BranchId, Gid, Incarnation, InstanceId, ResourceName, TransactionId};
use pactum_core::outcome::{
    BranchOutcome, DecidedBranch, Decision, DecisionRecord, Details, LookUpResult, ProposalResult,
};
use pactum_core::time::Timestamp;
use pactum_core::vote::{AbortKind, AbortReason, Evidence, Vote};

const NOW: Timestamp = Timestamp::ORIGIN;
const TIMEOUT: Duration = Duration::from_secs(30);

fn after(seconds: u64) -> Timestamp {
    NOW + Duration::from_secs(seconds)
}

fn incarnation(n: u128) -> Incarnation {
    Incarnation::from_uuid(Uuid::from_u128(n))
}

/// A transaction of the coordinator under test, whose incarnation is number 1.
fn own(n: u128) -> TransactionId {
    TransactionId { incarnation: incarnation(1), gid: Gid::from_uuid(Uuid::from_u128(n)) }
}

/// A transaction of another coordinator, whose incarnation is number 2.
fn foreign(n: u128) -> TransactionId {
    TransactionId { incarnation: incarnation(2), ..own(n) }
}

fn branch(n: u64) -> Branch {
    Branch {
        id: BranchId::new(n),
        resource: ResourceName::new(&format!("bank-{n}")).unwrap(),
        instance: InstanceId::from_uuid(Uuid::from_u128(u128::from(n))),
        marker: false,
    }
}

fn marker_branch(n: u64) -> Branch {
    Branch { marker: true, ..branch(n) }
}

fn set<const N: usize>(branches: [Branch; N]) -> BTreeSet<Branch> {
    branches.into()
}

fn evidence(n: u64) -> Evidence {
    Evidence::new(format!("x{n}"), "")
}

fn reason(kind: AbortKind) -> AbortReason {
    AbortReason::new(kind, "because")
}

fn record(id: TransactionId, branches: &[Branch]) -> DecisionRecord {
    DecisionRecord {
        id,
        decision: Decision::Commit,
        reason: None,
        branches: branches
            .iter()
            .map(|branch| DecidedBranch { branch: branch.clone(), evidence: evidence(branch.id.number()) })
            .collect(),
        details: Arc::default(),
    }
}

fn committed(unfinished: Vec<Branch>) -> Answer {
    Answer::Outcome(TransactionOutcome::Committed { read_only: false, unfinished, heuristic: None })
}

fn reply(request: u64, answer: Answer) -> Command {
    Command::Reply { request: RequestId(request), answer }
}

/// The kind of an aborted outcome. Panics at any other.
fn abort_kind(command: &Command) -> AbortKind {
    if let Command::Reply { answer: Answer::Outcome(TransactionOutcome::Aborted { reason, .. }), .. } =
        command
    {
        return reason.kind;
    }
    panic!("not an aborted outcome: {command:?}");
}

/// A core under test, and the gids that it reported as open.
struct Core(Coordinator, BTreeSet<Gid>);

impl Core {
    fn new() -> Self {
        Self::with(Config::default())
    }

    fn with(config: Config) -> Self {
        Self(Coordinator::new(config, Some(incarnation(1)), Gid::NIL), BTreeSet::new())
    }

    /// The orders, without those that report which transactions are open. These are checked here.
    fn drain(&mut self) -> Vec<Command> {
        let mut orders = Vec::new();
        while let Some(order) = self.0.poll_command() {
            if let Command::Opened { id, .. } = order {
                assert!(self.1.insert(id.gid), "{id} was opened twice");
            } else if let Command::Ended { id, .. } = order {
                assert!(self.1.remove(&id.gid), "{id} was not open");
            } else {
                orders.push(order);
            }
        }
        let open: BTreeSet<Gid> = self.0.phases_below(None).map(|(gid, _)| gid).collect();
        assert_eq!(self.1, open);
        orders
    }

    /// Feeds one event that must be legal, and returns the orders.
    fn feed(&mut self, event: Event) -> Vec<Command> {
        self.feed_at(event, NOW)
    }

    fn feed_at(&mut self, event: Event, now: Timestamp) -> Vec<Command> {
        self.0.handle_event(event, now).expect("the event is legal");
        self.drain()
    }

    fn timeout(&mut self, now: Timestamp) -> Vec<Command> {
        self.0.handle_timeout(now);
        self.drain()
    }

    fn enlist(&mut self, id: TransactionId, branch: &Branch) -> Vec<Command> {
        self.feed(Event::EnlistRequested {
            id,
            branch: branch.clone(),
            time_left: TIMEOUT,
            request: RequestId(900),
        })
    }

    fn commit(&mut self, id: TransactionId, branches: BTreeSet<Branch>, request: u64) -> Vec<Command> {
        self.feed(Event::CommitRequested {
            id,
            branches,
            details: Arc::default(),
            timeout: TIMEOUT,
            wait: Wait::Finished,
            request: RequestId(request),
        })
    }

    fn vote(&mut self, id: TransactionId, branch: &Branch, vote: Vote) -> Vec<Command> {
        self.feed(Event::VoteReceived { id, branch: branch.clone(), vote })
    }

    fn yes(&mut self, id: TransactionId, branch: &Branch) -> Vec<Command> {
        self.vote(id, branch, Vote::Commit(evidence(branch.id.number())))
    }

    fn proposal(&mut self, id: TransactionId, proposed: Decision, result: ProposalResult) -> Vec<Command> {
        self.feed(Event::ProposalAnswered { id, proposed, result })
    }

    /// Answers the only look-up.
    fn found(&mut self, id: TransactionId, result: LookUpResult) -> Vec<Command> {
        self.feed(Event::LookedUp { id, request: RequestId(0), result, heuristics: vec![] })
    }

    fn finished(&mut self, id: TransactionId, branch: &Branch) -> Vec<Command> {
        self.feed(Event::BranchFinished { id, branch: branch.clone(), outcome: BranchOutcome::Committed })
    }

    /// Two branches have voted commit, and the record was handed to the log; request 1 waits.
    fn proposed(id: TransactionId) -> Self {
        let mut core = Self::new();
        core.commit(id, set([branch(1), branch(2)]), 1);
        core.yes(id, &branch(1));
        assert_eq!(
            core.yes(id, &branch(2)),
            [Command::Propose { record: record(id, &[branch(1), branch(2)]) }]
        );
        core
    }

    /// As `proposed`, and the commit is written; request 1 waits for the branches.
    fn decided(id: TransactionId) -> Self {
        let mut core = Self::proposed(id);
        core.proposal(id, Decision::Commit, ProposalResult::Won);
        core
    }
}

fn send_prepare(id: TransactionId, branch: &Branch, one_phase: bool) -> Command {
    Command::SendPrepare {
        id,
        branch: branch.clone(),
        operation: None,
        one_phase,
        time_left: TIMEOUT,
        details: Arc::default(),
        attempt: 1,
    }
}

fn send_commit(id: TransactionId, branch: &Branch) -> Command {
    Command::SendCommit { id, branch: branch.clone(), evidence: evidence(branch.id.number()), attempt: 1 }
}

fn send_abort(id: TransactionId, branch: &Branch) -> Command {
    Command::SendAbort { id, branch: branch.clone(), attempt: 1 }
}

/// The same order, at a later attempt.
fn retried(attempt: u32, mut order: Command) -> Command {
    let (Command::SendPrepare { attempt: number, .. }
    | Command::SendCommit { attempt: number, .. }
    | Command::SendAbort { attempt: number, .. }
    | Command::SendSettle { attempt: number, .. }) = &mut order
    else {
        panic!("not a message: {order:?}");
    };
    *number = attempt;
    order
}
