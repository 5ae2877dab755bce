//! The settings of a coordinator's core, and the faulty variants that the checkers must catch.

use std::time::Duration;

use crate::time::RetryDelay;

/// The settings of a coordinator's core.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Config {
    /// More branches than this in one transaction are refused. Those for calls have [their own limit](crate::id::CALLS_MAX).
    pub branches_max: usize,
    /// The longest time until a deadline. Longer ones are shortened to it.
    pub timeout_max: Duration,
    /// How long after the decision a [`Wait::Finished`](super::Wait::Finished) request is answered although
    /// branches are unfinished. An aborted transaction waits as long for its branches.
    pub finished_bound: Duration,
    /// How long a request waits for a missing answer of the register before it gets
    /// [`Unknown`](super::TransactionOutcome::Unknown).
    pub unknown_bound: Duration,
    /// The delay between attempts to deliver a decision, get a vote, or write to the log.
    pub retry: RetryDelay,
    /// After this time an undecided transaction is recorded for operators. Zero: at once.
    pub undecided_record_after: Duration,
    /// How many ended gids are remembered. More costs memory (20 to 300 bytes each); fewer raises
    /// the start floor sooner, so that slow applications must draw a new gid.
    pub remembered_max: usize,
    /// The faulty variant to run, for the checkers.
    #[cfg(pactum_mutants)]
    pub mutant: Option<Mutant>,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            branches_max: 64,
            timeout_max: Duration::from_hours(1),
            finished_bound: Duration::from_secs(5),
            unknown_bound: Duration::from_secs(10),
            retry: RetryDelay { first: Duration::from_millis(100), cap: Duration::from_secs(3) },
            undecided_record_after: Duration::from_secs(1),
            remembered_max: 100_000,
            #[cfg(pactum_mutants)]
            mutant: None,
        }
    }
}

impl Config {
    /// Whether this faulty variant runs. Always false in a release.
    #[cfg(pactum_mutants)]
    pub(super) fn plays(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }

    /// Whether this faulty variant runs. Always false in a release.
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

/// Faulty variants of the coordinator's role. Each must be caught by the model checker and by the
/// simulator; they exist only in the crate `pactum-core-checks`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[cfg_attr(not(pactum_mutants), allow(dead_code, reason = "constructed by the checkers only"))]
pub enum Mutant {
    /// Sends Commit when the decision is handed over, before the log has acknowledged it (law 2).
    CommitBeforeRecorded,
    /// Takes a commit for finished while one branch has not acknowledged it (I2).
    FinishedBeforeLastAck,
    /// Answers abort to an inquiry while the votes are still coming in.
    AbortToInquiryWhileVoting,
    /// Aborts by deadline after the proposal was handed over (law 4).
    DeadlineAfterProposed,
    /// Takes an unknown log write for a failed one (law 5).
    UnknownTakenForAborted,
    /// Forgets which gids have ended, and starts them again (law 10).
    StartsTwice,
    /// Aborts without asking the register after one-phase commit was sent (H5).
    FreeAbortAfterOnePhase,
    /// Runs a retried Commit of a transaction that another coordinator owns (H4).
    ForeignCommitRuns,
    /// Presumes abort from a missing record although the log went back in time (B4, B5).
    DoubtTakenForAborted,
    /// Aborts without asking the register after it has proposed, when its incarnation was ended (H10).
    EndedAbortsProposed,
    /// Presumes abort from a look-up that finds nothing (law 5, I3).
    NothingFoundTakenForAborted,
    /// Aborts without asking the register after it has proposed, when an instance was lost (law 4).
    LostInstanceAbortsProposed,
    /// Sends Prepare also to ordered branches whose turn has not come (D15).
    #[cfg(pactum_mutants)]
    AsksOutOfTurn,
    /// Sends Commit to all branches at once (D20).
    #[cfg(pactum_mutants)]
    CommitsOutOfTurn,
    /// The same only for the transactions of other owners (D20).
    #[cfg(pactum_mutants)]
    TakeoverForgetsOrder,
    /// Answers commit to an outer branch of a living owner, as soon as the log has the record (D20).
    #[cfg(pactum_mutants)]
    InquirySkipsTurn,
    /// Gives up the commit order for an operator, and does not report it (D20).
    #[cfg(pactum_mutants)]
    UnblocksInSilence,
    /// Commits without a branch that was not named, whatever it answers (law 9).
    #[cfg(pactum_mutants)]
    AnyVoteWithdraws,
    /// Closes a transaction for a question, although the log may have lost its commit (B20).
    #[cfg(pactum_mutants)]
    ClosesWithoutProof,
    /// Sends a finished commit again for a question (D21).
    #[cfg(pactum_mutants)]
    QuestionCommitsAgain,
    /// Nests the branches of a resource that needs the oldest first (D20).
    #[cfg(pactum_mutants)]
    EarlierWriteWins,
    /// Lets a store commit after a database that was begun later (D20).
    #[cfg(pactum_mutants)]
    StoreKeepsItsPlace,
    /// Lets a late root commit before the branches that have enlisted earlier (D20).
    #[cfg(pactum_mutants)]
    LateRootIsInner,
    /// Gives up the order inside a resource, when an outer branch stops waiting for it (D20).
    #[cfg(pactum_mutants)]
    OvertakesOwnResource,
    /// Leaves out a branch that has voted commit, because its id is one for a call (law 9).
    #[cfg(pactum_mutants)]
    CallTakenForEmpty,
    /// Rolls back a second execution once the decided one has ended, even heuristically (law 1, H3).
    #[cfg(pactum_mutants)]
    EndedTakenForCommitted,
    /// Aborts without asking the register after it has proposed, when a part is down (law 4).
    #[cfg(pactum_mutants)]
    OutageAbortsProposed,
}
