//! Closes transactions: finds out what was decided, and writes an abort if nothing was.
//!
//! ```text
//!  PROMISE ballot ─▶ all servers ─▶ what each accepted before ─▶ choose ─▶ ACCEPT at that ballot ─▶ it stands
//!     ▲                                                                        │
//!     └──────────── a higher ballot, after a random pause ◀── refused ─────────┘
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use pactum_core::id::{Gid, TransactionId};
use pactum_core::majority::{Answer, Choice, Reading, choose, read, together};
use pactum_core::outcome::{Decision, DecisionRecord, ProposalResult};
use pactum_core::vote::{AbortKind, AbortReason};
use pactum_timers::majority::NEEDED_ANSWER;

use super::copying::PAGE;
use super::merging::by_transaction;
use super::server::{Server, Servers, Told};
use crate::postgres::PostgresLog;
use crate::postgres::member::healing::includes;
use crate::postgres::member::votes::{Asked, Chosen, Vote, Votes};
use crate::{DecisionLogError, Proposal};

/// How often a higher ballot is tried. More is left to the caller, who asks again.
const ROUNDS: u32 = 6;

/// The longest pause before a higher ballot. It doubles with each.
const PAUSE: Duration = Duration::from_millis(10);

/// A transaction that is being closed.
struct Open {
    place: usize,
    /// The abort to write if there is no decision.
    abort: Proposal,
    ballot: u64,
}

/// Closes transactions with these aborts. Their gids are distinct.
pub(super) async fn close(servers: &Servers, aborts: Vec<Proposal>) -> Vec<ProposalResult> {
    if aborts.is_empty() {
        return Vec::new(); // Most batches have only commits, which must not wait for a question about nothing.
    }
    let mut results = vec![ProposalResult::Unknown; aborts.len()];
    let mut open: Vec<Open> =
        aborts.into_iter().enumerate().map(|(place, abort)| Open { place, abort, ballot: 1 }).collect();
    for round in 0..ROUNDS {
        if round > 0 {
            tokio::time::sleep(PAUSE.mul_f64(rand::random::<f64>() * f64::from(1 << round))).await;
        }
        let chosen = promise(servers, &mut open, &mut results).await;
        if !chosen.is_empty() {
            accept(servers, &mut open, chosen, &mut results).await;
        }
        if open.is_empty() {
            break;
        }
    }
    results
}

/// Closes transactions of which some servers hold a record. Returns what became of them, as far as it is known then:
/// the decision, or `None` if nobody can tell, because too many servers have lost their votes.
pub(super) async fn settle(
    servers: &Servers,
    held: impl IntoIterator<Item = TransactionId>,
) -> BTreeMap<Gid, Option<DecisionRecord>> {
    let reason = AbortReason::new(AbortKind::OwnerEnded, "its coordinator ended while it wrote the decision");
    let abort = |id| Proposal { record: DecisionRecord::abort(id, reason.clone()), number: 0 };
    let aborts: BTreeMap<Gid, Proposal> = held.into_iter().map(|id| (id.gid, abort(id))).collect();
    let results = close(servers, aborts.values().cloned().collect()).await;
    let became = |(abort, result): (Proposal, ProposalResult)| match result {
        ProposalResult::Won => Some(Some(abort.record)),
        ProposalResult::Lost(record) => Some(Some(*record)),
        ProposalResult::Forgotten | ProposalResult::Doubted => Some(None),
        ProposalResult::Fenced | ProposalResult::Unknown => None,
    };
    let all = aborts.into_iter().zip(results);
    all.filter_map(|((gid, abort), result)| Some((gid, became((abort, result))?))).collect()
}

