//! What operators see and change, on several servers.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::Arc;

use pactum_core::id::{Gid, TransactionId};
use pactum_core::majority::majority;
use pactum_core::outcome::{Decision, LookUpResult};

use super::server::{Servers, Told};
use super::{MajorityLog, surviving};
use crate::decision_log::postgres::PostgresLog;
use crate::decision_log::{
    AuditDraft, AuditEntry, AuditPage, DecisionLog, DecisionLogError, HeuristicRecord, ListPage, LogProbe,
    StoredHeuristic, StoredState, StoredTransaction, whole_gids,
};

/// Merges pages that are sorted by gid, newest first. An item counts if one server has it and another one is away, or if
/// so many have it that the others are no majority, or if it `survives`. `join` merges what two servers have of one item.
/// Returns the items, and where the next page begins if there are more.
fn merge<T, K: Ord + Copy>(
    servers: usize,
    limit: u32,
    pages: Vec<Vec<T>>,
    key: impl Fn(&T) -> (Reverse<Gid>, K),
    join: impl Fn(&mut T, T),
    survives: impl Fn(&T) -> bool,
) -> (Vec<T>, Option<Gid>) {
    let needed = if pages.len() < servers { 1 } else { servers - majority(servers) + 1 };
    let full = pages.iter().filter(|page| !page.is_empty() && page.len() >= limit as usize);
    // Beyond the end of a full page, that server may have more.
    let end = full.filter_map(|page| page.last()).map(|last| key(last).0.0).max();
    let mut found: BTreeMap<(Reverse<Gid>, K), (T, usize)> = BTreeMap::new();
    for item in pages.into_iter().flatten().filter(|item| end.is_none_or(|end| key(item).0.0 >= end)) {
        match found.entry(key(&item)) {
            std::collections::btree_map::Entry::Vacant(new) => drop(new.insert((item, 1))),
            std::collections::btree_map::Entry::Occupied(mut known) => {
                let (known, count) = known.get_mut();
                join(known, item);
                *count += 1;
            }
        }
    }
    let items = found
        .into_values()
        .filter(|(item, count)| *count >= needed || survives(item))
        .map(|(item, _)| item)
        .collect();
    (items, end)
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
        let survives = |stored: &StoredTransaction| surviving.contains(&stored.id);
        let (mut found, end) =
            merge(servers.count(), page.limit, pages, |stored| (Reverse(stored.id.gid), ()), join, survives);
        if !found.is_empty() || end.is_none() {
            found.truncate(page.limit as usize);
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
    for heuristic in other.heuristics {
        if !known.heuristics.iter().any(|known| known.branch.id == heuristic.branch.id) {
            known.heuristics.push(heuristic);
        }
    }
}

fn answers<T>(told: Vec<Told<T>>) -> Vec<T> {
    told.into_iter().map(|told| told.answer).collect()
}

/// The heuristic outcomes of these transactions.
pub(super) async fn heuristics(
    servers: &Servers,
    gids: &[Gid],
) -> Result<Vec<HeuristicRecord>, DecisionLogError> {
    let asked = gids.to_vec();
    let ask = move |log: Arc<PostgresLog>, _| {
        let gids = asked.clone();
        async move { log.heuristics(&gids).await }
    };
    let pages = answers(servers.ask(ask).await?);
    let key = |record: &HeuristicRecord| (Reverse(record.id.gid), record.branch.id);
    let doubted = surviving::owners_of_rare(servers, &pages, |record| record).await?;
    let survives = |record: &HeuristicRecord| doubted.contains(&record.id.incarnation);
    let (mut found, _) = merge(servers.count(), u32::MAX, pages, key, |_, _| {}, survives);
    found.sort_by_key(|record| (record.id.gid, record.branch.id));
    Ok(found)
}

/// One page of all heuristic outcomes.
pub(super) async fn list_heuristics(
    servers: &Servers,
    mut before: Option<Gid>,
    limit: u32,
) -> Result<Vec<StoredHeuristic>, DecisionLogError> {
    loop {
        let ask = move |log: Arc<PostgresLog>, _| async move { log.list_heuristics(before, limit).await };
        let pages = answers(servers.ask_patiently(ask).await?);
        let doubted = surviving::owners_of_rare(servers, &pages, |stored| &stored.record).await?;
        let survives = |stored: &StoredHeuristic| doubted.contains(&stored.record.id.incarnation);
        let key =
            |stored: &StoredHeuristic| (Reverse(stored.record.id.gid), Reverse(stored.record.branch.id));
        let join = |known: &mut StoredHeuristic, other: StoredHeuristic| {
            known.decision = known.decision.or(other.decision);
        };
        let (found, end) = merge(servers.count(), limit, pages, key, join, survives);
        if !found.is_empty() || end.is_none() {
            return Ok(whole_gids(found, limit));
        }
        before = end;
    }
}

/// Clears heuristic outcomes that agree with the decision.
pub(super) async fn clear_agreeing_heuristics(
    servers: &Servers,
) -> Result<Vec<HeuristicRecord>, DecisionLogError> {
    let told = servers.ask(|log, _| async move { log.clear_agreeing_heuristics().await }).await?;
    let mut cleared: Vec<HeuristicRecord> = Vec::new();
    for record in answers(told).into_iter().flatten() {
        if !cleared.iter().any(|known| (known.id.gid, known.branch.id) == (record.id.gid, record.branch.id)) {
            cleared.push(record);
        }
    }
    Ok(cleared)
}

/// Entries of all servers, by their numbers.
pub(super) async fn audit(
    servers: &Servers,
    page: AuditPage,
    limit: u32,
) -> Result<Vec<AuditEntry>, DecisionLogError> {
    let told = servers.ask_patiently(move |log, _| async move { log.audit(page, limit).await }).await?;
    let mut entries: Vec<AuditEntry> = answers(told).into_iter().flatten().collect();
    match page {
        AuditPage::After(_) => entries.sort_by_key(|entry| entry.number),
        AuditPage::Before(_) => entries.sort_by_key(|entry| Reverse(entry.number)),
    }
    entries.truncate(limit as usize);
    Ok(entries)
}

/// Acts without an end on any server.
pub(super) async fn unended_audits(servers: &Servers) -> Result<Vec<AuditEntry>, DecisionLogError> {
    let told = servers.ask_patiently(|log, _| async move { log.unended_audits().await }).await?;
    let mut entries: Vec<AuditEntry> = answers(told).into_iter().flatten().collect();
    let numbers: Vec<u64> = entries.iter().map(|entry| entry.number).collect();
    if !numbers.is_empty() {
        // The end may be on another server than the beginning.
        let ask = move |log: Arc<PostgresLog>, _| {
            let numbers = numbers.clone();
            async move { log.ended_audits(numbers).await }
        };
        let ended: BTreeSet<u64> = answers(servers.ask_patiently(ask).await?).into_iter().flatten().collect();
        entries.retain(|entry| !ended.contains(&entry.number));
    }
    entries.sort_by_key(|entry| entry.number);
    Ok(entries)
}

/// Adds an entry on the first server that accepts it.
pub(super) async fn append_audit(
    servers: &Servers,
    draft: &AuditDraft,
) -> Result<AuditEntry, DecisionLogError> {
    first(servers, |log| async move { log.append_audit(draft).await }).await
}

/// Measures the server that is second to answer, since a decision waits for it.
pub(super) async fn probe(servers: &Servers) -> Result<LogProbe, DecisionLogError> {
    let mut probes = answers(servers.ask(|log, _| async move { log.probe().await }).await?);
    probes.sort_by_key(|probe| probe.write);
    let place = servers.majority() - 1;
    probes.get(place).copied().ok_or_else(|| DecisionLogError::Database("too few servers answer".into()))
}

async fn first<T, A>(servers: &Servers, ask: impl Fn(Arc<PostgresLog>) -> A) -> Result<T, DecisionLogError>
where
    A: Future<Output = Result<T, DecisionLogError>>,
{
    let mut failure = None;
    for server in servers.all() {
        match server.ask(&ask).await {
            Err(error @ DecisionLogError::Database(_)) => failure = Some(error),
            Err(error) if server.is_wrong(&error) => failure = failure.or(Some(error)),
            answer => return answer,
        }
    }
    Err(failure.unwrap_or_else(|| DecisionLogError::Database("no server of the log answers".into())))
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
