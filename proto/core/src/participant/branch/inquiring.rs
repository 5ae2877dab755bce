//! A branch in doubt inquires until it knows the decision (C3, C10). No timeout ends it.

use super::{End, HeldBranch, State, Step};
use crate::coordinator::InquiryAnswer;
use crate::participant::Command;
use crate::vote::{AbortKind, AbortReason, Evidence};

impl HeldBranch {
    /// A scan found the branch prepared.
    pub(in crate::participant) fn found_prepared(&mut self, found: Evidence, step: &mut Step<'_>) {
        let inquires = match &self.state {
            State::Prepared { evidence, last_inquiry, .. } => {
                !evidence.same_execution(&found)
                    || last_inquiry.is_none_or(|at| at + step.config.inquiry_interval <= step.now)
            }
            State::Unknown => true,
            // It reappeared, or a failover has lost its end (D5, H6). If it ended just now, the scan has
            // probably read it before; if not, the next scan finds it again.
            State::Ended(End::Outcome { .. } | End::Refused(_) | End::ReadOnly) => {
                self.ended_at.is_none_or(|at| at + step.config.inquiry_interval <= step.now)
            }
            // Not in doubt: hooks or its own register end it.
            State::Open { .. }
            | State::Preparing { .. }
            | State::OnePhase { .. }
            | State::Settling { .. }
            | State::Committing { .. }
            | State::Aborting { .. }
            | State::AbortFailed { .. }
            | State::Ended(End::Register(_)) => false,
        };
        if inquires {
            let quarantined = matches!(self.state, State::Prepared { quarantined: true, .. });
            // The evidence of the vote is kept: that of a scan has another position in the write-ahead log.
            let (evidence, refusal) = if let State::Prepared { evidence, refusal, .. } = &self.state
                && evidence.same_execution(&found)
            {
                (evidence.clone(), refusal.clone())
            } else {
                (found, Some(self.refusal_of_found()))
            };
            #[cfg(pactum_mutants)]
            let refusal = refusal.filter(|_| !step.config.plays(crate::participant::Mutant::FoundIsYes));
            let about = evidence.clone();
            self.state = State::Prepared {
                evidence,
                refusal,
                sure: false,
                last_inquiry: None,
                next_inquiry: None,
                quarantined,
            };
            self.inquire(about, step);
        }
    }

    /// The vote of an execution that only a scan knows. Its hook may have refused it and failed to roll it back
    /// (C11). It may also have said yes in another process, so only the decision ends it.
    fn refusal_of_found(&self) -> AbortReason {
        if let State::Ended(End::Refused(reason)) = &self.state {
            return reason.clone();
        }
        AbortReason::new(AbortKind::LocalFailure, "the branch was found prepared, and its vote is not known")
    }

    /// Asks for the decision, and sets the time to ask again.
    pub(super) fn inquire(&mut self, about: Evidence, step: &mut Step<'_>) {
        if let State::Prepared { last_inquiry, next_inquiry, quarantined, .. } = &mut self.state {
            let interval =
                if *quarantined { step.config.quarantine_interval } else { step.config.inquiry_interval };
            *last_inquiry = Some(step.now);
            *next_inquiry = Some(step.now + interval);
        }
        step.order(Command::SendInquiry { id: self.id, branch: self.branch.clone(), evidence: about });
    }

    /// An inquiry was answered. The answer is ignored if the branch is not in doubt any more.
    pub(in crate::participant) fn inquiry_answered(&mut self, answer: InquiryAnswer, step: &mut Step<'_>) {
        let key = self.key();
        let State::Prepared { quarantined, next_inquiry, .. } = &mut self.state else { return };
        match answer {
            InquiryAnswer::Commit(decided) => self.commit(None, decided, step),
            InquiryAnswer::Abort => self.abort(None, step),
            // The time to ask again is set already.
            InquiryAnswer::Wait { .. } => {}
            InquiryAnswer::Quarantine => {
                *next_inquiry = Some(step.now + step.config.quarantine_interval);
                if !std::mem::replace(quarantined, true) {
                    step.order(Command::ReportQuarantine { key });
                }
            }
        }
    }
}
