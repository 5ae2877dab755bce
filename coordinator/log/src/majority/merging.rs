//! Puts the answers of several servers together.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use pactum_core::id::{Cluster, Gid, Incarnation};
use pactum_core::majority::majority;

use super::server::{Servers, Told};
use crate::postgres::member::votes::Vote;
use crate::status::EVENTS_MAX;
use crate::{IncarnationStatus, IncarnationView, LogStatus, LogView};

/// The incarnations that a server considers live.
pub(super) type Live = BTreeSet<Incarnation>;

/// Turns the votes of each server into those about each transaction.
pub(super) fn by_transaction(
    count: usize,
    of_servers: impl IntoIterator<Item = Vec<Option<Vote>>>,
) -> Vec<Vec<Vote>> {
    let mut votes = vec![Vec::new(); count];
    for server in of_servers {
        for (place, vote) in server.into_iter().enumerate().take(count) {
            votes[place].extend(vote);
        }
    }
    votes
}

/// What each server considers live, with its place.
pub(super) fn live(told: &[Told<LogView>]) -> Vec<(usize, Live)> {
    let of = |view: &LogView| view.incarnations.iter().map(|seen| seen.incarnation).collect();
    told.iter().map(|told| (told.place, of(&told.answer))).collect()
}

/// How many of `servers` are so many that the others are no majority.
const fn too_many(servers: usize) -> usize {
    servers - majority(servers) + 1
}

/// What so many servers name that the others are no majority.
pub(super) fn by_too_many<T: Ord>(servers: usize, lists: impl IntoIterator<Item = Vec<T>>) -> Vec<T> {
    counts(lists).filter(|(_, count)| *count >= too_many(servers)).map(|(named, _)| named).collect()
}

/// What fewer servers name.
pub(super) fn by_few<T: Ord>(servers: usize, lists: impl IntoIterator<Item = Vec<T>>) -> Vec<T> {
    counts(lists).filter(|(_, count)| *count < too_many(servers)).map(|(named, _)| named).collect()
}

fn counts<T: Ord>(lists: impl IntoIterator<Item = Vec<T>>) -> impl Iterator<Item = (T, usize)> {
    let mut counts: BTreeMap<T, usize> = BTreeMap::new();
    for named in lists.into_iter().flatten() {
        *counts.entry(named).or_default() += 1;
    }
    counts.into_iter()
}

/// An incarnation is live as long as one server says so. If the others have ended it, its heartbeat stands still there,
/// and it is ended again. Ours has ended if so many servers say so that the others are no majority.
pub(super) fn views(servers: usize, own: Incarnation, told: Vec<Told<LogView>>) -> LogView {
    let live = told.iter().filter(|told| !told.answer.live).count() < too_many(servers);
    let mut doubted: Vec<u64> = told.iter().map(|told| told.answer.doubted).collect();
    doubted.sort_unstable_by(|one, other| other.cmp(one));
    let mut clocks: Vec<_> = told.iter().map(|told| told.answer.clock).collect();
    clocks.sort_unstable();
    let mut heartbeats: Vec<u64> = told.iter().filter_map(|told| told.answer.heartbeat).collect();
    heartbeats.sort_unstable_by(|one, other| other.cmp(one));
    // A server may have raised its floor alone. What the others still have is not forgotten.
    let floor = told.iter().map(|told| told.answer.floor).min().unwrap_or(Gid::NIL);
    let mut incarnations: BTreeMap<Incarnation, IncarnationView> = BTreeMap::new();
    for seen in told.into_iter().flat_map(|told| told.answer.incarnations) {
        let known = incarnations.entry(seen.incarnation).or_insert_with(|| seen.clone());
        known.beats = known.beats.max(seen.beats);
    }
    if !live {
        incarnations.remove(&own);
    }
    LogView {
        live,
        incarnations: incarnations.into_values().collect(),
        floor,
        doubted: doubted.get(too_many(servers) - 1).copied().unwrap_or(0),
        replication: None,
        clock: clocks.get(clocks.len() / 2).copied().unwrap_or(SystemTime::UNIX_EPOCH),
        // The latest that a majority has reached.
        heartbeat: heartbeats.get(servers / 2).copied(),
    }
}

/// The incarnations that one server has in doubt.
pub(super) fn doubted(status: &LogStatus) -> BTreeSet<Incarnation> {
    status.incarnations.iter().filter(|seen| seen.doubted).map(|seen| seen.incarnation).collect()
}

/// Gives each empty database the state that it will have when it is admitted: it has no vote on any incarnation.
pub(super) fn with_empty(told: Vec<Told<Option<LogStatus>>>) -> Vec<Told<LogStatus>> {
    let mut of_empty = told.iter().find_map(|told| told.answer.clone());
    if let Some(status) = &mut of_empty {
        status.switches = status.switches.max(1);
        status.events.clear();
        for seen in &mut status.incarnations {
            (seen.live, seen.doubted) = (false, true);
        }
    }
    let fill = |Told { place, answer }: Told<Option<LogStatus>>| {
        Some(Told { place, answer: answer.or_else(|| of_empty.clone())? })
    };
    told.into_iter().filter_map(fill).collect()
}

