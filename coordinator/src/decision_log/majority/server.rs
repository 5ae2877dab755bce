//! The servers, and how all of them are asked at once.
//!
//! A question runs to its end on each server, even if a majority has answered and the caller goes on. A server that does
//! not answer is tried again by each later question, at most once in [`RETRY`].

use std::fmt;
use std::future::Future;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use pactum_core::id::Cluster;
use pactum_core::majority::majority;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::finishing::Backlog;
use super::founding;
use super::merging::Live;
use crate::decision_log::postgres::member::{Membership, NO_SCHEMA, REPLACED};
use crate::decision_log::postgres::seat::Seat;
use crate::decision_log::postgres::{PostgresLog, PostgresLogOptions};
use crate::decision_log::{DecisionLogError, ServerState};

/// How soon a server that could not be reached is tried again.
const RETRY: Duration = Duration::from_millis(500);

/// How long to wait for the other servers once a majority has answered. The caller then knows more, and needs not.
const LATE: Duration = Duration::from_millis(50);

/// The error of a question that was not asked, because an earlier one had just failed.
const AGAIN: &str = "the server did not answer a moment ago";

/// The numbers of servers that a log can have. An even one would bear no more failures than the odd one below it.
const COUNTS: [usize; 3] = [3, 5, 7];

/// All servers of a log.
#[derive(Debug)]
pub(super) struct Servers {
    all: Vec<Arc<Server>>,
    known: Arc<Known>,
}

/// What is known of the log as a whole.
#[derive(Debug)]
struct Known {
    /// A server has come back, or has other votes than before.
    has_changed: AtomicBool,
}

/// One of them.
pub(super) struct Server {
    /// Its place in the settings.
    place: usize,
    options: PostgresLogOptions,
    seat: Arc<Seat>,
    known: Arc<Known>,
    log: tokio::sync::Mutex<Opened>,
    /// Held by the only question to a server that does not answer.
    probe: tokio::sync::Mutex<()>,
    state: Mutex<State>,
    pub(super) backlog: Backlog,
}

#[derive(Default)]
struct Opened {
    log: Option<Arc<PostgresLog>>,
    failed_at: Option<Instant>,
}

#[derive(Default)]
struct State {
    down: Option<(SystemTime, String)>,
    /// On how many live coordinators it has no vote.
    without_live: u64,
    /// The same for those that have ended.
    without_past: u64,
}

impl State {
    fn without_vote(&self) -> u64 {
        self.without_live + self.without_past
    }
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Server({self})")
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.options.fmt(f)
    }
}

/// Whether another database answered than before, or one without a log.
fn is_replaced(error: &DecisionLogError) -> bool {
    matches!(error, DecisionLogError::Refused { setting, .. } if [REPLACED, NO_SCHEMA].contains(setting))
}

/// Chooses the error that is more useful to an operator.
fn worse(one: Option<DecisionLogError>, other: DecisionLogError) -> DecisionLogError {
    match one {
        Some(one) if matches!(other, DecisionLogError::Database(_)) => one,
        Some(_) | None => other,
    }
}

/// A server whose log is open.
pub(super) struct Connected {
    pub(super) server: Arc<Server>,
    pub(super) log: Arc<PostgresLog>,
    pub(super) member: Membership,
}

/// The answer of one server.
#[derive(Debug)]
pub(super) struct Told<T> {
    pub(super) place: usize,
    pub(super) answer: T,
}

impl Servers {
    /// Does not connect.
    pub(super) fn new(options: Vec<PostgresLogOptions>) -> Result<Self, DecisionLogError> {
        if !COUNTS.contains(&options.len()) {
            return Err(DecisionLogError::Refused {
                setting: "the number of the log's servers",
                found: options.len().to_string(),
                remedy: "give one, three, five or seven",
            });
        }
        let seats = Seat::for_each(&options);
        let known = Arc::new(Known { has_changed: AtomicBool::new(true) });
        let server = |(place, options): (usize, PostgresLogOptions)| {
            Arc::new(Server {
                place,
                options: options.for_member(&seats[place]),
                seat: Arc::clone(&seats[place]),
                known: Arc::clone(&known),
                log: tokio::sync::Mutex::default(),
                probe: tokio::sync::Mutex::default(),
                state: Mutex::default(),
                backlog: Backlog::default(),
            })
        };
        Ok(Self { all: options.into_iter().enumerate().map(server).collect(), known })
    }

