//! The scopes, with the rows of docs/evidence/failures.md that they cover. An ordinary run has the first
//! `Trouble` of a scope, a full run the second.

use pactum_core_checked::commit_order::CommitOrder;

use crate::explorer::{Explorer, Trouble};
use crate::run::full;
use crate::sights::Sight;
use crate::world::Scope;

pub const PAIR: &[&[usize]] = &[&[0, 1]];
pub const ONE: &[&[usize]] = &[&[0]];
pub const THREE: &[&[usize]] = &[&[0, 1, 2]];

pub const NONE: Trouble = Trouble {
    coordinator_crashes: 0,
    participant_crashes: 0,
    suspicions: 0,
    lapses: 0,
    lost_answers: 0,
    timeouts: 0,
    repeats: 0,
    refusals: 0,
    prepared_refusals: 0,
    read_only: 0,
    scans: 0,
    retries: 0,
    lost_instances: 0,
    by_hand: 0,
    unblocks: 0,
    outages: 0,
    reappearances: 0,
    floor_raises: 0,
    go_backs: 0,
    returns: 0,
};

fn sized(ordinary: Trouble, whole: Trouble) -> Trouble {
    if full() { whole } else { ordinary }
}

pub fn marker(scope: &mut Scope) {
    scope.marker = true;
}

/// One-shot work at three participants. The last one is a second instance of the first one's resource.
pub fn two_instances(scope: &mut Scope) {
    scope.one_shot = true;
    scope.participants = 3;
    scope.homes = vec![0, 1, 0];
}

/// The first two participants work at their vote.
pub fn ordered(scope: &mut Scope) {
    scope.ordered = vec![0, 1];
}

/// Branches commit in order, however long that takes.
pub fn nested(scope: &mut Scope) {
    scope.commit_order = CommitOrder::Unlimited;
}

/// The last two participants write to one resource, at which the later write must win.
pub fn two_writes(scope: &mut Scope) {
    let home = scope.participants - 2;
    scope.homes = (0..=home).chain([home]).collect();
    scope.oldest_first = Some(home);
}

/// The first participant is a store.
pub fn a_store(scope: &mut Scope) {
    nested(scope);
    scope.store = Some(0);
}

/// The first participant is a gateway whose transaction has begun locally.
pub fn late_root(scope: &mut Scope) {
    nested(scope);
    gateway(scope);
    scope.has_late_root = true;
}

/// An outer branch stops waiting for those inside it.
fn bounded(scope: &mut Scope) {
    scope.commit_order = CommitOrder::Bounded;
}

/// The second branch stands for a call that has continued the first, and only one branch is allowed.
pub fn a_call(scope: &mut Scope) {
    nested(scope);
    scope.homes = vec![0, 0];
    scope.calls = Some(1);
    scope.coordinator.branches_max = 1;
}

/// A participant that forgets a branch as soon as it has ended.
pub fn forgetful(scope: &mut Scope) {
    scope.participant.remembered_max = 0;
}

/// The log is in the first participant's database.
pub fn last_branch(scope: &mut Scope) {
    scope.log_home = Some(0);
}

/// The first participant is a gateway.
pub fn gateway(scope: &mut Scope) {
    scope.gateways = vec![0];
}

/// One more participant has a branch that is not named.
pub fn unnamed(scope: &mut Scope) {
    scope.unnamed = Some(scope.participants);
    scope.gateways.push(scope.participants);
    scope.participants += 1;
}

/// AC4.
#[test]
fn two_branches_commit_if_nothing_fails() {
    Explorer::new(1, PAIR, NONE)
        .sees(&[Sight::CommittedReported, Sight::BranchCommitted])
        .explore("two branches, no trouble");
}

/// A13, C9, E1, F2: votes of every kind, in any order.
#[test]
fn votes_of_every_kind() {
    let trouble = Trouble { refusals: 2, read_only: 2, repeats: 1, ..NONE };
    let whole = Trouble { timeouts: 1, repeats: 2, ..trouble };
    Explorer::new(1, PAIR, sized(trouble, whole))
        .sees(&[Sight::CommittedReported, Sight::ReadOnlyReported, Sight::AbortedReported])
        .explore("two branches, refusals, read-only");
}

