//! Questions about transactions that are not open here: ended, forgotten, owned by another coordinator, or unknown.
//! Nothing here starts a transaction.
//!
//! The answer comes from memory, the floor, a living owner or the register, in this order. A question that names
//! the branch set closes an undecided transaction, if the log [proves](Proof) that it has lost no commit of the owner.
//! Without the set the answer may be "no record", which is neither committed nor aborted (law 5, H9). A question about a
//! finished transaction changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::command::{Answer, Command, InquiryAnswer, TransactionOutcome};
use super::event::{RequestId, Wait};
use super::memory::Ending;
use super::transaction::Transaction;
use super::{Coordinator, IllegalEvent, Mutant, is_own_register};
use crate::commit_order::{CommitOrder, Nesting};
use crate::id::{Branch, BranchId, Gid, Incarnation, TransactionId};
use crate::outcome::{
    BranchOutcome, DecidedBranch, Decision, DecisionRecord, HeuristicOutcome, LookUpResult, combine,
};
use crate::proof::{History, Proof};
use crate::time::Timestamp;
use crate::verdict::{ExecutionOutcome, Known, Owner};
use crate::vote::{AbortKind, AbortReason, Evidence, Vote};

/// How long a branch that has inquired before its turn is remembered. Longer than 64 branches can wait for each other.
const EARLY_KEPT: Duration = Duration::from_mins(5);

/// A question that waits for a look-up in the log.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) enum Question {
    /// What is the outcome? Its owner is alive, so no record means undecided.
    Outcome { request: RequestId },
    /// What is the outcome of a transaction whose owner does not work on it? Its branches may be unknown.
    Definite(Box<Definite>),
    /// What was decided about this prepared branch? `pending` as above.
    Inquiry { request: RequestId, branch: BranchId, evidence: Evidence, pending: bool },
    /// A late vote: the decision must be sent to the branch.
    Vote { branch: Branch, evidence: Evidence },
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) struct Definite {
    request: RequestId,
    branches: BTreeSet<Branch>,
    wait: Wait,
    proof: Proof,
}

/// The waiting questions, by the number of their look-up. A new one takes the smallest free number, so that two
/// cores that asked the same are in the same state.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Questions {
    waiting: BTreeMap<RequestId, Question>,
    /// Free numbers below the highest in use. Kept to avoid a search, since tens of thousands may wait when a
    /// participant reconnects.
    free: BTreeSet<u64>,
    /// When a branch of another living owner first inquired whose turn may not have come.
    early: BTreeMap<Gid, Timestamp>,
}

impl Questions {
    fn ask(&mut self, question: Question) -> RequestId {
        let number = self.free.pop_first().unwrap_or_else(|| self.end());
        self.waiting.insert(RequestId(number), question);
        RequestId(number)
    }

    fn answered(&mut self, request: RequestId) -> Option<Question> {
        let question = self.waiting.remove(&request)?;
        self.free.insert(request.0);
        let end = self.end();
        drop(self.free.split_off(&end));
        Some(question)
    }

    /// One more than the highest number in use.
    fn end(&self) -> u64 {
        self.waiting.last_key_value().map_or(0, |(request, _)| request.0 + 1)
    }
}

impl Coordinator {
    /// Whether the [`Command::LookUp`] with this number should be [proved](Self::prove).
    pub fn needs_proof(&self, look_up: RequestId) -> bool {
        matches!(self.questions.waiting.get(&look_up), Some(Question::Definite(_)))
    }

    /// Call this before the look-up is answered. Otherwise the owner's history counts as whole, and a commit as unfinished.
    pub fn prove(&mut self, look_up: RequestId, proof: Proof) {
        if let Some(Question::Definite(question)) = self.questions.waiting.get_mut(&look_up) {
            question.proof = proof;
        }
    }

    /// Whether another coordinator owns the transaction and is alive.
    fn owned_elsewhere(&self, owner: Incarnation) -> bool {
        Some(owner) != self.incarnation && self.live.contains(&owner)
    }

    /// Whether it was closed here for another owner. After a release, that is no proof that it never committed (B20).
    pub(super) fn presumes_abort(&self, id: TransactionId) -> bool {
        Some(id.incarnation) != self.incarnation
            && match (self.open.get(&id.gid), self.memory.get(id.gid)) {
                (Some(open), _) => open.id() == id && open.presumes_abort(),
                (None, Some(it)) => {
                    it.id == id && it.is_adopted && matches!(it.ending, Ending::Aborted { .. })
                }
                (None, None) => false,
            }
    }

