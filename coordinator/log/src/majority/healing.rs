//! How servers get the votes that they lack on coordinators of the past.
//!
//! A server that was replaced, or was away while a coordinator ran, has no vote on that coordinator's transactions. If it
//! stayed so, each further loss could take decisions along. Once a coordinator has ended and is recovered:
//!
//! 1. The servers that vote on it *bind* their votes to the present servers of the log. From then on they accept only what
//!    these have promised. So a server that was left out can no longer contribute to a decision, even if it still runs
//!    and some coordinator still uses it.
//! 2. Each commit on any of the servers is settled. All other transactions can only be aborted now.
//! 3. The other servers copy the commits and the floor, and vote from then on.
//!
//! Before that they get the aborts, and the records for operators. So a server that votes on everything lacks nothing that
//! the loss of another one would take along.
//!
//! `proto/core/checks/tests/majority/healing.rs` has a model of this. It needs all servers. The coordinators take turns.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::StreamExt as _;
use pactum_core::id::{Gid, Incarnation, TransactionId};
use pactum_core::majority::{majority, together};
use pactum_timers::majority::{COMPARE_RARELY, COMPARE_SOON};
use tokio::time::Instant;

use super::server::Servers;
use super::{auditing, closing, copying, heuristics, recovering, surviving};
use crate::postgres::PostgresLog;
use crate::postgres::member::copies::Releases;
use crate::postgres::member::healing::{History, KnownCoordinator, includes};
use crate::{DecisionLog as _, DecisionLogError, FinishUpdate, LogView};

/// How long a turn is. One coordinator alone may not reach all servers.
const TURN_SECONDS: u64 = 600;

/// So many coordinators of the past are healed together. If it is interrupted, it begins again with these.
const TOGETHER: usize = 16;

/// The commits of so many of them are copied at the same time.
const AT_ONCE: usize = 4;

/// The comparison of the servers, one at a time.
#[derive(Debug, Default)]
pub(super) struct Healing(Arc<tokio::sync::Mutex<Last>>);

#[derive(Debug, Default)]
struct Last {
    at: Option<Instant>,
    failures: u32,
    problem: String,
}

impl Last {
    fn is_over(&self, period: Duration) -> bool {
        self.at.is_none_or(|at| at.elapsed() >= period)
    }
}

impl Healing {
    /// Finds out which votes are missing, unless heartbeats do that. A command that only shows the log has none.
    pub(super) async fn look_once(&self, servers: &Servers) {
        let Ok(mut last) = self.0.try_lock() else { return };
        if last.at.is_none() {
            // Only a server that is away has no answer, and is shown as such.
            drop(compare(servers, false).await);
            last.at = Some(Instant::now());
        }
    }

    /// Compares the servers if it is time to, without waiting for the result. Also gives them votes, if it is `own`'s turn.
    pub(super) fn look(&self, servers: &Arc<Servers>, own: Incarnation, view: &LogView) {
        let Ok(mut last) = Arc::clone(&self.0).try_lock_owned() else { return };
        let is_open = last.failures > 0 || servers.lack_votes();
        let period =
            if is_open { COMPARE_SOON.get() * 2_u32.pow(last.failures.min(8)) } else { COMPARE_RARELY.get() };
        if !servers.all().iter().all(|server| server.is_up())
            || !(last.is_over(period) || (last.is_over(COMPARE_SOON.get()) && servers.have_changed()))
        {
            return;
        }
        let seconds = view.clock.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
        let turn = (seconds / TURN_SECONDS) as usize % view.incarnations.len().max(1);
        let heals = view.incarnations.get(turn).is_some_and(|live| live.incarnation == own);
        let servers = Arc::clone(servers);
        tokio::spawn(async move {
            let (problem, failures) = match compare(&servers, heals).await {
                Ok(()) => (String::new(), 0),
                Err(error) => (crate::causes::chain(&error), last.failures + 1),
            };
            if !problem.is_empty() && problem != last.problem {
                tracing::warn!(problem, "a server of the log did not get its votes yet");
            }
            *last = Last { at: Some(Instant::now()), failures, problem };
        });
    }
}

