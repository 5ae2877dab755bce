//! Faults that seeds have found, as fixed steps: any change of the simulator changes the run of a seed.

use std::time::Duration;

use pactum_core_checked::time::Timestamp;

use super::world::participants::HookEnd;
use super::world::{Held, Message, Request, Scope, ToCoordinator, ToParticipant, World, gid, invariants};

const NOW: Timestamp = Timestamp::ORIGIN;

/// A world in which one transaction is under way.
fn begun(scope: Scope) -> World {
    let mut world = World::new(scope);
    world.begin(0, NOW);
    world
}

/// Delivers the first message of this kind; `keep` leaves a copy under way.
fn deliver(world: &mut World, keep: bool, kind: impl Fn(&Message) -> bool) {
    let message = world.network.keys().find(|message| kind(message)).cloned();
    world.deliver(&message.expect("such a message is under way"), keep, NOW);
}

fn commit_request(message: &Message) -> bool {
    matches!(message, Message::Commit { .. })
}

/// A message to that participant, of this kind.
fn to_participant(place: usize, kind: impl Fn(&ToParticipant) -> bool) -> impl Fn(&Message) -> bool {
    move |message| matches!(message, Message::ToParticipant { to, body, .. } if *to == place && kind(body))
}

fn prepare(body: &ToParticipant) -> bool {
    matches!(body, ToParticipant::Prepare { .. })
}

fn commit(body: &ToParticipant) -> bool {
    matches!(body, ToParticipant::Commit { .. })
}

fn held(world: &World, place: usize) -> Option<&Held> {
    world.participants[place].database.branches.values().next()
}

fn assert_invariants(world: &World) {
    assert_eq!(invariants::broken(world), None);
}

/// H3: the commit hook has failed twice, so that the process only knows that commit was decided. If a late
/// copy of Prepare executed the work again, the second execution would take the name of the first one, and
/// the commit would not find that.
#[test]
fn one_shot_work_is_not_executed_again_after_its_commit_was_decided() {
    let scope = Scope { transactions: vec![vec![0]], participants: 1, one_shot: true, ..Scope::default() };
    let mut world = begun(scope);
    deliver(&mut world, false, commit_request);
    deliver(&mut world, true, to_participant(0, prepare));
    world.finish_hook(0, 0, HookEnd::Done, NOW);
    deliver(&mut world, false, |message| matches!(message, Message::ToCoordinator { .. }));
    world.log_applies(0, true, NOW);
    for _ in 0..2 {
        deliver(&mut world, true, to_participant(0, commit));
        world.finish_hook(0, 0, HookEnd::Fails, NOW);
    }
    deliver(&mut world, false, to_participant(0, prepare));
    assert!(world.participants[0].hooks.is_empty(), "it is executed again");
    deliver(&mut world, false, to_participant(0, commit));
    world.finish_hook(0, 0, HookEnd::Done, NOW);
    assert!(matches!(held(&world, 0), Some(Held::Committed(_))), "{:?}", held(&world, 0));
    assert_eq!(world.participants[0].database.executions(), 1);
    assert_invariants(&world);
}

/// C8: otherwise the local transaction would stay open for ever.
#[test]
fn an_abort_hook_that_fails_is_run_again() {
    let mut world = begun(Scope::default());
    deliver(&mut world, false, commit_request);
    deliver(&mut world, false, to_participant(1, prepare));
    world.finish_hook(1, 0, HookEnd::Fails, NOW);
    deliver(&mut world, false, |message| {
        matches!(message, Message::ToCoordinator { body: ToCoordinator::No { .. }, .. })
    });
    deliver(&mut world, false, to_participant(0, |body| matches!(body, ToParticipant::Abort { .. })));
    world.finish_hook(0, 0, HookEnd::Fails, NOW);
    assert_eq!(held(&world, 0), Some(&Held::Open));
    let later = NOW + Duration::from_mins(1);
    world.participant_timeout(0, later);
    world.finish_hook(0, 0, HookEnd::Done, later);
    assert_eq!(held(&world, 0), Some(&Held::Aborted));
    assert_invariants(&world);
}

/// B8, D1: a statement of a dead process is executed after its transaction was aborted and forgotten. How
/// the branch should end cannot be known any more.
#[test]
fn a_branch_prepared_after_its_transaction_was_forgotten_waits_for_an_operator() {
    let mut world = begun(Scope::default());
    deliver(&mut world, false, commit_request);
    deliver(&mut world, false, to_participant(0, prepare));
    world.crash_participant(0);
    world.coordinator_timeout(0, NOW + Duration::from_mins(1));
    world.raise_floor(gid(0), true, NOW);
    // The coordinator forgets it, too.
    world.crash_coordinator(0);
    world.start_coordinator(0, NOW);
    world.finish_hook(0, 0, HookEnd::Done, NOW);
    world.start_participant(0, NOW);
    deliver(&mut world, false, |message| {
        matches!(message, Message::ToCoordinator { body: ToCoordinator::Inquiry { .. }, .. })
    });
    deliver(
        &mut world,
        false,
        to_participant(0, |body| matches!(body, ToParticipant::InquiryAnswer { quarantine: true, .. })),
    );
    assert_eq!(world.participants[0].quarantined.len(), 1);
    assert!(matches!(held(&world, 0), Some(Held::Prepared(_))), "{:?}", held(&world, 0));
    assert_eq!(world.participants[0].hooks, []);
    assert_invariants(&world);
}

/// B8: a late commit request starts a transaction whose gid the floor has passed, at an owner that has not
/// heard of that floor. An operator resolves it during the vote, and the log answers *forgotten*. The votes
/// that are still under way must not lead to a decision.
#[test]
fn a_vote_that_arrives_after_its_transaction_was_forgotten_decides_nothing() {
    for end in [HookEnd::Done, HookEnd::ReadOnly, HookEnd::Fails] {
        let mut world = begun(Scope::default());
        world.raise_floor(gid(0), false, NOW);
        deliver(&mut world, false, commit_request);
        deliver(&mut world, false, to_participant(0, prepare));
        world.finish_hook(0, 0, end, NOW);
        let what = Request::Resolve { named: false };
        world.deliver(&Message::Ask { to: 0, transaction: 0, what }, true, NOW);
        world.log_applies(0, true, NOW);

        deliver(&mut world, false, |message| matches!(message, Message::ToCoordinator { .. }));
        let core = world.coordinators[0].core.as_ref().unwrap();
        assert_eq!(core.state_of(world.transactions[0].id), "ended forgotten");
        assert!(!world.network.keys().any(to_participant(0, |_| true)), "{:?}", world.network);
        assert_invariants(&world);
    }
}
