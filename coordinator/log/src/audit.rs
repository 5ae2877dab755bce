//! The audit: an append-only chain of entries about what operators did.
//!
//! An act is recorded before it is done ([`AuditKind::Begun`]) and again when it has ended. Each entry holds the hash
//! of the one before it, so that a changed, removed or inserted entry is noticed. Missing entries at the end are not:
//! to detect those, keep the last number and its hash elsewhere.

use std::time::SystemTime;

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

/// The texts of an entry, in the order of their columns in both databases.
pub(super) fn texts(draft: &AuditDraft) -> [&str; 9] {
    let AuditDraft { who, origin, act, target, reason, plan, before, after, result, .. } = draft;
    [who, origin, act, target, reason, plan, before, after, result].map(String::as_str)
}

/// Which part of the audit to read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AuditPage {
    /// Entries after this number, oldest first.
    After(u64),
    /// Entries before this number, newest first; `None` starts at the newest.
    Before(Option<u64>),
}

impl AuditPage {
    /// Chooses the statement that reads this page, and returns it with the number at which the page starts.
    pub(super) fn choose<S>(self, after: S, before: S) -> (S, i64) {
        let (statement, number) = match self {
            Self::After(number) => (after, number),
            Self::Before(number) => (before, number.unwrap_or(u64::MAX)),
        };
        // The column cannot hold a greater number, so no entry is missed.
        (statement, i64::try_from(number).unwrap_or(i64::MAX))
    }
}
