//! *Lessons*: facts about a program that one run of its closure reveals, and that the next run uses.
//!
//! The SDK must choose how to begin some work before it can see what the program does next. If the choice turns out to
//! be wrong, the run aborts, and the next run chooses differently. A header carries the lessons to and from called
//! services.

use http::header::{HeaderMap, HeaderName, HeaderValue};

const HEADER: HeaderName = HeaderName::from_static("pactum-lessons");

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lesson {
    /// The program sends `SET TRANSACTION` in a read-only branch. The SDK usually makes such a branch read-only inside
    /// a savepoint, where PostgreSQL refuses that command. So the next run begins read-only branches without the
    /// savepoint, and checks afterwards that they have not written.
    ReaderSetsTransaction,
    /// The program calls another service, and sets the transaction's header by hand. Statements that were declared with
    /// `at_commit` must run before such a call, but the SDK cannot delay the call for them. So the next run executes
    /// each such statement as soon as it is declared.
    CallsByHand,
    /// Work that writes has continued a local transaction that was begun read-only, at an isolation level above READ
    /// COMMITTED. At that level, a write fails whenever another transaction has changed the same row. So the retries of
    /// such closures run one at a time, and do not count against the limit on retries.
    WriterInheritsLevel,
    /// The server has refused a wait that was sent ahead of a statement, as it does before a `ROLLBACK TO` in a failed
    /// local transaction. sqlx then reports that error and does not send the statement. So the next run blocks its
    /// thread for each wait instead, where the runtime allows that.
    ServerCannotWait,
}

const NAMES: [(Lesson, &str); 4] = [
    (Lesson::ReaderSetsTransaction, "reader-sets-transaction"),
    (Lesson::CallsByHand, "calls-by-hand"),
    (Lesson::WriterInheritsLevel, "writer-inherits-level"),
    (Lesson::ServerCannotWait, "server-cannot-wait"),
];

/// A set of lessons.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Lessons(u8);

impl Lessons {
    pub(crate) fn has(self, lesson: Lesson) -> bool {
        self.0 & (1 << lesson as u8) != 0
    }

    pub(super) fn add(&mut self, lesson: Lesson) {
        self.0 |= 1 << lesson as u8;
    }

    /// Whether these lessons make the next run begin its work differently from a run that had only the `earlier`
    /// lessons.
    pub(crate) fn change_work(self, earlier: Self) -> bool {
        let is_new = |lesson| self.has(lesson) && !earlier.has(lesson);
        [Lesson::ReaderSetsTransaction, Lesson::CallsByHand, Lesson::ServerCannotWait].into_iter().any(is_new)
    }

    /// Adds the lessons in the headers of a request or a response. Unknown names are skipped.
    pub(super) fn read(&mut self, headers: &HeaderMap) {
        let values = headers.get_all(HEADER).iter().filter_map(|value| value.to_str().ok());
        for name in values.flat_map(|value| value.split(',')) {
            if let Some((lesson, _)) = NAMES.iter().find(|(_, known)| *known == name.trim()) {
                self.add(*lesson);
            }
        }
    }

    pub(super) fn write(self, headers: &mut HeaderMap) {
        for (_, name) in NAMES.iter().filter(|(lesson, _)| self.has(*lesson)) {
            headers.append(HEADER, HeaderValue::from_static(name));
        }
    }
}
