//! Lets the program's first query take the snapshot, as it does without the gateway.
//!
//! The gateway's query at a join takes a snapshot too, and so does the stand-in for a call. After that, `SET TRANSACTION` would
//! fail. Above READ COMMITTED, the program would also miss what the holders of its later locks have written. So a branch that has
//! only made settings begins again before such a statement, and the gateway repeats those settings.

use std::sync::Arc;

use pactum_guards::lexer::{Kind, Reading};

/// The limit for the texts that are kept to be repeated.
const KEPT_BYTES_MAX: usize = 16 * 1024;

/// What a text without a query does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Quiet {
    /// See [`Reading::first`].
    pub(super) first: Option<Kind>,
    pub(super) text: Arc<str>,
    statements: usize,
    is_single: bool,
}

impl Quiet {
    pub(super) fn of(reading: &Reading, text: &[u8]) -> Option<Self> {
        (!reading.has_query && text.len() <= KEPT_BYTES_MAX).then_some(())?;
        let Reading { first, statements, has_begin, .. } = *reading;
        let is_single = statements + usize::from(has_begin) <= 1;
        Some(Self { first, text: str::from_utf8(text).ok()?.into(), statements, is_single })
    }
}

/// The statements with which a branch begins again.
#[derive(Debug, PartialEq, Eq)]
pub struct Replay {
    pub(crate) texts: Vec<Arc<str>>,
    /// Whether each text has one statement.
    pub(crate) are_single: bool,
}

#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they do not depend on each other")]
pub(super) struct Snapshot {
    /// Whether the client has sent a query.
    pub(super) has_query: bool,
    /// Whether a statement of the client has run, apart from BEGIN and savepoints.
    pub(super) has_statements: bool,
    /// Whether the gateway may have taken the snapshot.
    pub(super) is_taken: bool,
    /// Whether the transaction may keep one snapshot for all its statements.
    pub(super) is_kept: bool,
    settings: Vec<Quiet>,
    /// How many statements have had a result. In a pipeline, `settings` can lack those that were sent before the transaction
    /// began.
    results: usize,
    /// Whether a new beginning would lose something, such as a table lock.
    is_bound: bool,
    is_stale: bool,
}

impl Snapshot {
    /// The client sends a text without a query.
    pub(super) fn sent(&mut self, quiet: &Quiet) {
        if self.has_query || quiet.statements == 0 {
            return;
        }
        let kept: usize = self.settings.iter().map(|setting| setting.text.len()).sum();
        self.is_bound |= kept > KEPT_BYTES_MAX;
        self.is_kept |= quiet.first == Some(Kind::Mode);
        if !self.is_bound {
            self.settings.push(quiet.clone());
        }
    }

    /// A statement of the client has a result. The tag is empty for a suspended portal or a function call.
    pub(super) fn ran(&mut self, tag: &[u8]) {
        match tag.strip_suffix(b"\0").unwrap_or(tag) {
            b"BEGIN" | b"START TRANSACTION" => return,
            b"SAVEPOINT" | b"RELEASE" => {}
            b"SET" | b"SET CONSTRAINTS" | b"RESET" | b"SHOW" | b"ROLLBACK" | b"LISTEN" | b"UNLISTEN"
            | b"NOTIFY" => {
                self.has_statements = true;
            }
            b"LOCK TABLE" => (self.has_statements, self.is_bound) = (true, true),
            _ => (self.has_statements, self.has_query) = (true, true),
        }
        self.results += 1;
    }

    /// A statement of the client has failed. It has no effect, and so is not repeated, unless it came together with others.
    pub(super) fn failed(&mut self) {
        if self.sent_statements() == self.results + 1 {
            self.settings.pop_if(|last| last.is_single);
        }
        self.is_bound |= self.sent_statements() != self.results;
    }

    fn sent_statements(&self) -> usize {
        self.settings.iter().map(|setting| setting.statements).sum()
    }

    /// Whether the gateway's snapshot is in the way of a statement of this kind.
    pub(super) fn hinders(&self, kind: Kind) -> bool {
        self.is_taken && !self.has_query && (self.is_kept || kind == Kind::Mode)
    }

    /// Call this before a statement that the snapshot [hinders](Self::hinders), once all earlier ones are answered. Returns
    /// how to begin again, if that is possible.
    pub(super) fn renew(&mut self, kind: Kind) -> Option<Replay> {
        if !self.can_begin_again() {
            self.is_stale |= kind == Kind::Lock;
            return None;
        }
        self.is_taken = false;
        let texts = self.settings.iter().map(|setting| Arc::clone(&setting.text)).collect();
        Some(Replay { texts, are_single: self.settings.iter().all(|setting| setting.is_single) })
    }

    /// The gateway changes settings, which a new beginning would not repeat.
    pub(super) fn bind(&mut self) {
        self.is_bound = true;
    }

    /// The client has waited for commits, and expects to see them.
    pub(super) fn caught_up(&mut self) {
        self.is_stale |= self.hinders(Kind::Query) && !self.can_begin_again();
    }

    fn can_begin_again(&self) -> bool {
        !self.is_bound && self.results == self.sent_statements()
    }

    /// Why the branch cannot commit.
    pub(super) fn flaw(&self) -> Option<&'static str> {
        self.is_stale.then_some(
            "a call after LOCK TABLE has taken its snapshot before another lock: send LOCK TABLE after the call, \
             with the first query",
        )
    }
}