    /// Whether its commit has ended here with a heuristic outcome, which an operator may have forgotten since.
    fn has_ended_badly(&self, id: TransactionId) -> bool {
        let ended = self.memory.get(id.gid).filter(|it| it.id == id && !it.is_disputed);
        !self.open.contains_key(&id.gid)
            && ended.is_some_and(|it| matches!(it.ending, Ending::Committed { heuristic: Some(_), .. }))
    }

    /// Answers what is known now. An undecided transaction that is open is pending.
    pub(super) fn query(
        &mut self,
        id: TransactionId,
        branches: Option<BTreeSet<Branch>>,
        request: RequestId,
        now: Timestamp,
    ) {
        match self.open.get(&id.gid) {
            Some(open) if open.id() == id && !open.is_question() && !self.presumes_abort(id) => {
                let outcome = open.outcome();
                self.reply(request, Answer::Outcome(outcome));
            }
            Some(_) | None => self.ask_outcome(id, branches, Wait::Decision, request, now),
        }
    }

    /// Answers with the outcome once it is known. Never starts a transaction.
    pub(super) fn ask_outcome(
        &mut self,
        id: TransactionId,
        branches: Option<BTreeSet<Branch>>,
        wait: Wait,
        request: RequestId,
        now: Timestamp,
    ) {
        let branches = branches.unwrap_or_default();
        let needs_log = !is_own_register(&branches) && (self.presumes_abort(id) || self.has_ended_badly(id));
        if !needs_log {
            if self.answer_from_here(id, wait, request, now) {
                return;
            }
            if id.gid <= self.floor {
                return self.reply(request, Answer::Outcome(TransactionOutcome::Forgotten));
            }
            // A living owner may know more branches than the caller (law 9).
            if self.owned_elsewhere(id.incarnation) {
                return self.look_up(id, Question::Outcome { request });
            }
            if is_own_register(&branches) {
                return self.make_definite(id, branches, undecided(), wait, request, now);
            }
        }
        let question = Definite { request, branches, wait, proof: Proof::default() };
        self.look_up(id, Question::Definite(Box::new(question)));
    }

    /// Returns whether the gid is open or remembered. The request is then answered, or waits.
    fn answer_from_here(
        &mut self,
        id: TransactionId,
        wait: Wait,
        request: RequestId,
        now: Timestamp,
    ) -> bool {
        match (self.open.get(&id.gid), self.memory.get(id.gid)) {
            (Some(open), _) if open.id() == id => {
                self.with(id.gid, now, |transaction, step| transaction.wait_for_outcome(request, wait, step));
            }
            (Some(_), _) => self.reply(request, Answer::Outcome(TransactionOutcome::NoRecord)),
            (None, Some(ended)) if ended.id == id => self.reply(request, Answer::Outcome(ended.outcome())),
            (None, _) => return false,
        }
        true
    }

    /// Answers from the log if nothing is left to do, or if nothing can be proved.
    fn answer_definite(
        &mut self,
        id: TransactionId,
        question: Definite,
        result: &LookUpResult,
        heuristics: &[(BranchId, HeuristicOutcome)],
        now: Timestamp,
    ) {
        let Definite { request, branches, wait, proof } = question;
        #[cfg(pactum_mutants)]
        let proof = Proof {
            history: if self.config.plays(Mutant::ClosesWithoutProof) {
                History::Whole
            } else {
                proof.history
            },
            is_finished: proof.is_finished && !self.config.plays(Mutant::QuestionCommitsAgain),
        };
        let is_commit = matches!(result, LookUpResult::Stands(record) if record.decision == Decision::Commit);
        let log_knows_better = if is_commit {
            self.has_ended_badly(id) && proof.is_finished && heuristics.is_empty()
        } else {
            self.presumes_abort(id) && (proof.history != History::Whole || *result == LookUpResult::Unknown)
        };
        if !log_knows_better && self.answer_from_here(id, wait, request, now) {
            return;
        }
        if self.owned_elsewhere(id.incarnation) {
            return self.look_up(id, Question::Outcome { request });
        }
        let is_plain_abort = !is_commit && heuristics.is_empty();
        let outcome = match (result, proof.history) {
            // A release lets prepared branches abort, also those of a commit that the log has lost.
            (LookUpResult::Stands(_), History::Released | History::Absent) if is_plain_abort => {
                TransactionOutcome::Forgotten
            }
            (LookUpResult::Stands(_), History::Doubted) if is_plain_abort => TransactionOutcome::Unknown,
            (LookUpResult::Stands(record), _) if !is_commit || proof.is_finished || branches.is_empty() => {
                outcome_of(record, heuristics)
            }
            // An empty set does not tell which register to close.
            (LookUpResult::NoRecord, _) if branches.is_empty() && !log_knows_better => {
                TransactionOutcome::NoRecord
            }
            (LookUpResult::Stands(_), _) | (LookUpResult::NoRecord, History::Whole) => {
                return self.make_definite(id, branches, undecided(), wait, request, now);
            }
            (LookUpResult::Unknown, _) | (LookUpResult::NoRecord, History::Doubted) => {
                TransactionOutcome::Unknown
            }
            (LookUpResult::Forgotten, _) | (LookUpResult::NoRecord, History::Released | History::Absent) => {
                TransactionOutcome::Forgotten
            }
        };
        self.reply(request, Answer::Outcome(outcome));
    }

