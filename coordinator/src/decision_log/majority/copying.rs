//! Copies the commits of a coordinator that has ended and is recovered to servers that lack them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pactum_core::id::{Gid, Incarnation, TransactionId};
use pactum_core::majority::majority;
use pactum_core::outcome::Decision;

use super::closing;
use super::finishing::remove_stragglers;
use super::server::Servers;
use crate::decision_log::DecisionLogError;
use crate::decision_log::postgres::PostgresLog;
use crate::decision_log::postgres::healing::StoredCommit;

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
    DecisionLogError::Database("a commit that is on few servers is not settled yet".into())
}
