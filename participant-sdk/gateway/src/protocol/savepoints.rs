//! The savepoints of a session's transaction, and which calls a rollback to one of them passes.
//!
//! The server's tags show each such statement, but not its name. That is known only if the scanner has recognised it. After one
//! without a name, the earlier savepoints are only counted, and a rollback to one of them counts as one to the oldest.

use std::sync::Arc;

use super::wire::NAME_MAX;

/// As the server compares it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Name(Arc<[u8]>);

impl Name {
    pub(super) fn new(written: &[u8]) -> Self {
        let mut name = match written {
            [b'"', quoted @ .., b'"'] => quoted.to_vec(),
            _ => written.to_ascii_lowercase(),
        };
        name.truncate(NAME_MAX);
        Self(name.into())
    }

    pub(super) fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

/// So many names are kept.
const NAMED_MAX: usize = 1024;

#[derive(Debug, Default)]
pub(super) struct Savepoints {
    /// The oldest ones. There may be fewer, since a RELEASE can end several.
    counted: usize,
    named: Vec<Name>,
    /// How many may be older than the last `pactum.turn`, and so enclose work in another database.
    pub(super) around_turn: usize,
    /// How many may be older than the branch's marks, and than its last `include`.
    pub(super) around_marks: usize,
    pub(super) around_include: usize,
}

impl Savepoints {
    pub(super) fn depth(&self) -> usize {
        self.counted.saturating_add(self.named.len())
    }

    pub(super) fn define(&mut self, name: Option<Name>) {
        match name.filter(|_| self.named.len() < NAMED_MAX) {
            Some(name) => self.named.push(name),
            None => self.only_count(self.depth().saturating_add(1)),
        }
    }

    pub(super) fn release(&mut self, name: Option<&Name>) {
        match self.place(name) {
            Some(place) => self.named.truncate(place),
            None => self.only_count(self.depth().saturating_sub(1)),
        }
        self.around_marks = self.around_marks.min(self.depth());
        self.around_turn = self.around_turn.min(self.depth());
        self.around_include = self.around_include.min(self.depth());
    }

    /// Returns how many are certainly older.
    pub(super) fn roll_back_to(&mut self, name: Option<&Name>) -> usize {
        let Some(place) = self.place(name) else {
            self.only_count(self.depth());
            return 0;
        };
        self.named.truncate(place + 1);
        self.counted.saturating_add(place)
    }

    fn place(&self, name: Option<&Name>) -> Option<usize> {
        self.named.iter().rposition(|known| Some(known) == name)
    }

    fn only_count(&mut self, depth: usize) {
        self.counted = depth;
        self.named.clear();
    }
}
