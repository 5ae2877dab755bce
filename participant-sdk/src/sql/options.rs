//! How the local transaction of a branch begins.

use std::time::Duration;

/// How the local transaction of a branch begins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "each is an option of its own")]
pub struct BeginOptions {
    pub(crate) read_only: bool,
    pub(crate) isolation: Option<Isolation>,
    lock_timeout: Option<Duration>,
    pub(crate) separate: bool,
    /// Whether `read_only` holds only for this part of the local transaction.
    pub(crate) may_write_later: bool,
    /// Whether such a reader is checked for writes only afterwards, instead of being made read-only.
    pub(crate) is_checked_later: bool,
    /// Whether the work begins with a statement of a handle, so that no guard cursor is needed yet.
    pub(crate) sees_statements: bool,
    /// Whether that statement is known to take the snapshot.
    pub(crate) begins_with_query: bool,
    /// Whether the begin should also find out if any branch is prepared in the database.
    pub(crate) looks_for_prepared: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Isolation {
    ReadCommitted,
    RepeatableRead,
    Serializable,
}

impl Isolation {
    pub(crate) fn sql(self) -> &'static str {
        match self {
            Self::ReadCommitted => "READ COMMITTED",
            Self::RepeatableRead => "REPEATABLE READ",
            Self::Serializable => "SERIALIZABLE",
        }
    }

    /// Whether a server's name of a level means this one.
    pub(crate) fn is(self, name: &str) -> bool {
        name.replace('-', " ").eq_ignore_ascii_case(self.sql())
    }
}

impl BeginOptions {
    /// The database's default isolation level, for reading and writing.
    pub fn new() -> Self {
        Self::default()
    }

    /// `READ ONLY`. A later `begin` can write in the same local transaction. If none does,
    /// the branch votes read-only and needs no PREPARE, unless it has an advisory or a table lock at PostgreSQL.
    #[must_use]
    pub fn read_only(mut self) -> Self {
        self.read_only = true;
        self
    }

    /// `ISOLATION LEVEL READ COMMITTED`.
    #[must_use]
    pub fn read_committed(mut self) -> Self {
        self.isolation = Some(Isolation::ReadCommitted);
        self
    }

    /// `ISOLATION LEVEL REPEATABLE READ`.
    #[must_use]
    pub fn repeatable_read(mut self) -> Self {
        self.isolation = Some(Isolation::RepeatableRead);
        self
    }

    /// `ISOLATION LEVEL SERIALIZABLE`. This holds within this database, not across databases.
    #[must_use]
    pub fn serializable(mut self) -> Self {
        self.isolation = Some(Isolation::Serializable);
        self
    }

    /// The longest wait for a single lock, at least one millisecond (MySQL and MariaDB: one second). The default is
    /// the session's own limit. The upper limit is nine tenths of the time left until the transaction's deadline.
    #[must_use]
    pub fn lock_timeout(mut self, longest: Duration) -> Self {
        self.lock_timeout = Some(longest);
        self
    }

    /// A branch of its own, on another connection of the pool. It does not continue an earlier branch of the same
    /// resource, no later one continues it, and they do not see each other's changes. Use it if hooks of the pool set
    /// up each connection for its user, and one transaction works for several users.
    #[must_use]
    pub fn separate(mut self) -> Self {
        self.separate = true;
        self
    }

    /// Whether a local transaction that begins with these options must be able to write.
    pub(crate) fn may_write(self) -> bool {
        !self.read_only || self.may_write_later
    }

    /// Whether a local transaction with these options begins with a reader that a writer can continue.
    pub(crate) fn is_shared_reader(self) -> bool {
        self.read_only && self.may_write_later
    }

    /// Whether the service has chosen a level above READ COMMITTED for this work, or may have by `SET TRANSACTION`.
    pub(crate) fn may_raise_level(self) -> bool {
        self.is_checked_later || self.isolation.is_some_and(|level| level != Isolation::ReadCommitted)
    }

    /// Takes the level and the lock timeout from `other`, if these options name none.
    pub(crate) fn or(self, other: Self) -> Self {
        Self {
            isolation: self.isolation.or(other.isolation),
            lock_timeout: self.lock_timeout.or(other.lock_timeout),
            ..self
        }
    }

    /// Whether work with these options can go on in a local transaction that began with `first`.
    pub(crate) fn continues(self, first: Self) -> bool {
        let same_isolation = self.isolation.is_none() || self.isolation == first.isolation;
        !self.separate && !first.separate && same_isolation && (self.read_only || first.may_write())
    }

    /// The same if the level that `first` has by default turns out to be the one of these options.
    pub(crate) fn may_continue(self, first: Self) -> bool {
        self.continues(Self { isolation: first.isolation.or(self.isolation), ..first })
    }

    /// Whether a statement with these options can join the part of a statement that had the options `last`.
    pub(crate) fn shares_part(self, last: Self) -> bool {
        let Self { sees_statements, begins_with_query, is_checked_later, .. } = last;
        let isolation = self.isolation.or(last.isolation);
        Self { isolation, is_checked_later, sees_statements, begins_with_query, ..self } == last
    }

    /// Whether later work would expect to see the changes of a local transaction with these options.
    pub(crate) fn is_shared_writer(self) -> bool {
        !self.read_only && !self.separate
    }

    /// Whether the session's own limit for lock waits is replaced.
    pub(crate) fn has_lock_timeout(self) -> bool {
        self.lock_timeout.is_some()
    }

    /// How long a lock wait may take if this much time is left.
    pub(crate) fn lock_time_max(self, left: Duration) -> Duration {
        let lock = crate::context::usual_lock_time(left);
        self.lock_timeout.map_or(lock, |longest| longest.min(lock))
    }
}