/// What is to be done, by what the servers know.
#[derive(Debug, Default, PartialEq, Eq)]
struct Plan {
    /// Servers that have not heard that these coordinators are recovered.
    unmarked: Vec<(usize, Incarnation)>,
    /// The coordinators on which only these servers vote together.
    partial: BTreeMap<Vec<usize>, Vec<Incarnation>>,
    /// How many coordinators each server has no vote on, although a majority has one.
    without_vote: Vec<u64>,
}

impl Plan {
    fn new(histories: &[History]) -> Self {
        let (servers, needed) = (histories.len(), majority(histories.len()));
        let mut plan = Self { without_vote: vec![0; servers], ..Self::default() };
        let all: BTreeSet<Incarnation> =
            histories.iter().flat_map(|history| history.coordinators.keys()).copied().collect();
        let mut is_mixed = false;
        for incarnation in all {
            let all: Vec<Option<&KnownCoordinator>> =
                histories.iter().map(|history| history.coordinators.get(&incarnation)).collect();
            let places = |is: fn(&KnownCoordinator) -> bool| -> Vec<usize> {
                (0..servers).filter(|place| all[*place].is_some_and(is)).collect()
            };
            is_mixed |= !places(|known| known.live && !known.knows_voters).is_empty();
            let knows = |one: usize, other: usize| {
                all[one].is_none_or(|known| includes(&known.voters, &histories[other].identity))
            };
            let voters = together(&places(|known| known.votes), knows);
            if !places(|known| known.live).is_empty() || voters.len() < needed {
                continue;
            }
            for place in (0..servers).filter(|place| !voters.contains(place)) {
                plan.without_vote[place] += 1;
            }
            // If a server with the mark was replaced, too few may be left both to count it as recovered and to have it
            // recovered again. One mark is enough then: its server has all stragglers.
            let is_recovered_again = places(|known| !known.recovered).len() > servers - needed;
            let is_marked = !places(|known| known.votes && known.recovered).is_empty();
            if places(|known| known.recovered).len() < needed && (is_recovered_again || !is_marked) {
                continue;
            }
            let unmarked = places(|known| known.votes && !known.recovered);
            plan.unmarked.extend(unmarked.into_iter().map(|place| (place, incarnation)));
            if voters.len() < servers {
                plan.partial.entry(voters).or_default().push(incarnation);
            }
        }
        if is_mixed {
            // A coordinator of an older version would not tell who has promised what.
            plan.partial.clear();
        }
        plan
    }
}

/// Finds out which votes are missing. `heals`: also gives them.
async fn compare(servers: &Servers, heals: bool) -> Result<(), DecisionLogError> {
    let histories = histories(servers).await?;
    let Plan { unmarked, partial, without_vote } = Plan::new(&histories);
    servers.note_past(&without_vote);
    if !heals {
        return Ok(());
    }
    surviving::announce(servers, &histories).await?;
    for (place, incarnation) in unmarked {
        mark_recovered(servers, place, incarnation).await?;
    }
    copy_records(servers).await?;
    let mut failure = None;
    for (voters, which) in partial {
        let others: Vec<usize> = (0..histories.len()).filter(|place| !voters.contains(place)).collect();
        let group = Group { servers, histories: &histories, voters, others };
        group.end(&which).await?;
        copying::copy_aborts(servers, &which, &group.others, &group.all()).await?;
        for some in which.chunks(TOGETHER) {
            failure = group.heal(some).await?.or(failure);
        }
    }
    failure.map_or(Ok(()), Err)
}

/// Gives every server the heuristic outcomes, the audit and the releases that the others have.
pub(super) async fn copy_records(servers: &Servers) -> Result<(), DecisionLogError> {
    heuristics::copy(servers).await?;
    auditing::copy(servers).await?;
    let held = servers.ask_all(|log| async move { log.releases().await }).await?;
    let all: Releases = held.iter().flat_map(Releases::clone).collect();
    for (server, held) in servers.all().iter().zip(held) {
        let mut lacking = all.clone();
        lacking.retain(|release, _| !held.contains_key(release));
        if !lacking.is_empty() {
            server.ask(|log| async move { log.keep_releases(lacking).await }).await?;
        }
    }
    Ok(())
}

