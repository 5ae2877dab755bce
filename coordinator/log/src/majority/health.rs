//! What this process knows of one server: whether it answers, whether it takes writes, and on what it has no vote.

use std::time::{Duration, SystemTime};

use pactum_timers::majority::FULL_FOR;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use crate::ServerState;
use crate::postgres::member::OUTDATED;

/// The error of a question that was not asked, because an earlier one had just failed.
pub(super) const AGAIN: &str = "the server did not answer a moment ago";

/// See the module's documentation.
#[derive(Debug)]
pub(super) struct Health(Mutex<ServerHealth>);

/// A problem, and since when there is one.
type Problem = (SystemTime, String);

#[derive(Debug, Default)]
struct ServerHealth {
    /// Set until it has answered or failed for the first time.
    unheard: Option<SystemTime>,
    /// Set if the last question failed.
    down: Option<Problem>,
    /// The latest failure to write.
    unwritten: Option<Problem>,
    /// How many lanes have not written since they failed.
    failing: usize,
    full_at: Option<Instant>,
    /// On how many live coordinators it has no vote.
    without_live: u64,
    /// The same for those that have ended.
    without_past: u64,
}

impl ServerHealth {
    fn takes_writes(&self) -> bool {
        self.failing == 0 && self.full_at.is_none_or(|at| at.elapsed() >= FULL_FOR.get())
    }
}

/// Keeps the time of the first problem, and the latest cause. An error that only follows from an earlier one is no cause.
fn update(problem: &mut Option<Problem>, why: &str) {
    let (_, latest) = problem.get_or_insert_with(|| (SystemTime::now(), why.to_owned()));
    if ![AGAIN, OUTDATED].contains(&why) {
        why.clone_into(latest);
    }
}

impl Health {
    pub(super) fn new() -> Self {
        Self(Mutex::new(ServerHealth { unheard: Some(SystemTime::now()), ..ServerHealth::default() }))
    }

    fn state(&self) -> MutexGuard<'_, ServerHealth> {
        self.0.lock()
    }

    /// For how long it has not answered, if its last question failed.
    pub(super) fn down_for(&self) -> Option<Duration> {
        self.state().down.as_ref().map(|(since, _)| since.elapsed().unwrap_or_default())
    }

    /// Returns for how long it had not answered.
    pub(super) fn answered(&self) -> Option<Duration> {
        let mut state = self.state();
        state.unheard = None;
        state.down.take().map(|(since, _)| since.elapsed().unwrap_or_default())
    }

    /// Returns the cause of the failure before, if it has not answered since.
    pub(super) fn failed(&self, why: &str) -> Option<String> {
        let mut state = self.state();
        let before = state.down.as_ref().map(|(_, why)| why.clone());
        state.unheard = None;
        update(&mut state.down, why);
        before
    }

    /// Whether no lane has failed to write to it lately.
    pub(super) fn takes_writes(&self) -> bool {
        self.state().takes_writes()
    }

    /// For a task that writes decisions.
    pub(super) fn lane(&self) -> Lane<'_> {
        Lane { health: self, is_failing: false }
    }

    /// Returns whether the number has changed.
    pub(super) fn set_without_live(&self, count: u64) -> bool {
        std::mem::replace(&mut self.state().without_live, count) != count
    }

    pub(super) fn set_without_past(&self, count: u64) {
        self.state().without_past = count;
    }

    /// On how many coordinators it has no vote.
    pub(super) fn without_vote(&self) -> u64 {
        let state = self.state();
        state.without_live + state.without_past
    }

    /// What operators see. A server that answers reads and refuses writes is down for them.
    pub(super) fn seen(&self, address: String) -> ServerState {
        let without_vote = self.without_vote();
        let state = self.state();
        let unheard = state.unheard.map(|since| (since, "no answer yet".to_owned()));
        let unwritten = state.unwritten.as_ref().filter(|_| !state.takes_writes());
        let problems = || [&state.down, &unheard].into_iter().flatten().chain(unwritten);
        ServerState {
            address,
            down_since: problems().map(|(since, _)| *since).min(),
            problem: problems().next().map_or_default(|(_, why)| why.clone()),
            without_vote,
        }
    }
}

/// After a lane has failed, its server counts as down until this lane has written, or is dropped.
#[derive(Debug)]
pub(super) struct Lane<'a> {
    health: &'a Health,
    is_failing: bool,
}

impl Lane<'_> {
    /// Returns whether the server counts as up again because of this.
    pub(super) fn wrote(&mut self) -> bool {
        if !std::mem::take(&mut self.is_failing) {
            return false;
        }
        let mut state = self.health.state();
        state.failing -= 1;
        state.takes_writes()
    }

    /// `is_full` if it failed for lack of disk space.
    pub(super) fn failed(&mut self, why: &str, is_full: bool) {
        let mut state = self.health.state();
        if state.takes_writes() {
            state.unwritten = None;
        }
        update(&mut state.unwritten, why);
        state.failing += usize::from(!std::mem::replace(&mut self.is_failing, true));
        if is_full {
            state.full_at = Some(Instant::now());
        }
    }
}

impl Drop for Lane<'_> {
    fn drop(&mut self) {
        self.wrote();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_server_is_down_until_it_has_answered_and_written() {
        let health = Health::new();
        let problem = || health.seen(String::new()).problem;
        assert_eq!(problem(), "no answer yet");
        health.answered();
        let (mut one, mut other) = (health.lane(), health.lane());
        one.failed("read-only", false);
        one.failed(AGAIN, false);
        one.failed(OUTDATED, false);
        health.answered();
        other.wrote();
        assert_eq!(problem(), "read-only");
        one.wrote();
        assert_eq!(problem(), "");

        other.failed("no space left", true);
        drop(other);
        assert_eq!(problem(), "no space left");
        tokio::time::advance(FULL_FOR.get()).await;
        assert_eq!(health.seen(String::new()).down_since, None);
    }
}
