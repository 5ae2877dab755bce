//! End records: they say which commits are finished and need not be driven again after a crash.
//!
//! Each commit of an incarnation has a number. The *finish mark* of an incarnation says that all its commits up to this
//! number are finished, except for a few *stragglers* that are listed separately. So a committed transaction costs the
//! log a single row, and one small update covers thousands of finished commits.
//!
//! **Losing end records never affects correctness.** A finished transaction is then driven once more, and its branches
//! answer as before. An end record that is written too early would do harm, since a commit must stay readable until
//! every branch has acknowledged it (I2). Therefore:
//! * A number counts as finished only after a call of [`Finisher::finished`] or [`Finisher::not_committed`]. A commit
//!   with an unknown result is unfinished.
//! * A mark is written in one transaction with all stragglers below it, even if they were written before.
//! * A straggler is removed only after it has finished.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use pactum_core::id::{Gid, Incarnation, TransactionId};
use pactum_guards::panics::keep_running;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Mutex as AsyncMutex, Notify};

use super::{DecisionLog, DecisionLogError, FinishUpdate};

/// When end records are written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FinisherConfig {
    /// Time between two updates, if anything changed. A longer period means fewer writes, but more finished
    /// transactions to drive again after a crash.
    pub period: Duration,
    /// After this many periods an unfinished commit is listed as a straggler, so that the mark can pass it. A lower
    /// number lists transactions that would have finished soon.
    pub patience: u32,
    /// The most stragglers of one incarnation. If there are more, the mark stays where it is, and a restart reads all
    /// commits above it. Then more than a few branches have a problem.
    pub stragglers_max: usize,
}

impl Default for FinisherConfig {
    fn default() -> Self {
        Self { period: Duration::from_millis(200), patience: 10, stragglers_max: 256 }
    }
}

/// Numbers commits and writes their end records. Clones share one task, which ends when the last clone is dropped.
#[derive(Clone)]
pub struct Finisher {
    shared: Arc<FinisherState>,
    /// Stops the task when the last clone is dropped.
    _alive: Arc<Alive>,
}

struct FinisherState {
    log: Arc<dyn DecisionLog>,
    config: FinisherConfig,
    books: Mutex<Books>,
    /// Allows one update at a time. Otherwise an older update, with fewer stragglers, could follow a newer mark.
    writing: AsyncMutex<()>,
    stopped: Notify,
}

struct Alive(Arc<FinisherState>);

impl Drop for Alive {
    fn drop(&mut self) {
        self.0.stopped.notify_one();
    }
}

/// The state in memory.
#[derive(Debug, Default)]
struct Books {
    own: BTreeMap<Incarnation, Book>,
    /// Commits of other incarnations that this process recovered and that the log lists as stragglers.
    foreign: BTreeSet<Gid>,
    /// Of these, the ones that have finished and are still listed in the log.
    foreign_done: BTreeSet<Gid>,
}

/// The unfinished commits of one incarnation.
#[derive(Debug, Default)]
struct Book {
    last_number: u64,
    numbers: BTreeMap<Gid, u64>,
    open: BTreeMap<u64, OpenCommit>,
    /// The mark that was last written.
    mark: u64,
    listed: BTreeSet<Gid>,
}

#[derive(Debug)]
struct OpenCommit {
    gid: Gid,
    /// For how many periods it has been unfinished.
    periods: u32,
}

impl fmt::Debug for Finisher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Finisher").field("books", &*self.shared.books()).finish_non_exhaustive()
    }
}

impl Finisher {
    /// Starts the task that writes end records, on the current tokio runtime.
    pub fn start(log: Arc<dyn DecisionLog>, config: FinisherConfig) -> Self {
        let shared = Arc::new(FinisherState {
            log,
            config,
            books: Mutex::default(),
            writing: AsyncMutex::default(),
            stopped: Notify::new(),
        });
        tokio::spawn(run(Arc::clone(&shared)));
        Self { _alive: Arc::new(Alive(Arc::clone(&shared))), shared }
    }

    /// The number for a commit of one of this process's incarnations, from 1. Until the transaction has finished, each
    /// attempt gets the same number.
    pub fn number_for(&self, id: TransactionId) -> u64 {
        self.shared.books().own.entry(id.incarnation).or_default().number_for(id.gid)
    }

    /// The commit with this number does not exist: it lost against an abort, or was forgotten.
    pub fn not_committed(&self, id: TransactionId) {
        self.finished(id);
    }

