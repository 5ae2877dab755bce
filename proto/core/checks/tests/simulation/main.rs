//! Long random runs of the real core: several coordinators and participants, many transactions,
//! virtual time, a log that loses what it has not synced, a network that loses, repeats and holds
//! messages, and crashes of everything. Each seed draws how much of each trouble it has. In the end
//! everything is repaired, and every transaction must end (AC5, I4).
//!
//! A failing seed is printed with the command that replays it:
//! `PACTUM_SEED=n PACTUM_SIMULATOR=digest cargo test -p pactum-core-checks --test simulation replay -- --nocapture`.
//! Any change of the simulator changes the run of a seed, so `regressions.rs` keeps what seeds have found as
//! fixed steps. `PACTUM_SCALE=full` makes a full run, `PACTUM_SEEDS=n` sets the number of seeds, and
//! `PACTUM_SEED_BASE=n` the first one.
//!
//! It is also counted which message arrived in which state of its receiver (`pairs.rs`).
//!
//! Rows of docs/evidence/failures.md: A1 to A13, B1, B2, B4, B5, B7 to B9, C1 to C3, C5, C7, C8, C10, C11, D1 to D3,
//! D8, E1 to E11, E13 to E15, F2 to F4, F6, G1 to G3, H1 to H5, H9 to H11.

#![allow(
    clippy::print_stdout,
    reason = "what was executed is printed: a run that did nothing proves nothing"
)]
#![allow(clippy::disallowed_methods, reason = "the simulator itself may use threads, and reads settings")]
#![allow(clippy::unwrap_used, reason = "a fault of the model stops the simulator")]

mod counts;
mod disk;
mod ending;
mod links;
mod pairs;
mod pairs_at_coordinators;
mod pairs_at_participants;
mod people;
mod random;
mod regressions;
mod seed;
mod trouble;
#[path = "../world/mod.rs"]
mod world;

use std::io::Write as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use counts::Counts;
use pactum_core_checked::coordinator::Mutant;
use pactum_core_checked::participant;
use pairs::Pairs;
use seed::Simulation;
use world::{DatabaseMutant, LastBranchMutant, LogMutant};

/// Seeds of an ordinary and of a full run.
const SEEDS: u64 = 10_000;
const SEEDS_FULL: u64 = 500_000;

/// How often a full run must meet each required pair of a message and a state. For a smaller run it is less,
/// in proportion to the seeds.
const MET_IN_FULL: u64 = 100;

/// The checks spend much of their time allocating.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const THREADS: u64 = 2;

/// A digest of the simulator's sources. A seed gives the same run only with the same sources.
const SIMULATOR: &str = env!("PACTUM_SIMULATOR");

/// The faulty variant that is switched on, if any.
#[derive(Clone, Debug, Default)]
struct Faults {
    coordinator: Option<Mutant>,
    participant: Option<participant::Mutant>,
    log: Option<LogMutant>,
    database: Option<DatabaseMutant>,
    last_branch: Option<LastBranchMutant>,
}

fn run_seed(seed: u64, faults: &Faults, trace: bool) -> (Result<(), String>, Counts, Pairs) {
    let mut simulation = Simulation::new(seed, faults);
    simulation.trace = trace;
    let result = simulation.run();
    let pairs = Pairs(simulation.world.encounters.take().unwrap_or_default());
    (result, simulation.counts, pairs)
}

/// The command that replays a seed.
fn replay_line(seed: u64) -> String {
    format!(
        "PACTUM_SEED={seed} PACTUM_SIMULATOR={SIMULATOR} cargo test -p pactum-core-checks --test simulation \
         replay -- --nocapture"
    )
}

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().unwrap())
}

/// Prints a counter, and appends it to the file that `PACTUM_EVIDENCE` names.
fn report(counter: &str, value: u64) {
    println!("simulation {counter} {value}");
    if let Some(path) = std::env::var_os("PACTUM_EVIDENCE") {
        let mut file = std::fs::File::options().create(true).append(true).open(path).unwrap();
        file.write_all(format!("simulation {counter} {value}\n").as_bytes()).unwrap();
    }
}

/// Runs the seeds of one thread, until one fails in any thread.
fn run_share(seeds: impl Iterator<Item = u64>, failed: &AtomicBool) -> Result<(Counts, Pairs), String> {
    let (mut total, mut met) = (Counts::default(), Pairs::default());
    for seed in seeds {
        if failed.load(Ordering::Relaxed) {
            break;
        }
        let (result, counts, pairs) = run_seed(seed, &Faults::default(), false);
        if let Err(what) = result.and_then(|()| pairs.check_possible()) {
            failed.store(true, Ordering::Relaxed);
            return Err(format!("{what}\n{}", replay_line(seed)));
        }
        total.add(&counts);
        met.add(&pairs);
    }
    Ok((total, met))
}

