//! Messages and events as short texts, for the report.

use pactum_proto::v1;
use pactum_proto::v1::coordinator_message::Message as ToParticipant;
use pactum_proto::v1::inquiry_answer::Answer;
use pactum_proto::v1::participant_message::Message;
use pactum_proto::v1::vote::Vote;

use crate::journal::Event;

/// One line about an event. Nothing for those that say nothing about a rule.
pub(crate) fn event(event: &Event) -> Option<String> {
    Some(match event {
        Event::Attached(site) => format!("participant: attaches to {site}"),
        Event::Detached(site) => format!("its stream to {site} has ended"),
        Event::Heard { message: Message::LockWaits(_), .. } => return None,
        Event::Heard { site, message } => format!("participant to {site}: {}", heard(message)),
        Event::Did(what) => what.clone(),
        Event::Complaint(complaint) => format!("broken: {}", complaint.seen),
    })
}

/// A message of a participant.
pub(crate) fn heard(message: &Message) -> String {
    match message {
        Message::Hello(_) => "Hello".into(),
        Message::Enlist(it) => format!("Enlist branch {}", branch(it.branch.as_ref())),
        Message::Vote(it) => {
            format!("Vote {}", it.vote.as_ref().map_or_else(|| "without a vote".into(), vote))
        }
        Message::Finished(it) => format!("Finished {}", outcome(it.outcome())),
        Message::Failed(it) => format!("Failed: {}", it.message),
        Message::RegisterAnswer(_) => "RegisterAnswer".into(),
        Message::Inquiry(it) => format!("Inquiry about {}", evidence(it.evidence.as_ref())),
        Message::Examined(_) => "Examined".into(),
        Message::OverruleAnswer(_) => "OverruleAnswer".into(),
        Message::Draining(it) => format!("Draining {}", it.draining),
        Message::LockWaits(_) => "LockWaits".into(),
    }
}

/// The name of the message's field.
pub(crate) fn kind(message: &Message) -> &'static str {
    match message {
        Message::Hello(_) => "hello",
        Message::Enlist(_) => "enlist",
        Message::Vote(_) => "vote",
        Message::Finished(_) => "finished",
        Message::Failed(_) => "failed",
        Message::RegisterAnswer(_) => "register_answer",
        Message::Inquiry(_) => "inquiry",
        Message::Examined(_) => "examined",
        Message::OverruleAnswer(_) => "overrule_answer",
        Message::Draining(_) => "draining",
        Message::LockWaits(_) => "lock_waits",
    }
}

/// A message to a participant.
pub(crate) fn sent(message: &ToParticipant) -> String {
    match message {
        ToParticipant::Welcome(_) => "Welcome".into(),
        ToParticipant::EnlistAnswer(it) if it.error.is_some() => "EnlistAnswer with an error".into(),
        ToParticipant::EnlistAnswer(_) => "EnlistAnswer".into(),
        ToParticipant::Prepare(it) if it.operation.is_some() => "Prepare with an operation".into(),
        ToParticipant::Prepare(_) => "Prepare".into(),
        ToParticipant::Commit(it) => format!("Commit {}", evidence(it.evidence.as_ref())),
        ToParticipant::Abort(_) => "Abort".into(),
        ToParticipant::Settle(_) => "Settle".into(),
        ToParticipant::InquiryAnswer(it) => format!("InquiryAnswer {}", answer(it.answer.as_ref())),
        ToParticipant::Examine(_) => "Examine".into(),
        ToParticipant::Overrule(_) => "Overrule".into(),
        ToParticipant::SetDraining(_) => "SetDraining".into(),
        ToParticipant::Refused(_) => "Refused".into(),
    }
}

/// A vote.
pub(crate) fn vote(vote: &Vote) -> String {
    match vote {
        Vote::Commit(it) => format!("yes, {}", evidence(Some(it))),
        Vote::ReadOnly(_) => "read-only".into(),
        Vote::Abort(reason) => format!("no: {}", reason.message),
    }
}

/// An outcome as it is written in the protocol.
pub(crate) fn outcome(outcome: v1::BranchOutcome) -> &'static str {
    outcome.as_str_name().trim_start_matches("BRANCH_OUTCOME_")
}

fn answer(answer: Option<&Answer>) -> String {
    match answer {
        Some(Answer::Commit(it)) => format!("commit {}", evidence(Some(it))),
        Some(Answer::Abort(_)) => "abort".into(),
        Some(Answer::Wait(_)) => "wait".into(),
        Some(Answer::Quarantine(_)) => "quarantine".into(),
        None => "without an answer".into(),
    }
}

fn branch(branch: Option<&v1::Branch>) -> String {
    branch.map_or_else(|| "without a name".into(), |it| format!("{:016x} at {}", it.id, it.resource))
}

fn evidence(evidence: Option<&v1::Evidence>) -> String {
    evidence.map_or_else(
        || "without evidence".into(),
        |it| format!("execution {:?}, anchor {:?}", it.execution, it.anchor),
    )
}