    /// Every branch of this commit has finished, or it need not be driven. Unknown ids are ignored, so repeated calls
    /// are harmless.
    pub fn finished(&self, id: TransactionId) {
        let mut books = self.shared.books();
        if let Some(book) = books.own.get_mut(&id.incarnation) {
            book.finished(id.gid);
        }
        if books.foreign.remove(&id.gid) {
            books.foreign_done.insert(id.gid);
        }
    }

    /// Takes over unfinished commits that recovery found. On return the log lists them as stragglers, so that their
    /// incarnation may be marked as recovered. Repeatable. Each is removed from the list when it
    /// [finishes](Self::finished).
    ///
    /// # Errors
    /// The log did not answer: do not mark the incarnation, and call again.
    pub async fn recovered(&self, found: &[TransactionId]) -> Result<(), DecisionLogError> {
        let _writing = self.shared.writing.lock().await;
        let update = FinishUpdate { add_stragglers: found.to_vec(), ..FinishUpdate::default() };
        self.shared.log.record_finished(&update).await?;
        let mut books = self.shared.books();
        books.foreign.extend(found.iter().map(|id| id.gid));
        Ok(())
    }

    /// Writes all changes now, before a shutdown. What is not written is driven again after the restart.
    ///
    /// # Errors
    /// The log did not answer.
    pub async fn flush(&self) -> Result<(), DecisionLogError> {
        self.shared.write().await
    }

    /// Writes what has changed, and stops writing.
    ///
    /// # Errors
    /// The log did not answer.
    pub async fn shut_down(&self) -> Result<(), DecisionLogError> {
        self.shared.stopped.notify_one();
        self.flush().await
    }
}

impl FinisherState {
    fn books(&self) -> MutexGuard<'_, Books> {
        self.books.lock()
    }

    /// Writes one update for each incarnation that has changes. After an error the changes are written the next time.
    async fn write(&self) -> Result<(), DecisionLogError> {
        let _writing = self.writing.lock().await;
        let own: Vec<Incarnation> = self.books().own.keys().copied().collect();
        for incarnation in own {
            let update = match self.books().own.get_mut(&incarnation) {
                Some(book) => book.update(incarnation, &self.config),
                None => None,
            };
            if let Some(update) = update {
                self.log.record_finished(&update).await?;
                if let Some(book) = self.books().own.get_mut(&incarnation) {
                    book.written(&update);
                }
            }
        }
        let done: Vec<Gid> = self.books().foreign_done.iter().copied().collect();
        if !done.is_empty() {
            let update = FinishUpdate { remove_stragglers: done, ..FinishUpdate::default() };
            self.log.record_finished(&update).await?;
            let mut books = self.books();
            for gid in &update.remove_stragglers {
                books.foreign_done.remove(gid);
            }
        }
        Ok(())
    }
}

async fn run(shared: Arc<FinisherState>) {
    keep_running("the writer of end records", || write_regularly(&shared)).await;
}

async fn write_regularly(shared: &FinisherState) {
    loop {
        tokio::select! {
            () = tokio::time::sleep(shared.config.period) => {}
            () = shared.stopped.notified() => return,
        }
        if let Err(error) = shared.write().await {
            tracing::debug!(%error, "end records were not written; the next period tries again");
        }
    }
}

impl Book {
    fn number_for(&mut self, gid: Gid) -> u64 {
        if let Some(number) = self.numbers.get(&gid) {
            return *number;
        }
        self.last_number += 1;
        self.numbers.insert(gid, self.last_number);
        self.open.insert(self.last_number, OpenCommit { gid, periods: 0 });
        self.last_number
    }

    fn finished(&mut self, gid: Gid) {
        if let Some(number) = self.numbers.remove(&gid) {
            self.open.remove(&number);
        }
    }

    /// Counts a period, and returns what is to be written, if anything. The mark moves up to the first unfinished
    /// commit that is not old enough to be listed as a straggler.
    fn update(&mut self, incarnation: Incarnation, config: &FinisherConfig) -> Option<FinishUpdate> {
        let mut mark = self.last_number;
        let mut stragglers = BTreeSet::new();
        for (number, open) in &mut self.open {
            open.periods = open.periods.saturating_add(1);
            if mark < *number {
                continue; // The mark stops before it anyway.
            }
            if open.periods > config.patience && stragglers.len() < config.stragglers_max {
                stragglers.insert(open.gid);
            } else {
                mark = number - 1;
            }
        }
        let is_longer = !stragglers.is_subset(&self.listed);
        let remove: Vec<Gid> =
            self.listed.iter().filter(|gid| !self.numbers.contains_key(gid)).copied().collect();
        // A straggler stays listed until it finishes, since the written mark may be above it. Each mark is written with
        // all stragglers below it: earlier lists were written lazily, and a crash of the log may have lost them.
        (mark > self.mark || is_longer || !remove.is_empty()).then(|| FinishUpdate {
            mark: Some((incarnation, mark.max(self.mark))),
            add_stragglers: stragglers.into_iter().map(|gid| TransactionId { incarnation, gid }).collect(),
            remove_stragglers: remove,
        })
    }