#[test]
fn every_seed_keeps_the_invariants() {
    let full = std::env::var("PACTUM_SCALE").is_ok_and(|scale| scale == "full");
    let seeds = setting("PACTUM_SEEDS", if full { SEEDS_FULL } else { SEEDS });
    let base = setting("PACTUM_SEED_BASE", 0);
    println!("seeds {base} to {}, simulator {SIMULATOR}", base + seeds - 1);
    let failed = AtomicBool::new(false);
    let shares: Vec<Result<(Counts, Pairs), String>> = thread::scope(|scope| {
        let share = |first| (base + first..base + seeds).step_by(usize::try_from(THREADS).unwrap());
        let threads: Vec<_> = (0..THREADS)
            .map(|first| {
                scope.spawn({
                    let failed = &failed;
                    move || run_share(share(first), failed)
                })
            })
            .collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    });
    let (mut total, mut met) = (Counts::default(), Pairs::default());
    for share in shares {
        let (counts, pairs) = share.unwrap_or_else(|what| panic!("{what}"));
        total.add(&counts);
        met.add(&pairs);
    }
    report("seeds", seeds);
    let (smallest, wrong) = met.judge((MET_IN_FULL * seeds / SEEDS_FULL).min(MET_IN_FULL));
    report("message_states", Pairs::required());
    println!("each of them was met at least {smallest} times");
    assert!(wrong.is_empty(), "pairs of message and state: {wrong:#?}");
    for (counter, value) in total.named() {
        report(counter, value);
        assert!(value >= seeds / 200, "too few: {counter} {value}");
    }
    let share = total.committed * 100 / total.transactions.max(1);
    assert!((30..=80).contains(&share), "commit ratio {share} % is outside 30 to 80 %");
    assert_eq!(total.committed + total.aborted + total.in_quarantine, total.transactions);
}

/// Replays `PACTUM_SEED` with its trace. If that is not set, it runs some seeds twice and compares.
#[test]
fn replay() {
    if let Ok(seed) = std::env::var("PACTUM_SEED") {
        if let Ok(other) = std::env::var("PACTUM_SIMULATOR")
            && other != SIMULATOR
        {
            println!("this is simulator {SIMULATOR}, not {other}: the seed gives another run here");
        }
        let (result, counts, pairs) = run_seed(seed.parse().unwrap(), &Faults::default(), true);
        println!("{counts:?}");
        result.and_then(|()| pairs.check_possible()).unwrap();
        return;
    }
    for seed in 0..20 {
        let run = || run_seed(seed, &Faults::default(), false);
        assert_eq!(format!("{:?}", run()), format!("{:?}", run()), "seed {seed} does not replay");
    }
}

/// How many seeds are tried to catch each faulty variant.
const MUTANT_SEEDS: u64 = 40_000;

/// Two are left to the exhaustive check. `CollectedBeforeFinished`: the simulator raises the floor only past
/// ended transactions. `CommitsAnyExecution`: no participant forgets branches here, so each compares the
/// executions before its database does.
#[test]
fn mutants_are_caught() {
    let coordinators = [
        Mutant::CommitBeforeRecorded,
        Mutant::FinishedBeforeLastAck,
        Mutant::AbortToInquiryWhileVoting,
        Mutant::AsksOutOfTurn,
        Mutant::CommitsOutOfTurn,
        Mutant::TakeoverForgetsOrder,
        Mutant::InquirySkipsTurn,
        Mutant::DeadlineAfterProposed,
        Mutant::UnknownTakenForAborted,
        Mutant::StartsTwice,
        Mutant::FreeAbortAfterOnePhase,
        Mutant::ForeignCommitRuns,
        Mutant::DoubtTakenForAborted,
        Mutant::EndedAbortsProposed,
        Mutant::NothingFoundTakenForAborted,
        Mutant::LostInstanceAbortsProposed,
    ]
    .map(|mutant| Faults { coordinator: Some(mutant), ..Faults::default() });
    let participants = [
        participant::Mutant::AbortsAloneInDoubt,
        participant::Mutant::VotesBeforeDurable,
        participant::Mutant::AcknowledgesEarly,
        participant::Mutant::PreparesAfterAbort,
        participant::Mutant::FoundIsYes,
    ]
    .map(|mutant| Faults { participant: Some(mutant), ..Faults::default() });
    let logs = [
        LogMutant::FloorNotTested,
        LogMutant::FenceIgnored,
        LogMutant::VouchesUnsettled,
        LogMutant::EndClearsDoubt,
    ]
    .map(|mutant| Faults { log: Some(mutant), ..Faults::default() });
    let databases = [DatabaseMutant::MarkerUnchecked, DatabaseMutant::NotFoundIsSuccess]
        .map(|mutant| Faults { database: Some(mutant), ..Faults::default() });
    let last_branches = [
        LastBranchMutant::RecordWithoutWork,
        LastBranchMutant::WorkWithoutRecord,
        LastBranchMutant::WorkFirst,
    ]
    .map(|mutant| Faults { last_branch: Some(mutant), ..Faults::default() });
    let mut survivors = Vec::new();
    for faults in
        coordinators.into_iter().chain(participants).chain(logs).chain(databases).chain(last_branches)
    {
        let caught = (0..MUTANT_SEEDS).find_map(|seed| {
            let (result, ..) = run_seed(seed, &faults, false);
            result.err().map(|what| (seed, what))
        });
        match caught {
            Some((seed, what)) => {
                println!("{faults:?}: caught at seed {seed}: {what}");
                report("mutants_caught", 1);
            }
            None => survivors.push(faults),
        }
    }
    assert!(survivors.is_empty(), "survived: {survivors:#?}");
}
