//! Notices that the database has lost branches whose commits were acknowledged (D19).
//!
//! That happens in a failover to an asynchronous standby. The transactions have ended, so no coordinator asks about them
//! again. The resource therefore remembers its last commits, and compares them with each server that it finds later. A
//! restart loses that memory, so it also asks the log for the latest commits, once for each server.
//!
//! A commit comes after the position in its anchor. So it is lost if the new server's history leaves the former one's
//! before that position. With synchronous replication this cannot be.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use pactum_core::id::PreparedName;
use pactum_core::outcome::HeuristicOutcome;
use pactum_core::vote::Evidence;
use parking_lot::{Mutex, MutexGuard};
use sqlx::PgConnection;

use super::evidence::{self, Anchor};
use crate::participant::hook_error::HookError;
use crate::postgres::branch::finish::read_outcome;
use crate::postgres::sessions::sql::is_lost;
use crate::postgres::state::PostgresDatabase;
use crate::sql::ending::EvidenceOutcome;
use crate::sql::limits::bounded;
use crate::sql::losses::Losses;

/// How many commits are remembered of each server. A server loses its newest ones, so one would show a loss.
const COMMITS_MAX: usize = 1024;

/// Of how many servers. Each start of a server counts as another one.
const SERVERS_MAX: usize = 4;

type Commit = (PreparedName, Evidence);

/// The last commits of a resource, and those that are known to be lost.
#[derive(Debug, Default)]
pub(crate) struct RecentCommits {
    state: Mutex<RecentCommitsState>,
    losses: Losses,
}

#[derive(Debug, Default)]
struct RecentCommitsState {
    /// By the [place](pactum_guards::place) of the session that committed them, so that the commits at a new primary do not
    /// push out those that it lacks. The oldest come first.
    servers: VecDeque<(Arc<str>, VecDeque<Commit>)>,
    /// The place for which the log was last asked, and the commits from there that are not compared yet.
    asked_at: Option<Arc<str>>,
    from_log: Vec<Commit>,
}

impl RecentCommits {
    fn lock(&self) -> MutexGuard<'_, RecentCommitsState> {
        self.state.lock()
    }

    /// Notes that a session at `place` has committed this execution.
    pub(crate) fn remember(&self, place: Arc<str>, name: &PreparedName, evidence: &Evidence) {
        let commit = (name.clone(), evidence.clone());
        let servers = &mut self.lock().servers;
        if let Some((_, commits)) = servers.iter_mut().rev().find(|(known, _)| *known == place) {
            push(commits, commit, COMMITS_MAX);
        } else {
            push(servers, (place, [commit].into()), SERVERS_MAX);
        }
    }

    /// Those that were committed at other places only.
    fn not_at(&self, place: &str) -> Vec<Commit> {
        let state = self.lock();
        let of = |is_here: bool| {
            let servers = state.servers.iter().filter(move |(known, _)| (**known == *place) == is_here);
            servers.flat_map(|(_, commits)| commits)
        };
        if of(false).next().is_none() {
            return Vec::new();
        }
        let again: BTreeSet<&PreparedName> = of(true).map(|(name, _)| name).collect();
        of(false).filter(|(name, _)| !again.contains(name)).cloned().collect()
    }

    /// Whether commits are remembered.
    pub(crate) fn has_any(&self) -> bool {
        !self.lock().servers.is_empty()
    }

    /// Whether commits from the log wait for a comparison.
    pub(crate) fn has_news(&self) -> bool {
        !self.lock().from_log.is_empty()
    }

    /// Forgets commits whose outcome is known.
    fn settle(&self, known: &BTreeSet<PreparedName>) {
        let mut state = self.lock();
        state.from_log.clear();
        state.servers.retain_mut(|(_, commits)| {
            commits.retain(|(name, _)| !known.contains(name));
            !commits.is_empty()
        });
    }
}

fn push<T>(queue: &mut VecDeque<T>, item: T, max: usize) {
    if queue.len() >= max {
        queue.pop_front();
    }
    queue.push_back(item);
}

/// Fetches the latest commits from the log, unless that was done for this server.
pub(crate) async fn ask_log(inner: &PostgresDatabase) {
    let place = Arc::clone(&inner.phase_two().connections.purpose().place());
    let enlister = inner.settings().enlister.clone();
    if inner.commits.lock().asked_at.as_ref() != Some(&place)
        && let Some(enlister) = enlister
        && let Some(commits) = enlister.latest_commits(&inner.name).await
    {
        let mut state = inner.commits.lock();
        (state.asked_at, state.from_log) = (Some(place), commits);
    }
}

