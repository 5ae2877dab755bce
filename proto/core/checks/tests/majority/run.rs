//! Explores a scope, and prints what was explored.

use std::io::Write;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use stateright::{Checker, HasDiscoveries, Model, Property};

use crate::guarantees::{self, ABORTED, COMMITTED, FORGOTTEN, RELEASED};
use crate::scope::Scope;
use crate::state::State;
use crate::steps::{self, Step};

/// The checks spend much of their time allocating.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const THREADS: usize = 2;

/// One scope runs at a time, since each uses all threads.
static TURN: Mutex<()> = Mutex::new(());

fn turn() -> MutexGuard<'static, ()> {
    TURN.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Whether this is a full run.
pub fn full() -> bool {
    std::env::var("PACTUM_SCALE").is_ok_and(|scale| scale == "full")
}

/// Prints a counter, and appends it to the file that `PACTUM_EVIDENCE` names.
fn count(counter: &str, value: usize) {
    let line = format!("majority {counter} {value}\n");
    print!("{line}");
    if let Ok(path) = std::env::var("PACTUM_EVIDENCE") {
        let mut file = std::fs::File::options().create(true).append(true).open(path).unwrap();
        file.write_all(line.as_bytes()).unwrap();
    }
}

impl Model for Scope {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        vec![State::new(self)]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Step>) {
        steps::add_all(self, actions);
        actions.retain(|step| state.may_change(*step));
    }

    fn next_state(&self, last: &State, step: Step) -> Option<State> {
        let mut next = State { servers: last.servers.clone(), ..*last };
        next.take(step, self);
        (next != *last).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        guarantees::properties()
    }
}

impl Scope {
    /// Explores the whole scope. Panics if a guarantee is broken.
    pub fn explore(self, name: &str) {
        let _turn = turn();
        let began = Instant::now();
        let checker = self.clone().checker().symmetry_fn(State::sorted).threads(THREADS).spawn_dfs().join();
        let unique = checker.unique_state_count();
        println!("scope {name}: {unique} unique states, {:.1} s", began.elapsed().as_secs_f64());
        for guarantee in guarantees::ALL {
            // The shortest way there is the easiest to read.
            let way = checker.discovery(guarantee).map(|_| self.clone().shortest_way(guarantee));
            assert!(way.is_none(), "scope {name} breaks the guarantee that {guarantee}: {way:#?}");
        }
        assert!(checker.is_done(), "the scope was not explored to its end");
        let sights = [
            (COMMITTED, true),
            (ABORTED, !self.closings.is_empty()),
            (FORGOTTEN, self.floor),
            (RELEASED, self.releases),
        ];
        for (sight, expected) in sights {
            assert_eq!(checker.discovery(sight).is_some(), expected, "scope {name}: {sight}");
        }
        count("scopes", 1);
        count("unique_states", unique);
    }

    /// Panics unless the fault breaks this guarantee.
    pub fn breaks(self, guarantee: &'static str) {
        let _turn = turn();
        let fault = self.faults.0.unwrap();
        let broken = HasDiscoveries::AnyOf([guarantee].into());
        let checker =
            self.checker().symmetry_fn(State::sorted).threads(THREADS).finish_when(broken).spawn_dfs().join();
        let states = checker.unique_state_count();
        assert!(checker.discovery(guarantee).is_some(), "{fault:?} was not caught in {states} states");
        println!(
            "fault {fault:?}: caught after {states} states, since it breaks the guarantee that {guarantee}"
        );
        count("mutants_caught", 1);
    }

    fn shortest_way(self, guarantee: &'static str) -> Vec<Step> {
        let broken = HasDiscoveries::AnyOf([guarantee].into());
        let checker = self.checker().threads(THREADS).finish_when(broken).spawn_bfs().join();
        checker.discovery(guarantee).unwrap().into_actions()
    }
}
