//! A branch's answer to Prepare.

use std::fmt;
use std::sync::Arc;

use crate::id::ResourceName;
use crate::spelling;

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
        Self::new(execution, spelling::last_branch_anchor(server))
    }

    /// Whether this is the vote of a [last branch](Self::of_last_branch).
    pub fn is_of_last_branch(&self) -> bool {
        spelling::is_last_branch_anchor(&self.anchor)
    }

    /// The same for a branch in PostgreSQL that has changed no row. It commits anyway, since it may have sent a NOTIFY. Only
    /// the judgement of health asks for this.
    #[doc(hidden)]
    #[must_use]
    pub fn without_writes(self) -> Self {
        Self::new(self.execution, spelling::anchor_without_writes(&self.anchor))
    }

    /// Whether this was made by [`Self::without_writes`].
    #[doc(hidden)]
    pub fn is_without_writes(&self) -> bool {
        spelling::is_anchor_without_writes(&self.anchor)
    }

    /// The vote of a store with four hooks. `label` is the random id that tells this store from all others.
    pub fn of_store(label: &str) -> Self {
        Self::new(spelling::STORE_EXECUTION, label)
    }

    /// The label, if this is the vote of a [store](Self::of_store).
    pub fn store_label(&self) -> Option<&str> {
        (&*self.execution == spelling::STORE_EXECUTION).then_some(&self.anchor)
    }

    /// Whether both are about the same execution.
    pub fn same_execution(&self, other: &Self) -> bool {
        self.execution == other.execution
    }
}

impl fmt::Debug for Evidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.execution, self.anchor)
    }
}

/// What a statement with this SQLSTATE has met, if operators can cure it.
fn failure_of(sqlstate: &str) -> &'static str {
    match sqlstate {
        "25006" => "the database is read-only",
        "42501" => "a permission was denied",
        "42P01" | "42S02" => "a table does not exist",
        "53100" => "the disk is full",
        "53200" => "the database is out of memory, or of room for prepared transactions",
        "53300" => "the database has no free connection",
        "55P03" => "a statement has waited too long for a lock",
        _ => "a statement has failed",
    }
}

/// Why a transaction or a branch aborted: a kind and a [cause](Self::cause) for programs, and a text for people.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct AbortReason {
    /// The kind, for programs.
    pub kind: AbortKind,
    /// One sentence for people; may name a branch or carry a database's message.
    pub message: Arc<str>,
    /// A thin pointer, since most reasons have none.
    caused: Option<Arc<Caused>>,
}

/// A cause, and the part of the message that does not spell it.
#[derive(PartialEq, Eq, Hash, Debug)]
enum Caused {
    By { cause: AbortCause<'static>, text: Box<str> },
    Statement { sqlstate: Box<str>, constraint: Option<Box<str>>, text: Box<str> },
}

impl AbortReason {
    /// Longest message kept, in bytes; a longer one is cut at a character boundary.
    pub const MESSAGE_BYTES_MAX: usize = 512;

    /// A reason without a [cause](Self::cause). Its text is cut to [`Self::MESSAGE_BYTES_MAX`], and put in quotes if it
    /// would have a cause when it is read from the log. To add words to another reason, use [`within`](Self::within).
    pub fn new(kind: AbortKind, message: &str) -> Self {
        spelling::write_reason(kind, None, message, Self::MESSAGE_BYTES_MAX)
    }

    /// A reason with a cause, and with the kind that belongs to it. The text says where it has happened.
    pub fn caused_by(cause: AbortCause<'_>, text: &str) -> Self {
        let kind = cause.kinds()[0];
        spelling::write_reason(kind, Some(cause), text, spelling::CAUSED_BYTES_MAX)
    }

    /// The reason of a [refused statement](AbortCause::Statement). `kind` is `VotedNo`, `LocalFailure`, `LockTimeout` or
    /// `Deadline`.
    pub fn of_statement(kind: AbortKind, sqlstate: &str, constraint: Option<&str>, text: &str) -> Self {
        let cause = AbortCause::Statement { sqlstate, constraint };
        spelling::write_reason(kind, Some(cause), text, spelling::CAUSED_BYTES_MAX)
    }

    /// `message` is `text` with the words for the cause around it.
    pub(crate) fn from_parts(
        kind: AbortKind,
        message: &str,
        cause: Option<AbortCause<'_>>,
        text: &str,
    ) -> Self {
        let by = |cause| Caused::By { cause, text: text.into() };
        let caused = cause.map(|cause| match cause {
            AbortCause::Statement { sqlstate, constraint } => Caused::Statement {
                sqlstate: sqlstate.into(),
                constraint: constraint.map(Into::into),
                text: text.into(),
            },
            AbortCause::Deadlock => by(AbortCause::Deadlock),
            AbortCause::DeadlockWithItself => by(AbortCause::DeadlockWithItself),
            AbortCause::Withdrawn => by(AbortCause::Withdrawn),
            AbortCause::LoneCommit => by(AbortCause::LoneCommit),
            AbortCause::SuspectedLoneCommit => by(AbortCause::SuspectedLoneCommit),
            AbortCause::Outage => by(AbortCause::Outage),
        });
        Self { kind, message: message.into(), caused: caused.map(Arc::new) }
    }

