//! Up to the proposal: collects branches, checks their set, and counts votes.
//!
//! Until something is proposed, the owner may abort without asking the register (law 4).
//!
//! In a one-phase commit, a plain *no* is not enough to abort. It may come from an instance that no longer remembers the branch, so
//! the marker is checked first.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use smallvec::SmallVec;

use super::withdrawal::not_named;
use super::{BranchState, State, Step, Transaction};
use crate::commit_order::Nesting;
use crate::coordinator::command::{Command, Refusal};
use crate::coordinator::event::{RequestId, SubmittedBranch, Wait};
use crate::coordinator::{IllegalEvent, Mutant, is_own_register};
use crate::id::{Branch, BranchId, CALLS_MAX, ResourceName, TransactionId};
use crate::outcome::{BranchOutcome, DecidedBranch, Details};
use crate::vote::{AbortKind, AbortReason, Vote};

impl Transaction {
    /// A new transaction without branches.
    pub(in crate::coordinator) fn begin(
        id: TransactionId,
        details: Arc<Details>,
        timeout: Duration,
        step: &Step<'_>,
    ) -> Self {
        let deadline = step.now + timeout.min(step.config.timeout_max);
        Self::new(id, details, deadline, State::Active, step.now)
    }

    /// Adds a branch, unless it is there already or commit was requested (E10, E11).
    pub(in crate::coordinator) fn enlist(&mut self, branch: Branch, step: &Step<'_>) -> Result<(), Refusal> {
        if let Some(known) = self.branches.get(branch.id) {
            let ended = matches!(self.state, State::Aborting { .. } | State::Over(_) | State::Dropped);
            return match (ended, known.branch == branch) {
                (true, _) => Err(Refusal::Ended),
                (false, true) => Ok(()),
                (false, false) => Err(Refusal::BranchDiffers),
            };
        }
        match self.state {
            State::Active if step.outages.of_log().is_some() && self.needs_log(Some(&branch)) => {
                Err(Refusal::LogUnavailable)
            }
            State::Active if self.branches.is_continued_by(&branch) => {
                if self.branches.calls().len() >= CALLS_MAX {
                    return Err(Refusal::TooManyBranches);
                }
                self.branches.add_call(branch);
                Ok(())
            }
            State::Active if self.branches.work().len() >= step.config.branches_max => {
                Err(Refusal::TooManyBranches)
            }
            State::Active => {
                let earlier = u8::try_from(self.branches.work().len()).ok();
                self.branches.add(BranchState::new(branch, None)).rank = earlier;
                Ok(())
            }
            State::Aborting { .. } | State::Over(_) | State::Dropped => Err(Refusal::Ended),
            State::Preparing
            | State::OnePhase { .. }
            | State::Settling { .. }
            | State::Proposing { .. }
            | State::Closing { .. }
            | State::Committing => Err(Refusal::CommitAlreadyAsked),
        }
    }

    /// The application asks to commit exactly these branches (law 9).
    pub(in crate::coordinator) fn commit(
        &mut self,
        named: BTreeSet<Branch>,
        details: Arc<Details>,
        wait: Wait,
        request: RequestId,
        step: &mut Step<'_>,
    ) {
        if self.state != State::Active {
            self.wait_for_outcome(request, wait, step);
            return;
        }
        let nesting = Nesting::of(&details);
        if *self.details == Details::default() {
            self.details = details;
        }
        self.mark_unnamed(&named);
        let differs = self.set_difference(&named);
        self.add_named(named);
        self.enter(State::Preparing);
        self.wait_for_outcome(request, wait, step);
        if let Some(message) = differs {
            self.abort(AbortReason::new(AbortKind::BranchSetDiffers, &message), step);
            return;
        }
        self.order_branches(&BTreeSet::new());
        self.nest(nesting, step);
        self.start_voting(step);
    }

    /// The first difference between the branches named at Commit and those enlisted: a branch enlisted but not
    /// named, or one id named for two branches.
    fn set_difference(&self, named: &BTreeSet<Branch>) -> Option<String> {
        let unnamed =
            self.branches.iter().find(|state| !named.contains(&state.branch) && !state.is_unnamed());
        // The set is sorted by id first, so two branches with the same id are neighbours.
        let twice = named.iter().zip(named.iter().skip(1)).find(|(one, next)| one.id == next.id);
        match (unnamed, twice) {
            (Some(state), _) => Some(not_named(&state.branch)),
            (None, Some((_, branch))) => Some(format!("two branches have the id {}", branch.id)),
            (None, None) => None,
        }
    }

