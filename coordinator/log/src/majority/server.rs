//! The servers, and how all of them are asked at once.
//!
//! A question runs to its end on each server, even if a majority has answered and the caller goes on. A server that does
//! not answer is tried again by each later question, at most once in [`REOPEN_PAUSE`].

use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use pactum_core::id::Cluster;
use pactum_core::majority::majority;
use pactum_timers::majority::{
    HANGS_AFTER, LATE_ANSWER, LATE_OPENING, NEEDED_ANSWER, PROBE_WAIT, REOPEN_PAUSE,
};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::finishing::Backlog;
use super::founding;
use super::health::{AGAIN, Health};
use super::merging::Live;
use crate::postgres::member::seat::{self, Seat};
use crate::postgres::member::{Membership, NO_SCHEMA, REPLACED};
use crate::postgres::{PostgresLog, PostgresLogOptions};
use crate::{Access, DecisionLogError, ServerState};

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
    pub(super) seat: Arc<Seat>,
    known: Arc<Known>,
    log: tokio::sync::Mutex<Opened>,
    /// Held by the only question to a server that does not answer.
    probe: tokio::sync::Mutex<()>,
    /// Why the database that has replaced it cannot be admitted.
    not_admitted: Mutex<Option<String>>,
    /// Whether the log is only read, and this database is empty. It then counts as a server without records and votes.
    is_empty: AtomicBool,
    pub(super) health: Health,
    pub(super) backlog: Backlog,
}