pub(super) async fn histories(servers: &Servers) -> Result<Vec<History>, DecisionLogError> {
    servers.ask_all(|log| async move { log.history().await }).await
}

/// Tells a server that was away that a coordinator is recovered, and what was left. Otherwise it would keep all of its
/// commits for ever.
async fn mark_recovered(
    servers: &Servers,
    place: usize,
    incarnation: Incarnation,
) -> Result<(), DecisionLogError> {
    closing::repeat_aborts(servers, &recovering::unfinished_on(&servers.all()[place], incarnation).await?)
        .await?;
    let left = servers.ask_all(move |log| async move { log.stragglers_left(incarnation).await }).await?;
    let left: Vec<Gid> = left.into_iter().flatten().collect::<BTreeSet<Gid>>().into_iter().collect();
    let add_stragglers = left.iter().map(|gid| TransactionId { incarnation, gid: *gid }).collect();
    let update = FinishUpdate { add_stragglers, ..FinishUpdate::default() };
    let mark = |log: Arc<PostgresLog>| async move {
        log.record_finished(&update).await?;
        log.mark_recovered(incarnation).await
    };
    servers.all()[place].ask(mark).await?;
    copying::remove_finished(servers, incarnation, left, &[place]).await
}

/// Coordinators on which only some servers vote.
struct Group<'a> {
    servers: &'a Servers,
    histories: &'a [History],
    voters: Vec<usize>,
    others: Vec<usize>,
}

impl Group<'_> {
    fn identity(&self, place: usize) -> String {
        self.histories[place].identity.clone()
    }

    /// All servers, as they were when this began.
    fn all(&self) -> Vec<String> {
        self.histories.iter().map(|history| history.identity.clone()).collect()
    }

    /// From now on their starts can make none of these coordinators live on a server that has missed them.
    async fn end(&self, which: &[Incarnation]) -> Result<(), DecisionLogError> {
        for place in self.others.iter().copied() {
            let (server, which) = (self.identity(place), which.to_vec());
            self.servers.all()[place].ask(|log| async move { log.end_all(server, which).await }).await?;
        }
        Ok(())
    }

    /// Gives the other servers a vote. Returns what has prevented that for some coordinators.
    async fn heal(&self, which: &[Incarnation]) -> Result<Option<DecisionLogError>, DecisionLogError> {
        let bound: Vec<String> = self.voters.iter().map(|place| self.identity(*place)).collect();
        for place in self.voters.iter().copied() {
            let (server, which, bound, all) =
                (self.identity(place), which.to_vec(), bound.clone(), self.all());
            let bind = |log: Arc<PostgresLog>| async move { log.bind_votes(server, which, bound, all).await };
            if !self.servers.all()[place].ask(bind).await? {
                return Ok(Some(problem("another server has just changed")));
            }
        }
        let (mut whole, mut failure) = (Vec::new(), None);
        let all = self.all();
        let copy = |incarnation| {
            let copied = copying::copy(self.servers, incarnation, &self.others, &all);
            async move { copied.await.map(|()| incarnation) }
        };
        let mut copies = futures::stream::iter(which.iter().copied().map(copy)).buffer_unordered(AT_ONCE);
        while let Some(copied) = copies.next().await {
            match copied {
                Ok(incarnation) => whole.push(incarnation),
                Err(error) => failure = Some(error),
            }
        }
        // A server that was among the voters may have lost what it did not pass on. What is below its floor may be gone.
        let now = histories(self.servers).await?;
        if !self.voters.iter().all(|place| self.still_votes(&now[*place], *place, &whole)) {
            return Ok(Some(problem("a server has lost its vote meanwhile")));
        }
        let floor = now.iter().map(|history| history.floor).max().unwrap_or(Gid::NIL);
        for place in self.others.iter().copied() {
            if !self.servers.all()[place].ask(|log| async move { raise_floor(&log, floor).await }).await? {
                return Ok(Some(problem("a server cannot raise its floor yet")));
            }
            let (server, which, all) = (self.identity(place), whole.clone(), self.all());
            self.servers.all()[place]
                .ask(|log| async move { log.vote_again(server, which, all).await })
                .await?;
            let server = &self.servers.all()[place];
            tracing::info!(%server, count = whole.len(), "a server of the log votes on earlier coordinators again");
        }
        Ok(failure)
    }

    /// Whether nothing has happened to a voter since it bound its vote.
    fn still_votes(&self, now: &History, place: usize, which: &[Incarnation]) -> bool {
        let all = self.all();
        let is_bound =
            |known: &KnownCoordinator| known.votes && all.iter().all(|server| known.voters.contains(server));
        let votes = |incarnation| now.coordinators.get(incarnation).is_some_and(is_bound);
        now.identity == self.histories[place].identity && which.iter().all(votes)
    }
}

