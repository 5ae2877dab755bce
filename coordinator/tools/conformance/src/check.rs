//! Checks the form of a participant's messages, as a coordinator does.

use pactum_core::id::{Branch, Gid, TransactionId};
use pactum_core::outcome::BranchOutcome;
use pactum_core::vote::{Evidence, Vote};
use pactum_proto::convert::ConvertError;
use pactum_proto::v1;
use pactum_proto::v1::participant_message::Message;

/// A message that a coordinator refuses, with the reason.
pub(crate) type Refusal = ConvertError;

fn need<T>(field: &str, given: Option<T>) -> Result<T, Refusal> {
    given.ok_or_else(|| Refusal::new(field, "it is required"))
}

/// Checks a message after the Hello. Returns the transaction and the branch that it names.
pub(crate) fn message(message: &Message) -> Result<Option<(Gid, Branch)>, Refusal> {
    let named = |id: &Option<v1::TransactionId>, branch: &Option<v1::Branch>| {
        let id = TransactionId::try_from(need("id", id.clone())?)?;
        Ok::<_, Refusal>(Some((id.gid, Branch::try_from(need("branch", branch.clone())?)?)))
    };
    match message {
        Message::Hello(_) => Err(Refusal::new("hello", "it was sent already")),
        Message::Enlist(it) => {
            if let Some(left) = it.time_left {
                std::time::Duration::try_from(left)
                    .map_err(|_negative| Refusal::new("time_left", "it must not be negative"))?;
            }
            named(&it.id, &it.branch)
        }
        Message::Vote(it) => {
            Vote::try_from(need("vote", it.vote.clone())?)?;
            named(&it.id, &it.branch)
        }
        Message::Finished(it) => {
            let outcome = v1::BranchOutcome::try_from(it.outcome)
                .map_err(|_unknown| Refusal::new("outcome", "it is not a known value"))?;
            BranchOutcome::try_from(outcome)?;
            named(&it.id, &it.branch)
        }
        Message::Failed(it) => named(&it.id, &it.branch),
        Message::RegisterAnswer(it) => named(&it.id, &it.branch),
        Message::Inquiry(it) => {
            Evidence::try_from(need("evidence", it.evidence.clone())?)?;
            named(&it.id, &it.branch)
        }
        Message::Examined(_) | Message::OverruleAnswer(_) | Message::Draining(_) | Message::LockWaits(_) => {
            Ok(None)
        }
    }
}
