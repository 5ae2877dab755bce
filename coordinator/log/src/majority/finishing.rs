//! End records on several servers.
//!
//! A finish mark says that all commits up to it are finished, except for those listed as stragglers. So a server that has
//! missed a list must not get the next mark without it. What it misses is added up, and sent when it answers again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pactum_core::id::{Gid, Incarnation, TransactionId};
use parking_lot::{Mutex, MutexGuard};

use super::server::{Server, Servers};
use crate::postgres::PostgresLog;
use crate::{DecisionLog as _, DecisionLogError, FinishUpdate};

/// The most transactions that are remembered for one server. Beyond that it gets no further marks of these incarnations:
/// after a crash, all of their commits are then driven again, which is harmless.
const MISSED_MAX: usize = 100_000;

/// What one server has missed.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    missed: Mutex<Missed>,
    /// One update at a time, so that none overtakes another one.
    sending: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct Missed {
    marks: BTreeMap<Incarnation, u64>,
    add: BTreeMap<Gid, Incarnation>,
    /// Whether the list must be durable, as one that came without a mark. It is then sent without one.
    is_durable: bool,
    remove: BTreeSet<Gid>,
    /// Too much was missed of these.
    given_up: BTreeSet<Incarnation>,
}

/// Records an update on a majority of the servers or more.
pub(super) async fn record(servers: &Servers, update: &FinishUpdate) -> Result<(), DecisionLogError> {
    for server in servers.all() {
        server.backlog.missed().add(update);
    }
    servers.ask(|log, server| async move { server.backlog.send(&log).await }).await.map(drop)
}

/// Takes commits off the lists of all servers. A slow one is waited for, or the next copy would list them again.
pub(super) async fn remove_stragglers(servers: &Servers, finished: Vec<Gid>) -> Result<(), DecisionLogError> {
    if finished.is_empty() {
        return Ok(());
    }
    let update = FinishUpdate { remove_stragglers: finished, ..FinishUpdate::default() };
    for server in servers.all() {
        server.backlog.missed().add(&update);
    }
    for server in servers.all() {
        server.ask(|log| async move { server.backlog.send(&log).await }).await?;
    }
    Ok(())
}

/// Marks an incarnation as recovered, on each server after all stragglers that it has missed.
pub(super) async fn mark_recovered(
    servers: &Servers,
    incarnation: Incarnation,
) -> Result<(), DecisionLogError> {
    let mark = move |log: Arc<PostgresLog>, server: Arc<Server>| async move {
        server.backlog.send(&log).await?;
        if server.backlog.missed().given_up.contains(&incarnation) {
            return Ok(());
        }
        log.mark_recovered(incarnation).await
    };
    servers.ask(mark).await.map(drop)
}

/// Sends what servers have missed to those that answer again. Does not wait for it.
pub(super) fn catch_up(servers: &Servers) {
    for server in servers.all() {
        if server.is_up() && !server.backlog.missed().is_empty() {
            let server = Arc::clone(server);
            tokio::spawn(async move {
                let of = Arc::clone(&server);
                // If it fails, the updates stay in the backlog.
                drop(server.ask(|log| async move { of.backlog.send(&log).await }).await);
            });
        }
    }
}

impl Backlog {
    fn missed(&self) -> MutexGuard<'_, Missed> {
        self.missed.lock()
    }

    /// Sends everything that the server has missed.
    async fn send(&self, log: &PostgresLog) -> Result<(), DecisionLogError> {
        let _sending = self.sending.lock().await;
        let updates = self.missed().take();
        for (place, update) in updates.iter().enumerate() {
            if let Err(error) = log.record_finished(update).await {
                // The results of the failed one are unknown, and all of them may be repeated.
                let mut missed = self.missed();
                let newer = missed.take();
                for update in updates[place..].iter().chain(&newer) {
                    missed.add(update);
                }
                return Err(error);
            }
        }
        Ok(())
    }
}

impl Missed {
    fn is_empty(&self) -> bool {
        self.marks.is_empty() && self.add.is_empty() && self.remove.is_empty()
    }