    /// Starts a one-shot transaction: commit is requested from the beginning.
    pub(in crate::coordinator) fn submit(
        &mut self,
        branches: Vec<SubmittedBranch>,
        ordered: &BTreeSet<ResourceName>,
        wait: Wait,
        request: RequestId,
        step: &mut Step<'_>,
    ) {
        for SubmittedBranch { branch, operation } in branches {
            let earlier = u8::try_from(self.branches.work().len()).ok();
            self.branches.add(BranchState::new(branch, Some(operation))).rank = earlier;
        }
        self.enter(State::Preparing);
        self.wait_for_outcome(request, wait, step);
        self.order_branches(ordered);
        // Operations that take no locks may be calls to remote systems.
        let mut nesting = Nesting::of(&self.details);
        nesting.branches.retain(|id| self.branches.get(*id).is_some_and(|state| state.is_ordered));
        self.nest(nesting, step);
        self.start_voting(step);
    }

    pub(super) fn start_voting(&mut self, step: &mut Step<'_>) {
        if self.deadline <= step.now {
            self.deadline_passed(step);
            return;
        }
        // Nothing is prepared for a transaction that an outage would stall.
        self.heed_outages(step);
        if self.state != State::Preparing {
            return;
        }
        if !self.has_unnamed() && is_own_register(self.branches.iter().map(|state| &state.branch)) {
            self.enter(State::OnePhase { handed_over: 0 });
        }
        self.send_prepares(step);
        self.count_votes(step);
    }

    /// Sends Prepare to every branch whose vote is awaited now.
    pub(super) fn send_prepares(&mut self, step: &mut Step<'_>) {
        self.schedule_retry(step);
        if self.has_unnamed() {
            return self.ask(BranchState::is_unnamed, self.attempts, step);
        }
        let turn = self.turn();
        #[cfg(pactum_mutants)]
        if step.config.plays(Mutant::AsksOutOfTurn) {
            return self.ask(|state| !state.has_voted(), self.attempts, step);
        }
        self.ask(|state| state.is_asked_in(turn.as_ref()), self.attempts, step);
    }

    /// Sends Prepare to these branches, and only to their own instances (H3).
    fn ask(&mut self, is_asked: impl Fn(&BranchState) -> bool, attempt: u32, step: &mut Step<'_>) {
        let time_left = self.time_left(step.now);
        let one_phase = matches!(self.state, State::OnePhase { .. });
        for state in self.branches.iter().filter(|state| is_asked(state)) {
            if let State::OnePhase { handed_over } = &mut self.state {
                *handed_over = handed_over.saturating_add(1);
            }
            step.order(Command::SendPrepare {
                id: self.id,
                branch: state.branch.clone(),
                operation: state.operation().cloned(),
                one_phase,
                time_left,
                details: Arc::clone(&self.details),
                attempt,
            });
        }
    }

    /// Handles a vote.
    pub(in crate::coordinator) fn vote(
        &mut self,
        voter: &Branch,
        vote: Vote,
        step: &mut Step<'_>,
    ) -> Result<(), IllegalEvent> {
        let turn = self.turn();
        let is_call = self.branches.is_call(voter.id);
        let Some(state) = self.branches.get_mut(voter.id) else {
            return self.vote_of_stranger(voter, &vote, step);
        };
        if state.branch.instance != voter.instance || state.branch.resource != voter.resource {
            return self.vote_of_stranger(voter, &vote, step);
        }
        match self.state {
            State::Preparing if is_call => {
                self.call_votes(voter, vote, step);
                Ok(())
            }
            State::Preparing if state.is_unnamed() => {
                self.unnamed_answers(voter, vote, step);
                Ok(())
            }
            State::Preparing => {
                match state.vote() {
                    None => state.votes(vote),
                    Some(known) if *known == vote => return Ok(()),
                    // The same execution; only the position in its database's log differs.
                    Some(Vote::Commit(known)) if matches!(&vote, Vote::Commit(e) if e.same_execution(known)) =>
                    {
                        return Ok(());
                    }
                    // The first vote was counted and cannot change.
                    Some(_) => return Err(self.illegal("another vote")),
                }
                self.count_votes(step);
                let next = self.turn();
                if next != turn && self.state == State::Preparing {
                    self.ask(|state| state.is_ordered && state.is_asked_in(next.as_ref()), 1, step);
                }
                Ok(())
            }
            // A one-phase branch reports what its register holds, and does not vote. A plain no may come from an
            // instance that does not remember the branch, so the register is asked (H5).
            State::OnePhase { .. } => match vote {
                Vote::Abort(_) => {
                    self.enter(State::settling_own());
                    self.send_settle(step);
                    Ok(())
                }
                Vote::Commit(_) | Vote::ReadOnly => Err(self.illegal("vote")),
            },
            State::Aborting { .. } => {
                match vote {
                    // The late yes vote is answered with Abort (E3, F2).
                    Vote::Commit(_) => {
                        let (id, branch) = (self.id, state.branch.clone());
                        state.votes(vote);
                        step.order(Command::SendAbort { id, branch, attempt: self.attempts });
                    }
                    Vote::ReadOnly | Vote::Abort(_) => {
                        state.outcome = Some(BranchOutcome::Aborted);
                        self.branches.drop_call(voter.id);
                        self.check_finished(step);
                    }
                }
                Ok(())
            }
            State::Active => Err(self.illegal("vote")),
            // Late or repeated: the branch is sent the decision anyway.
            State::Settling { .. }
            | State::Proposing { .. }
            | State::Closing { .. }
            | State::Committing
            | State::Over(_)
            | State::Dropped => Ok(()),
        }
    }