/// Raises it in steps, since each step reads all commits that it passes. Returns whether it got there.
pub(super) async fn raise_floor(log: &PostgresLog, to: Gid) -> Result<bool, DecisionLogError> {
    loop {
        let step = log.newest_older_than(Duration::ZERO).await?.map_or(to, |newest| newest.min(to));
        if log.raise_floor(step).await? < step {
            return Ok(false);
        }
        if step == to {
            return Ok(true);
        }
    }
}

fn problem(text: &'static str) -> DecisionLogError {
    DecisionLogError::Database(text.into())
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn incarnation(number: u128) -> Incarnation {
        Incarnation::from_uuid(Uuid::from_u128(number))
    }

    /// What a server knows of a coordinator.
    fn known(letter: char) -> Option<KnownCoordinator> {
        let ended = KnownCoordinator {
            live: false,
            recovered: true,
            votes: true,
            knows_voters: true,
            voters: Vec::new(),
        };
        match letter {
            'v' => Some(ended),
            'u' => Some(KnownCoordinator { recovered: false, ..ended }),
            'd' => Some(KnownCoordinator { votes: false, ..ended }),
            'L' => Some(KnownCoordinator { live: true, recovered: false, ..ended }),
            'O' => Some(KnownCoordinator { live: true, recovered: false, knows_voters: false, ..ended }),
            'b' => Some(KnownCoordinator { voters: vec!["0".into(), "1".into(), "another".into()], ..ended }),
            _ => None,
        }
    }

    /// A plan for three servers. Each coordinator has a letter for each server: `v`otes, `u`nmarked, `d`oubted, `L`ive,
    /// live and `O`ld, or votes and is `b`ound to the first two and another one.
    fn plan(coordinators: &[(u128, &str)]) -> Plan {
        let history = |place: usize| History {
            identity: place.to_string(),
            floor: Gid::NIL,
            coordinators: coordinators
                .iter()
                .filter_map(|(number, letters)| {
                    Some((incarnation(*number), known(letters.chars().nth(place)?)?))
                })
                .collect(),
        };
        Plan::new(&[0, 1, 2].map(history))
    }

    #[test]
    fn servers_get_votes_on_coordinators_that_a_majority_has_recovered() {
        let found = plan(&[
            (1, "vvv"),
            (2, "v v"),
            (3, "vdv"),
            (4, "LLL"),
            (5, "v L"),
            (6, "v  "),
            (7, "vvu"),
            (8, "u u"),
            (9, "bbv"),
        ]);
        let expected = Plan {
            unmarked: vec![(2, incarnation(7))],
            partial: BTreeMap::from([
                (vec![0, 1], vec![incarnation(9)]),
                (vec![0, 2], vec![incarnation(2), incarnation(3)]),
            ]),
            without_vote: vec![0, 3, 1],
        };
        assert_eq!(found, expected, "not while it lives or is being recovered, nor if only one server votes");
    }

    #[test]
    fn a_server_missed_the_end_of_a_recovery_and_another_was_replaced() {
        let found = plan(&[(1, "v u"), (2, "vuu")]);
        assert_eq!(found.unmarked, [(2, incarnation(1))], "the second one is recovered again");
        assert_eq!(found.partial, BTreeMap::from([(vec![0, 2], vec![incarnation(1)])]));
    }

    #[test]
    fn nobody_gets_a_vote_while_a_coordinator_runs_that_does_not_name_the_voters() {
        let found = plan(&[(1, "v v"), (2, "OOO")]);
        assert_eq!((found.partial, found.without_vote), (BTreeMap::new(), vec![0, 1, 0]));
    }
}
