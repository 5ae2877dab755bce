//! An entry of the audit, as it is printed, exported and read back. No part may be lost, because the hash is computed
//! again from it.

use jiff::Timestamp;
use pactum_core::id::Incarnation;
use pactum_proto::audit::{AuditDraft, AuditEntry, AuditHash, AuditKind};
use pactum_proto::v1;
use serde::{Deserialize, Serialize};

use crate::fields;

/// An entry of the audit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditEntryView {
    pub number: u64,
    /// For people. The hash covers `at_microseconds` instead.
    pub at: Option<Timestamp>,
    pub at_microseconds: i64,
    /// `begun`, `done`, `refused`, `failed` or `found`.
    pub kind: String,
    /// The number of the `begun` entry that this one completes. Null in a `begun` entry.
    pub begun: Option<u64>,
    pub who: String,
    pub origin: String,
    pub act: String,
    pub target: String,
    pub reason: String,
    pub plan: String,
    /// The JSON text that was hashed.
    pub before: String,
    /// The JSON text that was hashed. Empty in a `begun` entry.
    pub after: String,
    pub result: String,
    /// Null if a command wrote the entry without a coordinator.
    pub incarnation: Option<String>,
    pub previous: String,
    pub hash: String,
}

/// An entry with a field that cannot be read. No coordinator writes such an entry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("entry {number}: its {field} cannot be read")]
pub struct BrokenEntry {
    number: u64,
    field: &'static str,
}

impl From<v1::AuditEntry> for AuditEntryView {
    fn from(from: v1::AuditEntry) -> Self {
        Self {
            number: from.number,
            at: Timestamp::from_microsecond(from.at_microseconds).ok(),
            at_microseconds: from.at_microseconds,
            kind: from.kind,
            begun: Some(from.begun).filter(|begun| *begun != 0),
            who: from.who,
            origin: from.origin,
            act: from.act,
            target: from.target,
            reason: from.reason,
            plan: from.plan,
            before: from.before,
            after: from.after,
            result: from.result,
            // Invalid bytes are kept as they are, so that the check of the hash finds the entry wrong.
            incarnation: match from.incarnation.as_slice() {
                [] => None,
                bytes => Some(fields::incarnation(bytes).unwrap_or_else(|| hex::encode(bytes))),
            },
            previous: hex::encode(&from.previous),
            hash: hex::encode(&from.hash),
        }
    }
}

impl TryFrom<&AuditEntryView> for AuditEntry {
    type Error = BrokenEntry;

    fn try_from(from: &AuditEntryView) -> Result<Self, BrokenEntry> {
        let broken = |field| BrokenEntry { number: from.number, field };
        let incarnation = match &from.incarnation {
            None => None,
            Some(text) => Some(text.parse::<Incarnation>().map_err(|_not_one| broken("incarnation"))?),
        };
        Ok(Self {
            number: from.number,
            at_microseconds: from.at_microseconds,
            draft: AuditDraft {
                kind: AuditKind::from_name(&from.kind).ok_or_else(|| broken("kind"))?,
                begun: from.begun,
                who: from.who.clone(),
                origin: from.origin.clone(),
                act: from.act.clone(),
                target: from.target.clone(),
                reason: from.reason.clone(),
                plan: from.plan.clone(),
                before: from.before.clone(),
                after: from.after.clone(),
                result: from.result.clone(),
                incarnation,
            },
            previous: unhex(&from.previous).ok_or_else(|| broken("previous hash"))?,
            hash: unhex(&from.hash).ok_or_else(|| broken("hash"))?,
        })
    }
}

/// Parses a hash of 64 hexadecimal digits.
fn unhex(text: &str) -> Option<AuditHash> {
    hex::FromHex::from_hex(text).ok().map(AuditHash)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_comes_back_whole_from_its_json() {
        let draft = AuditDraft {
            kind: AuditKind::Begun,
            begun: None,
            who: "ops \"\n".into(),
            origin: "127.0.0.1 grpc".into(),
            act: "resolve".into(),
            target: "0199".into(),
            reason: "caf\u{e9}".into(),
            plan: "p".into(),
            before: "{\"state\": 1}".into(),
            after: String::new(),
            result: String::new(),
            incarnation: Some(Incarnation::NIL),
        };
        let entry = AuditEntry::link(1, 1_700_000_000_123_456, draft, AuditHash::default());
        let line = serde_json::to_string(&AuditEntryView::from(v1::AuditEntry::from(entry.clone()))).unwrap();
        let read: AuditEntryView = serde_json::from_str(&line).unwrap();
        let back = AuditEntry::try_from(&read).unwrap();
        assert_eq!(back, entry);
        assert!(back.is_whole() && back.follows(None));
    }

    #[test]
    fn what_is_no_hash_is_not_read_as_one() {
        assert!(unhex(&"0".repeat(63)).is_none());
        assert!(unhex(&"g".repeat(64)).is_none());
        assert!(unhex(&"+1".repeat(32)).is_none(), "a sign is no digit");
        assert!(unhex(&"ab".repeat(32)).is_some());
    }
}