/// D15: two branches work at their vote, as statements beside a third branch, or as submitted operations.
#[test]
fn ordered_branches() {
    let sights = [Sight::CommittedReported, Sight::AbortedReported];
    Explorer::new(1, THREE, NONE).with(ordered).sees(&sights[..1]).explore("ordered branches, no trouble");
    let trouble = Trouble { refusals: 1, read_only: 1, timeouts: 1, participant_crashes: 1, ..NONE };
    let whole = Trouble { repeats: 1, lost_instances: 1, ..trouble };
    let explorer = Explorer::new(1, PAIR, sized(trouble, whole)).with(ordered).sees(&sights);
    explorer.clone().explore("ordered branches");
    explorer.with(|scope| scope.one_shot = true).explore("ordered operations");
}

/// C11: a resource votes no and stays prepared. A scan finds the branch, and Prepare is repeated.
#[test]
fn a_refused_branch_that_stays_prepared() {
    let trouble = Trouble { prepared_refusals: 1, scans: 1, repeats: 1, ..NONE };
    let whole = Trouble { participant_crashes: 1, ..trouble };
    let explorer = Explorer::new(1, PAIR, sized(trouble, whole)).sees(&[Sight::RefusedUndone]);
    explorer.clone().explore("two branches, refused and prepared");
    explorer.with(forgetful).explore("two branches, refused, prepared and forgotten");
}

/// A1 to A9, C1 to C4, D1, D9: each role crashes at every point. Its last statements may still be executed.
#[test]
fn crashes_of_each_role() {
    let trouble = Trouble { coordinator_crashes: 1, participant_crashes: 1, timeouts: 1, ..NONE };
    let whole = Trouble { coordinator_crashes: 2, participant_crashes: 2, ..trouble };
    Explorer::new(1, PAIR, sized(trouble, whole))
        .sees(&[Sight::CommittedReported, Sight::AbortedReported, Sight::OutlivesItsCoordinator])
        .explore("two branches, a crash of each role");
}

/// E2, E3, E6, E8, E9, E15: messages are repeated and late, in any order.
#[test]
fn repeated_and_late_messages() {
    let trouble = Trouble { repeats: 2, timeouts: 1, ..NONE };
    let whole = Trouble { refusals: 1, ..trouble };
    Explorer::new(1, PAIR, sized(trouble, whole))
        .sees(&[Sight::CommittedReported, Sight::AbortedReported])
        .explore("two branches, repeated messages");
}

/// A4, B1, B2, B9: the answers to log writes are lost. The writes are executed now, later or never.
#[test]
fn lost_answers_of_the_log() {
    let trouble = Trouble { lost_answers: 2, timeouts: 2, coordinator_crashes: 1, ..NONE };
    let whole = Trouble { lost_answers: 3, scans: 1, ..trouble };
    Explorer::new(1, PAIR, sized(trouble, whole))
        .sees(&[Sight::CommittedReported, Sight::AbortedReported, Sight::OutlivesItsCoordinator])
        .explore("two branches, lost log answers");
}

/// A10, A12, H4, H10: one coordinator considers another dead, and the application may ask either.
#[test]
fn a_coordinator_closes_the_transaction_of_a_live_one() {
    let trouble = Trouble { suspicions: 1, retries: 1, scans: 1, ..NONE };
    let whole = Trouble { timeouts: 1, ..trouble };
    Explorer::new(2, PAIR, sized(trouble, whole))
        .sees(&[Sight::CommittedReported, Sight::AbortedReported, Sight::LivingOwnerLoses])
        .explore("two coordinators, one closes");
}

/// H5: one-phase commit with crashes, late and repeated messages, and questions at another coordinator.
#[test]
fn one_phase_commit() {
    let trouble = Trouble {
        coordinator_crashes: 1,
        participant_crashes: 1,
        retries: 1,
        timeouts: 1,
        repeats: 1,
        ..NONE
    };
    let whole = Trouble { retries: 2, timeouts: 2, refusals: 1, lost_instances: 1, ..trouble };
    Explorer::new(2, ONE, sized(trouble, whole))
        .with(marker)
        .sees(&[Sight::CommittedReported, Sight::AbortedReported, Sight::RegisterClosed])
        .explore("one branch, its own register, two coordinators");
}

