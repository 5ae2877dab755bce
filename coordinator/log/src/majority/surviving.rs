//! Commits that *survive*: some servers hold one, and too many have lost their votes to tell whether it was decided.
//!
//! Most likely it was, and a database may have carried it out. But the lost servers may also have aborted the transaction
//! without the others. So it is shown to operators, and waits until one of them releases its owner (`releasing.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pactum_core::id::{Incarnation, TransactionId};
use pactum_core::majority::{Answer, Choice, Reading, choose, majority, read};
use pactum_core::outcome::Decision;
use pactum_core::proof::History;
use pactum_timers::majority::NEEDED_ANSWER;

use super::merging;
use super::merging::by_transaction;
use super::server::{Servers, Told};
use crate::postgres::PostgresLog;
use crate::postgres::member::healing;
use crate::postgres::member::votes::{Asked, Vote, Votes};
use crate::{DecisionLog as _, DecisionLogError, Proposal, StoredState, StoredTransaction, UndecidedRecord};

/// The incarnations on which no majority votes.
pub(super) async fn doubted_of(
    servers: &Servers,
    asked: Vec<Incarnation>,
) -> Result<BTreeSet<Incarnation>, DecisionLogError> {
    if asked.is_empty() {
        return Ok(BTreeSet::new());
    }
    let all = BTreeSet::from_iter(asked);
    let asked: Vec<Incarnation> = all.iter().copied().collect();
    let ask = move |log: Arc<PostgresLog>, _| {
        let asked = asked.clone();
        async move { log.doubted_of(&asked).await }
    };
    let agree = |told: &[Told<_>]| told.iter().all(|other| other.answer == told[0].answer);
    let told = servers.read(ask, || Some(all.clone()), agree, NEEDED_ANSWER.get()).await?;
    let doubted = told.into_iter().map(|told| told.answer.into_iter().collect());
    Ok(merging::by_too_many(servers.count(), doubted).into_iter().collect())
}

/// A heartbeat is on a majority. So it is lost if a majority answers, and none of these has it.
pub(super) async fn lost_heartbeats(
    servers: &Servers,
    ids: Vec<TransactionId>,
) -> Result<BTreeSet<TransactionId>, DecisionLogError> {
    let all: BTreeSet<TransactionId> = ids.iter().copied().collect();
    let ask = move |log: Arc<PostgresLog>, _| {
        let ids = ids.clone();
        async move { log.lost_heartbeats(&ids).await }
    };
    let is_found = |told: &[Told<BTreeSet<_>>]| told.iter().any(|told| told.answer.is_empty());
    let told = servers.read(ask, || Some(all.clone()), is_found, NEEDED_ANSWER.get()).await?;
    Ok(all.into_iter().filter(|id| told.iter().all(|told| told.answer.contains(id))).collect())
}

/// Every server notes a release, so one that still knows of it is enough.
pub(super) async fn histories(
    servers: &Servers,
    asked: Vec<Incarnation>,
) -> Result<BTreeMap<Incarnation, History>, DecisionLogError> {
    let (doubted, all) = (doubted_of(servers, asked.clone()).await?, asked.clone());
    let ask = move |log: Arc<PostgresLog>, _| {
        let asked = asked.clone();
        async move { log.histories(&asked).await }
    };
    let agree = |told: &[Told<_>]| told.iter().all(|other| other.answer == told[0].answer);
    let told = servers.read(ask, || Some(BTreeMap::new()), agree, NEEDED_ANSWER.get()).await?;
    let history = |id: Incarnation| {
        let is_told = |history: &History| told.iter().any(|told| told.answer.get(&id) == Some(history));
        let first = [History::Released, History::Whole, History::Absent].into_iter().find(is_told);
        (id, first.filter(|_| !doubted.contains(&id)).unwrap_or(History::Doubted))
    };
    Ok(all.into_iter().map(history).collect())
}

