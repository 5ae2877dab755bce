//! How facts are spelled for released peers and in stored records. No other module knows these spellings.
//!
//! A record stores only the kind and the message of an [`AbortReason`], and the two halves of an
//! [`Evidence`](crate::vote::Evidence). So further facts are kept inside these fields. The rules see them as types, such as
//! [`AbortCause`], [`BranchKind`] or [`Nesting`]. None of the spellings may change.
//!
//! What is written here reads back as the same fact, whatever text stands beside it. A text is cut before the fact is added,
//! and it is put in quotes if it would read as another fact.

use std::fmt::Write as _;
use std::mem::discriminant;

use crate::commit_order::Nesting;
use crate::id::{BranchId, BranchKind};
use crate::vote::{AbortCause, AbortKind, AbortReason};

// ---- reasons ----------------------------------------------------------------------------------

const DEADLOCK: &str = "deadlock: ";
const DEADLOCK_WITH_ITSELF: &str = "deadlock: the transaction waits for itself in ";
const OUTAGE: &str = "outage: ";
const WITHDRAWN: &str = " had not committed: its client has rolled it back";
const LONE_COMMIT: &str = "committed alone: the local transaction was ended by its user, with COMMIT";
const HAS: &str = " has ";
const MAY_HAVE: &str = " may have ";
/// A refused statement ends with ` (SQLSTATE 23505)`, or with ` (SQLSTATE 23505) (constraint orders_pkey)`.
const SQLSTATE: &str = " (SQLSTATE ";
const CONSTRAINT: &str = ") (constraint ";

/// Marks a Submit that only describes an open transaction. It has no operations, so released coordinators refuse it.
pub const DESCRIPTION_LABEL: &str = "pactum.describes";

const SQLSTATE_BYTES: usize = 5;
/// PostgreSQL's names have 63 bytes in the server's encoding, which become at most three times as many in UTF-8.
pub const CONSTRAINT_BYTES_MAX: usize = 189;

/// The longest new message with a cause. Released coordinators put a resource's name before it, and then cut its end.
pub(crate) const CAUSED_BYTES_MAX: usize = AbortReason::MESSAGE_BYTES_MAX - 100;

/// Reads the reason in a record, or in a message that states no cause. A message that is too long loses a part of its text,
/// but not its cause.
pub fn read_reason(kind: AbortKind, message: &str) -> AbortReason {
    let (cause, text) = split_reason(kind, message);
    if message.len() <= AbortReason::MESSAGE_BYTES_MAX {
        return AbortReason::from_parts(kind, message, cause, text);
    }
    write_reason(kind, cause, text, AbortReason::MESSAGE_BYTES_MAX)
}

/// The reason of a peer that has stated the cause in a field. Its message gets the words for that cause, unless it has them.
pub fn stated_reason(kind: AbortKind, cause: AbortCause<'_>, message: &str) -> AbortReason {
    // Without a SQLSTATE, only the kind of a no vote says that the message may quote a row.
    if matches!(cause, AbortCause::Statement { sqlstate, .. } if !is_sqlstate(sqlstate)) {
        return AbortReason::new(AbortKind::VotedNo, message);
    }
    let kind = if cause.kinds().contains(&kind) { kind } else { cause.kinds()[0] };
    let (before, after) = words_around(cause);
    let text = match message.strip_prefix(before).and_then(|rest| rest.strip_suffix(&after)) {
        Some(text) => text.to_owned(),
        // The words for these causes continue a sentence, which needs a subject.
        None if cause.kinds() == [AbortKind::LocalFailure] => format!("{message}; the branch"),
        None => message.to_owned(),
    };
    write_reason(kind, Some(cause), &text, AbortReason::MESSAGE_BYTES_MAX)
}

fn is_sqlstate(text: &str) -> bool {
    text.len() == SQLSTATE_BYTES && text.bytes().all(|byte| byte.is_ascii_alphanumeric())
}

