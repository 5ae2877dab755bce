//! A record of the decision log is read as it was written.
//!
//! The input is a row as in a dump: decision, kind of reason, message, branches and details, separated by tabs. Any
//! text follows after one more tab.

#![no_main]

// The codec is private to the log, so its file is compiled in here.
#[allow(dead_code, reason = "only decisions are fuzzed")]
#[path = "../../../coordinator/log/src/codec.rs"]
mod codec;

use codec::DecisionColumns;
use pactum_coordinator::decision_log::{DecisionLogError, Proposal};
use pactum_core::outcome::{DecidedBranch, Decision, DecisionRecord, Details};
use pactum_core::vote::Evidence;
use uuid::Uuid;

/// Lets the codec compile: the real `from_name` is private, and decisions do not use it.
enum LogEventKind {}

impl LogEventKind {
    fn from_name(_: &str) -> Option<Self> {
        None
    }
}

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let text = String::from_utf8_lossy(bytes);
    let columns: Vec<&str> = text.splitn(6, '\t').collect();
    let [decision, kind, message, branches, details, any] = columns[..] else { return };
    // PostgreSQL's texts hold no NUL.
    let column = |text: &str| (text != "\\N").then(|| text.replace('\0', ""));
    let row = DecisionColumns {
        number: 0,
        decision: decision.to_owned().into(),
        reason_kind: column(kind).map(Into::into),
        reason_message: column(message),
        branches: column(branches),
        details: details.to_owned(),
        format: codec::FORMAT,
    };
    let Ok(record) = row.record(codec::id_of(Uuid::from_u128(1), Uuid::from_u128(2))) else { return };
    assert_eq!(record.decision == Decision::Commit, decision == "commit");
    assert_round_trip(&record);

    // The rest of the input goes where participants and applications choose the text.
    let with_any = |old: &DecidedBranch| DecidedBranch { evidence: Evidence::new(any, any), ..old.clone() };
    let details =
        Details { name: any.into(), labels: [(any.into(), any.into())].into(), ..Details::default() };
    let branches = record.branches.iter().map(with_any).collect();
    assert_round_trip(&DecisionRecord { branches, details: details.into(), ..record });
});

fn assert_round_trip(record: &DecisionRecord) {
    let number = u64::from(record.decision == Decision::Commit);
    let row = DecisionColumns::of(&Proposal { record: record.clone(), number }).unwrap();
    assert!(!row.branches.iter().chain([&row.details]).any(|text| text.contains('\0')));
    assert_eq!(&row.record(record.id).unwrap(), record);
}
