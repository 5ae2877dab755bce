//! A message that is read by hand means the same to the generated decoder, and the same after it is written again.

#![no_main]

#[allow(dead_code, reason = "only its readers are needed")]
#[path = "../../../proto/tests/frames/types.rs"]
mod types;

use pactum_core::vote::Vote;
use pactum_proto::frames::read::{self, FromParticipant, ToParticipant};
use pactum_proto::frames::write;
use pactum_proto::v1;
use prost::Message as _;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    from_participant(bytes);
    to_participant(bytes);
    pipeline(bytes);
    batch(bytes);
    // These two guess at messages that cannot be decoded, so any answer is right.
    std::hint::black_box((read::kind(bytes), read::call_id(bytes)));
});

fn from_participant(bytes: &[u8]) {
    let generated = types::participant_message(bytes);
    let Some(message) = read::participant_message(bytes) else { return };
    assert_eq!(generated.as_ref(), Some(&message));
    let written = match &message {
        FromParticipant::Vote(id, branch, Vote::Commit(evidence)) => {
            write::vote_commit(*id, branch, evidence)
        }
        FromParticipant::Finished(id, branch, outcome) => write::finished(*id, branch, outcome),
        FromParticipant::Vote(..) => return,
    };
    assert_eq!(types::participant_message(&written), generated);
}

fn to_participant(bytes: &[u8]) {
    let generated = types::coordinator_message(bytes);
    let Some(message) = read::coordinator_message(bytes) else { return };
    assert_eq!(generated.as_ref(), Some(&message));
    let written = match &message {
        ToParticipant::Prepare { id, branch, operation, one_phase, time_left, traceparent } => {
            write::prepare(*id, branch, operation.as_ref(), *one_phase, *time_left, traceparent)
        }
        ToParticipant::Commit(id, branch, evidence) => write::commit(*id, branch, evidence),
        ToParticipant::Abort(id, branch) => write::abort(*id, branch),
    };
    assert_eq!(types::coordinator_message(&written), generated);
}

fn pipeline(bytes: &[u8]) {
    if let Some(call_id) = read::pipeline_committed(bytes) {
        assert_eq!(types::pipeline_committed(bytes), Some(call_id));
    }
    let generated = types::pipeline_submit(bytes);
    let Some(submit) = read::pipeline_submit(bytes) else { return };
    // The reader leaves it to its caller to check the names.
    let mut names = submit.operations.iter().flat_map(|operation| [operation.resource, operation.name]);
    let are_texts = names.all(|name| str::from_utf8(name).is_ok());
    assert_eq!(generated.as_ref().map(types::Submit::fields), are_texts.then_some(submit));
}

/// A batch whose entries are not decoded: a broken entry must not spoil the others.
#[derive(prost::Message)]
struct Batch {
    #[prost(bytes = "vec", repeated, tag = "1")]
    entries: Vec<Vec<u8>>,
}

fn batch(bytes: &[u8]) {
    let entries = read::entries(bytes, 1).ok();
    let generated = Batch::decode(bytes).ok();
    assert_eq!(entries, generated.as_ref().map(|batch| batch.entries.iter().map(Vec::as_slice).collect()));
    if let Ok(whole) = v1::AttachRequest::decode(bytes) {
        let each: Result<Vec<_>, _> =
            entries.unwrap().into_iter().map(v1::ParticipantMessage::decode).collect();
        assert_eq!(each, Ok(whole.messages));
    }
}