#[derive(Default)]
struct Opened {
    log: Option<Arc<PostgresLog>>,
    failed_at: Option<Instant>,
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

/// Chooses the error that is more useful to an operator. Maintenance counts more than a server that is down, since
/// a coordinator answers inquiries without a fence only if it learns of the maintenance.
fn worse(one: Option<DecisionLogError>, other: DecisionLogError) -> DecisionLogError {
    match one {
        Some(one) if one.is_blocked() => one,
        Some(one) if matches!(other, DecisionLogError::Database(_)) && !other.is_blocked() => one,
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

impl<T> Told<T> {
    /// For the result of [`Servers::ask_all`].
    pub(super) fn of_all(answers: Vec<T>) -> Vec<Self> {
        answers.into_iter().enumerate().map(|(place, answer)| Self { place, answer }).collect()
    }
}

/// The answers without the places.
pub(super) fn answers<T>(told: Vec<Told<T>>) -> Vec<T> {
    told.into_iter().map(|told| told.answer).collect()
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
                not_admitted: Mutex::default(),
                is_empty: AtomicBool::new(false),
                health: Health::new(),
                backlog: Backlog::default(),
            })
        };
        let all = options.into_iter().enumerate().map(server).collect();
        Ok(Self { all, known })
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
            if found.iter().filter(|found: &&Connected| found.member.servers.is_some()).count()
                >= self.majority()
            {
                late.get_or_insert_with(|| Instant::now() + LATE_OPENING.get());
            }
            let next = match late {
                Some(late) => tokio::time::timeout_at(late, opening.next()).await.unwrap_or(None),
                None => opening.next().await,
            };
            match next {
                Some(Ok(server)) => found.push(server),
                // It is not known which of the two addresses is the right one.
                Some(Err((server, error))) if server.seat.is_refused() => return Err(error),
                Some(Err((server, error @ DecisionLogError::SchemaNotReady { .. }))) => {
                    failure = Some(founding::at(&server.to_string(), error));
                }
                Some(Err((_, error))) => failure = Some(worse(failure, error)),
                None => break,
            }
        }
        drop(opening);
        found.sort_by_key(|found| found.server.place);
        for server in &self.all {
            if found.iter().all(|found| found.server.place != server.place) {
                // It must show later that it belongs to this log.
                server.close().await;
            }
        }
        match failure {
            Some(failure) if found.len() + self.empty().count() < self.majority() => Err(failure),
            failure => Ok((found, failure)),
        }
    }

    /// From now on every server must belong to this log, or join it.
    pub(super) fn belong_to(&self, cluster: Cluster) {
        self.all[0].seat.cluster().get_or_init(|| cluster);
    }

    /// What the log is opened for.
    pub(super) fn access(&self) -> Access {
        self.all[0].options.access
    }

    /// The places of the empty databases, if the log is only read.
    fn empty(&self) -> impl Iterator<Item = usize> {
        self.all.iter().filter(|server| server.is_empty.load(Ordering::Relaxed)).map(|server| server.place)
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
        self.all.iter().map(|server| server.health.seen(server.to_string())).collect()
    }

    /// Remembers how many live incarnations each of these servers has no vote on.
    pub(super) fn note_live(&self, live: &[(usize, Live)]) {
        let all: Live = live.iter().flat_map(|(_, live)| live).copied().collect();
        for (place, own) in live {
            if self.all[*place].health.set_without_live(all.difference(own).count() as u64) {
                self.known.has_changed.store(true, Ordering::Relaxed);
            }
        }
    }

    /// Whether some server has no vote on some coordinator.
    pub(super) fn lack_votes(&self) -> bool {
        self.all.iter().any(|server| server.health.without_vote() > 0)
    }

    /// Whether some server has come back or has other votes, since this was asked.
    pub(super) fn have_changed(&self) -> bool {
        self.known.has_changed.swap(false, Ordering::Relaxed)
    }

    /// Remembers how many coordinators of the past each server has no vote on yet.
    pub(super) fn note_past(&self, without_vote: &[u64]) {
        for (server, without_vote) in self.all.iter().zip(without_vote) {
            server.health.set_without_past(*without_vote);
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
        self.ask_until(ask, |_| true, LATE_ANSWER.get()).await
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
        self.ask_until(ask, |told| self.are_all_heard(told), NEEDED_ANSWER.get()).await
    }

    /// Whether all servers that are up have answered.
    pub(super) fn are_all_heard<T>(&self, told: &[Told<T>]) -> bool {
        self.all.iter().all(|server| !server.is_up() || told.iter().any(|told| told.place == server.place))
    }

    /// As [`ask`](Self::ask). If a majority has answered and this `is_enough`, the others are waited for no longer than
    /// [`LATE_ANSWER`]; if it is not, no longer than `more`.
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
        self.read(ask, || None, is_enough, more).await
    }

    /// As [`ask_until`](Self::ask_until), for what commands ask that only read. They cannot admit an empty database, and
    /// take `of_empty` as its answer.
    pub(super) async fn read<T, A>(
        &self,
        ask: impl Fn(Arc<PostgresLog>, Arc<Server>) -> A + Clone + Send + Sync + 'static,
        of_empty: impl Fn() -> Option<T>,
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
            // Boxed, so that tokio's task is compiled once for all questions.
            let question: BoxFuture<'static, ()> = Box::pin(async move {
                let answer = server.ask(|log| ask(log, Arc::clone(&server))).await;
                // The caller may have gone on.
                drop(answers.send((server.place, answer)));
            });
            tokio::spawn(question);
        }
        drop(answers);
        let (mut told, mut failure, mut late) = (Vec::new(), None, None);
        loop {
            if told.len() >= self.majority() {
                let patience = if is_enough(&told) { LATE_ANSWER.get().min(more) } else { more };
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
        // Only now, so that empty databases do not end the wait for a server with records.
        for place in self.empty() {
            if !told.is_empty() && told.iter().all(|told| told.place != place) {
                told.extend(of_empty().map(|answer| Told { place, answer }));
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
                if self.options.access != Access::Read && answer.as_ref().err().is_some_and(is_replaced) {
                    self.admit_again(&log).await;
                }
                answer
            }
            Err(error) => Err(error),
        };
        // A server under maintenance still takes decisions.
        self.note(answer.as_ref().err().filter(|error| !error.is_blocked()));
        answer
    }

    /// Questions to a server that hangs would queue up. So one at a time finds out whether it is back, and the others wait
    /// for that one, but not for long.
    async fn admit_question(&self) -> Result<Option<tokio::sync::MutexGuard<'_, ()>>, DecisionLogError> {
        let hangs = || self.health.down_for().is_some_and(|down_for| down_for > HANGS_AFTER.get());
        if !hangs() {
            return Ok(None);
        }
        match tokio::time::timeout(PROBE_WAIT.get(), self.probe.lock()).await {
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
            founding::join(log, cluster, &self.seat, self.options.access).await?;
            log.bind();
            Ok::<_, DecisionLogError>(())
        };
        let problem = admit.boxed().await.err().map(|error| crate::causes::chain(&error));
        let before = std::mem::replace(&mut *self.not_admitted.lock(), problem.clone());
        match problem {
            None => tracing::warn!(
                server = %self,
                "an empty server replaces one of the log's; it gets its votes on earlier coordinators when it has copied their commits"
            ),
            Some(error) if before.as_ref() != Some(&error) => {
                tracing::error!(server = %self, error, "a server of the log was replaced, and the new one cannot be used");
            }
            Some(_) => {}
        }
    }

    /// The log on this server, opened if it was not yet.
    pub(super) async fn log(&self) -> Result<Arc<PostgresLog>, DecisionLogError> {
        let mut opened = self.log.lock().await;
        if let Some(log) = &opened.log {
            return Ok(Arc::clone(log));
        }
        if opened.failed_at.is_some_and(|at| at.elapsed() < REOPEN_PAUSE.get()) {
            return Err(DecisionLogError::Database(AGAIN.into()));
        }
        let open = async {
            let log = PostgresLog::open(self.options.clone()).await?;
            if let Some(cluster) = self.seat.cluster().get() {
                founding::join(&log, cluster, &self.seat, self.options.access).await?;
            }
            log.bind();
            Ok::<_, DecisionLogError>(Arc::new(log))
        };
        // Without the box, the compiler would examine this large future again for each kind of question.
        let log = open.boxed().await;
        *opened = Opened { log: log.as_ref().ok().cloned(), failed_at: log.is_err().then(Instant::now) };
        let is_empty = self.options.access == Access::Read && log.as_ref().is_err_and(seat::is_empty);
        self.is_empty.store(is_empty, Ordering::Relaxed);
        log
    }

    /// The next question opens it again, and finds out whether it belongs to the log.
    pub(super) async fn close(&self) {
        self.log.lock().await.log = None;
    }

    /// Whether it answered the last question.
    pub(super) fn is_up(&self) -> bool {
        self.health.down_for().is_none()
    }

    /// Remembers whether the server answers, and the latest reason why it does not.
    pub(super) fn note(&self, error: Option<&DecisionLogError>) {
        let Some(error) = error else {
            // Some questions succeed without a connection.
            if !self.seat.is_refused()
                && let Some(away) = self.health.answered()
            {
                if self.health.takes_writes() {
                    tracing::info!(server = %self, ?away, "a server of the log answers again");
                }
                self.known.has_changed.store(true, Ordering::Relaxed);
            }
            return;
        };
        let why = self.why(error);
        let before = self.health.failed(&why);
        if why.starts_with(ServerState::REFUSED) && before.as_ref() != Some(&why) {
            tracing::error!(server = %self, why, "an address of the log leads to a wrong database, which gets no vote");
        }
        if before.is_none() && self.health.takes_writes() {
            tracing::warn!(server = %self, why, "a server of the log does not answer");
        }
    }

    /// What operators are told of an error of this server.
    pub(super) fn why(&self, error: &DecisionLogError) -> String {
        match error {
            // "The log did not answer" is said of the whole log, and its cause tells more.
            DecisionLogError::Database(cause) => crate::causes::chain(&**cause),
            DecisionLogError::Refused { .. } if self.seat.is_refused() => {
                format!("{}{error}", ServerState::REFUSED)
            }
            DecisionLogError::Refused { setting, found, .. } if is_replaced(error) => {
                // The remedy for missing tables is meant for a log on one server.
                let text =
                    if *setting == NO_SCHEMA { format!("{setting} is {found}") } else { error.to_string() };
                self.not_admitted.lock().clone().unwrap_or(text)
            }
            DecisionLogError::Refused { .. }
            | DecisionLogError::SchemaNotReady { .. }
            | DecisionLogError::InUse { .. }
            | DecisionLogError::Corrupt { .. } => error.to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::postgres::connections::answer::SessionError;

    #[test]
    fn no_error_of_another_server_hides_maintenance() {
        let blocked = || DecisionLogError::from(SessionError::Blocked("ANALYZE".to_owned()));
        let others = || {
            [
                DecisionLogError::Database("down".into()),
                DecisionLogError::SchemaNotReady { problem: "empty".to_owned() },
            ]
        };
        assert!(others().into_iter().all(|other| worse(Some(other), blocked()).is_blocked()));
        assert!(others().into_iter().all(|other| worse(Some(blocked()), other).is_blocked()));
    }
}
