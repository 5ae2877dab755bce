//! An operator gives the servers their votes on an incarnation back, although too many of them have lost something.
//!
//! Afterwards servers without a record can abort a transaction. So first they get what the others still have:
//!
//! 1. Every server ends the incarnation, and binds its vote to the present servers. What lost ones had promised is void.
//! 2. Of each transaction, the record of the highest ballot is copied to all. So are heuristic outcomes, and the highest
//!    floor.
//! 3. Every server votes again.
//!
//! It needs all servers, and can be repeated. `proto/core/checks/tests/majority/release.rs` has a model of it.

use std::collections::BTreeSet;
use std::sync::Arc;

use pactum_core::id::{Gid, Incarnation, TransactionId};
use pactum_core::outcome::Decision;

use super::copying::{self, Page, votes};
use super::merging::by_transaction;
use super::server::Servers;
use super::{finishing, founding, healing, heuristics, merging, recovering, surviving};
use crate::codec::{self, DecisionColumns};
use crate::postgres::PostgresLog;
use crate::postgres::member::healing::{History, StoredCommit};
use crate::postgres::member::seat::refused;
use crate::postgres::member::votes::Asked;
use crate::{DecisionLog as _, DecisionLogError, Release};

/// As long as a majority votes on an incarnation, it is not released: a server that has lost votes could contradict the
/// others.
pub(super) async fn release(
    servers: &Servers,
    which: Release,
    reason: &str,
) -> Result<u64, DecisionLogError> {
    let histories = histories(servers).await?;
    let owners = owners(servers, &histories, which).await?;
    if owners.is_empty() {
        return Ok(0);
    }
    let all: Vec<String> = histories.iter().map(|history| history.identity.clone()).collect();
    let each = || servers.all().iter().zip(all.clone());
    for owner in owners.iter().copied() {
        servers.ask_all(move |log| async move { log.end_for_ever(owner).await }).await?;
        for (server, identity) in each() {
            let all = all.clone();
            server.ask(|log| async move { log.bind_anew(identity, owner, all).await }).await?;
        }
        let mut next = Some(0);
        while let Some(after) = next {
            let page = Page::read(servers, owner, after).await?;
            copy(servers, &histories, owner, &page).await?;
            next = page.end;
        }
        // What is unfinished is listed now.
        for (server, identity) in each() {
            server.ask(|log| async move { log.end_all(identity, vec![owner]).await }).await?;
        }
    }
    copy_aborts(servers, &all, &owners).await?;
    // Afterwards an outcome on few servers would count as dismissed.
    heuristics::copy(servers).await?;
    copy_floor(servers).await?;
    for owner in owners.iter().copied() {
        for (server, identity) in each() {
            let (all, reason) = (all.clone(), reason.to_owned());
            server.ask(|log| async move { log.release_vote(identity, owner, all, reason).await }).await?;
        }
    }
    tracing::warn!(released = owners.len(), reason, "an operator lifted doubts");
    Ok(owners.len() as u64)
}

/// The surviving commits that a release would carry out. Unlike a listing, this hears every server or fails.
pub(super) async fn commits(
    servers: &Servers,
    which: Release,
) -> Result<BTreeSet<TransactionId>, DecisionLogError> {
    let mut found = BTreeSet::new();
    for owner in owners(servers, &histories(servers).await?, which).await? {
        let mut listed = BTreeSet::new();
        for server in servers.all() {
            listed.extend(recovering::unfinished_on(server, owner).await?);
        }
        let ids = Vec::from_iter(listed);
        let asked: Vec<Asked> = ids.iter().map(|id| (id.gid, Some(owner))).collect();
        found.extend(surviving::by_votes(servers.count(), ids, votes(servers, asked).await?));
    }
    Ok(found)
}

/// The incarnations that are meant, and on which no majority votes.
async fn owners(
    servers: &Servers,
    histories: &[History],
    which: Release,
) -> Result<BTreeSet<Incarnation>, DecisionLogError> {
    let meant: Vec<Incarnation> = match which {
        Release::One(incarnation) => vec![incarnation],
        Release::All => {
            let known = histories.iter().flat_map(|history| history.coordinators.keys());
            known.copied().collect::<BTreeSet<_>>().into_iter().collect()
        }
    };
    let ask = move |log: Arc<PostgresLog>| {
        let meant = meant.clone();
        async move { log.doubted_of(&meant).await }
    };
    let doubted = servers.ask_all(ask).await?.into_iter().map(Vec::from_iter);
    Ok(merging::by_too_many(servers.count(), doubted).into_iter().collect())
}