    /// A vote was malformed. Its branch may be prepared, and gets an abort like the others.
    pub(in crate::coordinator) fn vote_refused(
        &mut self,
        voter: &Branch,
        reason: AbortReason,
        step: &mut Step<'_>,
    ) {
        let is_awaited = |state: &BranchState| {
            state.branch.instance == voter.instance
                && state.branch.resource == voter.resource
                && !state.has_voted()
        };
        if self.branches.get(voter.id).is_some_and(is_awaited) {
            self.abort_if_undecided(reason, step);
        }
    }

    /// A vote of a branch that is not part of this transaction. If it is prepared and abort is decided, it gets
    /// an abort.
    fn vote_of_stranger(
        &mut self,
        voter: &Branch,
        vote: &Vote,
        step: &mut Step<'_>,
    ) -> Result<(), IllegalEvent> {
        match (&self.state, vote) {
            (State::Aborting { .. }, Vote::Commit(_)) => {
                let (id, branch) = (self.id, voter.clone());
                step.order(Command::SendAbort { id, branch, attempt: self.attempts });
                Ok(())
            }
            (_, Vote::ReadOnly | Vote::Abort(_)) => Ok(()),
            (_, Vote::Commit(_)) => Err(self.illegal("vote of a branch that is not part of it")),
        }
    }

    /// Proposes, or aborts, once the votes allow it.
    pub(super) fn count_votes(&mut self, step: &mut Step<'_>) {
        if self.state != State::Preparing {
            return;
        }
        let refused = self.branches.work().find_map(|state| match state.vote() {
            Some(Vote::Abort(reason)) => Some((state.branch.resource.clone(), reason.clone())),
            Some(Vote::Commit(_) | Vote::ReadOnly) | None => None,
        });
        if let Some((resource, reason)) = refused {
            self.abort(reason.within(resource.as_str()), step);
            return;
        }
        if self.branches.iter().any(|state| !state.has_voted()) {
            return;
        }
        let branches = self.decided_branches();
        if branches.is_empty() {
            self.end_read_only(step);
            return;
        }
        // Only one branch can commit with the record.
        if branches.iter().filter(|decided| decided.evidence.is_of_last_branch()).count() > 1 {
            self.abort(AbortReason::new(AbortKind::VotedNo, "two branches voted as the last one"), step);
            return;
        }
        // The deadline is checked before the proposal, never after it (B7).
        if self.deadline <= step.now {
            self.deadline_passed(step);
            return;
        }
        if step.config.plays(Mutant::CommitBeforeRecorded) {
            self.order_commits(&branches, step);
        }
        self.put_oldest_first();
        self.enter(State::Proposing { branches, in_flight: false, maybe_written: false });
        self.propose(step);
    }

    /// The branches for the commit record: those that voted commit, each with its evidence.
    fn decided_branches(&self) -> Arc<[DecidedBranch]> {
        let decided: SmallVec<DecidedBranch, 2> = self
            .branches
            .iter()
            .filter_map(|state| {
                let evidence = state.evidence()?.clone();
                Some(DecidedBranch { branch: state.branch.clone(), evidence })
            })
            .collect();
        // Collecting from a slice, whose length is known, takes only one allocation.
        decided.iter().cloned().collect()
    }