/// Looks for lost commits, and returns whether that has worked. This sends no statement while the server stays the same.
pub(crate) async fn look(inner: &PostgresDatabase) -> bool {
    let found = find(inner).await;
    if let Err(error) = &found {
        tracing::warn!(resource = %inner.name, %error, "it is not known yet whether the database has lost commits");
    }
    found.is_ok()
}

/// Reports those that were found to a coordinator.
pub(crate) async fn report(inner: &PostgresDatabase) {
    let enlister = inner.settings().enlister.clone();
    inner.commits.losses.report(&inner.name, enlister).await;
}

async fn find(inner: &PostgresDatabase) -> Result<(), HookError> {
    let commits = {
        let place = Arc::clone(&inner.phase_two().connections.purpose().place());
        inner.commits.not_at(&place)
    };
    if commits.is_empty() && !inner.commits.has_news() {
        return Ok(());
    }
    let mut control = inner.control().await?;
    let compared = bounded(compare(inner, control.session(), commits)).await;
    control.conclude(compared, "looking for lost commits").map_err(HookError::from)
}

async fn compare(
    inner: &PostgresDatabase,
    session: &mut PgConnection,
    mut commits: Vec<Commit>,
) -> Result<(), sqlx::Error> {
    commits.extend(inner.commits.lock().from_log.iter().cloned());
    commits.sort();
    commits.dedup();
    let Some(now) = evidence::anchor_now(session).await? else { return Ok(()) };
    let read = |(name, evidence): Commit| Some((name, evidence::read(&evidence)?));
    // A former primary knows nothing about the commits of its successor.
    let commits: Vec<(PreparedName, (u64, Anchor))> =
        commits.into_iter().filter_map(read).filter(|(_, (_, then))| !then.is_elsewhere(&now)).collect();
    let has_forked = commits.iter().any(|(_, (_, then))| then.timeline < now.timeline);
    let fork = if has_forked { fork(inner, session).await? } else { None };
    let (mut known, mut lost) = (BTreeSet::new(), Vec::new());
    for (name, (xid, then)) in commits {
        // After a mere restart, a later failover can still lose it.
        if then.still_holds(&now) {
            continue;
        }
        let end = fork.filter(|_| then.timeline < now.timeline).unwrap_or(now.position);
        // One that is prepared again is committed again (D5).
        if then.position > end && evidence::prepared_xid(session, &name).await?.is_none() {
            match read_outcome(inner, session, &name, xid, &then).await?.execution_outcome {
                EvidenceOutcome::Aborted => lost.push((name.clone(), HeuristicOutcome::Aborted)),
                EvidenceOutcome::Unprovable => lost.push((name.clone(), HeuristicOutcome::Hazard)),
                EvidenceOutcome::Committed | EvidenceOutcome::InProgress | EvidenceOutcome::Elsewhere => {}
            }
        }
        known.insert(name);
    }
    inner.commits.settle(&known);
    inner.commits.losses.add(&inner.name, lost);
    Ok(())
}

/// Where a promoted server has left the history of its primary. It knows that until it restarts.
async fn fork(inner: &PostgresDatabase, session: &mut PgConnection) -> Result<Option<u64>, sqlx::Error> {
    let query = sqlx::query_scalar("SELECT pg_catalog.pg_last_wal_replay_lsn()::text");
    let position: Option<String> = match query.fetch_one(session).await {
        Err(error) if is_lost(&error) => return Err(error),
        // The function may be withheld.
        answer => answer.unwrap_or_default(),
    };
    let position = position.as_deref().and_then(evidence::parse_position);
    if position.is_none() {
        tracing::warn!(
            resource = %inner.name,
            "the database has failed over or was restored, and does not tell from which position: without synchronous \
             replication, it may have lost commits"
        );
    }
    Ok(position)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(branch: usize) -> PreparedName {
        format!("pactum:c:{0:032x}:{0:032x}:{branch:016x}", 1).parse().unwrap()
    }

    #[test]
    fn commits_at_a_new_server_do_not_push_out_those_of_the_former_one() {
        let (commits, evidence) = (RecentCommits::default(), Evidence::new("1", "a"));
        for number in 0..=COMMITS_MAX {
            commits.remember("former".into(), &name(number), &evidence);
        }
        assert_eq!(commits.not_at("former"), []);
        for number in 0..2 * COMMITS_MAX {
            commits.remember("new".into(), &name(5000 + number), &evidence);
        }
        // It was prepared again, and is committed again.
        commits.remember("new".into(), &name(1), &evidence);
        let names: Vec<_> = commits.not_at("new").into_iter().map(|(name, _)| name).collect();
        assert_eq!(names, (2..=COMMITS_MAX).map(name).collect::<Vec<_>>());
    }
}