/// The cause in a message, and the text beside it.
fn split_reason(kind: AbortKind, message: &str) -> (Option<AbortCause<'_>>, &str) {
    let found = match kind {
        // The statement comes first, since a released coordinator may have put a resource named `deadlock` before it.
        AbortKind::LockTimeout => split_statement(message).or_else(|| split_deadlock(message)),
        AbortKind::LocalFailure => split_statement(message).or_else(|| split_local_end(message)),
        AbortKind::VotedNo | AbortKind::Deadline => split_statement(message),
        AbortKind::NotAttached => message.strip_prefix(OUTAGE).map(|text| (AbortCause::Outage, text)),
        AbortKind::Requested
        | AbortKind::BranchSetDiffers
        | AbortKind::Resolved
        | AbortKind::OwnerEnded
        | AbortKind::LogRefused => None,
    };
    found.map_or((None, message), |(cause, text)| (Some(cause), text))
}

fn split_deadlock(message: &str) -> Option<(AbortCause<'_>, &str)> {
    match message.strip_prefix(DEADLOCK_WITH_ITSELF) {
        Some(text) => Some((AbortCause::DeadlockWithItself, text)),
        None => Some((AbortCause::Deadlock, message.strip_prefix(DEADLOCK)?)),
    }
}

fn split_local_end(message: &str) -> Option<(AbortCause<'_>, &str)> {
    if let Some(text) = message.strip_suffix(WITHDRAWN) {
        return Some((AbortCause::Withdrawn, text));
    }
    let start = message.strip_suffix(LONE_COMMIT)?;
    Some(match start.strip_suffix(MAY_HAVE) {
        Some(text) => (AbortCause::SuspectedLoneCommit, text),
        None => (AbortCause::LoneCommit, start.strip_suffix(HAS).unwrap_or(start)),
    })
}

fn split_statement(message: &str) -> Option<(AbortCause<'_>, &str)> {
    let (text, end) = message.strip_suffix(')')?.rsplit_once(SQLSTATE)?;
    let (sqlstate, constraint) =
        end.split_once(CONSTRAINT).map_or((end, None), |(code, name)| (code, Some(name)));
    is_sqlstate(sqlstate).then_some((AbortCause::Statement { sqlstate, constraint }, text))
}

/// Spells a cause around a text.
pub(crate) fn write_reason(
    kind: AbortKind,
    cause: Option<AbortCause<'_>>,
    text: &str,
    bytes_max: usize,
) -> AbortReason {
    let cause = cause
        .filter(|cause| !matches!(cause, AbortCause::Statement { sqlstate, .. } if !is_sqlstate(sqlstate)));
    let (before, after) = cause.map_or_default(words_around);
    // The wire would remove zero bytes and the log would widen them. Either could change what the message spells.
    if text.contains('\0') {
        return write_reason(kind, cause, &text.replace('\0', "\u{fffd}"), bytes_max);
    }
    let room = bytes_max - before.len() - after.len();
    let mut message = [before, cut(text, room), &after].concat();

    let spelled = split_reason(kind, &message).0;
    let is_misread = spelled.as_ref().map(discriminant) != cause.as_ref().map(discriminant);
    // Released programs see a deadlock by the beginning alone.
    let seems_deadlock = before.is_empty() && kind == AbortKind::LockTimeout && message.starts_with(DEADLOCK);
    if is_misread || seems_deadlock {
        message = [before, "\"", cut(text, room - 2), "\"", &after].concat();
    }
    AbortReason::from_parts(kind, &message, cause, &message[before.len()..message.len() - after.len()])
}

/// What stands before the text, and what after it.
fn words_around(cause: AbortCause<'_>) -> (&'static str, String) {
    match cause {
        AbortCause::Deadlock => (DEADLOCK, String::new()),
        AbortCause::DeadlockWithItself => (DEADLOCK_WITH_ITSELF, String::new()),
        AbortCause::Outage => (OUTAGE, String::new()),
        AbortCause::Withdrawn => ("", WITHDRAWN.to_owned()),
        AbortCause::LoneCommit => ("", [HAS, LONE_COMMIT].concat()),
        AbortCause::SuspectedLoneCommit => ("", [MAY_HAVE, LONE_COMMIT].concat()),
        AbortCause::Statement { sqlstate, constraint } => {
            let named = constraint.map(|name| [CONSTRAINT, cut(name, CONSTRAINT_BYTES_MAX)].concat());
            // Readers take the last SQLSTATE, so the constraint's name must not spell one.
            let named = named.unwrap_or_default().replace(SQLSTATE.trim_start(), "(sqlstate ");
            ("", [SQLSTATE, sqlstate, &named, ")"].concat())
        }
    }
}

