//! The audit: a chain of entries about what operators did.
//!
//! Each entry holds the hash of the one before it, so that a changed, removed or inserted entry is noticed. Missing
//! entries at the end are not: to detect those, keep the last number and its hash elsewhere.

use std::fmt;
use std::time::{Duration, SystemTime};

use pactum_core::id::{BranchId, Gid, Incarnation};
use pactum_core::outcome::Decision;
use sha2::{Digest as _, Sha256};

use crate::v1;

/// The SHA-256 hash of an entry.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct AuditHash(pub [u8; 32]);

impl fmt::Debug for AuditHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// What an entry reports.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum AuditKind {
    /// An act is about to be done.
    Begun,
    /// It was done.
    Done,
    /// It was refused by the log or by a database. Nothing happened.
    Refused,
    /// It failed; it may have happened in part.
    Failed,
    /// The coordinator died before the act ended. The entry has the state that was found later.
    Found,
}

impl AuditKind {
    /// All kinds.
    pub const ALL: [Self; 5] = [Self::Begun, Self::Done, Self::Refused, Self::Failed, Self::Found];

    /// The name that is stored and printed. It must never change.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Begun => "begun",
            Self::Done => "done",
            Self::Refused => "refused",
            Self::Failed => "failed",
            Self::Found => "found",
        }
    }

    /// The kind with this name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }
}

/// An entry to be added.
///
/// It is valid only if `who` and `act` are not empty, `begun` is `None` for [`AuditKind::Begun`] and set for every
/// other kind, and no text is longer than 1 MiB.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AuditDraft {
    /// The kind of entry.
    pub kind: AuditKind,
    /// The number of the entry that began the act; `None` in that entry itself.
    pub begun: Option<u64>,
    /// Who did it: the name of a token, or what the caller said.
    pub who: String,
    /// Where the request came from.
    pub origin: String,
    /// The act, for example `resolve`.
    pub act: String,
    /// Its target.
    pub target: String,
    /// The operator's reason.
    pub reason: String,
    /// The plan, with its hash.
    pub plan: String,
    /// The state before, in JSON.
    pub before: String,
    /// The state after, in JSON; empty in a beginning.
    pub after: String,
    /// The result of the act; empty in a beginning.
    pub result: String,
    /// The coordinator's incarnation; `None` if a command wrote the entry without a coordinator.
    pub incarnation: Option<Incarnation>,
}

/// The branch that `pactum branch finish` has ended as the log says, and how, if this entry is about that.
#[doc(hidden)]
pub fn finished_by_hand(draft: &AuditDraft) -> Option<(Gid, BranchId, Decision)> {
    let (gid, branch) =
        draft.target.split_once(' ').filter(|_| draft.kind == AuditKind::Done && draft.act == "finish")?;
    let end = match draft.after.as_str() {
        r#"{"state":"committed"}"# => Decision::Commit,
        r#"{"state":"rolled-back"}"# => Decision::Abort,
        _ => return None,
    };
    Some((gid.parse().ok()?, branch.parse().ok()?, end))
}

/// An entry of the audit, linked to the one before it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AuditEntry {
    /// From 1, without gaps.
    pub number: u64,
    /// When, by the log's clock, in whole microseconds since 1970.
    pub at_microseconds: i64,
    /// The content.
    pub draft: AuditDraft,
    /// The hash of the entry before; zeros in the first.
    pub previous: AuditHash,
    /// The hash of this entry.
    pub hash: AuditHash,
}

impl AuditEntry {
    /// The entry that follows the one with this number and hash, or the first.
    pub fn after(last: Option<(u64, AuditHash)>, at_microseconds: i64, draft: AuditDraft) -> Self {
        let (number, previous) = last.map_or((1, AuditHash::default()), |(number, hash)| (number + 1, hash));
        Self::link(number, at_microseconds, draft, previous)
    }

    /// Makes entry `number`; `previous` is the hash of the entry before it.
    pub fn link(number: u64, at_microseconds: i64, draft: AuditDraft, previous: AuditHash) -> Self {
        let hash = hash(number, at_microseconds, &draft, previous);
        Self { number, at_microseconds, draft, previous, hash }
    }

