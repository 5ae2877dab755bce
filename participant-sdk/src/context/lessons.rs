//! *Lessons*: facts about a program that one run of its closure reveals, and that the next run uses.
//!
//! The SDK must choose how to begin some work before it can see what the program does next. If the choice turns out to
//! be wrong, the run aborts, and the next run chooses differently. A header carries the lessons to and from called
//! services.

use http::header::{HeaderMap, HeaderName, HeaderValue};

use super::state::Context;

const HEADER: HeaderName = HeaderName::from_static("pactum-lessons");

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lesson {
    /// The program sends `SET TRANSACTION` in a read-only branch. The SDK usually makes such a branch read-only inside
    /// a savepoint, where PostgreSQL refuses that command. So the next run begins read-only branches without the
    /// savepoint, and checks afterwards that they have not written.
    ReaderSetsTransaction,
    /// The program calls another service, and sets the transaction's header by hand, or it reads a store. Statements of
    /// `at_commit` must run before that, but the SDK cannot delay it for them. So the next run executes
    /// each such statement as soon as it is declared.
    CallsByHand,
    /// The program borrows a raw connection that is behind, in a thread that cannot block for the wait. So in the next run, each
    /// branch that it holds catches up after all other work.
    ThreadCannotBlock,
}

const NAMES: [(Lesson, &str); 3] = [
    (Lesson::ReaderSetsTransaction, "reader-sets-transaction"),
    (Lesson::CallsByHand, "calls-by-hand"),
    (Lesson::ThreadCannotBlock, "thread-cannot-block"),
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

impl Context {
    pub(crate) fn lessons(&self) -> Lessons {
        self.lock().lessons
    }

    /// Gives a new run the lessons of the earlier ones.
    pub(crate) fn set_lessons(&self, lessons: Lessons) {
        self.lock().lessons = lessons;
    }

    pub(crate) fn learn(&self, lesson: Lesson) {
        self.lock().lessons.add(lesson);
    }

    /// A closure has failed because of a statement with this SQLSTATE.
    pub(crate) fn learn_from_error(&self, sqlstate: Option<&str>) {
        const ACTIVE_SQL_TRANSACTION: &str = "25001";
        let mut parts = self.lock();
        if parts.branches.has_reader() && sqlstate == Some(ACTIVE_SQL_TRANSACTION) {
            parts.lessons.add(Lesson::ReaderSetsTransaction);
        }
    }
}