/// Tells new servers of the owners of surviving commits, so that these are listed as in doubt. A takeover does that only
/// for an owner that was live.
pub(super) async fn announce(
    servers: &Servers,
    histories: &[healing::History],
) -> Result<(), DecisionLogError> {
    let all: BTreeSet<Incarnation> =
        histories.iter().flat_map(|history| history.coordinators.keys()).copied().collect();
    for owner in all {
        let known = || histories.iter().filter_map(|history| history.coordinators.get(&owner));
        if known().count() == histories.len()
            || known().filter(|known| known.votes).count() >= majority(histories.len())
        {
            continue;
        }
        let first = servers.ask_all(move |log| async move { log.commits_of(owner, 0, 1).await }).await?;
        // It may have been starting when the histories were read.
        if first.iter().any(|first| !first.is_empty()) && !doubted_of(servers, vec![owner]).await?.is_empty()
        {
            servers.ask_all(move |log| async move { log.end_for_ever(owner).await }).await?;
        }
    }
    Ok(())
}

/// The record that a release keeps, and its ballot. If one of these servers still has the decision, it is this.
pub(super) fn kept(servers: usize, votes: &[Vote]) -> Option<&(u64, Proposal)> {
    let held: Vec<_> = votes.iter().map(|vote| &vote.answer.holds).collect();
    let Choice::Adopt(chosen) = choose(servers, &held) else { return None };
    held.into_iter().flatten().filter(|(_, record)| record == chosen).max_by_key(|(ballot, _)| *ballot)
}

/// Those of these transactions whose commits survive.
pub(super) async fn among(
    servers: &Servers,
    ids: &[TransactionId],
) -> Result<BTreeSet<TransactionId>, DecisionLogError> {
    let doubted = doubted_of(servers, ids.iter().map(|id| id.incarnation).collect()).await?;
    let ids: Vec<TransactionId> =
        ids.iter().filter(|id| doubted.contains(&id.incarnation)).copied().collect();
    if ids.is_empty() {
        return Ok(BTreeSet::new());
    }
    let asked: Vec<Asked> = ids.iter().map(|id| (id.gid, Some(id.incarnation))).collect();
    let ask = move |log: Arc<PostgresLog>, _| {
        let asked = asked.clone();
        async move { log.votes(asked).await }
    };
    let of_empty = || Some(vec![Some(Vote::NONE); ids.len()]);
    let told = servers.read(ask, of_empty, |told| servers.are_all_heard(told), NEEDED_ANSWER.get()).await?;
    Ok(by_votes(servers.count(), ids, told.into_iter().map(|told| told.answer)))
}

/// The same by the servers' votes on these transactions, whose owners are in doubt.
pub(super) fn by_votes(
    servers: usize,
    ids: Vec<TransactionId>,
    of_servers: impl IntoIterator<Item = Votes>,
) -> BTreeSet<TransactionId> {
    let votes = by_transaction(ids.len(), of_servers);
    let survives = |(id, votes): &(TransactionId, Vec<Vote>)| {
        let answers: Vec<Answer<Proposal>> = votes.iter().map(|vote| vote.answer.clone()).collect();
        let kept = kept(servers, votes).map(|(_, kept)| (kept.record.id, kept.record.decision));
        kept == Some((*id, Decision::Commit)) && !matches!(read(servers, &answers), Reading::Stands(_))
    };
    ids.into_iter().zip(votes).filter(survives).map(|(id, _)| id).collect()
}

/// Shows the surviving commits in the servers' pages as undecided, with their branches. Returns which they are.
pub(super) async fn in_pages(
    servers: &Servers,
    pages: &mut [Vec<StoredTransaction>],
) -> Result<BTreeSet<TransactionId>, DecisionLogError> {
    let decided = |page: &Vec<StoredTransaction>| -> Vec<TransactionId> {
        let decided = page.iter().filter(|stored| matches!(stored.state, StoredState::Decided { .. }));
        decided.map(|stored| stored.id).collect()
    };
    let surviving = among(servers, &merging::by_few(servers.count(), pages.iter().map(decided))).await?;
    for stored in pages.iter_mut().flatten().filter(|stored| surviving.contains(&stored.id)) {
        if let StoredState::Decided { record, decided_at, .. } = &stored.state {
            let record = UndecidedRecord {
                id: stored.id,
                branches: record.branches.iter().map(|decided| decided.branch.clone()).collect(),
                details: record.details.as_ref().clone(),
                age: decided_at.elapsed().unwrap_or_default(),
            };
            stored.state = StoredState::Undecided { record };
        }
    }
    Ok(surviving)
}
