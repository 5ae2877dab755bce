//! The network: delivers each message as an event to the core that receives it.

use pactum_core_checked::coordinator::{self, InquiryAnswer, RegisterAnswer, RequestId, Wait};
use pactum_core_checked::outcome::HeuristicOutcome;
use pactum_core_checked::participant::BranchKey;
use pactum_core_checked::time::Timestamp;
use pactum_core_checked::vote::{AbortKind, Vote};

use super::message::Ended;
use super::{
    Message, Request, TIMEOUT, ToCoordinator, ToParticipant, Transaction, World, participants, reason,
};

/// A request that is not answered yet.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) enum Pending {
    /// Of the application.
    Commit {
        transaction: usize,
    },
    /// Of an operator, or an outcome query.
    Outcome {
        transaction: usize,
    },
    /// Of a participant that enlists a branch. The answer reaches only the same life of it.
    Enlist {
        participant: usize,
        life: usize,
        key: BranchKey,
    },
    Inquiry {
        participant: usize,
        life: usize,
        key: BranchKey,
    },
}

impl World {
    pub fn send(&mut self, message: Message) {
        let count = self.network.entry(message).or_default();
        // Two copies behave like any larger number.
        *count = (*count + 1).min(2);
    }

    /// Delivers one copy of a message; `keep` leaves another one under way.
    pub fn deliver(&mut self, message: &Message, keep: bool, now: Timestamp) {
        if !keep {
            self.lose(message);
        }
        match message.clone() {
            Message::ToParticipant { to, from, body } => self.deliver_to_participant(to, from, body, now),
            Message::ToCoordinator { to, from, body } => self.deliver_to_coordinator(to, from, body, now),
            Message::Commit { to, transaction } => {
                let request = self.ask(to, Pending::Commit { transaction });
                let event = self.request(transaction, request);
                self.order_operations(to);
                self.tell_coordinator(to, event, now);
            }
            Message::Ask { to, transaction, what } => {
                if self.coordinators[to].core.is_none() || self.coordinators[to].paused {
                    return;
                }
                let by_application = matches!(what, Request::Abort { .. });
                let asked = if by_application {
                    Pending::Commit { transaction }
                } else {
                    Pending::Outcome { transaction }
                };
                let request = self.ask(to, asked);
                let event = self.question(transaction, what, request);
                self.tell_coordinator(to, event, now);
            }
        }
    }

    /// The application's request to commit.
    fn request(&self, transaction: usize, request: RequestId) -> coordinator::Event {
        let Transaction { id, branches, .. } = self.transactions[transaction].clone();
        let (details, timeout, wait) = (self.details(transaction), TIMEOUT, Wait::Decision);
        if self.scope.one_shot {
            let submitted =
                |branch| coordinator::SubmittedBranch { branch, operation: participants::operation() };
            let branches = self.begun(transaction).cloned().map(submitted).collect();
            return coordinator::Event::SubmitRequested { id, branches, details, timeout, wait, request };
        }
        coordinator::Event::CommitRequested { id, branches, details, timeout, wait, request }
    }

    /// Any other request.
    fn question(&self, transaction: usize, what: Request, request: RequestId) -> coordinator::Event {
        use coordinator::Event;
        let Transaction { id, branches, .. } = self.transactions[transaction].clone();
        let known = |named: bool| named.then_some(branches);
        match what {
            Request::Abort { named } => {
                let reason = reason(AbortKind::Requested);
                Event::AbortRequested { id, branches: known(named), reason, request }
            }
            Request::Outcome { named } => Event::OutcomeRequested { id, branches: known(named), request },
            Request::Resolve { named } => {
                let reason = reason(AbortKind::Resolved);
                Event::ResolveRequested { id, branches: known(named), reason, request }
            }
        }
    }

    /// One copy of a message is lost.
    pub fn lose(&mut self, message: &Message) {
        if let Some(count) = self.network.get_mut(message) {
            *count -= 1;
            if *count == 0 {
                self.network.remove(message);
            }
        }
    }

    pub(super) fn ask(&mut self, place: usize, asked: Pending) -> RequestId {
        let taken = self.pending.keys().filter(|(at, _)| *at == place);
        let free = taken.zip(0..).take_while(|((_, request), number)| request.0 == *number).count();
        let request = RequestId(free as u64);
        self.pending.insert((place, request), asked);
        request
    }

