//! Requests: checks them and passes them to the core.

use std::sync::Arc;

use pactum_core::coordinator::{Answer, Event, InquiryAnswer, SubmittedBranch};
use pactum_core::id::{BranchId, Gid, InstanceId};
use pactum_core::time::Timestamp;

use super::reply::{ReplyTo, Waiting};
use super::{Cause, Request, Shard};
use crate::error::ServiceError;
use crate::metrics::Shed;
use crate::wire::{self, Registration};

impl Shard {
    /// Handles a request, unless it is refused or shed.
    pub(super) fn request(&mut self, request: Request, now: Timestamp) {
        let Request { gid, starts, by, mut event, name, to } = request;
        if let Err(error) = self.may_be_named(&event).and_then(|()| self.admits(&event, gid, starts, by, now))
        {
            to.send(Err(error));
            return;
        }
        if let ReplyTo::Inquiry { id, branch, is_only_found: true, .. } = to
            && self.is_held(gid, branch, now)
        {
            to.send(Ok(Answer::Inquiry(InquiryAnswer::Wait { owner: id.incarnation })));
            return;
        }
        if let Event::SubmitRequested { branches, details, .. } = &mut event {
            let ordered = self.choose_instances(branches);
            if let Err(error) = wire::nest(Arc::make_mut(details), ordered.into_iter()) {
                to.send(Err(error));
                return;
            }
        }
        self.waiting.insert(name, Waiting { gid, to });
        let was_open = by.is_none() || self.core.is_open(gid);
        if !self.feed(event, now)
            && let Some(waiting) = self.waiting.remove(&name)
        {
            waiting.to.send(Err(ServiceError::Internal));
        }
        if !was_open && self.core.is_open(gid) {
            self.owners.opened(gid, by);
        }
    }

    /// Whether another process works on the branch's decision.
    fn is_held(&mut self, gid: Gid, branch: BranchId, now: Timestamp) -> bool {
        // An earlier input of this batch may have ordered the decision, and only sending it gives the branch a holder.
        self.carry_out(Cause::Told, now);
        self.holders.is_held(gid, branch, &self.registry.sessions(), now)
    }

    /// Lets an inquirer wait while another coordinator sees to the commit of its branch.
    pub(super) fn unless_held_elsewhere(&mut self, to: &ReplyTo, answer: Answer) -> Answer {
        if let ReplyTo::Inquiry { id, branch, is_only_found: true, .. } = *to
            && matches!(answer, Answer::Inquiry(InquiryAnswer::Commit(_)))
            && self.holders.is_held_elsewhere(id, branch, &self.lifecycle, self.now())
        {
            return Answer::Inquiry(InquiryAnswer::Wait { owner: id.incarnation });
        }
        answer
    }

    /// Chooses the instance that executes each branch of a one-shot request, in turns. This is done as late as
    /// possible: if no instance is attached now, the event of a later one is still to come, and wakes the branch.
    ///
    /// Returns the branches that have a place in the commit order.
    fn choose_instances(&mut self, branches: &mut [SubmittedBranch]) -> Vec<BranchId> {
        let mut ordered = Vec::new();
        self.turn = self.turn.wrapping_add(1);
        let turn = self.turn;
        let sessions = self.registry.sessions();
        for SubmittedBranch { branch, .. } in branches {
            let chosen = sessions.for_new(&branch.resource, turn);
            branch.instance = chosen.map_or(InstanceId::NIL, |session| session.instance);
            let registration = chosen.and_then(|session| session.resources.get(&branch.resource));
            // A resource that is away may be a database, which must not lose its place in a restart.
            let is_ordered = registration.is_none_or(Registration::orders_operations);
            self.core.order_operations(&branch.resource, is_ordered);
            if is_ordered {
                ordered.push(branch.id);
            }
        }
        ordered
    }

    /// Checks the gid of a request that would start something new. Also checks a gid that would be stored as aborted,
    /// since its transaction never began.
    fn may_be_named(&self, event: &Event) -> Result<(), ServiceError> {
        let (id, checked) = if let Event::BeginRequested { id, .. }
        | Event::EnlistRequested { id, .. }
        | Event::CommitRequested { id, .. }
        | Event::SubmitRequested { id, .. } = event
        {
            (id, self.new_gids.check(id.gid))
        } else if let Event::AbortRequested { id, .. }
        | Event::OutcomeRequested { id, branches: Some(_), .. } = event
        {
            (id, self.new_gids.check_not_ahead(id.gid))
        } else {
            return Ok(());
        };
        checked.or_else(|error| {
            let is_ours = Some(id.incarnation) == self.own && id.gid > self.core.start_floor();
            if is_ours && !self.core.knows(id.gid) { Err(error) } else { Ok(()) }
        })
    }

    /// Whether a request may open a transaction now, or look one up in the log.
    fn admits(
        &mut self,
        event: &Event,
        gid: Gid,
        starts: bool,
        by: Option<[u8; 3]>,
        now: Timestamp,
    ) -> Result<(), ServiceError> {
        // An SDK begins without a call, so its first message may come after we have begun to drain.
        let may_have_begun = || {
            matches!(event, Event::EnlistRequested { .. } | Event::CommitRequested { .. })
                && !self.lifecycle.applications.is_empty()
        };
        let what_holds = if self.log_client.looks_up_enough() {
            Some((ServiceError::shed("too many look-ups wait for the log"), Shed::Queue))
        } else if !starts {
            None
        } else if self.lifecycle.is_draining() && !may_have_begun() {
            Some((ServiceError::Draining, Shed::Draining))
        } else if self.core.len() >= self.open_max {
            Some((ServiceError::shed("too many open transactions"), Shed::Transactions))
        } else if self.owners.is_full(by) {
            Some((ServiceError::shed("this identity has too many open transactions"), Shed::Transactions))
        } else {
            None
        };
        if what_holds.is_none() && !(starts && self.admission.is_shedding()) {
            return Ok(());
        }
        // Open transactions are always served, and ended ones are answered from memory (A5).
        if self.core.knows(gid) {
            return Ok(());
        }
        let (refusal, shed) = match what_holds {
            Some(refused) => refused,
            // Others do not pay for an identity that asks for too much.
            None if self.owners.is_modest(by) => {
                self.admission.enter();
                return Ok(());
            }
            None => match self.admission.admit(now) {
                Ok(()) => return Ok(()),
                Err(retry_after) => {
                    let what = "too many transactions are queued already";
                    (ServiceError::Shed { what, retry_after }, Shed::Overload)
                }
            },
        };
        self.progress.metrics().shed(shed);
        Err(refusal)
    }
}