/// Sends the aborts that stand among these transactions again, for a server that missed them and still holds the commit.
/// After the loss of the others, a release would make that commit the decision.
pub(super) async fn repeat_aborts(servers: &Servers, ids: &[TransactionId]) -> Result<(), DecisionLogError> {
    for ids in ids.chunks(PAGE as usize) {
        let asked: Vec<Asked> = ids.iter().map(|id| (id.gid, Some(id.incarnation))).collect();
        let read = move |log: Arc<PostgresLog>, _| {
            let asked = asked.clone();
            async move { log.votes(asked).await }
        };
        let told = servers.ask_patiently(read).await?;
        let votes = by_transaction(ids.len(), told.into_iter().map(|told| told.answer));
        let aborts: Vec<Chosen> =
            votes.iter().filter_map(|votes| standing_abort(servers.count(), votes)).collect();
        if !aborts.is_empty() {
            let accept = move |log: Arc<PostgresLog>, _| {
                let aborts = aborts.clone();
                async move { log.accept(aborts).await }
            };
            servers.ask_patiently(accept).await?;
        }
    }
    Ok(())
}

/// The message of phase 2 that a majority has accepted, if it is an abort. Who promised its ballot is not known any more,
/// so a server that has bound its vote refuses it.
fn standing_abort(servers: usize, votes: &[Vote]) -> Option<Chosen> {
    let (ballot, proposal) = standing(servers, votes)?;
    let again = Chosen { proposal: proposal.clone(), ballot: *ballot, promisers: "unknown".into() };
    (proposal.record.decision == Decision::Abort).then_some(again)
}

/// The record that stands, with its ballot.
pub(super) fn standing(servers: usize, votes: &[Vote]) -> Option<&(u64, Proposal)> {
    let held = votes.iter().map(|vote| vote.answer.holds.as_ref().map(|held| (held.0, held)));
    let answers: Vec<_> = held.map(|holds| Answer { holds, ..Answer::NOTHING }).collect();
    if let Reading::Stands(held) = read(servers, &answers) { Some(*held) } else { None }
}

/// The transaction of a record that some server holds.
pub(super) fn held(answers: &[Answer<Proposal>]) -> Option<TransactionId> {
    answers.iter().find_map(|answer| answer.holds.as_ref()).map(|(_, proposal)| proposal.record.id)
}

/// Phase 1. Returns what to write at each ballot that a majority has promised. What is known already is removed from
/// `open`.
async fn promise(
    servers: &Servers,
    open: &mut Vec<Open>,
    results: &mut [ProposalResult],
) -> BTreeMap<usize, Chosen> {
    let count = servers.count();
    let asked: Vec<_> = open.iter().map(|open| (open.abort.record.id, open.ballot)).collect();
    let ask = move |log: Arc<PostgresLog>, _| {
        let asked = asked.clone();
        async move { log.promise(asked).await }
    };
    let votes =
        ask_for(servers, open.len(), ask, |votes| choice(count, &promised(votes)) != Choice::Wait).await;
    if votes.iter().all(Vec::is_empty) {
        return BTreeMap::new();
    }
    let mut chosen = BTreeMap::new();
    let mut place = 0;
    open.retain_mut(|open| {
        let votes = &votes[place];
        place += 1;
        let answers: Vec<Answer<Proposal>> = votes.iter().map(Vote::above_floor).collect();
        let known = match read(count, &answers) {
            Reading::Stands(proposal) => Some(ProposalResult::Lost(Box::new(proposal.record.clone()))),
            Reading::Forgotten => Some(ProposalResult::Forgotten),
            Reading::Doubted => Some(ProposalResult::Doubted),
            Reading::NoRecord | Reading::Unclear | Reading::Silent => None,
        };
        if let Some(known) = known {
            results[open.place] = known;
            return false;
        }
        let promised = promised(votes);
        let proposal = match choice(count, &promised) {
            Choice::Adopt(proposal) => proposal.clone(),
            Choice::Abort if !votes.iter().any(is_passed_over) => open.abort.clone(),
            Choice::Abort | Choice::Wait => {
                open.ballot = next_ballot(open.ballot, votes);
                return true;
            }
        };
        let promisers = promised.iter().filter_map(|vote| vote.promiser.as_ref());
        let promisers: Vec<&str> = promisers.map(|promiser| &*promiser.identity).collect();
        let promisers = promisers.join(" ");
        chosen.insert(open.place, Chosen { proposal, ballot: open.ballot, promisers });
        true
    });
    chosen
}

