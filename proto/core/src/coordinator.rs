//! The coordinator's role, for the transactions of one shard.
//!
//! Facts go in by [`Coordinator::handle_event`], time by [`Coordinator::handle_timeout`]; orders come out by
//! [`Coordinator::poll_command`]. This file holds the table of open transactions and the memory of ended ones (a
//! gid starts once, law 10). The steps of one transaction are in `transaction.rs`.
//!
//! ```text
//!  applications ─▶ CommitRequested ──▶┌───────────┐──▶ SendPrepare, SendCommit ─▶ participants
//!  participants ─▶ VoteReceived ─────▶│Coordinator│
//!  the log ──────▶ ProposalAnswered ─▶│           │──▶ Propose, LookUp ─▶ the log
//!  operators ────▶ ResolveRequested ─▶└───────────┘──▶ Reply
//! ```
//!
//! It opens no socket, reads no clock, draws no random number, and awaits nothing.

mod command;
mod config;
mod event;
mod memory;
#[cfg(pactum_mutants)]
mod probe;
mod questions;
mod requests;
mod transaction;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

pub use command::{
    Answer, BranchView, Command, InquiryAnswer, Phase, Refusal, TransactionOutcome, TransactionView,
};
pub use config::{Config, Mutant};
pub use event::{Event, Operation, RegisterAnswer, RequestId, SubmittedBranch, Wait};

use crate::id::{Branch, BranchId, Gid, Incarnation, ResourceName, TransactionId};
use crate::outage::Outages;
use crate::outcome::{BranchOutcome, Decision, DecisionRecord, Details};
use crate::time::Timestamp;
use crate::vote::{AbortReason, Vote};
use memory::{Ended, Ending, Memory};
use questions::Questions;
use transaction::{Step, Transaction, against};

/// An event that is not possible in the present state: the shell or a peer broke the protocol. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{event} of {id} is illegal in state {state}")]
pub struct IllegalEvent {
    /// The transaction.
    pub id: TransactionId,
    /// The event's name.
    pub event: &'static str,
    /// The state's name.
    pub state: &'static str,
}

/// The coordinator's role for its share of the gids.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Coordinator {
    config: Config,
    /// Our own, while it is live.
    incarnation: Option<Incarnation>,
    /// Those that the log shows as live. All others count as ended.
    live: BTreeSet<Incarnation>,
    /// The log's floor: nothing at or below it is written or answered (law 7).
    floor: Gid,
    log_available: bool,
    outages: Outages,
    /// Boxed, because the tree's nodes are only half full when gids arrive in order.
    open: BTreeMap<Gid, Box<Transaction>>,
    /// When each open transaction must next act on its timer.
    wakes: BTreeSet<(Timestamp, Gid)>,
    memory: Memory,
    /// Questions that wait for a look-up in the log.
    questions: Questions,
    /// See [`Self::order_operations`].
    ordered: BTreeSet<ResourceName>,
    commands: VecDeque<Command>,
    /// See [`Self::poll_overtaken`].
    overtaken: VecDeque<(TransactionId, Branch)>,
    /// Shared by all transactions without details.
    nothing_said: Arc<Details>,
}

impl Coordinator {
    /// A core without transactions. Without an incarnation it starts none until [`Event::IncarnationStarted`].
    pub fn new(config: Config, incarnation: Option<Incarnation>, floor: Gid) -> Self {
        Self {
            memory: Memory::new(config.remembered_max),
            config,
            incarnation,
            live: incarnation.into_iter().collect(),
            floor,
            log_available: true,
            outages: Outages::default(),
            open: BTreeMap::new(),
            wakes: BTreeSet::new(),
            questions: Questions::default(),
            ordered: BTreeSet::new(),
            commands: VecDeque::new(),
            overtaken: VecDeque::new(),
            nothing_said: Arc::default(),
        }
    }

    /// Says whether the operations of a resource take locks, and so run in order with those of other such resources.
    /// Call it before each [`Event::SubmitRequested`], since it is forgotten when an instance of the resource is lost.
    pub fn order_operations(&mut self, resource: &ResourceName, is_ordered: bool) {
        if is_ordered {
            self.ordered.insert(resource.clone());
        } else {
            self.ordered.remove(resource);
        }
    }