/// B8, D5, H1: the log forgets the transaction at any point, and a branch is prepared again after its end.
#[test]
fn forgetting_and_a_branch_that_reappears() {
    let trouble =
        Trouble { floor_raises: 1, reappearances: 1, lost_answers: 1, scans: 1, timeouts: 1, ..NONE };
    let whole = Trouble { retries: 1, scans: 2, ..trouble };
    Explorer::new(1, PAIR, sized(trouble, whole))
        .sees(&[
            Sight::FloorPassesCommit,
            Sight::FloorPassesUndecided,
            Sight::Quarantine,
            Sight::CommittedAgain,
        ])
        .explore("two branches, forgetting, a branch that reappears");
}

/// C5, D5, H2: a branch is prepared again, its coordinator has died, and the log still has the commit.
#[test]
fn a_branch_that_reappears_during_a_takeover() {
    let trouble = Trouble { coordinator_crashes: 1, reappearances: 1, scans: 1, ..NONE };
    let whole = Trouble { timeouts: 1, retries: 1, ..trouble };
    Explorer::new(1, PAIR, sized(trouble, whole))
        .sees(&[Sight::CommittedAgain, Sight::OutlivesItsCoordinator])
        .explore("two branches, one reappears under a takeover");
}

/// D3, D8, G2, G3, H11: a person ends a prepared branch in its database, before or after the decision.
#[test]
fn branches_ended_by_hand() {
    let trouble = Trouble { by_hand: 1, scans: 1, timeouts: 1, refusals: 1, ..NONE };
    let whole = Trouble { coordinator_crashes: 1, by_hand: 2, ..trouble };
    Explorer::new(1, PAIR, sized(trouble, whole))
        .sees(&[Sight::HeuristicKept, Sight::CommittedByHandAgainstAbort, Sight::CommittedReported])
        .explore("two branches, ended by hand");
}

/// A person rolls back the decided execution, and a late Prepare executes the work again.
pub fn executed_again() -> Explorer {
    let trouble = Trouble { by_hand: 1, repeats: 1, scans: 1, ..NONE };
    Explorer::new(1, ONE, trouble).with(|scope| scope.one_shot = true).with(forgetful)
}

/// Law 1, H3: the second execution is the only copy of the work, and stays prepared.
#[test]
fn a_second_execution_after_a_heuristic_end() {
    executed_again().sees(&[Sight::Quarantine]).explore("executed again after an end by hand");
}

/// H3, E3, C5: a late Prepare executes one-shot work again, and a second instance ends what the first one
/// has prepared.
#[test]
fn one_shot_work_with_two_instances() {
    let trouble = Trouble { participant_crashes: 1, repeats: 1, ..NONE };
    let whole = Trouble { timeouts: 1, ..trouble };
    Explorer::new(1, PAIR, sized(trouble, whole))
        .with(two_instances)
        .with(forgetful)
        .sees(&[Sight::CommittedReported, Sight::SecondExecutionUndone, Sight::OtherInstanceCommits])
        .explore("one-shot, two instances of one resource");
}

/// B4, B5: the log loses rows of live incarnations. No abort is reported until their coordinator has vouched
/// or an operator has released them.
#[test]
fn a_log_that_goes_back_in_time() {
    let trouble = Trouble { go_backs: 1, suspicions: 1, scans: 1, ..NONE };
    let whole = Trouble { timeouts: 1, ..trouble };
    Explorer::new(2, PAIR, sized(trouble, whole))
        .sees(&[Sight::DoubtedCommitHeld, Sight::Quarantine, Sight::CommittedReported])
        .explore("two coordinators, a log that goes back");
}

/// B4, B5, A6: the same, but the owner dies, and an operator releases its incarnation.
#[test]
fn a_log_that_goes_back_in_time_and_a_dead_owner() {
    let trouble =
        Trouble { go_backs: 1, coordinator_crashes: 1, lost_answers: 1, scans: 1, timeouts: 1, ..NONE };
    let whole = Trouble { retries: 1, ..trouble };
    Explorer::new(1, PAIR, sized(trouble, whole))
        .sees(&[Sight::DoubtedCommitHeld, Sight::CommittedAfterVouching, Sight::AbortedAfterRelease])
        .explore("a log that goes back, a dead owner");
}

/// B21: the log returns from a copy of its disk, and every coordinator starts anew.
#[test]
fn a_log_that_goes_back_in_time_unnoticed() {
    let trouble = Trouble { returns: 1, scans: 1, retries: 1, timeouts: 1, ..NONE };
    Explorer::new(1, PAIR, sized(trouble, Trouble { lost_answers: 1, ..trouble }))
        .sees(&[Sight::DoubtedCommitHeld, Sight::AbortedAfterRelease])
        .explore("a log that returns from a copy of its disk");
}

