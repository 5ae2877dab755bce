//! Explores a scope, and prints what was explored.

use std::io::Write;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use stateright::{Checker, HasDiscoveries, Model};

use crate::explorer::{Explorer, INVARIANTS};
use crate::world::invariants;

/// The checks spend much of their time allocating.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const THREADS: usize = 2;

/// One scope runs at a time, since each may need much memory.
static TURN: Mutex<()> = Mutex::new(());

pub fn turn() -> MutexGuard<'static, ()> {
    TURN.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Whether this is a full run.
pub fn full() -> bool {
    std::env::var("PACTUM_SCALE").is_ok_and(|scale| scale == "full")
}

/// Prints a counter, and appends it to the file that `PACTUM_EVIDENCE` names.
pub fn count(counter: &str, value: usize) {
    let line = format!("exhaustive {counter} {value}\n");
    print!("{line}");
    if let Ok(path) = std::env::var("PACTUM_EVIDENCE") {
        let mut file = std::fs::File::options().create(true).append(true).open(path).unwrap();
        file.write_all(line.as_bytes()).unwrap();
    }
}

/// The process's peak memory in MiB; 0 if the system does not report it.
fn memory_peak() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kib = peak.and_then(|text| text.trim().trim_end_matches(" kB").parse::<u64>().ok());
    kib.unwrap_or_default() / 1024
}

impl Explorer {
    /// Explores the whole scope. Panics if an invariant breaks, or if a sight is not reached.
    pub fn explore(self, name: &str) {
        let _turn = turn();
        let began = Instant::now();
        let checker = self.checker().threads(THREADS).spawn_dfs().join();
        let unique = checker.unique_state_count();
        println!(
            "scope {name}: {unique} unique states, {} generated, depth {}, {:.1} s, peak {} MiB so far",
            checker.state_count(),
            checker.max_depth(),
            began.elapsed().as_secs_f64(),
            memory_peak()
        );
        if let Some(path) = checker.discovery(INVARIANTS) {
            println!("broken: {}", invariants::broken(&path.last_state().world).unwrap());
            for action in path.into_actions() {
                println!("  {action:?}");
            }
            panic!("scope {name} breaks an invariant");
        }
        checker.assert_properties();
        assert!(checker.is_done(), "the scope was not explored to its end");
        count("scopes", 1);
        count("unique_states", unique);
    }

    /// Panics unless the faulty world breaks an invariant.
    pub fn catches(self, name: &str) {
        let checker =
            self.checker().threads(THREADS).finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
        let path = checker.discovery(INVARIANTS).unwrap_or_else(|| {
            panic!("mutant {name} was not caught in {} states", checker.unique_state_count())
        });
        let broken = invariants::broken(&path.last_state().world).unwrap();
        println!("mutant {name}: caught after {} states: {broken}", checker.unique_state_count());
        count("mutants_caught", 1);
    }
}