    /// Whether the hash matches the content.
    pub fn is_whole(&self) -> bool {
        self.hash == hash(self.number, self.at_microseconds, &self.draft, self.previous)
    }

    /// Whether this entry directly follows `before`, or is the first one if `before` is `None`.
    pub fn follows(&self, before: Option<&Self>) -> bool {
        match before {
            None => self.number == 1 && self.previous == AuditHash::default(),
            Some(before) => self.number == before.number + 1 && self.previous == before.hash,
        }
    }

    /// When it was written.
    pub fn at(&self) -> SystemTime {
        let since = Duration::from_micros(self.at_microseconds.unsigned_abs());
        SystemTime::UNIX_EPOCH + since
    }
}

/// Hashes each part with its length before it, so that different entries never give the same input. Never change this:
/// the hashes are stored in logs and exports.
fn hash(number: u64, at_microseconds: i64, draft: &AuditDraft, previous: AuditHash) -> AuditHash {
    let mut hash = Sha256::new();
    let mut part = |bytes: &[u8]| {
        hash.update((bytes.len() as u64).to_be_bytes());
        hash.update(bytes);
    };
    part(b"pactum audit 1");
    part(&number.to_be_bytes());
    part(&at_microseconds.to_be_bytes());
    part(draft.kind.name().as_bytes());
    part(&draft.begun.unwrap_or(0).to_be_bytes());
    for text in [
        &draft.who,
        &draft.origin,
        &draft.act,
        &draft.target,
        &draft.reason,
        &draft.plan,
        &draft.before,
        &draft.after,
        &draft.result,
    ] {
        part(text.as_bytes());
    }
    part(draft.incarnation.as_ref().map_or(&[][..], |incarnation| incarnation.as_uuid().as_bytes()));
    part(&previous.0);
    AuditHash(hash.finalize().into())
}

impl From<AuditEntry> for v1::AuditEntry {
    fn from(entry: AuditEntry) -> Self {
        let AuditEntry { number, at_microseconds, draft, previous, hash } = entry;
        Self {
            number,
            at_microseconds,
            kind: draft.kind.name().to_owned(),
            begun: draft.begun.unwrap_or(0),
            who: draft.who,
            origin: draft.origin,
            act: draft.act,
            target: draft.target,
            reason: draft.reason,
            plan: draft.plan,
            before: draft.before,
            after: draft.after,
            result: draft.result,
            incarnation: draft
                .incarnation
                .map_or_default(|incarnation| incarnation.as_uuid().as_bytes().to_vec()),
            previous: previous.0.to_vec(),
            hash: hash.0.to_vec(),
        }
    }
}

/// An entry with a field that cannot be read. No coordinator writes such an entry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("its {field} cannot be read")]
pub struct Unreadable {
    /// The name of the field.
    pub field: &'static str,
}

impl TryFrom<v1::AuditEntry> for AuditEntry {
    type Error = Unreadable;

    fn try_from(entry: v1::AuditEntry) -> Result<Self, Unreadable> {
        let hash =
            |bytes: Vec<u8>, field| bytes.try_into().map(AuditHash).map_err(|_length| Unreadable { field });
        let incarnation = match &entry.incarnation[..] {
            [] => None,
            bytes => {
                let read = Incarnation::from_slice(bytes);
                Some(read.map_err(|_length| Unreadable { field: "incarnation" })?)
            }
        };
        Ok(Self {
            number: entry.number,
            at_microseconds: entry.at_microseconds,
            draft: AuditDraft {
                kind: AuditKind::from_name(&entry.kind).ok_or(Unreadable { field: "kind" })?,
                begun: Some(entry.begun).filter(|begun| *begun != 0),
                who: entry.who,
                origin: entry.origin,
                act: entry.act,
                target: entry.target,
                reason: entry.reason,
                plan: entry.plan,
                before: entry.before,
                after: entry.after,
                result: entry.result,
                incarnation,
            },
            previous: hash(entry.previous, "previous hash")?,
            hash: hash(entry.hash, "hash")?,
        })
    }
}

/// The first entry at which the audit's chain is broken.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the audit is broken at entry {number}: {why}")]
pub struct Broken {
    /// The number of that entry, as stored.
    pub number: u64,
    /// What is wrong, for people.
    pub why: &'static str,
}