/// The application asks again, at a successor of its coordinator.
pub const RESTORED: Trouble =
    Trouble { go_backs: 1, coordinator_crashes: 1, retries: 2, timeouts: 1, ..NONE };

/// B20, D21: a commit has finished, the log loses it, and an operator releases its owner. It is never called aborted.
#[test]
fn questions_before_and_after_a_release() {
    Explorer::new(1, ONE, sized(RESTORED, Trouble { lost_answers: 1, ..RESTORED }))
        .sees(&[Sight::CommittedReported, Sight::AbortedReported])
        .explore("questions, a log that goes back");
}

/// A2, A7, F3, F6: three branches, of which one may be slow or dead.
#[test]
fn three_branches() {
    let trouble = Trouble { coordinator_crashes: 1, timeouts: 1, ..NONE };
    let whole = Trouble { refusals: 1, ..trouble };
    Explorer::new(1, THREE, sized(trouble, whole))
        .sees(&[Sight::CommittedReported, Sight::BranchCommitted])
        .explore("three branches");
}

/// C1, C5, F2: an owner counts an instance as lost, whether it has died or not.
#[test]
fn a_lost_instance() {
    let trouble = Trouble { lost_instances: 1, participant_crashes: 1, ..NONE };
    let whole = Trouble { lost_instances: 2, timeouts: 1, scans: 1, ..trouble };
    Explorer::new(1, PAIR, sized(trouble, whole))
        .sees(&[Sight::CommittedReported, Sight::AbortedWithInstanceUp])
        .explore("two branches, a lost instance");
}

/// A13, E13, H2: two transactions of the same participants at once.
#[test]
fn two_transactions_at_once() {
    let trouble = Trouble { refusals: 1, ..NONE };
    Explorer::new(1, &[&[0, 1], &[1]], sized(trouble, Trouble { repeats: 1, ..trouble }))
        .sees(&[Sight::CommittedReported, Sight::AbortedReported])
        .explore("two transactions at once");
}

/// B19: the last branch is lost before or during its commit, and so is the answer.
#[test]
fn a_last_branch_with_crashes_and_lost_answers() {
    let trouble =
        Trouble { coordinator_crashes: 1, participant_crashes: 1, lost_answers: 1, timeouts: 1, ..NONE };
    let whole = Trouble { lost_answers: 2, refusals: 1, repeats: 1, ..trouble };
    Explorer::new(1, PAIR, sized(trouble, whole))
        .with(last_branch)
        .sees(&[Sight::LastBranchCommitted, Sight::LastBranchLost, Sight::OutlivesItsCoordinator])
        .explore("a last branch, crashes and lost answers");
}

/// B19, A10, H10: another coordinator closes the transaction while its last branch commits.
#[test]
fn a_last_branch_against_another_coordinator() {
    let trouble = Trouble { suspicions: 1, retries: 1, scans: 1, ..NONE };
    let whole = Trouble { lost_answers: 1, timeouts: 1, ..trouble };
    Explorer::new(2, PAIR, sized(trouble, whole))
        .with(last_branch)
        .sees(&[Sight::LastBranchCommitted, Sight::LastBranchLost, Sight::LivingOwnerLoses])
        .explore("a last branch, two coordinators");
}

/// B19, H1: the floor is raised while a last branch commits.
#[test]
fn a_last_branch_and_a_log_that_forgets() {
    let trouble = Trouble { floor_raises: 1, lost_answers: 1, scans: 1, ..NONE };
    let whole = Trouble { coordinator_crashes: 1, timeouts: 1, ..trouble };
    Explorer::new(1, PAIR, sized(trouble, whole))
        .with(last_branch)
        .sees(&[Sight::LastBranchCommitted, Sight::FloorPassesUndecided])
        .explore("a last branch, forgetting");
}

/// B19, B4: the log loses the record of a last branch. The other branch is not aborted.
#[test]
fn a_last_branch_and_a_log_that_goes_back_in_time() {
    let trouble = Trouble { go_backs: 1, lost_answers: 1, scans: 1, ..NONE };
    let whole = Trouble { coordinator_crashes: 1, timeouts: 1, ..trouble };
    Explorer::new(1, PAIR, sized(trouble, whole))
        .with(last_branch)
        .sees(&[Sight::LastBranchCommitted, Sight::DoubtedCommitHeld])
        .explore("a last branch, a log that goes back");
}

