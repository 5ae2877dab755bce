//! A branch's answer to Prepare.

use std::fmt;
use std::sync::Arc;

/// A branch's answer to Prepare. A `Commit` vote is a promise: the branch's work is durable at the resource before
/// the vote is sent (AC3), or becomes durable [with the decision](Evidence::of_last_branch).
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Vote {
    /// Prepared: it can be committed or aborted at any later time, also after a crash.
    Commit(Evidence),
    /// Nothing was changed and no locks are held any more. The branch takes no part in phase 2.
    ReadOnly,
    /// The branch has ended without effect.
    Abort(AbortReason),
}

/// Identifies one *execution* of a branch at its resource. If the branch is later not found, this tells whether it
/// was committed, aborted by hand, or never prepared (law 8).
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Evidence {
    /// Names the execution: equal if and only if it is the same prepared work. For PostgreSQL the branch's 64-bit
    /// xid. The core only compares it (H3).
    pub execution: Arc<str>,
    /// What the resource needs to know whether `execution` can still be trusted: for PostgreSQL the system
    /// identifier, timeline and WAL position (H6).
    pub anchor: Arc<str>,
}

impl Evidence {
    /// Longest allowed for each half, in bytes.
    pub const BYTES_MAX: usize = 128;

    /// Wraps the two halves.
    pub fn new(execution: impl Into<Arc<str>>, anchor: impl Into<Arc<str>>) -> Self {
        Self { execution: execution.into(), anchor: anchor.into() }
    }

    /// The vote of a *last branch*. It is in the log's database and is not prepared: it stays open, inserts the commit
    /// record, and commits together with it. `server` is the beginning of its anchor.
    pub fn of_last_branch(execution: impl Into<Arc<str>>, server: &str) -> Self {
        Self::new(execution, format!("{server}{LAST_BRANCH}"))
    }

    /// Whether this is the vote of a [last branch](Self::of_last_branch).
    pub fn is_of_last_branch(&self) -> bool {
        self.anchor.ends_with(LAST_BRANCH)
    }

    /// Whether both are about the same execution.
    pub fn same_execution(&self, other: &Self) -> bool {
        self.execution == other.execution
    }
}

/// Ends the anchor of a last branch. Earlier versions read it as the WAL position zero, and find the branch committed by
/// its xid.
const LAST_BRANCH: &str = "/+0/+0";

impl fmt::Debug for Evidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.execution, self.anchor)
    }
}

/// Why a transaction or a branch aborted: a kind for programs, and a text for people.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct AbortReason {
    /// The kind, for programs.
    pub kind: AbortKind,
    /// One sentence for people; may name a branch or carry a database's message.
    pub message: Arc<str>,
}

impl AbortReason {
    /// Longest message kept, in bytes; a longer one is cut at a character boundary.
    pub const MESSAGE_BYTES_MAX: usize = 512;

    /// A reason with its text, cut to [`Self::MESSAGE_BYTES_MAX`].
    pub fn new(kind: AbortKind, message: &str) -> Self {
        let mut end = message.len().min(Self::MESSAGE_BYTES_MAX);
        while !message.is_char_boundary(end) {
            end -= 1;
        }
        Self { kind, message: message[..end].into() }
    }

    /// A deadlock across databases. Its kind is [`AbortKind::LockTimeout`], because programs that know only the first
    /// kinds repeat such a transaction. [`is_deadlock`](Self::is_deadlock) tells it apart.
    pub fn deadlock(message: &str) -> Self {
        Self::new(AbortKind::LockTimeout, &format!("{DEADLOCK}{message}"))
    }

    /// Whether the transaction was aborted because of a deadlock across databases. Another try can succeed.
    pub fn is_deadlock(&self) -> bool {
        self.kind == AbortKind::LockTimeout && self.message.starts_with(DEADLOCK)
    }

    /// The no vote of a branch that its own program has rolled back. A commit that does not name it goes on without it.
    pub fn withdrawal(resource: &crate::id::ResourceName) -> Self {
        Self::new(AbortKind::LocalFailure, &format!("the local transaction in {resource}{WITHDRAWAL}"))
    }

    pub(crate) fn is_withdrawal(&self) -> bool {
        self.kind == AbortKind::LocalFailure && self.message.ends_with(WITHDRAWAL)
    }
}

/// Ends the message of a withdrawal. Coordinators read it, so it must not change.
const WITHDRAWAL: &str = " had not committed: its client has rolled it back";

/// Begins the message of a deadlock. The log, and peers that know only the first kinds, keep kind and message. No other
/// reason begins so: that of a branch begins with its resource.
const DEADLOCK: &str = "deadlock: ";

impl fmt::Display for AbortReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

/// The kinds of abort.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum AbortKind {
    /// The application requested it.
    Requested,
    /// A branch voted no: the service refused, a constraint failed, a hook panicked.
    VotedNo,
    /// The local transaction had failed or was ended by its user before Prepare.
    LocalFailure,
    /// A lock was not granted in time, or only after another transaction had to abort: see
    /// [`AbortReason::is_deadlock`].
    LockTimeout,
    /// Not every vote arrived before the deadline.
    Deadline,
    /// No instance that could prepare a branch was attached.
    NotAttached,
    /// The branches named at Commit are not the branches enlisted (law 9).
    BranchSetDiffers,
    /// An operator resolved it.
    Resolved,
    /// Its coordinator ended before deciding; closed by an inquiry or a takeover.
    OwnerEnded,
    /// The decision record could not be written and the transaction was closed instead.
    LogRefused,
}
