//! Explores a program that uses three databases in any order, beside a transaction that commits in any order. A database that
//! is down is one whose branch makes no step. Faulty variants prove that each part of the waiting rule is needed.

mod model;
mod restart;

use stateright::{Checker, Model, Property};

use self::model::{Mutant, Scope, World};

const WHOLE: &str = "a program that has seen a part sees all of it, or writes nothing";
const NO_DEADLOCK: &str = "no program waits for a transaction that may need its locks";
const NO_SPREADING: &str = "no program waits for a known commit of which it has seen nothing";

const ONE_SERVER: Scope =
    Scope { servers: 1, has_last_branch: false, waits_in_server: false, keeps_order: false, mutant: None };
const LAST_BRANCH: Scope = Scope { has_last_branch: true, ..ONE_SERVER };
const IN_SERVER: Scope = Scope { waits_in_server: true, ..ONE_SERVER };
const THREE_SERVERS: Scope = Scope { servers: 3, ..ONE_SERVER };

impl Model for Scope {
    type State = World;
    type Action = World;

    fn init_states(&self) -> Vec<World> {
        vec![World::with_branches(2), World::with_branches(3)]
    }

    fn actions(&self, world: &World, actions: &mut Vec<World>) {
        actions.extend(world.moves(*self));
    }

    fn next_state(&self, _: &World, next: World) -> Option<World> {
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let all = [
            Property::always(WHOLE, |scope: &Self, it: &World| !it.may_write_after_half(*scope)),
            Property::always(NO_DEADLOCK, |scope: &Self, it: &World| !it.waits_for_undecided(*scope)),
            Property::always(NO_SPREADING, |scope: &Self, it: &World| !it.waits_in_vain(*scope)),
            Property::sometimes("a program waits", |scope: &Self, it: &World| it.awaited(*scope).is_some()),
            Property::sometimes("a program sees half after its limit", |_, it: &World| it.has_seen_half),
        ];
        // The search for a faulty variant ends at its discovery.
        all.into_iter().filter(|it| self.mutant.is_none_or(|mutant| it.name == broken_by(mutant))).collect()
    }
}

fn broken_by(mutant: Mutant) -> &'static str {
    match mutant {
        Mutant::WaitsForAllPrepared | Mutant::UnwatchedLoop => NO_DEADLOCK,
        Mutant::WaitsForUnusedDatabases | Mutant::WaitsForHiddenBranches => NO_SPREADING,
        Mutant::NoWait
        | Mutant::SharesOlderList
        | Mutant::NamesOnlyLastDatabase
        | Mutant::IgnoresUnclear
        | Mutant::TrustsOneServer
        | Mutant::TakesListedForHidden
        | Mutant::FreesLockAtVote
        | Mutant::LateSignal
        | Mutant::KeepsSnapshotOfLoop
        | Mutant::IgnoresOtherService
        | Mutant::OwnerTrustsItsSilence
        | Mutant::TrustsCommitOrder
        | Mutant::WritesAfterLimit => WHOLE,
    }
}

#[test]
fn a_program_sees_all_of_a_transaction_and_waits_for_no_other() {
    for scope in [ONE_SERVER, LAST_BRANCH, THREE_SERVERS] {
        for waits_in_server in [false, true] {
            Scope { waits_in_server, ..scope }.checker().spawn_bfs().join().assert_properties();
        }
    }
}

#[test]
fn the_commit_order_could_be_trusted_if_nobody_could_relax_it() {
    let scope = Scope { keeps_order: true, mutant: Some(Mutant::TrustsCommitOrder), ..ONE_SERVER };
    scope.checker().spawn_bfs().join().assert_properties();
}

#[test]
fn each_faulty_variant_is_caught() {
    for (mutant, scope) in [
        (Mutant::NoWait, ONE_SERVER),
        (Mutant::NoWait, LAST_BRANCH),
        (Mutant::SharesOlderList, ONE_SERVER),
        (Mutant::NamesOnlyLastDatabase, ONE_SERVER),
        (Mutant::IgnoresUnclear, THREE_SERVERS),
        (Mutant::TrustsOneServer, THREE_SERVERS),
        (Mutant::TakesListedForHidden, ONE_SERVER),
        (Mutant::FreesLockAtVote, ONE_SERVER),
        (Mutant::WritesAfterLimit, ONE_SERVER),
        (Mutant::WaitsForAllPrepared, ONE_SERVER),
        (Mutant::WaitsForUnusedDatabases, ONE_SERVER),
        (Mutant::WaitsForHiddenBranches, ONE_SERVER),
        (Mutant::IgnoresOtherService, ONE_SERVER),
        (Mutant::OwnerTrustsItsSilence, ONE_SERVER),
        (Mutant::OwnerTrustsItsSilence, LAST_BRANCH),
        (Mutant::TrustsCommitOrder, ONE_SERVER),
        (Mutant::UnwatchedLoop, IN_SERVER),
        (Mutant::LateSignal, IN_SERVER),
        (Mutant::KeepsSnapshotOfLoop, IN_SERVER),
    ] {
        let checked = Scope { mutant: Some(mutant), ..scope }.checker().spawn_bfs().join();
        assert!(checked.discovery(broken_by(mutant)).is_some(), "{mutant:?} was not caught");
    }
}