    /// Closes the transaction in its register: abort, unless there is a decision.
    pub(super) fn make_definite(
        &mut self,
        id: TransactionId,
        branches: BTreeSet<Branch>,
        reason: AbortReason,
        wait: Wait,
        request: RequestId,
        now: Timestamp,
    ) {
        if is_own_register(&branches) {
            self.settle(id, branches, None, now);
        } else {
            self.start(now, |step| {
                let mut transaction = Transaction::close(id, reason, step);
                transaction.add_named(branches);
                transaction
            });
        }
        self.with(id.gid, now, |transaction, step| {
            transaction.wait_for_outcome(request, wait, step);
        });
    }

    /// Closes a transaction for an operator, with the branches of its prepare record. That may be older than an
    /// enlistment, so a single branch with a marker need not be the only one. First its own register is
    /// asked, which may hold a commit, and then the log. Abort is reported only after both (H5).
    pub(super) fn close_recorded(
        &mut self,
        id: TransactionId,
        branches: BTreeSet<Branch>,
        reason: AbortReason,
        request: RequestId,
        now: Timestamp,
    ) {
        if is_own_register(&branches) {
            self.settle(id, branches, Some(&reason), now);
            self.with(id.gid, now, |transaction, step| {
                transaction.wait_for_outcome(request, Wait::Decision, step);
            });
        } else {
            self.make_definite(id, branches, reason, Wait::Decision, request, now);
        }
    }

    fn settle(
        &mut self,
        id: TransactionId,
        branches: BTreeSet<Branch>,
        then_close: Option<&AbortReason>,
        now: Timestamp,
    ) {
        for branch in branches {
            self.start(now, |step| Transaction::settle(id, branch, then_close.cloned(), step));
        }
    }

    /// Answers an inquiry about a branch that was found prepared.
    pub(super) fn inquire(
        &mut self,
        id: TransactionId,
        branch: &Branch,
        evidence: Evidence,
        request: RequestId,
        now: Timestamp,
    ) {
        if let Some(open) = self.open.get(&id.gid) {
            if open.id() == id {
                self.with(id.gid, now, |transaction, step| {
                    transaction.inquire(request, branch, evidence, step);
                });
            } else {
                self.reply(request, Answer::Inquiry(InquiryAnswer::Quarantine));
            }
            return;
        }
        let ended = self.memory.get(id.gid).filter(|ended| ended.id == id);
        match ended.as_ref().map(|ended| &ended.ending) {
            Some(Ending::Aborted { heuristic, .. }) => {
                // Abort is also sent as a decision. The branch then reports how it ended, since it may have been
                // ended by hand (D8).
                if let (None, Some(ended)) = (*heuristic, ended) {
                    self.start(now, |step| Transaction::abort_again(ended, branch.clone(), evidence, step));
                } else {
                    self.commands.push_back(Command::SendAbort { id, branch: branch.clone(), attempt: 1 });
                }
                self.reply(request, Answer::Inquiry(InquiryAnswer::Abort));
            }
            Some(Ending::Forgotten) => {
                self.reply(request, Answer::Inquiry(InquiryAnswer::Quarantine));
            }
            // Only the record tells which execution was committed.
            Some(Ending::Committed { .. }) => {
                self.look_up(id, Question::Inquiry { request, branch: branch.id, evidence, pending: false });
            }
            None if id.gid <= self.floor => {
                self.reply(request, Answer::Inquiry(InquiryAnswer::Quarantine));
            }
            None if self.owned_elsewhere(id.incarnation) => {
                self.look_up(id, Question::Inquiry { request, branch: branch.id, evidence, pending: true });
            }
            // Its owner has ended: close the transaction, then answer (A2).
            None => {
                let reason = AbortReason::new(
                    AbortKind::OwnerEnded,
                    "it was undecided when a prepared branch asked for the decision",
                );
                self.start(now, |step| Transaction::close(id, reason, step));
                self.with(id.gid, now, |transaction, step| {
                    transaction.inquire(request, branch, evidence, step);
                });
            }
        }
    }

