//! What operators see and change, on several servers.

use std::cmp::Reverse;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pactum_core::id::{Gid, TransactionId};
use pactum_core::majority::majority;
use pactum_core::outcome::{Decision, LookUpResult};

use super::server::{Servers, answers};
use super::{MajorityLog, heuristics, surviving};
use crate::postgres::PostgresLog;
use crate::{DecisionLog, DecisionLogError, ListPage, LogProbe, StoredState, StoredTransaction};

/// Merges pages that are sorted by gid, newest first. A transaction counts if one server has it and another one is away, or
/// if so many have it that the others are no majority, or if it is `surviving`. Returns the transactions, and where the
/// next page begins if there are more.
fn merge(
    servers: usize,
    limit: u32,
    pages: Vec<Vec<StoredTransaction>>,
    surviving: &BTreeSet<TransactionId>,
) -> (Vec<StoredTransaction>, Option<Gid>) {
    let needed = if pages.len() < servers { 1 } else { servers - majority(servers) + 1 };
    let full = pages.iter().filter(|page| page.len() >= limit as usize);
    // Beyond the end of a full page, that server may have more.
    let end = full.filter_map(|page| page.last()).map(|last| last.id.gid).max();
    let mut found: BTreeMap<Reverse<Gid>, (StoredTransaction, usize)> = BTreeMap::new();
    for stored in pages.into_iter().flatten().filter(|stored| end.is_none_or(|end| stored.id.gid >= end)) {
        match found.entry(Reverse(stored.id.gid)) {
            Entry::Vacant(new) => drop(new.insert((stored, 1))),
            Entry::Occupied(mut known) => {
                let (known, count) = known.get_mut();
                join(known, stored);
                *count += 1;
            }
        }
    }
    let counted =
        found.into_values().filter(|(stored, count)| *count >= needed || surviving.contains(&stored.id));
    (counted.map(|(stored, _)| stored).collect(), end)
}

/// One page of the transactions on any of the servers.
pub(super) async fn list(
    servers: &Servers,
    page: &ListPage,
) -> Result<Vec<StoredTransaction>, DecisionLogError> {
    let mut page = page.clone();
    loop {
        let asked = page.clone();
        let ask = move |log: Arc<PostgresLog>, _| {
            let page = asked.clone();
            async move { log.list(&page).await }
        };
        let mut pages = answers(servers.ask_patiently(ask).await?);
        let surviving = surviving::in_pages(servers, &mut pages).await?;
        let (mut found, end) = merge(servers.count(), page.limit, pages, &surviving);
        if !found.is_empty() || end.is_none() {
            found.truncate(page.limit as usize);
            count_heuristics(servers, &mut found).await?;
            return Ok(found);
        }
        page.before = end;
    }
}

/// Merges what two servers have of a transaction: a decision tells more than a prepare record.
fn join(known: &mut StoredTransaction, other: StoredTransaction) {
    match (&mut known.state, other.state) {
        (StoredState::Decided { finished, .. }, StoredState::Decided { finished: other, .. }) => {
            *finished |= other;
        }
        (state @ StoredState::Undecided { .. }, other @ StoredState::Decided { .. }) => *state = other,
        (_, StoredState::Undecided { .. }) => {}
    }
    known.heuristics.extend(other.heuristics);
}

/// Replaces the heuristic outcomes that any server has by those that count.
async fn count_heuristics(
    servers: &Servers,
    found: &mut [StoredTransaction],
) -> Result<(), DecisionLogError> {
    let gids: Vec<Gid> =
        found.iter().filter(|stored| !stored.heuristics.is_empty()).map(|stored| stored.id.gid).collect();
    if !gids.is_empty() {
        let kept = heuristics::of(servers, &gids).await?;
        for stored in found {
            stored.heuristics =
                kept.iter().filter(|record| record.id.gid == stored.id.gid).cloned().collect();
        }
    }
    Ok(())
}

/// Measures the server that is second to answer, since a decision waits for it.
pub(super) async fn probe(servers: &Servers) -> Result<LogProbe, DecisionLogError> {
    let mut probes = answers(servers.ask(|log, _| async move { log.probe().await }).await?);
    probes.sort_by_key(|probe| probe.write);
    let place = servers.majority() - 1;
    probes.get(place).copied().ok_or_else(|| DecisionLogError::Database("too few servers answer".into()))
}

/// If a commit that was told is missing on a majority, the servers that lack it are put in doubt. It proves nothing if too
/// many servers do not vote on its owner, for example because one was replaced and another one had never heard of it.
pub(super) async fn hear_committed(
    log: &MajorityLog,
    told: &[TransactionId],
    by: &str,
) -> Result<Vec<TransactionId>, DecisionLogError> {
    let found = log.look_up_owned(told).await?;
    let is_missing = |(id, found): &(&TransactionId, LookUpResult)| match found {
        LookUpResult::Stands(record) => record.decision != Decision::Commit || record.id != **id,
        LookUpResult::NoRecord => true,
        LookUpResult::Forgotten | LookUpResult::Unknown => false,
    };
    let mut missing: Vec<TransactionId> =
        told.iter().zip(found).filter(is_missing).map(|(id, _)| *id).collect();
    if missing.is_empty() {
        return Ok(missing);
    }
    let mut is_proved = log.are_clear(&missing).await?.into_iter();
    missing.retain(|_| is_proved.next() == Some(true));
    if missing.is_empty() {
        return Ok(missing);
    }
    let (asked, by) = (missing.clone(), by.to_owned());
    let ask = move |log: Arc<PostgresLog>, _| {
        let (missing, by) = (asked.clone(), by.clone());
        async move { log.hear_committed(&missing, &by).await }
    };
    let new: BTreeSet<TransactionId> = answers(log.servers.ask(ask).await?).into_iter().flatten().collect();
    Ok(new.into_iter().collect())
}
