//! Heuristic outcomes on several servers.
//!
//! An outcome is stored on a majority, and dismissed by deleting it on a majority. So it counts unless a majority lacks it.
//! Only servers that vote on its owner are counted for that: the others may have lost it. They get the outcomes before they
//! get their votes (`healing.rs`).
//!
//! A later report replaces an outcome, also on a majority. If the servers differ and no majority agrees, it is not known
//! which report is the later one, and the outcome is *hazard*.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::SystemTime;

use pactum_core::id::{Gid, Incarnation};
use pactum_core::outcome::HeuristicOutcome;

use super::copying::PAGE;
use super::server::{Servers, Told, answers};
use crate::postgres::PostgresLog;
use crate::{DecisionLog as _, DecisionLogError, HeuristicRecord, StoredHeuristic, whole_gids};

/// An outcome that counts.
struct Kept {
    stored: StoredHeuristic,
    /// The places of the servers that have answered without it.
    lacking: Vec<usize>,
}

/// The heuristic outcomes of these transactions.
pub(super) async fn of(servers: &Servers, gids: &[Gid]) -> Result<Vec<HeuristicRecord>, DecisionLogError> {
    let asked = gids.to_vec();
    let ask = move |log: Arc<PostgresLog>, _| {
        let gids = asked.clone();
        let stored = |record| StoredHeuristic { record, recorded_at: SystemTime::UNIX_EPOCH, decision: None };
        async move { Ok(log.heuristics(&gids).await?.into_iter().map(stored).collect()) }
    };
    let kept = merge(servers, servers.ask_patiently(ask).await?).await?;
    Ok(kept.into_iter().rev().map(|kept| kept.stored.record).collect())
}

/// One page of all heuristic outcomes.
pub(super) async fn page(
    servers: &Servers,
    mut before: Option<Gid>,
    limit: u32,
) -> Result<Vec<StoredHeuristic>, DecisionLogError> {
    let mut found = Vec::new();
    while found.len() < limit as usize {
        let ask = move |log: Arc<PostgresLog>, _| async move { log.list_heuristics(before, limit).await };
        let mut pages = servers.ask_patiently(ask).await?;
        let Some(end) = cut(&mut pages) else { break };
        before = Some(end);
        found.extend(merge(servers, pages).await?.into_iter().map(|kept| kept.stored));
    }
    Ok(whole_gids(found, limit))
}

/// Gives every server the outcomes that count.
pub(super) async fn copy(servers: &Servers) -> Result<(), DecisionLogError> {
    let mut before = None;
    loop {
        let pages =
            servers.ask_all(move |log| async move { log.list_heuristics(before, PAGE).await }).await?;
        let mut pages = Told::of_all(pages);
        let Some(end) = cut(&mut pages) else { return Ok(()) };
        before = Some(end);
        let kept = merge(servers, pages).await?;
        for server in servers.all() {
            let lacking = kept.iter().filter(|kept| kept.lacking.contains(&server.place()));
            let lacking: Vec<StoredHeuristic> = lacking.map(|kept| kept.stored.clone()).collect();
            if !lacking.is_empty() {
                server.ask(|log| async move { log.keep_heuristics(lacking).await }).await?;
            }
        }
    }
}

/// Cuts the pages to the gids that all of them cover, and returns the last. `None` if all are empty. Even a short page may
/// have more after it, since it holds whole transactions.
fn cut(pages: &mut [Told<Vec<StoredHeuristic>>]) -> Option<Gid> {
    let end = pages.iter().filter_map(|page| page.answer.last()).map(|last| last.record.id.gid).max()?;
    for page in pages {
        page.answer.retain(|stored| stored.record.id.gid >= end);
    }
    Some(end)
}

/// The outcomes that count, newest gid first.
async fn merge(
    servers: &Servers,
    pages: Vec<Told<Vec<StoredHeuristic>>>,
) -> Result<Vec<Kept>, DecisionLogError> {
    let places: Vec<usize> = pages.iter().map(|page| page.place).collect();
    let mut held: BTreeMap<_, Vec<(usize, StoredHeuristic)>> = BTreeMap::new();
    for Told { place, answer } in pages {
        for stored in answer {
            held.entry(Reverse((stored.record.id.gid, stored.record.branch.id)))
                .or_default()
                .push((place, stored));
        }
    }
    let mut kept: Vec<Kept> =
        held.values().map(|versions| join(servers.majority(), &places, versions)).collect();
    let is_rare = |kept: &Kept| kept.lacking.len() >= servers.majority();
    let owners: BTreeSet<Incarnation> =
        kept.iter().filter(|kept| is_rare(kept)).map(|kept| kept.stored.record.id.incarnation).collect();
    if owners.is_empty() {
        return Ok(kept);
    }
    let (owners, mut doubted) = (&Vec::from_iter(owners), BTreeMap::new());
    for place in places {
        doubted.insert(
            place,
            servers.all()[place].ask(|log| async move { log.doubted_of(owners).await }).await?,
        );
    }
    kept.retain(|Kept { stored, lacking }| {
        let voting = lacking.iter().filter(|place| !doubted[*place].contains(&stored.record.id.incarnation));
        voting.count() < servers.majority()
    });
    Ok(kept)
}

/// Puts together what some of the servers in `places` have of one branch.
fn join(majority: usize, places: &[usize], versions: &[(usize, StoredHeuristic)]) -> Kept {
    let all = || versions.iter().map(|(_, stored)| stored);
    let outcomes = || all().map(|stored| stored.record.outcome);
    let needed = majority.min(versions.len());
    let agreed = outcomes().find(|outcome| outcomes().filter(|other| other == outcome).count() >= needed);
    let mut stored = versions[0].1.clone();
    stored.record.outcome = agreed.unwrap_or(HeuristicOutcome::Hazard);
    stored.decision = all().find_map(|stored| stored.decision);
    let lacks = |place: &usize| versions.iter().all(|(holder, _)| holder != place);
    Kept { stored, lacking: places.iter().copied().filter(lacks).collect() }
}

/// Dismisses the outcomes of a transaction. A server that misses this keeps them, so slow ones are waited for.
pub(super) async fn forget(servers: &Servers, gid: Gid) -> Result<u64, DecisionLogError> {
    let told = servers.ask_patiently(move |log, _| async move { log.forget_heuristics(gid).await }).await?;
    Ok(answers(told).into_iter().max().unwrap_or(0))
}

/// Clears heuristic outcomes that agree with the decision.
pub(super) async fn clear_agreeing(servers: &Servers) -> Result<Vec<HeuristicRecord>, DecisionLogError> {
    let told = servers.ask(|log, _| async move { log.clear_agreeing_heuristics().await }).await?;
    let mut cleared: Vec<HeuristicRecord> = Vec::new();
    for record in answers(told).into_iter().flatten() {
        if !cleared.iter().any(|known| (known.id.gid, known.branch.id) == (record.id.gid, record.branch.id)) {
            cleared.push(record);
        }
    }
    Ok(cleared)
}
