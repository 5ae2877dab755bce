//! Faulty variants of the core, the log and the databases: each must break an invariant in a small
//! scope, or the checker proves nothing.

use pactum_core_checked::coordinator::Mutant as Fault;
use pactum_core_checked::participant::Mutant as ParticipantFault;

use crate::explorer::{Explorer, Trouble};
use crate::run::turn;
use crate::scopes::{
    NONE, ONE, PAIR, RESTORED, THREE, a_call, a_store, executed_again, forgetful, gateway, last_branch,
    late_root, marker, nested, ordered, two_instances, two_writes, unnamed,
};
use crate::world::{DatabaseMutant, EarlyMutant, LastBranchMutant, LogMutant};

#[test]
fn faults_of_the_coordinator_are_caught() {
    let _turn = turn();
    let late = Trouble { timeouts: 1, ..NONE };
    let taken_over = Trouble { suspicions: 1, lost_answers: 1, ..NONE };
    let went_back = Trouble { go_backs: 1, suspicions: 1, scans: 1, ..NONE };
    let cases = [
        (Fault::CommitBeforeRecorded, Explorer::new(1, PAIR, NONE)),
        (Fault::FinishedBeforeLastAck, Explorer::new(1, PAIR, NONE)),
        (Fault::AbortToInquiryWhileVoting, Explorer::new(1, PAIR, Trouble { scans: 1, ..NONE })),
        (Fault::AnyVoteWithdraws, Explorer::new(1, ONE, NONE).with(unnamed)),
        (Fault::AsksOutOfTurn, Explorer::new(1, PAIR, NONE).with(ordered)),
        (Fault::CommitsOutOfTurn, Explorer::new(1, PAIR, NONE).with(nested)),
        (
            Fault::TakeoverForgetsOrder,
            Explorer::new(1, PAIR, Trouble { coordinator_crashes: 1, ..NONE }).with(nested),
        ),
        (Fault::InquirySkipsTurn, Explorer::new(2, PAIR, Trouble { scans: 1, ..NONE }).with(nested)),
        (Fault::UnblocksInSilence, Explorer::new(1, PAIR, Trouble { unblocks: 1, ..NONE }).with(nested)),
        (Fault::EarlierWriteWins, Explorer::new(1, PAIR, NONE).with(two_writes).with(nested)),
        (
            Fault::OvertakesOwnResource,
            Explorer::new(1, THREE, Trouble { unblocks: 1, ..NONE }).with(two_writes).with(nested),
        ),
        (Fault::StoreKeepsItsPlace, Explorer::new(1, PAIR, NONE).with(a_store)),
        (Fault::LateRootIsInner, Explorer::new(1, PAIR, NONE).with(late_root)),
        (Fault::CallTakenForEmpty, Explorer::new(1, PAIR, NONE).with(a_call)),
        (Fault::EndedTakenForCommitted, executed_again()),
        (Fault::DeadlineAfterProposed, Explorer::new(1, PAIR, late)),
        (Fault::UnknownTakenForAborted, Explorer::new(1, PAIR, Trouble { lost_answers: 1, ..late })),
        (Fault::StartsTwice, Explorer::new(1, PAIR, Trouble { retries: 1, refusals: 1, ..late })),
        (Fault::FreeAbortAfterOnePhase, Explorer::new(1, ONE, late).with(marker)),
        (Fault::ForeignCommitRuns, Explorer::new(2, PAIR, Trouble { suspicions: 1, retries: 1, ..late })),
        (Fault::DoubtTakenForAborted, Explorer::new(2, PAIR, went_back)),
        (Fault::ClosesWithoutProof, Explorer::new(1, ONE, RESTORED)),
        (Fault::QuestionCommitsAgain, Explorer::new(1, ONE, RESTORED)),
        (Fault::EndedAbortsProposed, Explorer::new(2, PAIR, taken_over)),
        (Fault::NothingFoundTakenForAborted, Explorer::new(2, PAIR, Trouble { retries: 1, ..NONE })),
        (Fault::OutageAbortsProposed, Explorer::new(1, PAIR, Trouble { outages: 1, ..NONE })),
        (Fault::LostInstanceAbortsProposed, Explorer::new(1, PAIR, Trouble { lost_instances: 1, ..NONE })),
    ];
    for (fault, explorer) in cases {
        explorer.with(|scope| scope.coordinator.mutant = Some(fault)).catches(&format!("{fault:?}"));
    }
}

#[test]
fn faults_of_the_participant_are_caught() {
    let _turn = turn();
    let crash = Trouble { coordinator_crashes: 1, timeouts: 1, scans: 1, ..NONE };
    let late = Trouble { timeouts: 1, repeats: 1, ..NONE };
    let refused = Trouble { prepared_refusals: 1, scans: 1, repeats: 1, ..NONE };
    let cases = [
        (ParticipantFault::FoundIsYes, Explorer::new(1, PAIR, refused)),
        (ParticipantFault::AbortsAloneInDoubt, Explorer::new(1, PAIR, crash)),
        (ParticipantFault::VotesBeforeDurable, Explorer::new(1, PAIR, Trouble { refusals: 1, ..NONE })),
        (ParticipantFault::AcknowledgesEarly, Explorer::new(1, PAIR, NONE)),
        (ParticipantFault::PreparesAfterAbort, Explorer::new(1, PAIR, late).with(two_instances)),
    ];
    for (fault, explorer) in cases {
        explorer.with(|scope| scope.participant.mutant = Some(fault)).catches(&format!("{fault:?}"));
    }
}