fn cut(text: &str, bytes_max: usize) -> &str {
    &text[..text.floor_char_boundary(bytes_max)]
}

// ---- evidence ---------------------------------------------------------------------------------

/// The execution in every vote of a store. Other resources need to tell two runs of one branch apart. A store's branch
/// is prepared at most once, because preparing takes its changes out of memory, so a constant is enough.
pub(crate) const STORE_EXECUTION: &str = "store";

/// Ends the anchor of a last branch. Earlier versions read it as the WAL position zero, and find the branch committed by
/// its xid.
const LAST_BRANCH: &str = "/+0/+0";

pub(crate) fn last_branch_anchor(server: &str) -> String {
    [server, LAST_BRANCH].concat()
}

pub(crate) fn is_last_branch_anchor(anchor: &str) -> bool {
    anchor.ends_with(LAST_BRANCH)
}

/// Stands before the timeline in the anchor of a branch that has written nothing. Earlier versions read it as a sign.
const WITHOUT_WRITES: char = '+';

pub(crate) fn anchor_without_writes(anchor: &str) -> String {
    anchor.replacen('/', &format!("/{WITHOUT_WRITES}"), 1)
}

pub(crate) fn is_anchor_without_writes(anchor: &str) -> bool {
    anchor.split_once('/').is_some_and(|(_, timeline)| timeline.starts_with(WITHOUT_WRITES))
}

// ---- ids --------------------------------------------------------------------------------------

/// The first three bytes of a branch's number.
const WORKS_AT_VOTE: u64 = 0xa7c0_1700_0000_0000;
const WITHDRAWABLE: u64 = 0x6a7e_3a00_0000_0000;
const CALL: u64 = 0xca11_ed00_0000_0000;
const STORE: u64 = 0x5704_e500_0000_0000;
const DRAWN: u64 = (1 << 40) - 1;
/// This one has five bytes, because a random number must not have them.
const REMOTE: u64 = 0x7e40_7eca_1100_0000;
const REMOTE_DRAWN: u64 = (1 << 24) - 1;

/// The first half of the gid of a [pool](crate::deadlock::pool): version 8, at time zero. So it is older than every transaction.
pub(crate) const POOL: u64 = 0x8000;

pub(crate) const fn branch_number(kind: BranchKind, drawn: u64) -> u64 {
    match kind {
        BranchKind::Plain => drawn,
        BranchKind::WorksAtVote => WORKS_AT_VOTE | (drawn & DRAWN),
        BranchKind::Withdrawable => WITHDRAWABLE | (drawn & DRAWN),
        BranchKind::Call => CALL | (drawn & DRAWN),
        BranchKind::Store => STORE | (drawn & DRAWN),
        BranchKind::Remote => REMOTE | (drawn & REMOTE_DRAWN),
    }
}

pub(crate) const fn branch_kind(number: u64) -> BranchKind {
    match number & !DRAWN {
        WORKS_AT_VOTE => BranchKind::WorksAtVote,
        WITHDRAWABLE => BranchKind::Withdrawable,
        CALL => BranchKind::Call,
        STORE => BranchKind::Store,
        _ if number & !REMOTE_DRAWN == REMOTE => BranchKind::Remote,
        _ => BranchKind::Plain,
    }
}

// ---- the commit order -------------------------------------------------------------------------

pub(crate) const ORDER_LABEL: &str = "pactum.order";

/// Reads a label such as `unlimited:9f3c,71a0`.
pub(crate) fn read_nesting(label: &str) -> Option<Nesting> {
    let (order, ids) = label.split_once(':')?;
    let ids = ids.split(',').map(|id| u64::from_str_radix(id, 16).ok().map(BranchId::new));
    Some(Nesting { order: order.parse().ok()?, branches: ids.collect::<Option<_>>()? })
}

pub(crate) fn write_nesting(nesting: &Nesting) -> String {
    // Each branch takes a separator and up to 16 digits.
    let mut label = String::with_capacity(nesting.order.name().len() + 17 * nesting.branches.len());
    label.push_str(nesting.order.name());
    for (place, id) in nesting.branches.iter().enumerate() {
        write!(label, "{}{:x}", if place == 0 { ':' } else { ',' }, id.number()).ok();
    }
    label
}

#[cfg(test)]
mod tests;
