//! Drain and resume: participants take no new branches, or take them again.
//!
//! Draining applies to a participant's whole process, with all its resources. It enlists nothing new, and finishes what
//! is open. A restart ends it. This coordinator tells the participant, which tells all other coordinators itself.

use std::sync::Arc;
use std::time::Duration;

use pactum_core::id::{InstanceId, ResourceName};
use pactum_proto::error::ErrorCode;
use pactum_timers::coordinator::DRAIN_HEARD;

use super::super::Admin;
use super::plan::{Work, count};
use super::state::{ParticipantState, ParticipantsState};
use super::{ActionRefusal, End, Proposal};
use crate::registry::session::Session;

/// Interval of the checks whether they have.
const HEARD_LOOK: Duration = Duration::from_millis(10);

impl Admin {
    /// The attached participants that the act names, by instance.
    fn meant(&self, resource: &ResourceName, instance: Option<InstanceId>) -> Vec<Arc<Session>> {
        let sessions = self.registry.sessions();
        let of_it = sessions.of_resource(resource);
        let meant = of_it.filter(|session| instance.is_none_or(|instance| session.instance == instance));
        let mut meant: Vec<Arc<Session>> = meant.cloned().collect();
        drop(sessions);
        meant.sort_unstable_by_key(|session| session.instance);
        meant
    }

    /// The state of these participants.
    pub(super) fn draining_of(
        &self,
        resource: &ResourceName,
        instance: Option<InstanceId>,
    ) -> ParticipantsState {
        let meant = self.meant(resource, instance);
        let participants = meant.iter().map(|session| ParticipantState {
            instance: session.instance.to_string(),
            draining: session.is_draining(),
        });
        ParticipantsState { participants: participants.collect() }
    }

    /// Tells the participants, and waits briefly until they report the change.
    pub(super) async fn drain(
        &self,
        resource: &ResourceName,
        instance: Option<InstanceId>,
        draining: bool,
    ) -> End {
        let told = self.examiner.set_draining(resource, instance, draining);
        if told == 0 {
            let message = format!("no participant of {resource} is attached to this coordinator any more");
            return End::Refused(ActionRefusal::new(ErrorCode::ParticipantSilent, message));
        }
        let heard = async {
            while self.meant(resource, instance).iter().any(|session| session.is_draining() != draining) {
                tokio::time::sleep(HEARD_LOOK).await;
            }
        };
        let heard = tokio::time::timeout(DRAIN_HEARD.get(), heard).await.is_ok();
        let yet = if heard { "" } else { "; not all of them have confirmed it yet" };
        let what = if draining { "take no new branches" } else { "take new branches again" };
        End::Done(format!("{} asked to {what}{yet}", count(told, "participant was", "participants were")))
    }
}

/// What the act would do: the state, the facts, the proposal.
pub(super) fn propose(
    admin: &Admin,
    resource: &ResourceName,
    instance: Option<InstanceId>,
    draining: bool,
) -> (ParticipantsState, Vec<String>, Proposal) {
    let meant = admin.meant(resource, instance);
    let state = admin.draining_of(resource, instance);
    let title = if draining {
        format!("Drain the participants of {resource}: they take no new branches")
    } else {
        format!("Resume the participants of {resource}: they take new branches again")
    };
    let facts = meant.iter().map(|session| {
        let resources: Vec<&str> = session.resources.keys().map(ResourceName::as_str).collect();
        let now = if session.is_draining() { "takes no new branches" } else { "takes new branches" };
        let place = if session.peer.is_empty() { "this coordinator's process" } else { &session.peer };
        format!("{} at {place} {now}; it serves {}", session.instance, resources.join(", "))
    });
    let facts: Vec<String> = facts.collect();
    if meant.is_empty() {
        let message = format!("no participant of {resource} is attached to this coordinator");
        return (state, facts, Proposal::refused(title, ErrorCode::ParticipantSilent, message));
    }
    if state.participants.iter().all(|participant| participant.draining == draining) {
        let message = if draining { "all of them are draining already" } else { "none of them is draining" };
        return (state, facts, Proposal::refused(title, ErrorCode::NothingToDo, message));
    }
    let verb = if draining { "take no new branches" } else { "take new branches again" };
    let steps =
        meant.iter().map(|session| format!("ask {} to {verb}, for all of its resources", session.instance));
    let risk = if draining {
        "a transaction that needs one of their resources aborts, unless another participant serves that resource"
    } else {
        ""
    };
    let work = Ok(Work::Drain { resource: resource.clone(), instance, draining });
    let proposal = Proposal { title, steps: steps.collect(), risk: risk.to_owned(), heuristic: None, work };
    (state, facts, proposal)
}
