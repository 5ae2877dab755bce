//! A server of MySQL restarts under a sale's prepared branch, and so frees a row that the branch has only locked. A rival then
//! takes that row, and reads the sale's other database. It must find the sale there, unless the sale aborts.

use stateright::{Checker, Model, Property};

const GUARDED: &str = "a rival that has the lock misses no sale that commits";

/// What a participant does after a restart, before it lets a new branch begin.
#[derive(Clone, Copy, Debug)]
struct Rule {
    aborts_undecided: bool,
    waits_for_decided: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Sale {
    #[default]
    Undecided,
    Decided,
    /// Its rows are visible in the other database. The branch with the lock commits last.
    Visible,
    Ended,
    Aborted,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Rival {
    #[default]
    Arriving,
    HasAskedForAborts,
    Begun,
    HasMissedSale,
    HasSeenSale,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct World {
    sale: Sale,
    rival: Rival,
    has_restarted: bool,
}

impl Rule {
    fn of_rival(self, world: World) -> Option<World> {
        let World { sale, rival, has_restarted } = world;
        let to = |rival| Some(World { rival, ..world });
        let is_row_free = has_restarted || matches!(sale, Sale::Ended | Sale::Aborted);
        match rival {
            Rival::Arriving if !has_restarted => to(Rival::Begun),
            Rival::Arriving if self.aborts_undecided && sale == Sale::Undecided => {
                Some(World { sale: Sale::Aborted, rival: Rival::HasAskedForAborts, ..world })
            }
            Rival::Arriving => to(Rival::HasAskedForAborts),
            Rival::HasAskedForAborts
                if self.waits_for_decided && matches!(sale, Sale::Decided | Sale::Visible) =>
            {
                None
            }
            Rival::HasAskedForAborts => to(Rival::Begun),
            Rival::Begun if !is_row_free => None,
            Rival::Begun if matches!(sale, Sale::Visible | Sale::Ended) => to(Rival::HasSeenSale),
            Rival::Begun => to(Rival::HasMissedSale),
            Rival::HasMissedSale | Rival::HasSeenSale => None,
        }
    }
}

impl Model for Rule {
    type State = World;
    type Action = World;

    fn init_states(&self) -> Vec<World> {
        vec![World::default()]
    }

    fn actions(&self, world: &World, moves: &mut Vec<World>) {
        let next: &[Sale] = match world.sale {
            Sale::Undecided => &[Sale::Decided, Sale::Aborted],
            Sale::Decided => &[Sale::Visible],
            Sale::Visible => &[Sale::Ended],
            Sale::Ended | Sale::Aborted => &[],
        };
        moves.extend(next.iter().map(|&sale| World { sale, ..*world }));
        moves.extend(self.of_rival(*world));
        // A restart ends the rival's branch too, which is not prepared.
        moves.push(World { has_restarted: true, rival: Rival::Arriving, ..*world });
    }

    fn next_state(&self, _: &World, next: World) -> Option<World> {
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(GUARDED, |_, it: &World| {
                it.rival != Rival::HasMissedSale || matches!(it.sale, Sale::Undecided | Sale::Aborted)
            }),
            Property::sometimes("a sale outlasts a restart", |_, it: &World| {
                it.has_restarted && it.rival == Rival::HasSeenSale
            }),
        ]
    }
}

#[test]
fn a_restart_needs_both_the_abort_and_the_wait() {
    for (aborts_undecided, waits_for_decided) in [(true, true), (true, false), (false, true)] {
        let checked = Rule { aborts_undecided, waits_for_decided }.checker().spawn_bfs().join();
        if aborts_undecided && waits_for_decided {
            checked.assert_properties();
        } else {
            checked.assert_any_discovery(GUARDED);
        }
    }
}