/// A log on several servers has a chain on each. The first numbers of two chains differ by a multiple of this.
pub const CHAIN_STEP: u64 = 1_000_000_000_000;

/// Checks that these entries, oldest first, form one unbroken chain, or several if the log has several servers.
///
/// `first_before` is the entry before the first of them, known to be right. Without it they must start with number 1,
/// or with the first of another chain.
/// An empty list is valid. This detects entries that were changed, removed, inserted or moved. It does not detect
/// missing entries at the end, or a chain that was rewritten from some entry on: for that, compare the last entry with
/// a copy kept elsewhere.
///
/// # Errors
/// [`Broken`]: the first entry that does not fit. The entries before it form a valid chain.
pub fn verify<'a>(
    entries: impl Iterator<Item = &'a AuditEntry>,
    first_before: Option<&AuditEntry>,
) -> Result<(), Broken> {
    let mut last = first_before.map(|before| (before.number, before.hash));
    for entry in entries {
        if entry.number > CHAIN_STEP
            && entry.number % CHAIN_STEP == 1
            && last.is_none_or(|(last, _)| last < entry.number)
        {
            last = Some((entry.number - 1, AuditHash::default()));
        }
        let broken = |why| Err(Broken { number: entry.number, why });
        let (expected, previous) =
            last.map_or((1, AuditHash::default()), |(number, hash)| (number + 1, hash));
        if entry.number < expected {
            return broken("its number comes twice, or out of order");
        }
        if entry.number > expected {
            return broken("entries before it are missing");
        }
        if entry.previous != previous {
            return broken("it does not follow the entry before it: one of the two was changed or replaced");
        }
        if !entry.is_whole() {
            return broken("it was changed after it had been written");
        }
        last = Some((entry.number, entry.hash));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn beginning(incarnation: Option<Incarnation>, target: &str) -> AuditDraft {
        AuditDraft {
            kind: AuditKind::Begun,
            begun: None,
            who: "ops".into(),
            origin: "127.0.0.1:40312 grpc".into(),
            act: "resolve".into(),
            target: target.into(),
            reason: "bank-a is gone for good".into(),
            plan: "closes it with abort".into(),
            before: "{\"state\":\"in doubt\"}".into(),
            after: String::new(),
            result: String::new(),
            incarnation,
        }
    }

    fn end(begun: &AuditEntry, kind: AuditKind) -> AuditDraft {
        AuditDraft {
            kind,
            begun: Some(begun.number),
            after: "{\"state\":\"aborted\"}".into(),
            result: "aborted".into(),
            ..begun.draft.clone()
        }
    }

    /// Four entries of two acts.
    fn chain() -> Vec<AuditEntry> {
        let own = Some(Incarnation::from_uuid(Uuid::from_u128(7)));
        let mut chain: Vec<AuditEntry> = Vec::new();
        for step in 0..4 {
            let last = chain.last().map(|last| (last.number, last.hash));
            let draft = match chain.last() {
                Some(begun) if step % 2 == 1 => end(begun, AuditKind::Done),
                _ => beginning(own, &step.to_string()),
            };
            chain.push(AuditEntry::after(last, 1_790_000_000_123_456 + step, draft));
        }
        chain
    }

    fn broken_at(entries: &[AuditEntry]) -> Option<u64> {
        verify(entries.iter(), None).err().map(|broken| broken.number)
    }

    #[test]
    fn a_chain_and_each_part_of_it_are_whole() {
        let chain = chain();
        assert_eq!(broken_at(&chain), None);
        for start in 1..chain.len() {
            assert_eq!(verify(chain[start..].iter(), Some(&chain[start - 1])), Ok(()));
        }
        assert_eq!(verify([].iter(), None), Ok(()));
        assert_eq!(broken_at(&chain[..3]), None, "what is cut off at the end does not show");
    }

    #[test]
    fn a_change_of_any_field_shows_where_it_was_made() {
        type Change = fn(&mut AuditEntry);
        let cases: [(&str, Change); 16] = [
            ("time", |entry| entry.at_microseconds += 1),
            ("kind", |entry| entry.draft.kind = AuditKind::Refused),
            ("begun", |entry| entry.draft.begun = Some(9)),
            ("who", |entry| entry.draft.who.push('x')),
            ("origin", |entry| entry.draft.origin.push('x')),
            ("act", |entry| entry.draft.act.push('x')),
            ("target", |entry| entry.draft.target.push('x')),
            ("reason", |entry| entry.draft.reason.push('x')),
            ("plan", |entry| entry.draft.plan.push('x')),
            ("before", |entry| entry.draft.before.push('x')),
            ("after", |entry| entry.draft.after.push('x')),
            ("result", |entry| entry.draft.result.push('x')),
            ("incarnation", |entry| entry.draft.incarnation = None),
            ("previous", |entry| entry.previous.0[31] ^= 1),
            ("hash", |entry| entry.hash.0[0] ^= 1),
            // The last letter of one text moves to the start of the next.
            ("border", |entry| {
                let letter = entry.draft.who.pop().unwrap();
                entry.draft.origin.insert(0, letter);
            }),
        ];
        for (name, change) in cases {
            for place in 0..4 {
                let mut changed = chain();
                change(&mut changed[place]);
                assert_ne!(changed, chain(), "{name}");
                assert_eq!(broken_at(&changed), Some(place as u64 + 1), "{name} of entry {}", place + 1);
            }
        }
    }

    #[test]
    fn an_entry_that_was_taken_out_put_in_or_moved_shows() {
        let chain = chain();
        for place in 0..3 {
            let mut removed = chain.clone();
            removed.remove(place);
            assert_eq!(broken_at(&removed), Some(place as u64 + 2), "the one after it");
            let mut twice = chain.clone();
            twice.insert(place + 1, chain[place].clone());
            assert_eq!(broken_at(&twice), Some(place as u64 + 1));
            let mut moved = chain.clone();
            moved.swap(place, place + 1);
            assert_eq!(broken_at(&moved), Some(moved[place].number));
        }
        // A forged entry with a valid hash and a fitting number.
        for place in 1..3 {
            let last = &chain[place - 1];
            let forged = AuditEntry::link(last.number + 1, 1, beginning(None, "forged"), last.hash);
            let mut put_in = chain.clone();
            put_in.insert(place, forged.clone());
            assert_eq!(broken_at(&put_in), Some(chain[place].number), "the number comes twice");
            let mut replaced = chain.clone();
            replaced[place] = forged;
            assert_eq!(broken_at(&replaced), Some(chain[place].number + 1), "the next one followed another");
        }
        // Chains that do not start with the first entry.
        assert_eq!(broken_at(&chain[1..]), Some(2));
        assert_eq!(verify(chain[2..].iter(), Some(&chain[0])).unwrap_err().number, 3);
    }

    #[test]
    fn an_entry_comes_back_whole_from_the_wire_and_a_damaged_one_is_refused() {
        for entry in chain() {
            let sent = v1::AuditEntry::from(entry.clone());
            assert_eq!(AuditEntry::try_from(sent.clone()), Ok(entry));
            for (damaged, field) in [
                (v1::AuditEntry { kind: "forged".into(), ..sent.clone() }, "kind"),
                (v1::AuditEntry { hash: vec![0; 31], ..sent.clone() }, "hash"),
                (v1::AuditEntry { previous: Vec::new(), ..sent.clone() }, "previous hash"),
                (v1::AuditEntry { incarnation: vec![1], ..sent.clone() }, "incarnation"),
            ] {
                assert_eq!(AuditEntry::try_from(damaged), Err(Unreadable { field }));
            }
        }
    }

    /// Exports are verified years later, so the hash must never change.
    #[test]
    fn the_hash_is_what_it_always_was() {
        let hashes: Vec<String> = chain().iter().map(|entry| format!("{:?}", entry.hash)).collect();
        let expected = [
            "5b0b2f8a62191b85eb2016390dfce04a3bd1be3cc85814807e1d8261f5127f39",
            "bba27acd0c29ec20591b9e8a87a9f6abeed3389638746c47d8c6a5a5063b8f2b",
            "743965ea941849af27df9825299fa3c56d35dca7b26efd9fdc6c4afef12ebdb9",
            "969a12ec15e123c7a1b6e148926841a0af6b7d7fbcaeade822d246cb6964650b",
        ];
        assert_eq!(hashes, expected);
    }
}
