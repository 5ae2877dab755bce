//! Which transactions may have a branch that has not ended. Relays ask this before they send a message.

use std::collections::BTreeSet;

use pactum_core::id::{Gid, Incarnation, TransactionId};
use pactum_core::outcome::LookUpResult;
use uuid::Uuid;

use crate::{DecisionLog, DecisionLogError, ListPage};

/// How many unfinished transactions are read at once.
const PAGE: u32 = 1000;

/// Those of these transactions that the log does not show as finished. The caller must have seen a branch of each committed,
/// so each is decided.
///
/// Finish marks and stragglers are never ahead of the branches. A transaction without a record was committed in one phase,
/// or is finished and forgotten, unless its owner is in doubt.
///
/// # Errors
/// The log could not be read.
pub async fn unfinished_of(
    log: &dyn DecisionLog,
    ids: &BTreeSet<TransactionId>,
) -> Result<BTreeSet<TransactionId>, DecisionLogError> {
    if ids.is_empty() {
        return Ok(BTreeSet::new());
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
    let doubted = log.doubted_of(&Vec::from_iter(owners)).await?;
    let doubted: Vec<_> = ids.iter().copied().filter(|id| doubted.contains(&id.incarnation)).collect();
    if !doubted.is_empty() {
        let records = doubted.iter().zip(log.look_up_owned(&doubted).await?);
        listed.extend(
            records.filter(|(_, found)| !matches!(found, LookUpResult::Stands(_))).map(|(id, _)| id.gid),
        );
    }
    Ok(ids.iter().filter(|id| listed.contains(&id.gid)).copied().collect())
}
