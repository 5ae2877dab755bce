//! The audit: an append-only chain of entries about what operators did.
//!
//! An act is recorded before it is done ([`AuditKind::Begun`]) and again when it has ended. Each entry holds the hash
//! of the one before it, so that a changed, removed or inserted entry is noticed. Missing entries at the end are not:
//! to detect those, keep the last number and its hash elsewhere.

use std::time::SystemTime;

use pactum_core::id::Incarnation;

pub use pactum_proto::audit::{AuditDraft, AuditEntry, AuditHash, AuditKind, Broken, verify};

use super::DecisionLogError;

/// The longest text in an entry, in bytes: enough for a plan of some thousand branches.
pub const AUDIT_TEXT_BYTES_MAX: usize = 1 << 20;

/// The most entries that [`unended_audits`](super::DecisionLog::unended_audits) returns.
pub(super) const UNENDED_MAX: u32 = 100;

/// The entry in the form that every log can store. The hash is computed from this form.
///
/// # Errors
/// [`DecisionLogError::Refused`].
pub(super) fn storable(draft: &AuditDraft) -> Result<AuditDraft, DecisionLogError> {
    let refused = |found: String, remedy| {
        Err(DecisionLogError::Refused { setting: "an entry of the audit", found, remedy })
    };
    let mut draft = draft.clone();
    for (name, text) in [
        ("who", &mut draft.who),
        ("origin", &mut draft.origin),
        ("act", &mut draft.act),
        ("target", &mut draft.target),
        ("reason", &mut draft.reason),
        ("plan", &mut draft.plan),
        ("before", &mut draft.before),
        ("after", &mut draft.after),
        ("result", &mut draft.result),
    ] {
        if text.contains('\0') {
            *text = text.replace('\0', "\u{fffd}");
        }
        if text.len() > AUDIT_TEXT_BYTES_MAX {
            return refused(format!("too long: {name} has {} bytes", text.len()), "keep it under 1 MiB");
        }
        if text.is_empty() && ["who", "act"].contains(&name) {
            return refused(format!("`{name}` is empty"), "give a value");
        }
    }
    if (draft.kind == AuditKind::Begun) != draft.begun.is_none() {
        let found = format!("{:?}, and the end of {:?}", draft.kind, draft.begun);
        return refused(found, "give the number of the beginning, except in a beginning itself");
    }
    if draft.begun.is_some_and(|begun| begun == 0 || i64::try_from(begun).is_err()) {
        return refused(format!("the end of {:?}", draft.begun), "use the number of its beginning");
    }
    Ok(draft)
}

/// The time by this machine's clock, in whole microseconds since 1970.
pub(super) fn now_microseconds() -> i64 {
    let since_1970 = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since_1970.as_micros()).unwrap_or(i64::MAX)
}

/// An entry as both databases store it.
pub(super) struct AuditColumns {
    pub(super) number: i64,
    pub(super) at_microseconds: i64,
    pub(super) kind: String,
    pub(super) begun: Option<i64>,
    /// The texts of an [`AuditDraft`], in the order of its fields.
    pub(super) texts: [String; 9],
    pub(super) incarnation: Option<Incarnation>,
    pub(super) previous: Vec<u8>,
    pub(super) hash: Vec<u8>,
}

impl AuditColumns {
    /// The entry. Its hash is not checked.
    ///
    /// # Errors
    /// [`DecisionLogError::Corrupt`].
    pub(super) fn entry(self) -> Result<AuditEntry, DecisionLogError> {
        let number = self.number;
        self.read().map_err(|problem| DecisionLogError::Corrupt {
            gid: format!("entry {number} of the audit"),
            problem: problem.to_owned(),
        })
    }

    fn read(self) -> Result<AuditEntry, &'static str> {
        let number = |number: i64| u64::try_from(number).or(Err("a negative number"));
        let hash = |bytes: Vec<u8>| bytes.try_into().map(AuditHash).or(Err("a hash of another length"));
        let [who, origin, act, target, reason, plan, before, after, result] = self.texts;
        Ok(AuditEntry {
            number: number(self.number)?,
            at_microseconds: self.at_microseconds,
            draft: AuditDraft {
                kind: AuditKind::from_name(&self.kind).ok_or("of an unknown kind")?,
                begun: self.begun.map(number).transpose()?,
                who,
                origin,
                act,
                target,
                reason,
                plan,
                before,
                after,
                result,
                incarnation: self.incarnation,
            },
            previous: hash(self.previous)?,
            hash: hash(self.hash)?,
        })
    }
}

/// Which part of the audit to read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AuditPage {
    /// Entries after this number, oldest first.
    After(u64),
    /// Entries before this number, newest first; `None` starts at the newest.
    Before(Option<u64>),
}
