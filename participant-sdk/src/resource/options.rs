//! How the local transaction of a branch begins.

use std::time::Duration;

/// How the local transaction of a branch begins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BeginOptions {
    pub(super) read_only: bool,
    pub(super) isolation: Option<Isolation>,
    lock_timeout: Option<Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Isolation {
    ReadCommitted,
    RepeatableRead,
    Serializable,
}

impl Isolation {
    pub(super) fn sql(self) -> &'static str {
        match self {
            Self::ReadCommitted => "READ COMMITTED",
            Self::RepeatableRead => "REPEATABLE READ",
            Self::Serializable => "SERIALIZABLE",
        }
    }
}

impl BeginOptions {
    /// The database's default isolation level, for reading and writing. Lock waits end before the
    /// transaction's deadline.
    pub fn new() -> Self {
        Self::default()
    }

    /// `READ ONLY`. The branch votes read-only and needs no PREPARE. It ends at its vote, and releases its
    /// locks before the other branches have ended.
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
    /// the session's own limit. The upper limit is nine tenths of the time left until the transaction's deadline. No
    /// database can detect a deadlock between two databases, so this limit ends it.
    #[must_use]
    pub fn lock_timeout(mut self, longest: Duration) -> Self {
        self.lock_timeout = Some(longest);
        self
    }

    /// Whether the session's own limit for lock waits is replaced.
    pub(super) fn has_lock_timeout(self) -> bool {
        self.lock_timeout.is_some()
    }

    /// How long a lock wait may take if this much time is left. Shorter than that, so that a lock timeout is reported
    /// as such, and the vote arrives before the deadline.
    pub(super) fn lock_time_max(self, left: Duration) -> Duration {
        let lock = left.saturating_sub(left / 10);
        self.lock_timeout.map_or(lock, |longest| longest.min(lock))
    }
}
