//! Notices a log that has returned from a copy of its disk (B21).
//!
//! Such a log has the same identity, and after a restart no process remembers its later state. But prepared branches do. Each
//! heartbeat durably stores the log's time. Only then does its coordinator tell applications the *ceiling* for new gids, which is
//! a second later. So a gid [names a heartbeat](pactum_core::id::Gid::under_ceiling) of its owner. If the log lacks that heartbeat or that
//! owner, it has gone back in time, and no abort is written.
//!
//! No clock is compared with another: a gid is compared with a number that the log itself has handed out. So a crash, which loses
//! nothing durable, never causes a doubt. What remains unnoticed is a gid under the ceiling of the copy. Its transaction has
//! begun at most a second after the copy was made.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use pactum_core::id::{Incarnation, TransactionId};
use pactum_core::outcome::Decision;

use crate::history::{Event, Stored};
use crate::{DecisionLog, DecisionLogError, LogEventKind, Proposal};

/// How far the ceiling is ahead of its heartbeat. Stored gids rely on it, so it must never be lowered.
const LEAD_MILLIS: u64 = 1000;

/// Below this, a stored heartbeat is a count and no time: its row was written by version 0.6 or by a move of the log.
const COUNT_MAX: u64 = 1 << 40;

/// The greatest time in a gid that names this heartbeat.
pub fn ceiling_of(heartbeat: u64) -> u64 {
    heartbeat.saturating_add(LEAD_MILLIS)
}

/// Puts the log in doubt if it lacks the heartbeat that one of these aborts names. Call it before they are written. The
/// transactions of `own` are not checked, since their running coordinator knows its log.
///
/// # Errors
/// The log did not answer, and the aborts must not be written.
pub async fn check_aborts(
    log: &dyn DecisionLog,
    own: Incarnation,
    proposals: &[Proposal],
) -> Result<(), DecisionLogError> {
    let aborts = proposals.iter().map(|it| &it.record).filter(|it| it.decision == Decision::Abort);
    let ids = aborts.map(|it| it.id).filter(|id| id.incarnation != own).collect();
    let lacking = Vec::from_iter(lacking(log, ids).await?);
    if lacking.is_empty() { Ok(()) } else { log.doubt_lost_heartbeats(&lacking).await }
}

/// Those of these transactions whose heartbeat the log lacks. Changes nothing.
///
/// # Errors
/// The log could not be read.
pub async fn lacking(
    log: &dyn DecisionLog,
    mut ids: Vec<TransactionId>,
) -> Result<BTreeSet<TransactionId>, DecisionLogError> {
    ids.retain(|id| id.gid.names_heartbeat());
    if ids.is_empty() { Ok(BTreeSet::new()) } else { log.lost_heartbeats(&ids).await }
}

/// Those of `ids` whose heartbeat is not among what is `stored`, unless their loss is known already.
pub(crate) fn lost(ids: &[TransactionId], stored: &[Stored], events: &[Event]) -> BTreeSet<TransactionId> {
    let is_lost = |id: &&TransactionId| {
        let Some(owner) = stored.iter().find(|owner| owner.id == id.incarnation) else { return false };
        let is_stored =
            owner.has_row && (owner.heartbeat < COUNT_MAX || id.gid.millis() <= ceiling_of(owner.heartbeat));
        // A release must last. One of the whole log says nothing of transactions that began after it.
        let began = SystemTime::UNIX_EPOCH + Duration::from_millis(id.gid.millis());
        let is_known = |(kind, of, at): &Event| match of {
            Some(of) => *of == id.incarnation,
            None => *kind == LogEventKind::Released && *at >= began,
        };
        id.gid.names_heartbeat() && !is_stored && !owner.is_doubted && !events.iter().any(is_known)
    };
    ids.iter().filter(is_lost).copied().collect()
}

/// The text of the event for a lost heartbeat.
pub(crate) fn loss(id: TransactionId) -> String {
    format!("{} names a heartbeat that the log lacks, so the log is an earlier copy", id.gid)
}