/// Phase 2.
async fn accept(
    servers: &Servers,
    open: &mut Vec<Open>,
    chosen: BTreeMap<usize, Chosen>,
    results: &mut [ProposalResult],
) {
    let count = servers.count();
    let records: Vec<Chosen> = open.iter().filter_map(|open| chosen.get(&open.place)).cloned().collect();
    let asked = records.clone();
    let ask = move |log: Arc<PostgresLog>, _| {
        let asked = asked.clone();
        async move { log.accept(asked).await }
    };
    let stands = |votes: &[Vote]| -> Option<Proposal> {
        let answers: Vec<Answer<Proposal>> = votes.iter().map(Vote::above_floor).collect();
        if let Reading::Stands(proposal) = read(count, &answers) { Some(proposal.clone()) } else { None }
    };
    let votes = ask_for(servers, records.len(), ask, |votes| stands(votes).is_some()).await;
    let mut votes = votes.into_iter();
    open.retain_mut(|open| {
        let Some(chosen) = chosen.get(&open.place) else { return true };
        let votes = votes.next().unwrap_or_default();
        let Some(proposal) = stands(&votes) else {
            open.ballot = next_ballot(open.ballot, &votes);
            return true;
        };
        let is_ours = proposal == open.abort && chosen.proposal == open.abort;
        results[open.place] =
            if is_ours { ProposalResult::Won } else { ProposalResult::Lost(Box::new(proposal.record)) };
        false
    });
}

/// Asks all servers until their votes are enough for each transaction. Too few votes are no error here.
async fn ask_for<A>(
    servers: &Servers,
    count: usize,
    ask: impl Fn(Arc<PostgresLog>, Arc<Server>) -> A + Clone + Send + Sync + 'static,
    is_enough: impl Fn(&[Vote]) -> bool,
) -> Vec<Vec<Vote>>
where
    A: Future<Output = Result<Votes, DecisionLogError>> + Send + 'static,
{
    let is_enough = |told: &[Told<Votes>]| {
        let votes = by_transaction(count, told.iter().map(|told| told.answer.clone()));
        votes.iter().all(|votes| is_enough(votes))
    };
    let told = servers.ask_until(ask, is_enough, NEEDED_ANSWER.get()).await.unwrap_or_default();
    by_transaction(count, told.into_iter().map(|told| told.answer))
}

/// The votes of servers that have promised the ballot, and vote with each other.
fn promised(votes: &[Vote]) -> Vec<&Vote> {
    let promisers: Vec<&Vote> = votes.iter().filter(|vote| vote.done).collect();
    let knows = |one: usize, other: usize| {
        let promiser = |place: usize| promisers[place].promiser.as_ref();
        promiser(one).zip(promiser(other)).is_none_or(|(one, other)| includes(&one.voters, &other.identity))
    };
    let places: Vec<usize> = (0..promisers.len()).collect();
    together(&places, knows).into_iter().map(|place| promisers[place]).collect()
}

/// Whether a server holds a record, and would promise a higher ballot. Earlier versions release incarnations without copying
/// their commits, so this may be the last copy of a decision.
fn is_passed_over(vote: &Vote) -> bool {
    !vote.done && vote.answer.votes && !vote.answer.forgotten && vote.answer.holds.is_some()
}

/// What to write, by what they held.
fn choice<'a>(servers: usize, promised: &[&'a Vote]) -> Choice<'a, Proposal> {
    let held: Vec<_> = promised.iter().map(|vote| &vote.answer.holds).collect();
    choose(servers, &held)
}

fn next_ballot(ballot: u64, votes: &[Vote]) -> u64 {
    votes.iter().map(|vote| vote.promised).fold(ballot, u64::max) + 1
}