/// C12: the client's COMMIT races with the vote, the deadline, an abort, and the death of its gateway.
#[test]
fn branches_that_are_open_yet_prepared() {
    let trouble = Trouble { participant_crashes: 1, timeouts: 1, scans: 1, prepared_refusals: 1, ..NONE };
    let whole = Trouble { refusals: 1, repeats: 1, ..trouble };
    Explorer::new(1, PAIR, sized(trouble, whole))
        .with(|scope| scope.gateways = if full() { vec![0, 1] } else { vec![0] })
        .sees(&[
            Sight::CommittedReported,
            Sight::OpenYetPrepared,
            Sight::PreparedAfterItsGateway,
            Sight::RefusedUndone,
        ])
        .explore("branches of gateways, open yet prepared");
}

/// Law 9: a client's ROLLBACK or COMMIT races with a commit that does not name its branch.
#[test]
fn a_branch_is_withdrawn() {
    let trouble = Trouble { participant_crashes: 1, timeouts: 1, repeats: 1, ..NONE };
    let whole = Trouble { scans: 1, coordinator_crashes: 1, ..trouble };
    let explorer = Explorer::new(1, ONE, sized(trouble, whole))
        .sees(&[Sight::CommittedReported, Sight::AbortedReported]);
    explorer.clone().with(gateway).with(unnamed).explore("a branch that is not named");
    explorer.with(marker).with(unnamed).explore("the same beside a one-phase branch");
}

/// C12, C10: a second gateway of the database finds such a branch, and asks for its decision.
#[test]
fn a_second_gateway_finds_a_branch_before_its_vote() {
    let trouble = Trouble { coordinator_crashes: 1, scans: 1, ..NONE };
    let whole = Trouble { timeouts: 1, participant_crashes: 1, ..trouble };
    Explorer::new(1, PAIR, sized(trouble, whole))
        .with(|scope| (scope.participants, scope.homes, scope.gateways) = (3, vec![0, 1, 0], vec![0, 2]))
        .sees(&[Sight::CommittedReported, Sight::EndedByAnotherGateway])
        .explore("a second gateway of one database");
}

/// D20: the commit order holds through crashes, takeovers and inquiries at any coordinator.
#[test]
fn branches_commit_in_order() {
    let sights = [Sight::CommittedReported, Sight::BranchCommitted];
    let crash = Trouble { coordinator_crashes: 1, read_only: 1, ..NONE };
    Explorer::new(1, THREE, sized(crash, Trouble { timeouts: 1, ..crash }))
        .with(nested)
        .sees(&sights)
        .explore("three nested branches");
    let asked = Trouble { suspicions: 1, scans: 1, ..NONE };
    Explorer::new(2, PAIR, sized(asked, Trouble { retries: 1, timeouts: 1, ..asked }))
        .with(nested)
        .sees(&sights)
        .explore("nested branches, two coordinators");
    let late = Trouble { participant_crashes: 1, timeouts: 1, scans: 1, ..NONE };
    Explorer::new(1, PAIR, sized(late, Trouble { coordinator_crashes: 1, ..late }))
        .with(bounded)
        .sees(&sights)
        .explore("nested branches, a bounded wait");
    let unblocked = Trouble { unblocks: 1, refusals: 1, ..NONE };
    Explorer::new(2, PAIR, sized(unblocked, Trouble { coordinator_crashes: 1, ..unblocked }))
        .with(nested)
        .sees(&sights)
        .explore("nested branches, an operator unblocks");
}

#[test]
fn an_outage_changes_no_decision_and_keeps_the_order() {
    let down = Trouble { outages: 1, lost_answers: 1, ..NONE };
    let down = sized(down, Trouble { outages: 2, retries: 1, scans: 1, ..down });
    Explorer::new(1, PAIR, down).with(nested).explore("an outage, nested branches");
    Explorer::new(1, ONE, down).with(marker).explore("an outage, one phase");
}