    /// Says that the resource of this branch needs its branches committed oldest first, so that the later write wins. Call it
    /// when the branch's Prepare is handed over, since its participant is certainly known then.
    pub fn commit_oldest_first(&mut self, gid: Gid, branch: BranchId) {
        #[cfg(pactum_mutants)]
        if self.config.plays(Mutant::EarlierWriteWins) {
            return;
        }
        if let Some(transaction) = self.open.get_mut(&gid) {
            transaction.commit_oldest_first(branch);
        }
    }

    /// Handles one event.
    ///
    /// # Errors
    /// [`IllegalEvent`]; the state is unchanged.
    pub fn handle_event(&mut self, event: Event, now: Timestamp) -> Result<(), IllegalEvent> {
        match event {
            Event::BeginRequested { id, details, timeout, request } => {
                let answer = self.begin(id, details, timeout, now);
                self.reply(request, answer);
            }
            Event::EnlistRequested { id, branch, time_left, request } => {
                let answer = self.enlist(id, branch, time_left, now);
                self.reply(request, answer.map_or_else(Answer::Refused, |()| Answer::Enlisted));
            }
            Event::CommitRequested { id, branches, details, timeout, wait, request } => {
                self.commit(id, branches, details, timeout, wait, request, now);
            }
            Event::SubmitRequested { id, branches, details, timeout, wait, request } => {
                self.submit(id, branches, details, timeout, wait, request, now);
            }
            Event::AbortRequested { id, branches, reason, request } => {
                self.abort(id, branches, reason, request, now);
            }
            Event::OutcomeRequested { id, branches, request } => {
                self.query(id, branches, request, now);
            }
            Event::ResolveRequested { id, branches, reason, request } => {
                self.resolve(id, branches, reason, request, now);
            }
            Event::RetryRequested { gid } => {
                self.with(gid, now, Transaction::retry);
            }
            Event::DeadlockFound { gid, branch, reason } => self.deadlocked(gid, branch, reason, now),
            Event::VoteReceived { id, branch, vote } => return self.vote(id, branch, vote, now),
            Event::VoteRefused { id, branch, reason } => {
                self.with_same(id, now, |transaction, step| transaction.vote_refused(&branch, reason, step));
            }
            Event::RegisterAnswered { id, branch, answer } => {
                return self
                    .with_same(id, now, |transaction, step| {
                        transaction.register_answered(&branch, answer, step)
                    })
                    .unwrap_or(Ok(()));
            }
            Event::BranchFinished { id, branch, outcome } => return self.finished(id, &branch, outcome, now),
            Event::BranchFailed { id, branch, error } => {
                self.with_same(id, now, |transaction, step| {
                    transaction.branch_failed(&branch, &error, step);
                });
            }
            Event::PrepareNotSent { id, branch } => {
                self.with_same(id, now, |transaction, _| {
                    transaction.prepare_not_sent(branch);
                });
            }
            Event::InquiryReceived { id, branch, evidence, request } => {
                self.inquire(id, &branch, evidence, request, now);
            }
            Event::ProposalAnswered { id, proposed, result } => {
                return self
                    .with_same(id, now, |transaction, step| {
                        transaction.proposal_answered(proposed, result, step)
                    })
                    .unwrap_or(Err(IllegalEvent { id, event: "answer to a proposal", state: "not open" }));
            }
            Event::LookedUp { id, request, result, heuristics } => {
                return self.looked_up(id, request, result, &heuristics, now);
            }
            Event::CommitRecovered { record } => self.recover(&record, now),
            Event::InstanceAttached { resource, instance } => {
                self.with_each(now, |transaction, step| {
                    transaction.instance_attached(&resource, instance, step);
                });
            }
            Event::InstanceLost { resource, instance } => {
                self.ordered.remove(&resource);
                self.with_each(now, |transaction, step| {
                    transaction.instance_lost(&resource, instance, step);
                });
            }
            Event::LogAvailabilityChanged { available } => {
                self.log_available = available;
                if available {
                    self.with_each(now, Transaction::log_available);
                }
            }
            Event::LiveIncarnationsRead { live } => {
                self.live = live;
                self.live.extend(self.incarnation);
            }
            Event::IncarnationEnded => self.incarnation_ended(now),
            Event::IncarnationStarted { incarnation } => {
                self.incarnation = Some(incarnation);
                self.live.insert(incarnation);
            }
            Event::FloorRaised { floor } => self.floor = self.floor.max(floor),
        }
        Ok(())
    }

