//! What ended coordinators have left, put together from several servers.
//!
//! Every commit that was acknowledged is on a majority, so any majority that has lost nothing shows all of them. What is
//! on fewer servers is settled first: it may stand or not.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pactum_core::id::{Gid, Incarnation, TransactionId};
use pactum_core::majority::{Answer, Reading, read};
use pactum_core::outcome::Decision;
use pactum_timers::majority::NEEDED_ANSWER;

use super::copying::PAGE;
use super::server::{Server, Servers, Told};
use super::{closing, finishing, merging};
use crate::postgres::PostgresLog;
use crate::postgres::member::Left;
use crate::postgres::member::votes::Asked;
use crate::{DecisionLog as _, DecisionLogError, FinishUpdate, NumberedCommit, Proposal};

/// The incarnations that so many servers name that the others are no majority.
pub(super) async fn incarnations(servers: &Servers) -> Result<Vec<Incarnation>, DecisionLogError> {
    let told = servers.ask(|log, _| async move { log.unrecovered_incarnations().await }).await?;
    Ok(merging::by_too_many(servers.count(), told.into_iter().map(|told| told.answer)))
}

/// A commit that some servers list as unfinished.
struct Listed {
    commit: NumberedCommit,
    by: BTreeSet<usize>,
    /// Whether one of them has it on its list of stragglers. Then it is carried out again in any case, since only this
    /// takes it off the list.
    is_straggler: bool,
}

/// One page of the unfinished commits of an incarnation.
pub(super) async fn commits(
    servers: &Servers,
    incarnation: Incarnation,
    after: Option<u64>,
    limit: u32,
) -> Result<Vec<NumberedCommit>, DecisionLogError> {
    let mut after = after;
    loop {
        let pages = pages(servers, incarnation, after, limit).await?;
        if pages.iter().all(|page| page.answer.commits.is_empty()) {
            return Ok(Vec::new());
        }
        // Beyond the end of a full page, the server may have more than it says.
        let full = pages.iter().filter(|page| page.answer.commits.len() >= limit as usize);
        let end = full.filter_map(|page| page.answer.commits.last()).map(|last| last.number).min();
        let mut listed: BTreeMap<(u64, Gid), Listed> = BTreeMap::new();
        for Told { place, answer: page } in &pages {
            for commit in page.commits.iter().filter(|commit| end.is_none_or(|end| commit.number <= end)) {
                let key = (commit.number, commit.record.id.gid);
                let new = || Listed { commit: commit.clone(), by: BTreeSet::new(), is_straggler: false };
                let listed = listed.entry(key).or_insert_with(new);
                listed.by.insert(*place);
                listed.is_straggler |= page.stragglers.contains(&key.1);
            }
        }
        after = listed.last_key_value().map(|((number, _), _)| *number);
        // Where the incarnation has not ended, a commit may arrive after the page was read.
        let is_over = pages.iter().any(|page| page.answer.ended);
        let asked =
            pages.iter().filter(|page| page.answer.ended || !is_over).map(|page| page.place).collect();
        let found = unfinished(servers, &asked, listed).await?;
        if !found.is_empty() {
            return Ok(found);
        }
    }
}

/// All commits of an incarnation that one server lists as unfinished.
pub(super) async fn unfinished_on(
    server: &Server,
    incarnation: Incarnation,
) -> Result<Vec<TransactionId>, DecisionLogError> {
    let (mut found, mut after) = (Vec::new(), None);
    loop {
        let page =
            server.ask(|log| async move { log.unfinished_commits(incarnation, after, PAGE).await }).await?;
        let Some(last) = page.last() else { return Ok(found) };
        after = Some(last.number);
        found.extend(page.iter().map(|commit| commit.record.id));
    }
}

