//! What one run of a closure finds out for the next run.
//!
//! The SDK chooses how to begin some work before it can see what the program does next. If that choice turns out to be wrong,
//! the run aborts, and the next one chooses otherwise. Lessons travel in a header to and from called services.

use http::header::{HeaderMap, HeaderName, HeaderValue};

const HEADER: HeaderName = HeaderName::from_static("pactum-lessons");

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lesson {
    /// A reader sends `SET TRANSACTION`. PostgreSQL refuses that inside the savepoint that makes a reader read-only. So readers
    /// begin without the savepoint, and are checked for writes afterwards.
    ReaderSetsTransaction,
    /// The program makes a call with a header that it has set by hand, and that cannot wait for statements of `at_commit`. So
    /// these run at once.
    CallsByHand,
    /// A writer has continued a reader above READ COMMITTED. It needs that level if it writes what was read, but then fails
    /// whenever another transaction changes the same row. So its runs take turns, and are not counted.
    WriterInheritsLevel,
}

const NAMES: [(Lesson, &str); 3] = [
    (Lesson::ReaderSetsTransaction, "reader-sets-transaction"),
    (Lesson::CallsByHand, "calls-by-hand"),
    (Lesson::WriterInheritsLevel, "writer-inherits-level"),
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

    /// Whether a run with these lessons begins its work in another way than one with the `earlier` ones.
    pub(crate) fn change_work(self, earlier: Self) -> bool {
        let is_new = |lesson| self.has(lesson) && !earlier.has(lesson);
        is_new(Lesson::ReaderSetsTransaction) || is_new(Lesson::CallsByHand)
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
