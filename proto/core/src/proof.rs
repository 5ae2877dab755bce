//! What the log must show before a question may close a transaction, or send its commit again (law 5).

/// Whether a log has all commits of an incarnation. Only then does a missing record prove anything.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub enum History {
    /// It has them all, down to the floor.
    #[default]
    Whole,
    /// The log went back in time. The incarnation's coordinator may still vouch for it.
    Doubted,
    /// An operator has lifted the doubt. That settles prepared branches, and says nothing of transactions that had finished.
    Released,
    /// It has never heard of the incarnation: that is another log's, or started after the state that this one has.
    Absent,
}

/// What the log shows of a transaction besides its record. Read it after the record.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Proof {
    /// That of its owner.
    pub history: History,
    /// Whether all branches of its commit have ended.
    pub is_finished: bool,
}