    /// What has happened, if that is known more closely than the kind says.
    pub fn cause(&self) -> Option<AbortCause<'_>> {
        self.cause_and_text().0
    }

    fn cause_and_text(&self) -> (Option<AbortCause<'_>>, &str) {
        match self.caused.as_deref() {
            None => (None, &self.message),
            Some(Caused::By { cause, text }) => (Some(*cause), text),
            Some(Caused::Statement { sqlstate, constraint, text }) => {
                (Some(AbortCause::Statement { sqlstate, constraint: constraint.as_deref() }), text)
            }
        }
    }

    /// The same reason as one of another kind. It keeps its cause if that kind can have it.
    #[must_use]
    pub fn with_kind(&self, kind: AbortKind) -> Self {
        match self.cause_and_text() {
            (Some(cause), text) if cause.kinds().contains(&kind) => {
                spelling::write_reason(kind, Some(cause), text, Self::MESSAGE_BYTES_MAX)
            }
            _ => Self::new(kind, &self.message),
        }
    }

    /// The reason for operators and for the log. A database's error and a resource's no vote may quote the application's values, so
    /// only the resource, the SQLSTATE and the constraint stay of them. Pactum's own words stay whole.
    #[must_use]
    pub fn without_values(&self) -> Self {
        let (cause, text) = self.cause_and_text();
        let what = match cause {
            Some(AbortCause::Statement { sqlstate, .. }) => failure_of(sqlstate),
            None if self.kind == AbortKind::VotedNo => "it has voted no",
            _ => return self.clone(),
        };
        let place =
            text.split_once(": ").map(|(place, _)| place).filter(|place| ResourceName::new(place).is_ok());
        let text = place
            .filter(|place| place.contains(char::is_alphabetic))
            .map_or_else(|| what.to_owned(), |place| format!("{place}: {what}"));
        spelling::write_reason(self.kind, cause, &text, Self::MESSAGE_BYTES_MAX)
    }

    /// The same kind and cause, with `place` and a colon before the text.
    #[must_use]
    pub fn within(&self, place: &str) -> Self {
        let (cause, text) = self.cause_and_text();
        spelling::write_reason(self.kind, cause, &[place, ": ", text].concat(), Self::MESSAGE_BYTES_MAX)
    }

    /// A deadlock across databases. Its kind is [`AbortKind::LockTimeout`], because programs that know only the first
    /// kinds repeat such a transaction. [`is_deadlock`](Self::is_deadlock) tells it apart.
    pub fn deadlock(message: &str) -> Self {
        Self::caused_by(AbortCause::Deadlock, message)
    }

    /// Whether the transaction was aborted because of a deadlock across databases. Another try can succeed.
    pub fn is_deadlock(&self) -> bool {
        matches!(self.cause(), Some(AbortCause::Deadlock | AbortCause::DeadlockWithItself))
    }

    /// The no vote of a branch that its own program has rolled back. A commit that does not name it goes on without it.
    pub fn withdrawal(resource: &ResourceName) -> Self {
        Self::caused_by(AbortCause::Withdrawn, &format!("the local transaction in {resource}"))
    }

    /// A server has freed the rows that a prepared branch had only locked. `event` says how, as in "has restarted".
    pub fn lost_locks(resource: &ResourceName, event: &str) -> Self {
        let message = format!(
            "the server of {resource} {event}, which frees the rows that a prepared branch has only locked"
        );
        Self::new(AbortKind::LocalFailure, &message)
    }
}

/// A fact about an abort that programs act on.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum AbortCause<'a> {
    /// The transaction was aborted so that the others of a deadlock can go on.
    Deadlock,
    /// The transaction has waited for itself, which another run would do again.
    DeadlockWithItself,
    /// The branch's own program has rolled it back. A commit that does not name it goes on without it.
    Withdrawn,
    /// The branch's program has sent `COMMIT` itself. That work stays, and must not run again.
    LoneCommit,
    /// The same may have happened, and the database could not tell.
    SuspectedLoneCommit,
    /// The database has refused a statement.
    Statement {
        /// The five characters of the error's code.
        sqlstate: &'a str,
        /// The constraint that was violated.
        constraint: Option<&'a str>,
    },
    /// A database or the decision log is down. The transaction needed that part, or a lock that is held until it is back.
    Outage,
}

impl AbortCause<'_> {
    /// The kinds of abort that can have this cause, the usual one first.
    pub(crate) fn kinds(self) -> &'static [AbortKind] {
        match self {
            Self::Deadlock | Self::DeadlockWithItself => &[AbortKind::LockTimeout],
            Self::Withdrawn | Self::LoneCommit | Self::SuspectedLoneCommit => &[AbortKind::LocalFailure],
            Self::Statement { .. } => {
                &[AbortKind::VotedNo, AbortKind::LocalFailure, AbortKind::LockTimeout, AbortKind::Deadline]
            }
            Self::Outage => &[AbortKind::NotAttached],
        }
    }
}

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