    /// Opens the log on each server. Returns those that could be opened, and the error of another one.
    ///
    /// # Errors
    /// Fewer than a majority could be opened, or one is given twice.
    pub(super) async fn connect(
        &self,
    ) -> Result<(Vec<Connected>, Option<DecisionLogError>), DecisionLogError> {
        let opening = self.all.iter().map(|server| async move {
            let opened = async {
                let log = server.log().await?;
                let member = log.membership().await?;
                Ok::<_, DecisionLogError>(Connected { server: Arc::clone(server), log, member })
            };
            let opened = opened.await;
            server.note(opened.as_ref().err());
            opened.map_err(|error| (server, error))
        });
        let (mut found, mut failure, mut late) = (Vec::new(), None, None);
        let mut opening: FuturesUnordered<_> = opening.collect();
        loop {
            // A new log needs all of them. An old one does not wait for a server that hangs, which joins later.
            let is_old = found.iter().any(|found: &Connected| found.member.servers.is_some());
            if is_old && found.len() >= self.majority() {
                late.get_or_insert_with(|| Instant::now() + RETRY);
            }
            let next = match late {
                Some(late) => tokio::time::timeout_at(late, opening.next()).await.unwrap_or(None),
                None => opening.next().await,
            };
            match next {
                Some(Ok(server)) => found.push(server),
                // It is not known which of the two addresses is the right one.
                Some(Err((server, error))) if server.seat.is_refused() => return Err(error),
                Some(Err((_, error))) => failure = Some(worse(failure, error)),
                None => break,
            }
        }
        drop(opening);
        found.sort_by_key(|found| found.server.place);
        for server in &self.all {
            if found.iter().all(|found| found.server.place != server.place) {
                // It must show later that it belongs to this log.
                server.log.lock().await.log = None;
            }
        }
        match failure {
            Some(failure) if found.len() < self.majority() => Err(failure),
            failure => Ok((found, failure)),
        }
    }

    /// From now on every server must belong to this log, or join it.
    pub(super) fn belong_to(&self, cluster: Cluster) {
        self.all[0].seat.cluster().get_or_init(|| cluster);
    }

    pub(super) fn count(&self) -> usize {
        self.all.len()
    }

    pub(super) fn majority(&self) -> usize {
        majority(self.all.len())
    }

    pub(super) fn all(&self) -> &[Arc<Server>] {
        &self.all
    }

    pub(super) fn states(&self) -> Vec<ServerState> {
        self.all.iter().map(|server| server.seen()).collect()
    }

    /// Remembers how many live incarnations each of these servers has no vote on.
    pub(super) fn note_live(&self, live: &[(usize, Live)]) {
        let all: Live = live.iter().flat_map(|(_, live)| live).copied().collect();
        for (place, own) in live {
            let without_live = all.difference(own).count() as u64;
            let known = std::mem::replace(&mut self.all[*place].state().without_live, without_live);
            if known != without_live {
                self.known.has_changed.store(true, Ordering::Relaxed);
            }
        }
    }

    /// Whether some server has no vote on some coordinator.
    pub(super) fn lack_votes(&self) -> bool {
        self.all.iter().any(|server| server.state().without_vote() > 0)
    }

    /// Whether some server has come back or has other votes, since this was asked.
    pub(super) fn have_changed(&self) -> bool {
        self.known.has_changed.swap(false, Ordering::Relaxed)
    }

    /// Remembers how many coordinators of the past each server has no vote on yet.
    pub(super) fn note_past(&self, without_vote: &[u64]) {
        for (server, without_vote) in self.all.iter().zip(without_vote) {
            server.state().without_past = *without_vote;
        }
    }

    /// Asks all servers, and returns the answers of a majority or more.
    ///
    /// # Errors
    /// Fewer answered. Some may have done what they were asked to.
    pub(super) async fn ask<T, A>(
        &self,
        ask: impl Fn(Arc<PostgresLog>, Arc<Server>) -> A + Clone + Send + Sync + 'static,
    ) -> Result<Vec<Told<T>>, DecisionLogError>
    where
        T: Send + 'static,
        A: Future<Output = Result<T, DecisionLogError>> + Send + 'static,
    {
        self.ask_until(ask, |_| true, LATE).await
    }