    /// A commit vote for a transaction that is not open is treated as an inquiry (E5).
    pub(super) fn late_vote(&mut self, id: TransactionId, branch: Branch, vote: Vote, now: Timestamp) {
        let Vote::Commit(evidence) = &vote else {
            return;
        };
        match self.memory.get(id.gid).filter(|ended| ended.id == id).map(|ended| ended.ending) {
            Some(Ending::Aborted { .. }) => {
                self.commands.push_back(Command::SendAbort { id, branch, attempt: 1 });
            }
            Some(Ending::Committed { .. }) => {
                let evidence = evidence.clone();
                self.look_up(id, Question::Vote { branch, evidence });
            }
            // The branch stays prepared. When it inquires, it is put in quarantine.
            Some(Ending::Forgotten) => {}
            None if id.gid <= self.floor || self.owned_elsewhere(id.incarnation) => {}
            None => {
                let reason =
                    AbortReason::new(AbortKind::OwnerEnded, "it was undecided when a late vote arrived");
                self.start(now, |step| {
                    let mut transaction = Transaction::close(id, reason, step);
                    transaction.add_voter(branch, vote);
                    transaction
                });
            }
        }
    }

    fn look_up(&mut self, id: TransactionId, question: Question) {
        let request = self.questions.ask(question);
        self.commands.push_back(Command::LookUp { id, request });
    }

    /// Whether an outer branch must hear of the commit from its living owner, which alone knows whose turn it is. The branch
    /// may be cut off from that owner, so a bounded wait ends here too, a turn later than there. It never ends
    /// inside one resource.
    fn leaves_to_owner(&mut self, record: &DecisionRecord, branch: BranchId, now: Timestamp) -> bool {
        let Some(inner) = record.inside(branch).next() else { return false };
        #[cfg(pactum_mutants)]
        if self.config.plays(Mutant::InquirySkipsTurn) {
            return false;
        }
        let is_same_resource =
            record.branch(branch).is_some_and(|it| it.branch.resource == inner.branch.resource);
        if is_same_resource || Nesting::of(&record.details).order() == CommitOrder::Unlimited {
            return true;
        }
        let early = &mut self.questions.early;
        while early.first_key_value().is_some_and(|(_, since)| now.since(*since) > EARLY_KEPT) {
            early.pop_first();
        }
        let since = *early.entry(record.id.gid).or_insert(now);
        let waits =
            now < record.inside(branch).fold(since + CommitOrder::WAIT, |until, _| until + CommitOrder::WAIT);
        if !waits {
            self.overtaken.push_back((record.id, inner.branch.clone()));
        }
        waits
    }

    /// What became of the executions that a commit names. The log may not have a heuristic outcome yet, and the
    /// memory does not tell which branch had it. So one such outcome puts all branches in doubt (H3).
    fn outcome_of_decided(
        &self,
        id: TransactionId,
        heuristics: &[(BranchId, HeuristicOutcome)],
    ) -> ExecutionOutcome {
        let Some(ended) = self.memory.get(id.gid).filter(|it| it.id == id) else {
            return ExecutionOutcome::InProgress;
        };
        #[cfg(pactum_mutants)]
        if self.config.plays(Mutant::EndedTakenForCommitted) {
            return ExecutionOutcome::Committed;
        }
        let is_clean = matches!(ended.outcome(), TransactionOutcome::Committed { heuristic: None, .. });
        if is_clean && heuristics.is_empty() {
            ExecutionOutcome::Committed
        } else {
            ExecutionOutcome::Unprovable
        }
    }