    /// Acts on every deadline that is due. Safety does not depend on `now` never going back.
    pub fn handle_timeout(&mut self, now: Timestamp) {
        let due: Vec<Gid> = self.due(now).collect();
        for gid in due {
            self.with(gid, now, Transaction::handle_timeout);
        }
    }

    /// An operator lets a branch commit before those that it waits for in the [commit order](crate::commit_order). This does
    /// nothing unless commit is decided and the branch waits.
    pub fn unblock(&mut self, id: TransactionId, branch: BranchId, now: Timestamp) {
        self.with_same(id, now, |transaction, step| transaction.unblock(branch, step));
    }

    /// Replaces the known [outages](crate::outage), and ends the waits for them.
    pub fn set_outages(&mut self, outages: Outages, now: Timestamp) {
        self.outages = outages;
        self.with_each(now, Transaction::heed_outages);
    }

    /// What was given to [`set_outages`](Self::set_outages).
    pub fn outages(&self) -> &Outages {
        &self.outages
    }

    /// The outage that keeps an open transaction from its end.
    pub fn stalled_by(&self, gid: Gid) -> Option<&Arc<str>> {
        self.open.get(&gid)?.outage(&self.outages)
    }

    /// Gives an active transaction its name and labels, unless it has some. This starts nothing, and affects no outcome.
    pub fn describe(&mut self, id: TransactionId, details: Arc<Details>, now: Timestamp) {
        self.with_same(id, now, |transaction, step| transaction.describe(details, step));
    }

    /// Whether an open transaction has a branch of a gateway, which is prepared before it is asked to vote.
    pub fn prepares_early(&self, gid: Gid) -> bool {
        self.open.get(&gid).is_some_and(|transaction| transaction.prepares_early())
    }

    /// The next order, until there is none.
    pub fn poll_command(&mut self) -> Option<Command> {
        self.commands.pop_front()
    }

    /// The next transaction that has given up its [commit order](crate::commit_order), and the branch that it has waited for.
    pub fn poll_overtaken(&mut self) -> Option<(TransactionId, Branch)> {
        self.overtaken.pop_front()
    }

    /// Whether a branch that is asked to vote may commit before all others. Only such a one may be the last branch.
    pub fn commits_first(&self, gid: Gid, branch: BranchId) -> bool {
        self.open.get(&gid).is_some_and(|transaction| transaction.commits_first(branch))
    }

    /// When to call [`handle_timeout`](Self::handle_timeout) next.
    pub fn poll_timeout(&self) -> Option<Timestamp> {
        self.wakes.first().map(|(at, _)| *at)
    }

