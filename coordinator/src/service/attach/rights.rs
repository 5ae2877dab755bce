//! Which messages a participant may send.

use pactum_core::coordinator::Event;
use pactum_core::id::{Branch, ResourceName};

use crate::error::ServiceError;
use crate::registry::session::Session;
use crate::wire::{Answer, FromParticipant, Refused, Registration};

/// Checks that a participant may send this message: it speaks only as its own instance, and only for the resources that
/// it registered on this stream (G6).
pub(super) fn may_say(session: &Session, message: &FromParticipant) -> Result<(), ServiceError> {
    match message {
        FromParticipant::Fact(_, Event::VoteReceived { branch, .. }) => {
            speaks_as_itself(session, branch)?;
        }
        FromParticipant::Fact(_, event) => {
            // Another instance than the branch's own may carry out decisions and answer for the register.
            if let Some((_, _, branch)) = Refused::named_by(event) {
                speaks_for(session, &branch.resource)?;
            }
        }
        FromParticipant::Enlist { branch, .. } => {
            if speaks_as_itself(session, branch)?.marker != branch.marker {
                return Err(ServiceError::malformed("branch.marker", "it is not as registered"));
            }
        }
        FromParticipant::Inquiry { branch, .. } => {
            speaks_for(session, &branch.resource)?;
        }
        FromParticipant::Answer { answer: Answer::Examined(examined), .. } => {
            speaks_for(session, &examined.resource)?;
        }
        FromParticipant::LockWaits { resource, .. } => {
            speaks_for(session, resource)?;
        }
        FromParticipant::Answer { answer: Answer::Overruled { .. }, .. } | FromParticipant::Draining(_) => {}
    }
    Ok(())
}

pub(super) fn speaks_as_itself<'a>(
    session: &'a Session,
    branch: &Branch,
) -> Result<&'a Registration, ServiceError> {
    if branch.instance != session.instance {
        let problem = format!("{} is not the one of this stream, {}", branch.instance, session.instance);
        return Err(ServiceError::malformed("branch.instance", problem));
    }
    speaks_for(session, &branch.resource)
}

fn speaks_for<'a>(session: &'a Session, resource: &ResourceName) -> Result<&'a Registration, ServiceError> {
    session.resources.get(resource).ok_or_else(|| {
        ServiceError::malformed("resource", format!("{resource} was not registered on this stream"))
    })
}