    /// The log answered a look-up.
    pub(super) fn looked_up(
        &mut self,
        id: TransactionId,
        request: RequestId,
        result: LookUpResult,
        heuristics: &[(BranchId, HeuristicOutcome)],
        now: Timestamp,
    ) -> Result<(), IllegalEvent> {
        let question = self.questions.answered(request).ok_or(IllegalEvent {
            id,
            event: "answer to a look-up",
            state: "not asked",
        })?;
        // A record with the same gid but another owner belongs to another transaction.
        let other_owner = matches!(&result, LookUpResult::Stands(record) if record.id != id);
        let result = if other_owner { LookUpResult::NoRecord } else { result };
        match question {
            Question::Outcome { request } => {
                let outcome = match result {
                    LookUpResult::Stands(record) => outcome_of(&record, heuristics),
                    LookUpResult::NoRecord if self.config.plays(Mutant::NothingFoundTakenForAborted) => {
                        let reason = AbortReason::new(AbortKind::OwnerEnded, "no record was found");
                        TransactionOutcome::Aborted { reason, unfinished: Vec::new(), heuristic: None }
                    }
                    LookUpResult::NoRecord => TransactionOutcome::Pending,
                    LookUpResult::Forgotten => TransactionOutcome::Forgotten,
                    LookUpResult::Unknown => TransactionOutcome::Unknown,
                };
                self.reply(request, Answer::Outcome(outcome));
            }
            Question::Definite(question) => self.answer_definite(id, *question, &result, heuristics, now),
            Question::Inquiry { request, branch, evidence, pending } => {
                let known = match &result {
                    LookUpResult::Stands(record) if pending && self.leaves_to_owner(record, branch, now) => {
                        Known::Undecided(Owner::Alive)
                    }
                    LookUpResult::Stands(record) => Known::from_record(record, id, branch, Some(&evidence)),
                    LookUpResult::NoRecord if pending => Known::Undecided(Owner::Alive),
                    // It was committed, and its record has been deleted.
                    LookUpResult::NoRecord | LookUpResult::Forgotten => Known::Forgotten,
                    LookUpResult::Unknown => Known::NoAnswer,
                };
                let execution_outcome = self.outcome_of_decided(id, heuristics);
                let answer =
                    InquiryAnswer::new(known, decided_by(&result, branch), execution_outcome, id.incarnation);
                self.reply(request, Answer::Inquiry(answer));
            }
            Question::Vote { branch, evidence } => {
                if let LookUpResult::Stands(record) = &result {
                    let known = Known::from_record(record, id, branch.id, Some(&evidence));
                    let decided = decided_by(&result, branch.id);
                    let execution_outcome = self.outcome_of_decided(id, heuristics);
                    let order = match InquiryAnswer::new(known, decided, execution_outcome, id.incarnation) {
                        InquiryAnswer::Commit(evidence) => {
                            Command::SendCommit { id, branch, evidence, attempt: 1 }
                        }
                        InquiryAnswer::Abort => Command::SendAbort { id, branch, attempt: 1 },
                        // The branch stays prepared, and will inquire.
                        InquiryAnswer::Wait { .. } | InquiryAnswer::Quarantine => return Ok(()),
                    };
                    self.commands.push_back(order);
                }
            }
        }
        Ok(())
    }
}

fn undecided() -> AbortReason {
    AbortReason::new(AbortKind::OwnerEnded, "it was undecided when its outcome was requested")
}

/// The outcome for an application, from the record and the recorded heuristic outcomes.
fn outcome_of(record: &DecisionRecord, heuristics: &[(BranchId, HeuristicOutcome)]) -> TransactionOutcome {
    let unfinished = Vec::new();
    // A branch without a heuristic outcome ended, or will end, as decided.
    let kept =
        |id: BranchId| heuristics.iter().find(|(branch, _)| *branch == id).map(|(_, outcome)| *outcome);
    let as_decided = |decided: &DecidedBranch| match kept(decided.branch.id) {
        None => Some(BranchOutcome::Committed),
        Some(_) => None,
    };
    let outcomes: Vec<BranchOutcome> = record
        .branches
        .iter()
        .filter_map(as_decided)
        .chain(heuristics.iter().map(|(_, outcome)| BranchOutcome::Heuristic(*outcome)))
        .collect();
    let heuristic = combine(record.decision, &outcomes);
    match record.decision {
        Decision::Commit => TransactionOutcome::Committed { read_only: false, unfinished, heuristic },
        Decision::Abort => TransactionOutcome::Aborted {
            reason: record.reason.clone().unwrap_or_else(|| {
                AbortReason::new(AbortKind::OwnerEnded, "an abort was written to the log")
            }),
            unfinished,
            heuristic,
        },
    }
}

/// The evidence that a commit names for a branch.
fn decided_by(result: &LookUpResult, branch: BranchId) -> Option<&Evidence> {
    match result {
        LookUpResult::Stands(record) => record.branch(branch).map(|decided| &decided.evidence),
        LookUpResult::NoRecord | LookUpResult::Forgotten | LookUpResult::Unknown => None,
    }
}
