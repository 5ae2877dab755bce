//! The rules of a journal, as pure functions. The store turns [`next`] into SQL, and `proto/core/checks/tests/journal`
//! runs this file under the model checker.
//!
//! ```text
//!  (none) ─ Begun ─▶ Trying ─ Reserved ─▶ Reserved ─ Commit ─▶ Confirming ─▶ Confirmed, or Lost
//!    │                 │ Refused, Abort      │ Abort
//!    │ Abort           ▼                     │
//!    │             Cancelling ◀──────────────┘
//!    ▼                 │ cancel has returned
//!  Cancelled ◀─ quiet ─┴─ not quiet ─▶ Watching ─ cancel again, until it is quiet ─▶ Cancelled
//! ```
//!
//! A state is durable before the call that it stands for is made. So whatever crashes, the journal knows of every
//! reservation, and of the one way in which it ends.

/// Where a reservation is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum State {
    /// Reserve may have been called.
    Trying,
    Reserved,
    /// Confirm may have been called. Cancel never is.
    Confirming,
    Confirmed,
    /// Confirm did not find the reservation.
    Lost,
    /// Cancel may have been called. Confirm never is.
    Cancelling,
    /// Cancel has returned, but a reserve may still arrive after it.
    Watching,
    Cancelled,
    /// A commit found no receipt, so the journal has gone back in time.
    Unclear,
}

/// What the journal has of one branch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Entry {
    pub(crate) state: State,
    /// No reserve can still arrive at the remote system.
    pub(crate) quiet: bool,
}

/// What has happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Fact {
    /// A service wants to reserve. It may only if this has made the entry.
    Begun,
    Reserved,
    Refused,
    /// The transaction's decision.
    Decided {
        commit: bool,
    },
    /// An operator's order.
    Overruled {
        commit: bool,
    },
    Confirmed,
    Gone,
    /// Cancel has returned. `was_quiet` was read before it was called.
    Cancelled {
        was_quiet: bool,
    },
    /// The sweeper looks at the entry. `is_late`: the time for a late reserve is over. That ends only the clean-up, and
    /// decides no outcome (law 6).
    Swept {
        is_late: bool,
    },
}

/// A call that ends a reservation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    Confirm,
    Cancel,
}

/// What a reservation has done at the remote system, for good.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    Made,
    NotMade,
    NotKnown,
}

/// The entry after a fact.
pub(crate) fn next(entry: Option<Entry>, fact: Fact) -> Option<Entry> {
    use State::{Cancelled, Cancelling, Confirmed, Confirming, Lost, Reserved, Trying, Unclear, Watching};
    let Some(Entry { state, quiet }) = entry else {
        return match fact {
            Fact::Begun => Some(Entry { state: Trying, quiet: false }),
            // It keeps a late insert out.
            Fact::Decided { commit: false } => Some(Entry { state: Cancelled, quiet: true }),
            Fact::Reserved
            | Fact::Refused
            | Fact::Decided { commit: true }
            | Fact::Overruled { .. }
            | Fact::Confirmed
            | Fact::Gone
            | Fact::Cancelled { .. }
            | Fact::Swept { .. } => None,
        };
    };
    let state = match (state, fact) {
        (Trying, Fact::Reserved) => Reserved,
        (Trying, Fact::Decided { commit: true }) => Unclear,
        (Trying, Fact::Refused | Fact::Decided { commit: false }) => Cancelling,
        (Reserved, Fact::Decided { commit } | Fact::Overruled { commit }) => {
            if commit {
                Confirming
            } else {
                Cancelling
            }
        }
        (Confirming, Fact::Confirmed) => Confirmed,
        (Confirming, Fact::Gone) => Lost,
        (Cancelling | Watching, Fact::Cancelled { was_quiet }) => {
            if was_quiet {
                Cancelled
            } else {
                Watching
            }
        }
        _ => state,
    };
    let quiet = quiet || matches!(fact, Fact::Reserved | Fact::Refused | Fact::Swept { is_late: true });
    Some(Entry { state, quiet })
}

impl State {
    pub(crate) const ALL: [Self; 9] = [
        Self::Trying,
        Self::Reserved,
        Self::Confirming,
        Self::Confirmed,
        Self::Lost,
        Self::Cancelling,
        Self::Watching,
        Self::Cancelled,
        Self::Unclear,
    ];

    /// Whether only the transaction's decision can end it. Recovery lists these, or a crash would leak the reservation.
    pub(crate) fn needs_decision(self) -> bool {
        matches!(self, Self::Trying | Self::Reserved)
    }

    /// The call that must be repeated while the entry is in this state.
    pub(crate) fn owes(self) -> Option<Ending> {
        match self {
            Self::Confirming => Some(Ending::Confirm),
            Self::Cancelling | Self::Watching => Some(Ending::Cancel),
            Self::Trying
            | Self::Reserved
            | Self::Confirmed
            | Self::Lost
            | Self::Cancelled
            | Self::Unclear => None,
        }
    }

    /// What the coordinator is told. `None` while the branch has not ended.
    pub(crate) fn effect(self) -> Option<Effect> {
        match self {
            Self::Confirmed => Some(Effect::Made),
            Self::Lost | Self::Watching | Self::Cancelled => Some(Effect::NotMade),
            Self::Unclear => Some(Effect::NotKnown),
            Self::Trying | Self::Reserved | Self::Confirming | Self::Cancelling => None,
        }
    }
}