/// Maintenance of the log delays the fence. The owner may still run, and may commit in a last branch.
#[test]
fn inquiries_are_answered_before_the_owner_is_fenced() {
    let trouble = Trouble { lapses: 1, scans: 1, ..NONE };
    let explorer = || {
        Explorer::new(2, PAIR, sized(trouble, Trouble { floor_raises: 1, ..trouble }))
            .with(nested)
            .sees(&[Sight::CommittedReported])
    };
    explorer().explore("an owner that is not fenced");
    explorer()
        .with(|scope| scope.log_home = Some(1))
        .explore("an owner that is not fenced, with a last branch");
}

/// D20, B19: only the innermost branch commits with the decision.
#[test]
fn a_last_branch_in_the_commit_order() {
    let trouble = Trouble { coordinator_crashes: 1, lost_answers: 1, scans: 1, ..NONE };
    let explorer = Explorer::new(1, PAIR, sized(trouble, Trouble { timeouts: 1, ..trouble })).with(nested);
    explorer
        .clone()
        .with(last_branch)
        .sees(&[Sight::CommittedReported])
        .explore("the log in the outer database");
    explorer
        .with(|scope| scope.log_home = Some(1))
        .sees(&[Sight::LastBranchCommitted])
        .explore("the log in the inner database");
}

/// B19, C12, D20: at a gateway, the COMMIT of the branch in the log's database waits for the root's.
#[test]
fn a_last_branch_at_a_gateway() {
    let trouble = Trouble { participant_crashes: 1, lost_answers: 1, timeouts: 1, ..NONE };
    let explorer = Explorer::new(1, PAIR, sized(trouble, Trouble { coordinator_crashes: 1, ..trouble }))
        .with(nested)
        .with(|scope| scope.gateways = vec![0, 1]);
    explorer
        .clone()
        .with(last_branch)
        .sees(&[Sight::CommittedReported])
        .explore("a gateway's outer branch has the log");
    explorer
        .with(|scope| scope.log_home = Some(1))
        .sees(&[Sight::LastBranchCommitted, Sight::AbortedReported])
        .explore("a gateway's inner branch has the log");
}

/// D20: the later write to a resource wins, with each order, after a takeover, and if an outer branch does not wait.
#[test]
fn the_later_write_wins() {
    let writes = |branches, trouble| {
        Explorer::new(1, branches, trouble).with(two_writes).sees(&[Sight::BranchCommitted])
    };
    let crash = Trouble { coordinator_crashes: 1, ..NONE };
    let crash = sized(crash, Trouble { timeouts: 1, ..crash });
    writes(PAIR, crash).explore("two writes, no order");
    writes(PAIR, crash).with(nested).explore("two writes, nested");
    writes(PAIR, crash).with(|scope| scope.one_shot = true).explore("two submitted writes");
    writes(THREE, Trouble { unblocks: 1, ..NONE }).with(nested).explore("two writes, unblocked");
    writes(if full() { THREE } else { PAIR }, Trouble { timeouts: 1, ..NONE })
        .with(bounded)
        .explore("two writes, a bounded wait");
    writes(&[&[1, 0, 2]], NONE).with(nested).explore("a branch between two writes");
}

/// D20: a store that was begun first commits first, also after a takeover, and beside a database that has the log.
#[test]
fn a_store_commits_before_a_database() {
    let crash = Trouble { coordinator_crashes: 1, ..NONE };
    let store = || Explorer::new(1, PAIR, crash).with(a_store).sees(&[Sight::BranchCommitted]);
    store().explore("a store");
    store().with(|scope| scope.log_home = Some(1)).explore("a store beside the log");
}

/// D20: a root that enlists last still commits last, also after a takeover, and beside a database that has the log.
#[test]
fn a_late_root_commits_last() {
    let crash = Trouble { coordinator_crashes: 1, ..NONE };
    let late = || Explorer::new(1, PAIR, crash).with(late_root).sees(&[Sight::BranchCommitted]);
    late().explore("a late root");
    late().with(|scope| scope.log_home = Some(1)).explore("a late root beside the log");
}

/// Law 9: a branch for a call is beyond the limit. It votes read-only or no, or has work because its id is random.
#[test]
fn a_branch_for_a_call() {
    let trouble = Trouble { read_only: 1, refusals: 1, coordinator_crashes: 1, ..NONE };
    Explorer::new(1, PAIR, sized(trouble, Trouble { repeats: 1, timeouts: 1, ..trouble }))
        .with(a_call)
        .with(marker)
        .sees(&[Sight::CommittedReported, Sight::AbortedReported])
        .explore("a branch for a call");
}