    /// All transactions that are not finished, in gid order.
    pub fn transactions(&self, now: Timestamp) -> impl DoubleEndedIterator<Item = TransactionView> + '_ {
        self.open.values().map(move |transaction| transaction.view(now))
    }

    /// One transaction, if it is not finished.
    pub fn transaction(&self, gid: Gid, now: Timestamp) -> Option<TransactionView> {
        self.open.get(&gid).map(|transaction| transaction.view(now))
    }

    /// The gids of open transactions, with their phases, in gid order: those below `before`, or all. Cheaper than a
    /// view of each.
    pub fn phases_below(&self, before: Option<Gid>) -> impl DoubleEndedIterator<Item = (Gid, Phase)> + '_ {
        let range = match before {
            Some(before) => self.open.range(..before),
            None => self.open.range(..),
        };
        range.map(|(gid, transaction)| (*gid, transaction.phase()))
    }

    /// The resource of every branch that has not ended, once for each branch.
    pub fn unfinished_resources(&self) -> impl Iterator<Item = &ResourceName> {
        self.open.values().flat_map(|transaction| transaction.unfinished_resources())
    }

    /// Whether a transaction with this gid is open, or has ended and is remembered. A request for it then starts
    /// nothing.
    pub fn knows(&self, gid: Gid) -> bool {
        self.open.contains_key(&gid) || self.memory.get(gid).is_some()
    }

    /// Whether a transaction of this gid is not finished.
    pub fn is_open(&self, gid: Gid) -> bool {
        self.open.contains_key(&gid)
    }

    /// How often the present phase of an open transaction was attempted; 0 if the transaction is not open.
    pub fn attempts(&self, gid: Gid) -> u32 {
        self.open.get(&gid).map_or(0, |transaction| transaction.attempts())
    }

    /// The transactions that [`handle_timeout`](Self::handle_timeout) would act on at `now`.
    pub fn due(&self, now: Timestamp) -> impl Iterator<Item = Gid> + '_ {
        self.wakes.iter().take_while(move |(at, _)| *at <= now).map(|(_, gid)| *gid)
    }

    /// How a transaction ended, as long as that is remembered.
    pub fn ending(&self, gid: Gid) -> Option<TransactionOutcome> {
        self.memory.get(gid).map(|ended| ended.ending.outcome())
    }

    /// How many transactions are not finished.
    pub fn len(&self) -> usize {
        self.open.len()
    }

    /// Whether every transaction is finished.
    pub fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// Gids up to this one are not started any more (law 10). An application must draw a newer one.
    pub fn start_floor(&self) -> Gid {
        self.memory.start_floor().max(self.floor)
    }

    fn vote(
        &mut self,
        id: TransactionId,
        branch: Branch,
        vote: Vote,
        now: Timestamp,
    ) -> Result<(), IllegalEvent> {
        let mut given = Some(vote);
        let told = self.with(id.gid, now, |transaction, step| {
            if transaction.id() != id {
                return Err(IllegalEvent { id, event: "vote", state: "of another incarnation" });
            }
            given.take().map_or(Ok(()), |vote| transaction.vote(&branch, vote, step))
        });
        // Of the late votes only a commit vote needs an answer.
        if told.is_none()
            && let Some(vote @ Vote::Commit(_)) = given
        {
            self.late_vote(id, branch, vote, now);
        }
        told.unwrap_or(Ok(()))
    }

    /// A branch has ended. A heuristic outcome is recorded even if the transaction is not open any more: an abort
    /// may end before every branch has acknowledged it (D8).
    fn finished(
        &mut self,
        id: TransactionId,
        branch: &Branch,
        outcome: BranchOutcome,
        now: Timestamp,
    ) -> Result<(), IllegalEvent> {
        let told = self.with_same(id, now, |transaction, step| {
            transaction.branch_finished(branch, outcome.clone(), step)
        });
        if let Some(told) = told {
            return told;
        }
        let ended = self.memory.get(id.gid).filter(|ended| ended.id == id).map(|ended| ended.ending);
        let outcome = match ended {
            // A database can lose a branch after its commit (D19).
            Some(Ending::Committed { heuristic: None, .. })
                if matches!(outcome, BranchOutcome::Heuristic(_)) =>
            {
                against(Decision::Commit, outcome)
            }
            // It ended only after all its branches had, so this is a repetition.
            Some(Ending::Committed { .. }) => return Ok(()),
            Some(Ending::Aborted { .. }) => against(Decision::Abort, outcome),
            // The decision is not known here, so the branch's own report is taken.
            Some(Ending::Forgotten) | None => outcome,
        };
        if let BranchOutcome::Heuristic(outcome) = outcome {
            self.memory.dispute(id);
            self.commands.push_back(Command::RecordHeuristic { id, branch: branch.clone(), outcome });
        }
        Ok(())
    }

    /// A transaction of our own must abort, so that another one can go on.
    fn deadlocked(&mut self, gid: Gid, branch: BranchId, reason: AbortReason, now: Timestamp) {
        let own = self.incarnation;
        self.with(gid, now, |transaction, step| {
            // Each coordinator gets the reports, and only the owner aborts.
            if Some(transaction.id().incarnation) == own {
                transaction.deadlocked(branch, reason, step);
            }
        });
    }

    fn recover(&mut self, record: &DecisionRecord, now: Timestamp) {
        let gid = record.id.gid;
        if self.open.contains_key(&gid) {
            // Either our own proposal is under way and will be answered with this record, or the commit is being
            // driven already.
            return;
        }
        if matches!(self.memory.get(gid), Some(Ended { ending: Ending::Committed { .. }, .. })) {
            self.commands.push_back(Command::RecordFinished { id: record.id });
            return;
        }
        self.start(now, |step| Transaction::recovered(record, step));
    }

    fn incarnation_ended(&mut self, now: Timestamp) {
        let Some(ended) = self.incarnation.take() else {
            return;
        };
        self.live.remove(&ended);
        self.with_each(now, |transaction, step| {
            if transaction.id().incarnation == ended {
                transaction.owner_ended(step);
            }
        });
    }

    // ---- the table -----------------------------------------------------------------------------

    fn reply(&mut self, request: RequestId, answer: Answer) {
        self.commands.push_back(Command::Reply { request, answer });
    }

    /// Runs the first step of a new transaction and adds it to the table.
    fn start(&mut self, now: Timestamp, make: impl FnOnce(&mut Step<'_>) -> Transaction) {
        let first_order = self.commands.len();
        let mut step = Step {
            commands: &mut self.commands,
            overtaken: &mut self.overtaken,
            config: &self.config,
            outages: &self.outages,
            now,
        };
        let mut transaction = Box::new(make(&mut step));
        end_step(&mut self.wakes, &self.config, &mut transaction);
        if transaction.is_over() {
            self.remember(*transaction);
        } else {
            let (id, recovered) = (transaction.id(), transaction.recovered_details());
            self.commands.insert(first_order, Command::Opened { id, recovered });
            self.open.insert(id.gid, transaction);
        }
    }

    /// Runs one step of an open transaction, and removes it if it is over.
    fn with<R>(
        &mut self,
        gid: Gid,
        now: Timestamp,
        act: impl FnOnce(&mut Transaction, &mut Step<'_>) -> R,
    ) -> Option<R> {
        let transaction = self.open.get_mut(&gid)?;
        let mut step = Step {
            commands: &mut self.commands,
            overtaken: &mut self.overtaken,
            config: &self.config,
            outages: &self.outages,
            now,
        };
        let result = act(transaction, &mut step);
        transaction.heed_outages(&mut step);
        end_step(&mut self.wakes, &self.config, transaction);
        if transaction.is_over()
            && let Some(over) = self.open.remove(&gid)
        {
            let id = over.id();
            let outcome = self.remember(*over);
            self.commands.push_back(Command::Ended { id, outcome });
        }
        Some(result)
    }

    /// As [`with`](Self::with), but does nothing if the open transaction has another owner.
    fn with_same<R>(
        &mut self,
        id: TransactionId,
        now: Timestamp,
        act: impl FnOnce(&mut Transaction, &mut Step<'_>) -> R,
    ) -> Option<R> {
        self.with(id.gid, now, |transaction, step| (transaction.id() == id).then(|| act(transaction, step)))
            .flatten()
    }

    fn with_each(&mut self, now: Timestamp, mut act: impl FnMut(&mut Transaction, &mut Step<'_>)) {
        let gids: Vec<Gid> = self.open.keys().copied().collect();
        for gid in gids {
            self.with(gid, now, &mut act);
        }
    }

    /// Moves a transaction that is over into memory. Returns its outcome, if that was found out.
    fn remember(&mut self, over: Transaction) -> Option<TransactionOutcome> {
        let ended = over.into_ended()?;
        let outcome = ended.ending.outcome();
        if !self.config.plays(Mutant::StartsTwice) {
            self.memory.insert(ended, self.incarnation);
        }
        Some(outcome)
    }
}

/// Checks a transaction after a step, and updates its noted wake-up.
fn end_step(wakes: &mut BTreeSet<(Timestamp, Gid)>, config: &Config, transaction: &mut Transaction) {
    debug_assert!(
        config.is_faulty() || transaction.broken_invariant().is_none(),
        "{:?}: {transaction:?}",
        transaction.broken_invariant()
    );
    let wake = if transaction.is_over() { None } else { transaction.wake(config) };
    if wake != transaction.noted_wake {
        let gid = transaction.id().gid;
        if let Some(at) = std::mem::replace(&mut transaction.noted_wake, wake) {
            let was_noted = wakes.remove(&(at, gid));
            debug_assert!(was_noted, "each open transaction has its wake-up in the table");
        }
        if let Some(at) = wake {
            wakes.insert((at, gid));
        }
    }
}

/// Whether a transaction of exactly these branches has its register in a branch's own database: if and only if
/// there is one branch, and it has the marker flag. It depends only on the set that is named at Commit, so that every
/// coordinator finds the same register (H5).
fn is_own_register<'a>(branches: impl IntoIterator<Item = &'a Branch>) -> bool {
    let mut names = branches.into_iter();
    matches!((names.next(), names.next()), (Some(only), None) if only.marker)
}