/// The state of the whole log. An incarnation has ended or is in doubt if too many servers say so.
pub(super) fn status(servers: &Servers, cluster: Cluster, told: Vec<Told<LogStatus>>) -> LogStatus {
    let count = servers.count();
    let answers = || told.iter().map(|told| &told.answer);
    let named = |of: fn(&IncarnationStatus) -> bool| -> BTreeSet<Incarnation> {
        let list = |status: &LogStatus| -> Vec<Incarnation> {
            status.incarnations.iter().filter(|seen| of(seen)).map(|seen| seen.incarnation).collect()
        };
        by_too_many(count, answers().map(list)).into_iter().collect()
    };
    let (doubted, live) = (named(|seen| seen.doubted), named(|seen| seen.live));
    let floor = answers().map(|status| status.floor).min().unwrap_or(Gid::NIL);
    let switches = answers().map(|status| status.switches).max().unwrap_or(0);
    let mut incarnations = BTreeMap::new();
    let mut events = Vec::new();
    for Told { place, answer } in told {
        for mut seen in answer.incarnations {
            seen.doubted = doubted.contains(&seen.incarnation);
            seen.live = live.contains(&seen.incarnation);
            if seen.doubted || seen.live || !seen.recovered {
                let known = incarnations.entry(seen.incarnation).or_insert_with(|| seen.clone());
                known.recovered |= seen.recovered;
                if known.address.is_empty() {
                    known.address = seen.address;
                }
            }
        }
        for mut event in answer.events {
            event.who = format!("{} on {}", event.who, servers.all()[place]);
            events.push(event);
        }
    }
    let mut incarnations: Vec<_> = incarnations.into_values().collect();
    incarnations.sort_by_key(|seen| (seen.started_at, seen.incarnation));
    events.sort_by_key(|event| std::cmp::Reverse(event.at));
    events.truncate(EVENTS_MAX as usize);
    LogStatus {
        kind: "postgres",
        cluster,
        floor,
        server: None,
        switches,
        // An incarnation without a row on a majority never had a vote, so it has decided nothing.
        absent_doubted: false,
        replication: None,
        incarnations,
        events,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use uuid::Uuid;

    use super::*;

    fn incarnation(number: u128) -> Incarnation {
        Incarnation::from_uuid(Uuid::from_u128(number))
    }

    /// The view of a server at which these incarnations live, with their beats.
    fn view(place: usize, own_lives: bool, beats: &[(u128, u64)], floor: u128) -> Told<LogView> {
        let seen = |(number, beats): &(u128, u64)| IncarnationView {
            incarnation: incarnation(*number),
            beats: *beats,
            address: String::new(),
        };
        let answer = LogView {
            heartbeat: None,
            live: own_lives,
            incarnations: beats.iter().map(seen).collect(),
            floor: Gid::from_uuid(Uuid::from_u128(floor)),
            doubted: place as u64,
            replication: None,
            clock: SystemTime::UNIX_EPOCH + Duration::from_secs(place as u64),
        };
        Told { place, answer }
    }

    #[test]
    fn our_incarnation_has_ended_if_too_many_say_so() {
        let both = [(1, 5), (2, 7)];
        let told = vec![view(0, true, &both, 9), view(1, true, &[(1, 6)], 4), view(2, false, &[], 8)];
        let merged = views(3, incarnation(1), told);
        let beats: Vec<u64> = merged.incarnations.iter().map(|seen| seen.beats).collect();
        assert_eq!((merged.live, beats), (true, vec![6, 7]), "one that lives on one server is watched, too");
        assert_eq!(merged.floor.as_uuid().as_u128(), 4, "what one server still has is not forgotten");
        assert_eq!(merged.doubted, 1, "one server alone does not put anybody in doubt");
        let told = || vec![view(0, true, &both, 0), view(1, false, &[(2, 7)], 0)];
        assert!(views(3, incarnation(1), told()).live, "the third server may be slow");
        let mut told = told();
        told.push(view(2, false, &[], 0));
        let merged = views(3, incarnation(1), told);
        assert!(!merged.live && merged.incarnations.iter().all(|seen| seen.incarnation != incarnation(1)));
    }

    #[test]
    fn what_leaves_no_majority_counts() {
        assert_eq!(by_too_many(3, [vec![1, 2], vec![2, 3], vec![]]), [2]);
        assert_eq!(by_too_many(5, [vec![1, 2], vec![1, 2], vec![2], vec![], vec![]]), [2]);
    }
}