#[test]
fn faults_of_the_log_are_caught() {
    let _turn = turn();
    let forgotten = Trouble { floor_raises: 1, reappearances: 1, scans: 1, ..NONE };
    let went_back = Trouble { go_backs: 1, lost_answers: 1, suspicions: 1, retries: 1, scans: 1, ..NONE };
    let taken_over = Trouble { suspicions: 1, retries: 1, ..NONE };
    let cases = [
        // An abort is written below the floor and deleted again before the delayed commit arrives (H1).
        (LogMutant::FloorNotTested, Explorer::new(1, PAIR, Trouble { coordinator_crashes: 1, ..forgotten })),
        (LogMutant::FenceIgnored, Explorer::new(2, PAIR, Trouble { floor_raises: 1, ..taken_over })),
        (LogMutant::CollectedBeforeFinished, Explorer::new(1, PAIR, forgotten)),
        (LogMutant::VouchesUnsettled, Explorer::new(2, PAIR, went_back)),
        (LogMutant::EndClearsDoubt, Explorer::new(2, PAIR, went_back)),
        (LogMutant::HeartbeatNotCompared, Explorer::new(1, PAIR, Trouble { returns: 1, scans: 1, ..NONE })),
    ];
    for (fault, explorer) in cases {
        explorer.with(|scope| scope.log_mutant = Some(fault)).catches(&format!("{fault:?}"));
    }
}

#[test]
fn faults_of_the_databases_are_caught() {
    let _turn = turn();
    let again = Trouble { repeats: 1, timeouts: 1, ..NONE };
    let by_hand = Trouble { by_hand: 1, ..NONE };
    let asked = Trouble { participant_crashes: 1, timeouts: 1, ..NONE };
    let cases = [
        (
            DatabaseMutant::CommitsAnyExecution,
            Explorer::new(1, PAIR, Trouble { repeats: 2, ..again }).with(two_instances).with(forgetful),
        ),
        (DatabaseMutant::MarkerUnchecked, Explorer::new(1, ONE, asked).with(marker)),
        (DatabaseMutant::NotFoundIsSuccess, Explorer::new(1, PAIR, by_hand)),
    ];
    for (fault, explorer) in cases {
        explorer.with(|scope| scope.database_mutant = Some(fault)).catches(&format!("{fault:?}"));
    }
}

#[test]
fn faults_of_the_last_branch_are_caught() {
    let _turn = turn();
    let with_last = |coordinators, trouble| Explorer::new(coordinators, PAIR, trouble).with(last_branch);
    let (unanswered, taken_over) = (Trouble { lost_answers: 1, ..NONE }, Trouble { suspicions: 1, ..NONE });
    for (fault, trouble) in [
        (LastBranchMutant::RecordWithoutWork, Trouble { participant_crashes: 1, ..NONE }),
        (LastBranchMutant::WorkWithoutRecord, unanswered),
        (LastBranchMutant::WorkFirst, NONE),
    ] {
        with_last(1, trouble)
            .with(|scope| scope.last_branch_mutant = Some(fault))
            .catches(&format!("{fault:?}"));
    }
    with_last(1, NONE)
        .with(nested)
        .with(|scope| scope.last_branch_mutant = Some(LastBranchMutant::OutOfTurn))
        .catches("OutOfTurn");
    for (fault, explorer) in [
        (LogMutant::FenceIgnored, with_last(2, taken_over)),
        (LogMutant::FloorNotTested, with_last(1, Trouble { floor_raises: 1, ..unanswered })),
    ] {
        explorer.with(|scope| scope.log_mutant = Some(fault)).catches(&format!("{fault:?} by a last branch"));
    }
    for (fault, trouble) in [
        (Fault::UnknownTakenForAborted, unanswered),
        (Fault::DeadlineAfterProposed, Trouble { timeouts: 1, ..NONE }),
    ] {
        let explorer = with_last(1, trouble).with(|scope| scope.coordinator.mutant = Some(fault));
        explorer.catches(&format!("{fault:?} with a last branch"));
    }
}

#[test]
fn faults_of_a_gateway_are_caught() {
    let _turn = turn();
    for (fault, trouble) in [
        (EarlyMutant::VotesForOpenWork, Trouble { timeouts: 1, ..NONE }),
        (EarlyMutant::VotesForWhatItFinds, Trouble { prepared_refusals: 1, ..NONE }),
        (EarlyMutant::AbortOvertakes, Trouble { timeouts: 1, ..NONE }),
    ] {
        let explorer = Explorer::new(1, PAIR, trouble).with(gateway);
        explorer.with(|scope| scope.early_mutant = Some(fault)).catches(&format!("{fault:?}"));
    }
    Explorer::new(1, ONE, NONE)
        .with(unnamed)
        .with(|scope| scope.early_mutant = Some(EarlyMutant::WithdrawsWhatItLacks))
        .catches("WithdrawsWhatItLacks");
}
