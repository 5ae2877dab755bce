//! The settings of the participant's core, and its faulty variants for the checkers.

use std::time::Duration;

/// The settings of one participant's core.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Config {
    /// How many ended branches are remembered, to answer repeated and late messages. The oldest are
    /// forgotten first. Each takes about 50 bytes, or 300 if its execution is not a number.
    pub remembered_max: usize,
    /// How long a branch waits for the decision after its vote before it inquires. A longer time keeps
    /// its locks longer if its coordinator has died; a shorter one asks about transactions that are
    /// merely slow.
    pub patience: Duration,
    /// How long to wait before the inquiry for a branch is repeated, whether it was answered *wait* or
    /// not at all. An abort hook that failed is run again after the same time.
    pub inquiry_interval: Duration,
    /// How often a branch in quarantine inquires, so that it ends soon after an operator has released
    /// its coordinator's incarnation.
    pub quarantine_interval: Duration,
    /// The fault that the checkers have switched on.
    #[cfg(pactum_mutants)]
    pub mutant: Option<Mutant>,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            remembered_max: 100_000,
            patience: Duration::from_secs(5),
            inquiry_interval: Duration::from_secs(1),
            quarantine_interval: Duration::from_secs(10),
            #[cfg(pactum_mutants)]
            mutant: None,
        }
    }
}

impl Config {
    /// Whether this fault is switched on.
    #[cfg(pactum_mutants)]
    pub(super) fn plays(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }

    /// A released build has no faults to switch on.
    #[cfg(not(pactum_mutants))]
    #[expect(clippy::unused_self, reason = "the checkers' build reads a field that this build does not have")]
    pub(super) const fn plays(&self, _mutant: Mutant) -> bool {
        false
    }

    /// Whether any faulty variant runs.
    #[cfg_attr(
        not(pactum_mutants),
        expect(clippy::unused_self, reason = "only the checkers' build has variants")
    )]
    pub(crate) fn is_faulty(&self) -> bool {
        cfg_select! {
            pactum_mutants => self.mutant.is_some(),
            _ => false,
        }
    }
}

/// Faulty variants of the participant's role. The model checker and the simulator must catch each of
/// them. They exist only in the crate `pactum-core-checks`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Mutant {
    /// Rolls back a prepared branch after a timeout.
    AbortsAloneInDoubt,
    /// Votes before the hook has reported that the branch is durable.
    VotesBeforeDurable,
    /// Acknowledges a commit before the hook has ended.
    AcknowledgesEarly,
    /// Prepares a branch again after its abort (E3).
    PreparesAfterAbort,
    /// Votes yes for a branch that a scan has found prepared (C11).
    #[cfg(pactum_mutants)]
    FoundIsYes,
}
