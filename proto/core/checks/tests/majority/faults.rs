//! Faulty variants of the protocol. Each breaks one rule.

/// The rule that is broken.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// A server promises a ballot twice.
    EqualBallots,
    /// A server accepts a record below its promise.
    PromiseBroken,
    /// A promise without a record counts as an abort.
    PromiseIsAbort,
    /// An abort is reported after the promises, before any server has accepted it.
    OnePhase,
    /// A server votes although it went back in time.
    DoubtedVotes,
    /// A server that went back in time doubts only the owners that it has as live.
    EndedNotDoubted,
    /// A server votes on owners that did not introduce themselves there, unless it has ever lost something.
    AbsentVotes,
    /// An owner introduces itself again to a server that has lost it.
    IntroducedAgain,
    /// A server that learns of an owner only by its end votes on it.
    EndGivesVote,
    /// Recovery reads servers where the owner has not ended, once it has ended on a majority.
    RecoveryReadsLive,
    /// A record is accepted below the floor.
    FloorNotTested,
    /// The floor passes unfinished commits that are not listed as stragglers.
    UnfinishedPassed,
    /// Stragglers are deleted below the floor.
    StragglersDeleted,
    /// A commit that was accepted in a closing is not listed as a straggler.
    AcceptedNotListed,
    /// A closing that sees commits of two owners does not wait for all promises.
    TieNotAwaited,
    /// Equal records count together although they were accepted at different ballots.
    BallotsMixed,
    /// Readers do not name the owner, and each server answers as if it had a vote.
    OwnerNotNamed,
    /// A server gets a vote although some records on the others are not decided.
    HealedEarly,
    /// A server gets a vote although the others have not bound theirs to its list.
    VotersNotBound,
    /// A server accepts what others than its voters have promised.
    VotersIgnored,
    /// A commit is copied without its place among the stragglers.
    CopiedAsFinished,
    /// A server gets a vote without the floor of the others.
    FloorNotCopied,
    /// For a reader, one server below its floor is enough.
    ForgottenByOne,
    /// A release gives the votes back without copying a commit that survives.
    ReleaseCopiesNothing,
    /// A release copies an abort only if another server holds a commit.
    ReleaseSkipsAborts,
    /// A release is content with the answers of a majority.
    ReleaseReadsMajority,
    /// A release copies a commit although an abort has a higher ballot.
    ReleaseIgnoresBallots,
    /// After a release, servers accept what the lost ones had promised.
    ReleaseNotBound,
}

/// The fault that a scope has, if any.
#[derive(Clone, Copy, Default, Debug)]
pub struct Faults(pub Option<Fault>);

impl Faults {
    pub fn has(self, fault: Fault) -> bool {
        self.0 == Some(fault)
    }
}