    fn written(&mut self, update: &FinishUpdate) {
        if let Some((_, mark)) = update.mark {
            self.mark = mark;
        }
        self.listed.extend(update.add_stragglers.iter().map(|id| id.gid));
        for gid in &update.remove_stragglers {
            self.listed.remove(gid);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gid(number: u128) -> Gid {
        Gid::from_uuid(uuid::Uuid::from_u128(number))
    }

    fn step(book: &mut Book, config: &FinisherConfig) -> Option<FinishUpdate> {
        let update = book.update(Incarnation::NIL, config);
        if let Some(update) = &update {
            book.written(update);
        }
        update
    }

    fn mark(update: Option<FinishUpdate>) -> Option<u64> {
        update.and_then(|update| update.mark).map(|(_, mark)| mark)
    }

    #[test]
    fn a_gid_keeps_its_number_until_it_is_finished() {
        let mut book = Book::default();
        assert_eq!(book.number_for(gid(1)), 1);
        assert_eq!(book.number_for(gid(2)), 2);
        assert_eq!(book.number_for(gid(1)), 1);
    }

    #[test]
    fn the_mark_stops_before_the_first_that_is_not_finished() {
        let (mut book, config) = (Book::default(), FinisherConfig::default());
        for number in 1..=4 {
            book.number_for(gid(number));
        }
        book.finished(gid(1));
        book.finished(gid(3));
        assert_eq!(mark(step(&mut book, &config)), Some(1));
        assert_eq!(step(&mut book, &config), None, "nothing changed, nothing is written");
        book.finished(gid(2));
        assert_eq!(mark(step(&mut book, &config)), Some(3));
        book.finished(gid(4));
        assert_eq!(mark(step(&mut book, &config)), Some(4));
    }

    #[test]
    fn a_straggler_is_listed_together_with_the_mark_that_passes_it_and_removed_when_it_finishes() {
        let (mut book, config) = (Book::default(), FinisherConfig { patience: 1, ..Default::default() });
        book.number_for(gid(1));
        book.number_for(gid(2));
        book.finished(gid(2));
        assert_eq!(step(&mut book, &config), None);
        let update = step(&mut book, &config).unwrap();
        assert_eq!(update.mark, Some((Incarnation::NIL, 2)));
        assert_eq!(update.add_stragglers.iter().map(|id| id.gid).collect::<Vec<_>>(), [gid(1)]);
        book.finished(gid(1));
        let update = step(&mut book, &config).unwrap();
        assert_eq!(update.remove_stragglers, [gid(1)]);
        assert_eq!(step(&mut book, &config), None);
    }

    #[test]
    fn a_mark_stands_by_itself_if_the_log_lost_the_one_before() {
        let (mut book, config) = (Book::default(), FinisherConfig { patience: 0, ..Default::default() });
        book.number_for(gid(1));
        let _lost_in_a_crash_of_the_log = step(&mut book, &config).unwrap();
        book.number_for(gid(2));
        book.finished(gid(2));
        let update = step(&mut book, &config).unwrap();
        assert_eq!(update.mark, Some((Incarnation::NIL, 2)));
        assert_eq!(update.add_stragglers.iter().map(|id| id.gid).collect::<Vec<_>>(), [gid(1)]);
        assert_eq!(step(&mut book, &config), None, "nothing changed, nothing is written");
    }

    #[test]
    fn with_too_many_stragglers_the_mark_stands_still() {
        let config = FinisherConfig { patience: 0, stragglers_max: 2, ..Default::default() };
        let mut book = Book::default();
        for number in 1..=4 {
            book.number_for(gid(number));
        }
        let update = step(&mut book, &config).unwrap();
        assert_eq!((update.mark, update.add_stragglers.len()), (Some((Incarnation::NIL, 2)), 2));
        book.finished(gid(1));
        let update = step(&mut book, &config).unwrap();
        assert_eq!((update.mark, update.remove_stragglers), (Some((Incarnation::NIL, 3)), vec![gid(1)]));
    }
}