    /// As [`ask`](Self::ask), for what a single server may know alone: it waits a while for all that are up.
    pub(super) async fn ask_patiently<T, A>(
        &self,
        ask: impl Fn(Arc<PostgresLog>, Arc<Server>) -> A + Clone + Send + Sync + 'static,
    ) -> Result<Vec<Told<T>>, DecisionLogError>
    where
        T: Send + 'static,
        A: Future<Output = Result<T, DecisionLogError>> + Send + 'static,
    {
        let is_heard = |told: &[Told<T>], server: &Server| told.iter().any(|told| told.place == server.place);
        let is_enough =
            |told: &[Told<T>]| self.all.iter().all(|server| is_heard(told, server) || !server.is_up());
        self.ask_until(ask, is_enough, super::closing::MORE).await
    }

    /// As [`ask`](Self::ask). If a majority has answered and this `is_enough`, the others are waited for no longer than
    /// [`LATE`]; if it is not, no longer than `more`.
    pub(super) async fn ask_until<T, A>(
        &self,
        ask: impl Fn(Arc<PostgresLog>, Arc<Server>) -> A + Clone + Send + Sync + 'static,
        is_enough: impl Fn(&[Told<T>]) -> bool,
        more: Duration,
    ) -> Result<Vec<Told<T>>, DecisionLogError>
    where
        T: Send + 'static,
        A: Future<Output = Result<T, DecisionLogError>> + Send + 'static,
    {
        let (answers, mut answered) = mpsc::unbounded_channel();
        for server in &self.all {
            let (server, ask, answers) = (Arc::clone(server), ask.clone(), answers.clone());
            tokio::spawn(async move {
                let answer = server.ask(|log| ask(log, Arc::clone(&server))).await;
                // The caller may have gone on.
                drop(answers.send((server.place, answer)));
            });
        }
        drop(answers);
        let (mut told, mut failure, mut late) = (Vec::new(), None, None);
        loop {
            if told.len() >= self.majority() {
                let patience = if is_enough(&told) { LATE.min(more) } else { more };
                late.get_or_insert_with(|| Instant::now() + patience);
            }
            let next = match late {
                Some(late) => tokio::time::timeout_at(late, answered.recv()).await.unwrap_or(None),
                None => answered.recv().await,
            };
            match next {
                Some((place, Ok(answer))) => told.push(Told { place, answer }),
                Some((_, Err(error))) => failure = Some(worse(failure, error)),
                None => break,
            }
        }
        if told.len() >= self.majority() {
            told.sort_by_key(|told| told.place);
            return Ok(told);
        }
        Err(failure.unwrap_or_else(|| DecisionLogError::Database("too few servers of the log answer".into())))
    }

    /// Asks all servers, and needs all answers.
    ///
    /// # Errors
    /// That of a server which did not answer.
    pub(super) async fn ask_all<T, A>(
        &self,
        ask: impl Fn(Arc<PostgresLog>) -> A + Clone + Send + Sync + 'static,
    ) -> Result<Vec<T>, DecisionLogError>
    where
        T: Send + 'static,
        A: Future<Output = Result<T, DecisionLogError>> + Send + 'static,
    {
        let asked = self.all.iter().map(|server| {
            let (server, ask) = (Arc::clone(server), ask.clone());
            async move { server.ask(ask).await }
        });
        futures::future::try_join_all(asked).await
    }
}

impl Server {
    pub(super) fn place(&self) -> usize {
        self.place
    }

    pub(super) async fn ask<T, A>(
        &self,
        ask: impl FnOnce(Arc<PostgresLog>) -> A,
    ) -> Result<T, DecisionLogError>
    where
        A: Future<Output = Result<T, DecisionLogError>>,
    {
        let _probe = self.admit_question().await?;
        let answer = match self.log().await {
            Ok(log) => {
                let answer = ask(Arc::clone(&log)).await;
                if answer.as_ref().err().is_some_and(is_replaced) {
                    self.admit_again(&log).await;
                }
                answer
            }
            Err(error) => Err(error),
        };
        self.note(answer.as_ref().err());
        answer
    }

