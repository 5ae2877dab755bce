//! Each faulty variant must break the guarantee that its rule is there for.

use crate::faults::Fault;
use crate::guarantees::{FOUND, ONE_DECISION, RECOVERED, REMEMBERED};
use crate::run::full;
use crate::scope::{Scope, three};
use crate::server::Owner;

/// Each fault, the guarantee that it breaks, and where.
fn check(cases: impl IntoIterator<Item = (Fault, &'static str, Scope)>) {
    for (fault, guarantee, scope) in cases {
        scope.with(fault).breaks(guarantee);
    }
}

#[test]
fn faults_of_the_ballots_are_caught() {
    let two_owners = Scope { owners: vec![Owner::First, Owner::Second], ..three(&[1]) };
    check([
        (Fault::EqualBallots, ONE_DECISION, three(&[1, 1])),
        (Fault::PromiseBroken, ONE_DECISION, three(&[1, 2])),
        (Fault::PromiseIsAbort, ONE_DECISION, three(&[1, 2])),
        (Fault::OnePhase, ONE_DECISION, three(&[1, 2])),
        (Fault::BallotsMixed, ONE_DECISION, three(&[1, 2, 3])),
        (Fault::TieNotAwaited, ONE_DECISION, two_owners),
    ]);
}

#[test]
fn faults_after_a_loss_are_caught() {
    let lossy = |ballots| Scope { losses: 1, ..three(ballots) };
    check([
        (Fault::DoubtedVotes, ONE_DECISION, lossy(&[1])),
        (Fault::EndedNotDoubted, FOUND, Scope { ends: true, ..lossy(&[1]) }),
        (Fault::EndGivesVote, ONE_DECISION, Scope { ends: true, ..lossy(&[1]) }),
        (Fault::IntroducedAgain, ONE_DECISION, Scope { starts: true, ..lossy(&[1]) }),
        (Fault::AbsentVotes, ONE_DECISION, Scope { starts: true, ..lossy(&[1]) }),
        (Fault::AbsentVotes, ONE_DECISION, three(&[1, 1]).with_two_lists()),
        (Fault::OwnerNotNamed, FOUND, lossy(&[])),
    ]);
}

#[test]
fn faults_of_new_votes_are_caught() {
    let heals = |ballots| Scope { heals: true, ends: true, losses: 1, backups: false, ..three(ballots) };
    check([
        (Fault::HealedEarly, ONE_DECISION, heals(&[1])),
        (Fault::VotersNotBound, ONE_DECISION, heals(&[1, 2]).with_two_lists()),
        (Fault::VotersIgnored, ONE_DECISION, heals(&[1, 2]).with_two_lists()),
        (Fault::FloorNotCopied, FOUND, Scope { floor: true, ..heals(&[]) }),
        (Fault::CopiedAsFinished, REMEMBERED, Scope { floor: true, losses: 2, ..heals(&[]) }),
    ]);
}

#[test]
fn faults_of_recovery_and_the_floor_are_caught() {
    let floor = |ballots| Scope { floor: true, ..three(ballots) };
    check([
        (Fault::RecoveryReadsLive, RECOVERED, Scope { ends: true, ..three(&[]) }),
        (Fault::RecoveryReadsLive, REMEMBERED, Scope { ends: true, ..floor(&[]) }),
        (Fault::FloorNotTested, ONE_DECISION, floor(&[1])),
        (Fault::UnfinishedPassed, REMEMBERED, floor(&[])),
        (Fault::StragglersDeleted, REMEMBERED, floor(&[1])),
        (Fault::AcceptedNotListed, REMEMBERED, Scope { ends: true, ..floor(&[1]) }),
        (Fault::ForgottenByOne, REMEMBERED, floor(&[])),
    ]);
}

#[test]
fn faults_of_a_release_are_caught() {
    let releases = |ballots| Scope { releases: true, losses: 2, backups: false, ..three(ballots) };
    check([
        (Fault::ReleaseCopiesNothing, ONE_DECISION, releases(&[1])),
        (Fault::ReleaseReadsMajority, ONE_DECISION, releases(&[1])),
        (Fault::ReleaseNotBound, ONE_DECISION, releases(&[1])),
        (Fault::ReleaseIgnoresBallots, ONE_DECISION, Scope { backups: true, ..releases(&[1]) }),
        (Fault::FloorNotCopied, FOUND, Scope { floor: true, ..releases(&[]) }),
        (Fault::CopiedAsFinished, REMEMBERED, Scope { floor: true, ..releases(&[]) }),
    ]);
    if full() {
        check([(Fault::ReleaseSkipsAborts, ONE_DECISION, releases(&[1, 2]))]);
    }
}
