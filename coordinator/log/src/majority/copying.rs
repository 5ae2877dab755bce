//! Copies the decisions of a coordinator that has ended and is recovered to servers that lack them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pactum_core::id::{Gid, Incarnation, TransactionId};
use pactum_core::majority::majority;
use pactum_core::outcome::Decision;

use super::closing;
use super::finishing::remove_stragglers;
use super::merging::by_transaction;
use super::server::Servers;
use crate::DecisionLogError;
use crate::codec::{self, DecisionColumns};
use crate::postgres::PostgresLog;
use crate::postgres::member::healing::StoredCommit;
use crate::postgres::member::votes::{Asked, Vote};

/// So many commits are copied at once.
pub(super) const PAGE: u32 = 1000;

/// The same commit on several servers, with their places.
type Votes<'a> = Vec<(usize, &'a StoredCommit)>;

/// One page of the commits, on all servers.
pub(super) struct Page {
    of_servers: Vec<Vec<StoredCommit>>,
    /// The last number, or `None` if nothing follows.
    pub(super) end: Option<i64>,
}

impl Page {
    pub(super) async fn read(
        servers: &Servers,
        incarnation: Incarnation,
        after: i64,
    ) -> Result<Self, DecisionLogError> {
        let read = move |log: Arc<PostgresLog>| async move { log.commits_of(incarnation, after, PAGE).await };
        let of_servers = servers.ask_all(read).await?;
        // Beyond the end of a full page, that server may have more.
        let full = of_servers.iter().filter(|page| page.len() >= PAGE as usize);
        let end = full.filter_map(|page| page.last()).map(|last| last.columns.number).min();
        Ok(Self { of_servers, end })
    }

    pub(super) fn commits(&self) -> BTreeMap<Gid, Votes<'_>> {
        let mut found: BTreeMap<Gid, Votes<'_>> = BTreeMap::new();
        for (place, page) in self.of_servers.iter().enumerate() {
            let is_in = |commit: &&StoredCommit| self.end.is_none_or(|end| commit.columns.number <= end);
            for commit in page.iter().filter(is_in) {
                found.entry(commit.gid).or_default().push((place, commit));
            }
        }
        found
    }

    /// The vote that a majority has cast.
    pub(super) fn standing<'a>(&self, votes: &Votes<'a>) -> Option<&'a StoredCommit> {
        let equal = |vote: &StoredCommit| votes.iter().filter(|(_, other)| other.equals(vote)).count();
        votes.iter().map(|(_, vote)| *vote).find(|vote| equal(vote) >= majority(self.of_servers.len()))
    }
}

pub(super) fn is_straggler(votes: &Votes<'_>) -> bool {
    votes.iter().any(|(_, vote)| vote.is_straggler)
}

/// Copies all commits of `incarnation` that stand to the servers in the places `to`. `all` names the servers.
pub(super) async fn copy(
    servers: &Servers,
    incarnation: Incarnation,
    to: &[usize],
    all: &[String],
) -> Result<(), DecisionLogError> {
    let mut after = 0;
    loop {
        let page = settled(servers, incarnation, after).await?;
        let mut stragglers = BTreeSet::new();
        for place in to.iter().copied() {
            let (mut commits, mut listed) = (Vec::new(), Vec::new());
            for (gid, votes) in page.commits() {
                let Some(commit) = page.standing(&votes) else { continue };
                let own = votes.iter().find(|(of, _)| *of == place).map(|(_, vote)| *vote);
                if !own.is_some_and(|own| own.equals(commit)) {
                    commits.push(commit.clone());
                }
                if is_straggler(&votes) && !own.is_some_and(|own| own.is_straggler) {
                    listed.push(gid);
                }
            }
            stragglers.extend(listed.iter().copied());
            if !commits.is_empty() || !listed.is_empty() {
                let server = all[place].clone();
                let store = |log: Arc<PostgresLog>| async move {
                    log.copy_commits(server, incarnation, commits, listed).await
                };
                servers.all()[place].ask(store).await?;
            }
        }
        remove_finished(servers, incarnation, stragglers.into_iter().collect(), to).await?;
        match page.end {
            Some(end) => after = end,
            None => return Ok(()),
        }
    }
}

