//! Explores a snapshot of two databases, in every order with a commit. At any time a hold may lapse, and a server of the log
//! may lose its record. Faulty variants prove that each step is needed.

mod model;

use stateright::{Checker, Model, Property};

use self::model::{Mutant, Scope, World};

const WHOLE: &str = "the transaction is in both snapshots or in neither";

const ONE_SERVER: Scope = Scope { servers: 1, has_last_branch: false, mutant: None };
const LAST_BRANCH: Scope = Scope { has_last_branch: true, ..ONE_SERVER };
const THREE_SERVERS: Scope = Scope { servers: 3, ..ONE_SERVER };

impl Model for Scope {
    type State = World;
    type Action = World;

    fn init_states(&self) -> Vec<World> {
        vec![World::new(*self)]
    }

    fn actions(&self, world: &World, actions: &mut Vec<World>) {
        actions.extend(world.moves(*self));
    }

    fn next_state(&self, _: &World, next: World) -> Option<World> {
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(WHOLE, |scope: &Self, it: &World| {
                it.view(*scope).is_none_or(|[one, other]| one == other)
            }),
            Property::sometimes("a commit is drained", |scope: &Self, it: &World| {
                it.has_listed_a_branch() && it.view(*scope) == Some([true; 2])
            }),
            Property::sometimes("an undecided branch is passed", |scope: &Self, it: &World| {
                it.has_listed_a_branch() && it.view(*scope) == Some([false; 2])
            }),
        ]
    }
}

#[test]
fn a_transaction_is_whole_or_absent() {
    for scope in [ONE_SERVER, LAST_BRANCH, THREE_SERVERS] {
        scope.checker().spawn_bfs().join().assert_properties();
    }
}

#[test]
fn each_faulty_variant_is_caught() {
    for (mutant, scope) in [
        (Mutant::NoHold, ONE_SERVER),
        (Mutant::NoDrain, ONE_SERVER),
        (Mutant::NoProof, ONE_SERVER),
        (Mutant::ListsBeforeHold, ONE_SERVER),
        (Mutant::TrustsServerThatLost, ONE_SERVER),
        (Mutant::LastBranchPassesHold, LAST_BRANCH),
        (Mutant::CountsServersWithoutHold, THREE_SERVERS),
        (Mutant::IgnoresUnclear, THREE_SERVERS),
    ] {
        let checked = Scope { mutant: Some(mutant), ..scope }.checker().spawn_bfs().join();
        assert!(checked.discovery(WHOLE).is_some(), "{mutant:?} was not caught");
    }
}