    /// Questions to a server that hangs would queue up. So one at a time finds out whether it is back, and the others wait
    /// for that one, but not for long.
    async fn admit_question(&self) -> Result<Option<tokio::sync::MutexGuard<'_, ()>>, DecisionLogError> {
        let hangs = || {
            let state = self.state();
            state.down.as_ref().is_some_and(|(since, _)| since.elapsed().unwrap_or_default() > RETRY)
        };
        if !hangs() {
            return Ok(None);
        }
        match tokio::time::timeout(RETRY, self.probe.lock()).await {
            Ok(probe) => Ok(hangs().then_some(probe)),
            Err(_late) => Err(DecisionLogError::Database(AGAIN.into())),
        }
    }

    /// Another database answers, or one without a log: perhaps an empty one, after a disk was replaced.
    async fn admit_again(&self, log: &PostgresLog) {
        let Some(cluster) = self.seat.cluster().get() else { return };
        // One attempt at a time.
        let Ok(_opened) = self.log.try_lock() else { return };
        let admit = async {
            log.prepare_again().await?;
            founding::join(log, cluster, self.seat.count()).await?;
            log.bind();
            Ok::<_, DecisionLogError>(())
        };
        match admit.await {
            Ok(()) => tracing::warn!(
                server = %self,
                "an empty server replaces one of the log's; it gets its votes on earlier coordinators when it has copied their commits"
            ),
            Err(error) => tracing::error!(
                server = %self,
                error = crate::journal::chain(&error),
                "a server of the log was replaced, and the new one cannot be used"
            ),
        }
    }

    /// The log on this server, opened if it was not yet.
    pub(super) async fn log(&self) -> Result<Arc<PostgresLog>, DecisionLogError> {
        let mut opened = self.log.lock().await;
        if let Some(log) = &opened.log {
            return Ok(Arc::clone(log));
        }
        if opened.failed_at.is_some_and(|at| at.elapsed() < RETRY) {
            return Err(DecisionLogError::Database(AGAIN.into()));
        }
        match PostgresLog::open(self.options.clone()).await {
            Ok(log) => {
                let log = Arc::new(log);
                if let Some(cluster) = self.seat.cluster().get() {
                    founding::join(&log, cluster, self.seat.count()).await?;
                }
                log.bind();
                opened.log = Some(Arc::clone(&log));
                Ok(log)
            }
            Err(error) => {
                opened.failed_at = Some(Instant::now());
                Err(error)
            }
        }
    }

    /// Whether the error is about the database at this address, and not about the question.
    pub(super) fn is_wrong(&self, error: &DecisionLogError) -> bool {
        self.seat.is_refused() || is_replaced(error)
    }

    /// Whether it answered the last question.
    pub(super) fn is_up(&self) -> bool {
        self.state().down.is_none()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Remembers whether the server answers, and the latest reason why it does not.
    pub(super) fn note(&self, error: Option<&DecisionLogError>) {
        let mut state = self.state();
        let Some(error) = error else {
            // Some questions succeed without a connection.
            if let Some((since, _)) = state.down.take_if(|_| !self.seat.is_refused()) {
                let away = since.elapsed().unwrap_or_default();
                tracing::info!(server = %self, ?away, "a server of the log answers again");
                self.known.has_changed.store(true, Ordering::Relaxed);
            }
            return;
        };
        // "The log did not answer" is said of the whole log, and its cause tells more.
        let why = match error {
            DecisionLogError::Database(cause) => crate::journal::chain(&**cause),
            DecisionLogError::Refused { .. } if self.seat.is_refused() => {
                format!("{}{error}", ServerState::REFUSED)
            }
            DecisionLogError::Refused { .. }
            | DecisionLogError::SchemaNotReady { .. }
            | DecisionLogError::InUse { .. }
            | DecisionLogError::Corrupt { .. } => error.to_string(),
        };
        if why.starts_with(ServerState::REFUSED)
            && state.down.as_ref().is_none_or(|(_, latest)| *latest != why)
        {
            tracing::error!(server = %self, why, "an address of the log leads to a wrong database, which gets no vote");
        }
        if let Some((_, latest)) = &mut state.down {
            if why != AGAIN {
                *latest = why;
            }
            return;
        }
        tracing::warn!(server = %self, why, "a server of the log does not answer");
        state.down = Some((SystemTime::now(), why));
    }

    fn seen(&self) -> ServerState {
        let state = self.state();
        ServerState {
            address: self.options.to_string(),
            down_since: state.down.as_ref().map(|(since, _)| *since),
            problem: state.down.as_ref().map(|(_, why)| why.clone()).unwrap_or_default(),
            without_vote: state.without_vote(),
        }
    }
}