    /// Aborts if nothing was proposed. Otherwise only the register can say what happened.
    pub(in crate::coordinator) fn abort_if_undecided(&mut self, reason: AbortReason, step: &mut Step<'_>) {
        match self.state {
            State::Active | State::Preparing | State::OnePhase { handed_over: 0 } => {
                self.abort(reason, step);
            }
            State::OnePhase { .. }
            | State::Settling { .. }
            | State::Proposing { .. }
            | State::Closing { .. }
            | State::Committing
            | State::Aborting { .. }
            | State::Over(_)
            | State::Dropped => {}
        }
    }

    pub(super) fn deadline_passed(&mut self, step: &mut Step<'_>) {
        let reason = self.deadline_reason();
        self.give_up(reason, step);
    }

    /// One of its branches waits in a deadlock. The branch must be known, so that a participant can end no transaction
    /// that it has no part in.
    pub(in crate::coordinator) fn deadlocked(
        &mut self,
        branch: BranchId,
        reason: AbortReason,
        step: &mut Step<'_>,
    ) {
        if self.branches.get(branch).is_some() {
            self.give_up(reason, step);
        }
    }

    /// Does not wait for votes any longer.
    fn give_up(&mut self, reason: AbortReason, step: &mut Step<'_>) {
        match &self.state {
            State::Active | State::Preparing | State::OnePhase { handed_over: 0 } => self.abort(reason, step),
            State::OnePhase { .. } if step.config.plays(Mutant::FreeAbortAfterOnePhase) => {
                self.abort(reason, step);
            }
            State::OnePhase { .. } => {
                self.enter(State::settling_own());
                self.send_settle(step);
            }
            State::Proposing { .. } if step.config.plays(Mutant::DeadlineAfterProposed) => {
                self.abort(reason, step);
            }
            // Proposed: only the register can end it now (B7).
            State::Settling { .. }
            | State::Proposing { .. }
            | State::Closing { .. }
            | State::Committing
            | State::Aborting { .. }
            | State::Over(_)
            | State::Dropped => {}
        }
    }

    fn deadline_reason(&self) -> AbortReason {
        if self.state == State::Active {
            return AbortReason::new(AbortKind::Deadline, "commit was not requested before the deadline");
        }
        if self.branches.iter().all(BranchState::has_voted) {
            return AbortReason::new(AbortKind::Deadline, "the last vote came after the deadline");
        }
        let turn = self.turn();
        let missing = |kept: &dyn Fn(&BranchState) -> bool| {
            let mut seen = BTreeSet::new();
            let names: Vec<_> = self
                .branches
                .iter()
                .filter(|state| state.is_asked_in(turn.as_ref()) && kept(state))
                .map(|state| state.branch.resource.as_str())
                .filter(|name| seen.insert(*name))
                .collect();
            names.join(", ")
        };
        let absent = missing(&|state| state.not_attached);
        if absent.is_empty() {
            let late = missing(&|_| true);
            AbortReason::new(AbortKind::Deadline, &format!("no vote before the deadline from {late}"))
        } else {
            AbortReason::new(
                AbortKind::NotAttached,
                &format!("no participant was attached to prepare the branch of {absent}"),
            )
        }
    }

    /// The owner's incarnation was ended: aborts if nothing was proposed. Otherwise the register decides (H10).
    pub(in crate::coordinator) fn owner_ended(&mut self, step: &mut Step<'_>) {
        let reason = AbortReason::new(AbortKind::OwnerEnded, "its coordinator's incarnation was ended");
        if step.config.plays(Mutant::EndedAbortsProposed) && matches!(self.state, State::Proposing { .. }) {
            self.abort(reason, step);
            return;
        }
        self.abort_if_undecided(reason, step);
    }

    /// An operator resolves the transaction: it is closed with abort, through the log (law 11).
    pub(in crate::coordinator) fn resolve(&mut self, reason: AbortReason, step: &mut Step<'_>) {
        match self.state {
            State::Active | State::Preparing => {
                self.enter(State::closing(reason));
                self.propose(step);
            }
            // Its register is the branch's own database, so it is never closed in the log.
            State::OnePhase { handed_over: 0 } => self.abort(reason, step),
            State::OnePhase { .. }
            | State::Settling { .. }
            | State::Proposing { .. }
            | State::Closing { .. }
            | State::Committing
            | State::Aborting { .. }
            | State::Over(_)
            | State::Dropped => {}
        }
    }
}