/// The page of each server, of a majority on which the incarnation has ended and that have lost nothing of it. If there is
/// no such majority, of those that answer: what they have is carried out, and what they lack stays in doubt.
async fn pages(
    servers: &Servers,
    incarnation: Incarnation,
    after: Option<u64>,
    limit: u32,
) -> Result<Vec<Told<Left>>, DecisionLogError> {
    let needed = servers.majority();
    let read = move |log: Arc<PostgresLog>, _| async move { log.left_by(incarnation, after, limit).await };
    let is_enough = |pages: &[Told<Left>]| {
        pages.iter().filter(|page| page.answer.votes && page.answer.ended).count() >= needed
    };
    let mut pages = servers.ask_until(read, is_enough, NEEDED_ANSWER.get()).await?;
    // If it is live everywhere, this page is only for people.
    if !is_enough(&pages) && pages.iter().any(|page| page.answer.ended) {
        servers.ask(move |log, _| async move { log.end_for_ever(incarnation).await }).await?;
        pages = servers.ask_until(read, is_enough, NEEDED_ANSWER.get()).await?;
    }
    let voting = pages.iter().filter(|page| page.answer.votes).count();
    if voting < needed && voting + servers.count() - pages.len() >= needed {
        return Err(DecisionLogError::Database(
            "a server that is needed for a recovery does not answer".into(),
        ));
    }
    Ok(pages)
}

/// Leaves out what a server knows as finished, and what turns out to be no decision. The servers list their rows without
/// the ballots, and a row alone is only a vote.
async fn unfinished(
    servers: &Servers,
    asked: &BTreeSet<usize>,
    listed: BTreeMap<(u64, Gid), Listed>,
) -> Result<Vec<NumberedCommit>, DecisionLogError> {
    let gids: Vec<Asked> = listed.keys().map(|(_, gid)| (*gid, None)).collect();
    let ask = move |log: Arc<PostgresLog>, _| {
        let gids = gids.clone();
        async move { log.votes(gids).await }
    };
    let told = servers.ask(ask).await?;
    let (mut found, mut unclear, mut lost) = (Vec::new(), Vec::new(), Vec::new());
    for (place, Listed { commit, by, is_straggler }) in listed.into_values().enumerate() {
        let ours = Proposal { record: commit.record.clone(), number: commit.number };
        let votes =
            || told.iter().filter_map(|told| Some((told.place, &told.answer.get(place)?.as_ref()?.answer)));
        let holds = |answer: &Answer<Proposal>| matches!(&answer.holds, Some((_, held)) if *held == ours);
        let knows_end = |(server, answer)| asked.contains(&server) && !by.contains(&server) && holds(answer);
        if !is_straggler && votes().any(knows_end) {
            continue;
        }
        let answers: Vec<_> = votes().map(|(_, answer)| answer.clone()).collect();
        match read(servers.count(), &answers) {
            Reading::Stands(stands) if stands.record.decision == Decision::Abort => {
                lost.push(commit.record.id);
            }
            Reading::Stands(_) => found.push(commit),
            Reading::NoRecord
            | Reading::Forgotten
            | Reading::Doubted
            | Reading::Unclear
            | Reading::Silent => unclear.push(commit),
        }
    }
    closing::repeat_aborts(servers, &lost).await?;
    let settled = closing::settle(servers, unclear.iter().map(|commit| commit.record.id)).await;
    let mut doubted = Vec::new();
    for commit in unclear {
        match settled.get(&commit.record.id.gid) {
            Some(Some(record)) if record.decision == Decision::Commit => found.push(commit),
            Some(Some(_)) => {}
            // The rest of the recovery must not wait for an operator.
            Some(None) => {
                tracing::warn!(
                    gid = %commit.record.id.gid,
                    "a commit is left to an operator: only one server of the log has it, and others have lost their votes"
                );
                doubted.push(commit.record.id);
            }
            None => {
                return Err(DecisionLogError::Database(
                    "a commit on one server could not be settled yet".into(),
                ));
            }
        }
    }
    if !doubted.is_empty() {
        // Its record is all that is known of it, and only listed ones are kept after the recovery.
        finishing::record(servers, &FinishUpdate { add_stragglers: doubted, ..FinishUpdate::default() })
            .await?;
    }
    found.sort_by_key(|commit| commit.number);
    Ok(found)
}
