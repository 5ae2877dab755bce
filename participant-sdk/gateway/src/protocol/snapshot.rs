//! Above READ COMMITTED, a transaction takes its snapshot at its first query. A helper's `pactum.join` would take it before the
//! program has its lock in the root. So a branch without work begins again at the program's first statement. It also does when
//! the program sets its isolation level, which the server accepts only before the snapshot.

/// What the client has run in its transaction, apart from BEGIN and the calls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Work {
    #[default]
    Nothing,
    /// Nothing, and only a lock could protect its reads.
    NothingUnderRepeatableRead,
    /// A LOCK came first. Without the guard against COMMIT, the snapshot would be taken after it.
    LateLock,
    Other,
}

#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they do not depend on each other")]
pub(super) struct Snapshot {
    work: Work,
    /// Whether the client has run anything that a new beginning would undo, apart from savepoints.
    pub(super) has_statements: bool,
    /// Whether the running statement sets the isolation level. A new beginning keeps that, like the rest of BEGIN.
    pub(super) sets_level: bool,
    /// Whether the branch keeps one snapshot, which a call has taken at the latest.
    is_taken: bool,
    pub(super) must_be_renewed: bool,
}

impl Snapshot {
    /// A call has taken the snapshot, unless earlier work has.
    pub(super) fn taken(&mut self, is_inner: bool, is_serializable: bool) {
        self.is_taken = true;
        if self.work == Work::Nothing {
            self.must_be_renewed = is_inner;
            if !is_serializable {
                self.work = Work::NothingUnderRepeatableRead;
            }
        }
    }

    /// The client has waited for commits, and expects to see them. Its branch has no work yet.
    pub(super) fn caught_up(&mut self) {
        self.must_be_renewed = self.is_taken;
    }

    /// The branch begins again at another isolation level.
    pub(super) fn at_level(is_repeatable_read: bool) -> Self {
        let mut snapshot = Self::default();
        snapshot.taken(true, !is_repeatable_read);
        snapshot
    }

    /// A statement of the client has a result. The tag is empty for a suspended portal or a function call.
    pub(super) fn ran(&mut self, tag: &[u8]) {
        if std::mem::take(&mut self.sets_level) || matches!(tag, b"BEGIN\0" | b"START TRANSACTION\0") {
            return;
        }
        self.has_statements |= !matches!(tag, b"SAVEPOINT\0" | b"RELEASE\0");
        self.must_be_renewed = false;
        self.work = match (self.work, tag) {
            (Work::NothingUnderRepeatableRead, b"SET\0" | b"SAVEPOINT\0") | (Work::LateLock, _) => self.work,
            (Work::NothingUnderRepeatableRead, b"LOCK TABLE\0") => Work::LateLock,
            _ => Work::Other,
        };
    }

    /// Why the branch cannot commit.
    pub(super) fn flaw(&self) -> Option<&'static str> {
        (self.work == Work::LateLock).then_some(
            "under REPEATABLE READ, its snapshot is older than its table lock: lock before the call, or choose another level",
        )
    }
}