    fn deliver_to_participant(&mut self, to: usize, from: usize, body: ToParticipant, now: Timestamp) {
        use pactum_core_checked::participant::{Event, SessionId};
        let session = SessionId(from as u64);
        let deadline = now + TIMEOUT;
        let event = match body {
            ToParticipant::Prepare { id, branch, execute, one_phase } => {
                let operation = execute.then(participants::operation);
                Event::PrepareReceived { from: session, id, branch, operation, one_phase, deadline }
            }
            ToParticipant::EnlistRefused { key } => Event::EnlistRefused { key },
            ToParticipant::Commit { id, branch, evidence } => {
                Event::CommitReceived { from: session, id, branch, evidence }
            }
            ToParticipant::Abort { id, branch } => Event::AbortReceived { from: session, id, branch },
            ToParticipant::Settle { id, branch } => Event::SettleReceived { from: session, id, branch },
            ToParticipant::InquiryAnswer { key, commit, abort, quarantine } => {
                let answer = match (commit, abort) {
                    (Some(evidence), _) => InquiryAnswer::Commit(evidence),
                    (None, true) => InquiryAnswer::Abort,
                    (None, false) if quarantine => InquiryAnswer::Quarantine,
                    (None, false) => InquiryAnswer::Wait { owner: key.id.incarnation },
                };
                Event::InquiryAnswered { key, answer }
            }
        };
        self.tell_participant(to, event, now);
    }

    fn deliver_to_coordinator(&mut self, to: usize, from: usize, body: ToCoordinator, now: Timestamp) {
        use coordinator::Event;
        let Some(place) = self.place_of_run(to) else { return };
        let life = self.participants[from].life;
        let by_hand = if let ToCoordinator::Finished { id, branch, outcome } = &body
            && *outcome == Ended::Heuristic(HeuristicOutcome::Committed)
        {
            Some((*id, branch.id))
        } else {
            None
        };
        let event = match body {
            ToCoordinator::Yes { id, branch, evidence } => {
                Event::VoteReceived { id, branch, vote: Vote::Commit(evidence) }
            }
            ToCoordinator::ReadOnly { id, branch } => {
                Event::VoteReceived { id, branch, vote: Vote::ReadOnly }
            }
            ToCoordinator::No { id, branch, withdraws } => {
                let reason = if withdraws { super::early::withdrawal() } else { reason(AbortKind::VotedNo) };
                Event::VoteReceived { id, branch, vote: Vote::Abort(reason) }
            }
            ToCoordinator::Finished { id, branch, outcome } => {
                Event::BranchFinished { id, branch, outcome: outcome.into() }
            }
            ToCoordinator::Failed { id, branch } => {
                Event::BranchFailed { id, branch, error: "failed".into() }
            }
            ToCoordinator::Register { id, branch, committed } => {
                let answer = match committed {
                    Some(true) => RegisterAnswer::Committed,
                    Some(false) => RegisterAnswer::Aborted(reason(AbortKind::OwnerEnded)),
                    None => RegisterAnswer::Unknown,
                };
                Event::RegisterAnswered { id, branch, answer }
            }
            ToCoordinator::Enlist { id, branch } => {
                let key = BranchKey { id, branch: branch.id };
                let request = self.ask(place, Pending::Enlist { participant: from, life, key });
                Event::EnlistRequested { id, branch, time_left: TIMEOUT, request }
            }
            ToCoordinator::Inquiry { id, branch, evidence } => {
                let key = BranchKey { id, branch: branch.id };
                let request = self.ask(place, Pending::Inquiry { participant: from, life, key });
                Event::InquiryReceived { id, branch, evidence, request }
            }
        };
        self.tell_coordinator(place, event, now);
        // This must hold even if the transaction is not open or remembered any more.
        if let Some((id, branch)) = by_hand
            && !self.log.committed.contains(&id)
            && !self.log.heuristics.contains_key(&(id.gid, branch))
        {
            self.break_promise(format!(
                "D8: branch {branch} of {id} was committed by hand; that was reported and is not kept"
            ));
        }
    }

    /// The place of a run, if it is up and not paused.
    fn place_of_run(&self, run: usize) -> Option<usize> {
        self.coordinators.iter().position(|node| node.core.is_some() && node.run == run && !node.paused)
    }
}