/// What each server knows. It must be admitted, since that changes its identity.
async fn histories(servers: &Servers) -> Result<Vec<History>, DecisionLogError> {
    let mut histories = Vec::new();
    for server in servers.all() {
        let read = |log: Arc<PostgresLog>| async move {
            log.membership().await?.servers.ok_or_else(founding::not_admitted)?;
            log.history().await
        };
        histories.push(server.ask(read).await.map_err(|error| {
            DecisionLogError::Refused {
                setting: "a server of the log",
                found: format!("missing, {server} ({})", crate::causes::chain(&error)),
                remedy: "a release needs every server, since one may hold the only copy of a commit; start it, or give an \
                         empty database if its data is lost",
            }
        })?);
    }
    Ok(histories)
}

/// Gives all servers the same record of each transaction in this page, and lists the commits that may be unfinished.
async fn copy(
    servers: &Servers,
    histories: &[History],
    owner: Incarnation,
    page: &Page,
) -> Result<(), DecisionLogError> {
    let commits = page.commits();
    let asked: Vec<Asked> = commits.keys().map(|gid| (*gid, Some(owner))).collect();
    let votes = by_transaction(commits.len(), votes(servers, asked).await?);
    let knows_end = |(place, commit): &(usize, &StoredCommit)| {
        commit.is_marked || histories[*place].coordinators.get(&owner).is_some_and(|known| known.recovered)
    };
    let (mut records, mut unfinished, mut aborted) = (Vec::new(), Vec::new(), Vec::new());
    for ((gid, holders), votes) in commits.into_iter().zip(votes) {
        if votes.len() < servers.count() {
            return Err(codec::corrupt(gid, "on one of the log's servers".to_owned()));
        }
        let kept = surviving::kept(servers.count(), &votes);
        let Some((ballot, kept)) = kept.filter(|(_, kept)| kept.record.id.incarnation == owner) else {
            continue;
        };
        let columns = DecisionColumns::of(kept).map_err(|problem| codec::corrupt(gid, problem.to_owned()))?;
        records.push(StoredCommit { ballot: ballot.cast_signed(), columns, ..*holders[0].1 });
        if kept.record.decision == Decision::Abort {
            aborted.push(gid);
        } else if copying::is_straggler(&holders) || !holders.iter().any(knows_end) {
            if page.standing(&holders).is_none() {
                tracing::warn!(%gid, "a commit that survived on a minority of the log's servers becomes the decision");
            }
            unfinished.push(gid);
        }
    }
    for (server, history) in servers.all().iter().zip(histories) {
        let (identity, records, unfinished) = (history.identity.clone(), records.clone(), unfinished.clone());
        server.ask(|log| async move { log.copy_commits(identity, owner, records, unfinished).await }).await?;
    }
    finishing::remove_stragglers(servers, aborted).await
}

/// An abort may have replaced a commit that a slow closing has read before, and still wants to write. Call this after the
/// commits were copied, so that an abort which lost against one is gone.
async fn copy_aborts(
    servers: &Servers,
    all: &[String],
    owners: &BTreeSet<Incarnation>,
) -> Result<(), DecisionLogError> {
    for from in servers.all() {
        let mut next = Some(Gid::NIL);
        while let Some(after) = next {
            let owners: Vec<Incarnation> = owners.iter().copied().collect();
            let (aborts, end) = from.ask(|log| async move { log.aborts_of(owners, after).await }).await?;
            for (owner, aborts) in aborts {
                for to in servers.all() {
                    let (identity, aborts) = (all[to.place()].clone(), aborts.clone());
                    to.ask(|log| async move { log.copy_commits(identity, owner, aborts, Vec::new()).await })
                        .await?;
                }
            }
            next = end;
        }
    }
    Ok(())
}

/// A commit that was deleted below one server's floor must not be aborted by the others.
async fn copy_floor(servers: &Servers) -> Result<(), DecisionLogError> {
    let floor =
        healing::histories(servers).await?.iter().map(|history| history.floor).max().unwrap_or(Gid::NIL);
    let raised = servers.ask_all(move |log| async move { healing::raise_floor(&log, floor).await }).await?;
    if raised.contains(&false) {
        return Err(refused(
            "not ready: one has old commits of other coordinators that are not recovered".into(),
            "start a coordinator, and then release all incarnations at once",
        ));
    }
    Ok(())
}