/// Reads the commits after this number. First finds out what became of those that are on too few servers.
async fn settled(servers: &Servers, incarnation: Incarnation, after: i64) -> Result<Page, DecisionLogError> {
    let mut known: BTreeMap<Gid, Option<Decision>> = BTreeMap::new();
    loop {
        let page = Page::read(servers, incarnation, after).await?;
        let (mut unclear, mut finished) = (Vec::new(), Vec::new());
        for (gid, votes) in page.commits().into_iter().filter(|(_, votes)| page.standing(votes).is_none()) {
            match known.get(&gid) {
                Some(Some(Decision::Abort)) => {}
                // Below the floor of some server, since it is finished.
                Some(None) if !is_straggler(&votes) => {}
                Some(_) => return Err(unsettled()),
                None => {
                    unclear.push(TransactionId { incarnation, gid });
                    if !is_straggler(&votes) && votes.iter().any(|(_, vote)| vote.is_marked) {
                        finished.push(gid);
                    }
                }
            }
        }
        if unclear.is_empty() {
            return Ok(page);
        }
        let found = closing::settle(servers, unclear.iter().copied()).await;
        // They were listed as stragglers when they were written again.
        remove_stragglers(servers, finished).await?;
        if found.len() < unclear.len() {
            return Err(unsettled());
        }
        known.extend(found.into_iter().map(|(gid, record)| (gid, record.map(|record| record.decision))));
    }
}

/// Copies all aborts of these coordinators that stand to the servers in the places `to`. `all` names the servers.
pub(super) async fn copy_aborts(
    servers: &Servers,
    which: &[Incarnation],
    to: &[usize],
    all: &[String],
) -> Result<(), DecisionLogError> {
    for from in servers.all().iter().filter(|server| !to.contains(&server.place())) {
        let mut next = Some(Gid::NIL);
        while let Some(after) = next {
            let (aborts, end) =
                from.ask(|log| async move { log.aborts_of(which.to_vec(), after).await }).await?;
            for (owner, aborts) in aborts {
                for aborts in aborts.chunks(PAGE as usize) {
                    copy_some_aborts(servers, owner, aborts, to, all).await?;
                }
            }
            next = end;
        }
    }
    Ok(())
}

/// An abort on too few servers is only a vote. So it is settled first, as a commit is.
async fn copy_some_aborts(
    servers: &Servers,
    owner: Incarnation,
    aborts: &[StoredCommit],
    to: &[usize],
    all: &[String],
) -> Result<(), DecisionLogError> {
    let asked: Vec<Asked> = aborts.iter().map(|abort| (abort.gid, Some(owner))).collect();
    let mut of_servers = votes(servers, asked.clone()).await?;
    let mut of_each = by_transaction(aborts.len(), of_servers.clone());
    let unclear =
        aborts.iter().zip(&of_each).filter(|(_, votes)| closing::standing(servers.count(), votes).is_none());
    let unclear: Vec<_> =
        unclear.map(|(abort, _)| TransactionId { incarnation: owner, gid: abort.gid }).collect();
    if !unclear.is_empty() {
        if closing::settle(servers, unclear.iter().copied()).await.len() < unclear.len() {
            return Err(unsettled());
        }
        of_servers = votes(servers, asked).await?;
        of_each = by_transaction(aborts.len(), of_servers.clone());
    }
    for place in to.iter().copied() {
        let mut lacking = Vec::new();
        for ((abort, votes), own) in aborts.iter().zip(&of_each).zip(&of_servers[place]) {
            let Some(held @ (ballot, proposal)) = closing::standing(servers.count(), votes) else { continue };
            let is_there = own.as_ref().is_some_and(|own| own.answer.holds.as_ref() == Some(held));
            if !is_there
                && (proposal.record.decision, proposal.record.id.incarnation) == (Decision::Abort, owner)
            {
                let columns = DecisionColumns::of(proposal)
                    .map_err(|problem| codec::corrupt(abort.gid, problem.to_owned()))?;
                lacking.push(StoredCommit { ballot: ballot.cast_signed(), columns, ..*abort });
            }
        }
        if !lacking.is_empty() {
            let server = all[place].clone();
            let store = |log: Arc<PostgresLog>| async move {
                log.copy_commits(server, owner, lacking, Vec::new()).await
            };
            servers.all()[place].ask(store).await?;
        }
    }
    Ok(())
}

/// What each of the servers holds of these transactions.
pub(super) async fn votes(
    servers: &Servers,
    asked: Vec<Asked>,
) -> Result<Vec<Vec<Option<Vote>>>, DecisionLogError> {
    let ask = move |log: Arc<PostgresLog>| {
        let asked = asked.clone();
        async move { log.votes(asked).await }
    };
    servers.ask_all(ask).await
}

/// Takes commits off the lists of the servers in the places `to`, on which they were just put, if they have finished in the
/// meantime.
pub(super) async fn remove_finished(
    servers: &Servers,
    incarnation: Incarnation,
    mut listed: Vec<Gid>,
    to: &[usize],
) -> Result<(), DecisionLogError> {
    if listed.is_empty() {
        return Ok(());
    }
    let left = servers.ask_all(move |log| async move { log.stragglers_left(incarnation).await }).await?;
    let others: Vec<_> = left.iter().enumerate().filter(|(place, _)| !to.contains(place)).collect();
    listed.retain(|gid| !others.iter().any(|(_, left)| left.contains(gid)));
    remove_stragglers(servers, listed).await
}

fn unsettled() -> DecisionLogError {
    DecisionLogError::Database("a record that is on few servers is not settled yet".into())
}