    fn add(&mut self, update: &FinishUpdate) {
        self.is_durable |= update.mark.is_none() && !update.add_stragglers.is_empty();
        for TransactionId { incarnation, gid } in &update.add_stragglers {
            self.remove.remove(gid);
            self.add.insert(*gid, *incarnation);
        }
        for gid in &update.remove_stragglers {
            self.add.remove(gid);
            self.remove.insert(*gid);
        }
        if let Some((incarnation, mark)) = update.mark {
            let known = self.marks.entry(incarnation).or_default();
            *known = mark.max(*known);
        }
        if self.add.len() + self.remove.len() > MISSED_MAX {
            self.given_up.extend(self.marks.keys());
            self.given_up.extend(self.add.values());
            self.add.clear();
            self.remove.clear();
        }
    }

    /// The first update lists the stragglers. If it has no mark, it is durable before the marks follow.
    fn take(&mut self) -> Vec<FinishUpdate> {
        let Self { marks, add, is_durable, remove, given_up } = self;
        let is_durable = std::mem::take(is_durable);
        let (marks, add, remove) = (std::mem::take(marks), std::mem::take(add), std::mem::take(remove));
        let mut marks: Vec<_> = marks.into_iter().filter(|(of, _)| !given_up.contains(of)).collect();
        let first = if marks.len() == 1 && !is_durable { marks.pop() } else { None };
        let first = FinishUpdate {
            mark: first,
            add_stragglers: add
                .into_iter()
                .map(|(gid, incarnation)| TransactionId { incarnation, gid })
                .collect(),
            remove_stragglers: remove.into_iter().collect(),
        };
        let others =
            marks.into_iter().map(|mark| FinishUpdate { mark: Some(mark), ..FinishUpdate::default() });
        let updates = std::iter::once(first).chain(others);
        updates.filter(|update| *update != FinishUpdate::default()).collect()
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn id(incarnation: u128, gid: u128) -> TransactionId {
        TransactionId {
            incarnation: Incarnation::from_uuid(Uuid::from_u128(incarnation)),
            gid: Gid::from_uuid(Uuid::from_u128(gid)),
        }
    }

    fn marked(of: u128, mark: u64) -> FinishUpdate {
        FinishUpdate { mark: Some((id(of, 0).incarnation, mark)), ..FinishUpdate::default() }
    }

    fn listed(add: &[TransactionId], remove: &[TransactionId]) -> FinishUpdate {
        let remove_stragglers = remove.iter().map(|id| id.gid).collect();
        FinishUpdate { mark: None, add_stragglers: add.to_vec(), remove_stragglers }
    }

    #[test]
    fn missed_updates_become_one() {
        let mut missed = Missed::default();
        let first = FinishUpdate { add_stragglers: vec![id(1, 5), id(1, 6)], ..marked(1, 10) };
        for update in [first, marked(1, 9), listed(&[], &[id(1, 5)]), marked(1, 20)] {
            missed.add(&update);
        }
        let expected = FinishUpdate {
            add_stragglers: vec![id(1, 6)],
            remove_stragglers: vec![id(1, 5).gid],
            ..marked(1, 20)
        };
        assert_eq!(missed.take(), [expected]);
        assert!(missed.is_empty() && missed.take().is_empty());
    }

    /// Otherwise a crash between them could leave a mark without its stragglers.
    #[test]
    fn the_marks_of_several_incarnations_follow_the_list() {
        let mut missed = Missed::default();
        for update in [marked(1, 3), marked(2, 4), listed(&[id(1, 2)], &[])] {
            missed.add(&update);
        }
        assert_eq!(missed.take(), [listed(&[id(1, 2)], &[]), marked(1, 3), marked(2, 4)]);
        // A list without a mark must be durable, and one with a mark is not.
        for update in [marked(1, 5), listed(&[id(1, 4)], &[])] {
            missed.add(&update);
        }
        assert_eq!(missed.take(), [listed(&[id(1, 4)], &[]), marked(1, 5)]);
    }

    #[test]
    fn a_server_that_misses_too_much_gets_no_mark_without_its_stragglers() {
        let mut missed = Missed::default();
        missed.add(&marked(1, 1));
        let many: Vec<_> = (0..=MISSED_MAX as u128).map(|gid| id(1, gid)).collect();
        missed.add(&listed(&many, &[]));
        missed.add(&marked(1, 2));
        missed.add(&marked(2, 7));
        assert_eq!(missed.take(), [marked(2, 7)]);
        missed.add(&marked(1, 3));
        assert_eq!(missed.take(), [], "not later, either");
    }
}
