//! What the log proves of a transaction's end: for relays before they send a message, and for questions about an outcome.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

use pactum_core::id::{Gid, Incarnation, TransactionId};
use pactum_core::outcome::LookUpResult;
use pactum_core::proof::{History, Proof};
use uuid::Uuid;

use crate::{DecisionLog, DecisionLogError, ListPage, LogEventKind, heartbeats};

/// How many unfinished transactions are read at once.
const PAGE: u32 = 1000;

/// The proof for each of these transactions. One without a commit record may count as finished.
///
/// # Errors
/// The log could not be read.
pub async fn proofs_of(
    log: &dyn DecisionLog,
    ids: &BTreeSet<TransactionId>,
) -> Result<BTreeMap<TransactionId, Proof>, DecisionLogError> {
    if ids.is_empty() {
        return Ok(BTreeMap::new());
    }
    let (mut unread, mut listed) = (ids.iter().map(|id| id.gid).collect::<BTreeSet<_>>(), BTreeSet::new());
    while let Some(highest) = unread.last() {
        let before =
            highest.as_uuid().as_u128().checked_add(1).map(|next| Gid::from_uuid(Uuid::from_u128(next)));
        let page = log.list(&ListPage { limit: PAGE, before, part: None, unfinished_only: true }).await?;
        // A short page need not be the last.
        let Some(lowest) = page.last() else { break };
        let read = unread.split_off(&lowest.id.gid);
        listed.extend(page.iter().map(|stored| stored.id.gid).filter(|gid| read.contains(gid)));
    }
    let owners: BTreeSet<Incarnation> = ids.iter().map(|id| id.incarnation).collect();
    let histories = log.histories(&Vec::from_iter(owners)).await?;
    let whole = ids.iter().filter(|id| histories.get(&id.incarnation) == Some(&History::Whole));
    let lost = heartbeats::lacking(log, whole.copied().collect()).await?;
    let proof = |id: &TransactionId| Proof {
        history: histories
            .get(&id.incarnation)
            .filter(|_| !lost.contains(id))
            .map_or(History::Doubted, |it| *it),
        is_finished: !listed.contains(&id.gid),
    };
    Ok(ids.iter().map(|id| (*id, proof(id))).collect())
}

/// Those of these transactions that the log does not show as finished. The caller must have seen a branch of each committed,
/// so each is decided.
///
/// Finish marks and stragglers are never ahead of the branches. A transaction without a record was committed in one phase,
/// or is finished and forgotten, or an operator has settled it. That does not hold if its owner is in doubt. Nor does it if the
/// log lacks the owner, as a former primary does, unless an operator has released all since the transaction began.
///
/// # Errors
/// The log could not be read.
pub async fn unfinished_of(
    log: &dyn DecisionLog,
    ids: &BTreeSet<TransactionId>,
) -> Result<BTreeSet<TransactionId>, DecisionLogError> {
    let proofs = proofs_of(log, ids).await?;
    let mut released_at = None;
    if proofs.values().any(|proof| proof.history == History::Absent) {
        let mut events = log.status().await?.events.into_iter();
        released_at =
            events.find(|it| it.kind == LogEventKind::Released && it.incarnation.is_none()).map(|it| it.at);
    }
    let (mut unfinished, mut doubted) = (BTreeSet::new(), Vec::new());
    for (id, Proof { history, is_finished }) in proofs {
        if !is_finished || history == History::Absent && released_at.is_none_or(|at| at < began(id.gid)) {
            unfinished.insert(id);
        } else if history == History::Doubted {
            doubted.push(id);
        }
    }
    if !doubted.is_empty() {
        let records = doubted.iter().zip(log.look_up_owned(&doubted).await?);
        unfinished.extend(
            records.filter(|(_, found)| !matches!(found, LookUpResult::Stands(_))).map(|(id, _)| *id),
        );
    }
    Ok(unfinished)
}

/// By the log's clock, from which applications take the time in their gids.
fn began(gid: Gid) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(gid.millis())
}
