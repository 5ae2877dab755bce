//! The names of a branch's states, for the checkers' tables. Only their build has this file.

use super::Participant;
use super::event::BranchKey;

impl Participant {
    /// Every name that [`state_of`](Self::state_of) returns.
    pub const STATES: [&str; 19] = [
        "not held",
        "commit failed",
        "open",
        "preparing",
        "preparing, then abort",
        "one-phase",
        "settling",
        "prepared",
        "in quarantine",
        "committing",
        "aborting",
        "abort failed",
        "refused",
        "read-only",
        "committed",
        "aborted",
        "ended without the decision",
        "register committed",
        "register aborted",
    ];

    /// The state of a branch. It is "not held" if it was forgotten, or if only an earlier process knew it.
    pub fn state_of(&self, key: BranchKey) -> &'static str {
        let ended = || self.ended.get(key).map(|ended| ended.state_name());
        self.branches.get(&key).map(|held| held.state_name()).or_else(ended).unwrap_or("not held")
    }
}
