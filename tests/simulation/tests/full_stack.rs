//! Runs seeds of the simulation and counts what they executed:
//!
//! `cargo test -p pactum-simulation --test full_stack -- --nocapture`.
//!
//! `PACTUM_SCALE=full` sets the number of seeds for a full run, `PACTUM_SEEDS=n` any other number, and
//! `PACTUM_SEED_BASE=n` the first seed. A seed that fails prints the command that replays it.
//!
//! These rows of `docs/evidence/failures.md` occur in all combinations: A1 to A10, A12, B1, B2, B7, B9, C1 to C5, C8, C10, E1, E4,
//! E9, E11, E14, E15, F2, F3, F6, H4, H9 and H10.

#![allow(clippy::print_stdout, reason = "what was executed belongs into the log of the tests")]

use std::io::Write as _;
use std::time::Instant;

use pactum_simulation::plan::Flaw;
use pactum_simulation::runner::{Seeds, Totals, run};

/// Seeds that have failed before, or contain something rare. They are always run first.
const KEPT: [u64; 0] = [];

/// The number of seeds in an ordinary run, and in a full run, which should be built with `--release`.
const ORDINARY: u64 = 16;
const FULL: u64 = 2_000;

/// A flaw must be noticed within this number of seeds.
const SEEDS_OF_A_FLAW: u64 = 200;

/// The counters that a seed's process prints.
const COUNTERS: [&str; 16] = [
    "seeds",
    "transactions",
    "committed",
    "not_told",
    "crashes",
    "crashes_while_deciding",
    "stops",
    "partitions",
    "pauses",
    "log_crashes",
    "writes_lost",
    "answers_unknown",
    "takeovers",
    "inquiries",
    "simulated_ms",
    "ended_after_ms",
];

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |value| value.parse().expect("a number"))
}

fn seeds(base: u64, count: u64) -> Seeds {
    let jobs = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let program = env!("CARGO_BIN_EXE_pactum-full-stack").into();
    Seeds { program, base, count, jobs, flaw: None, until_failed: false }
}

/// Prints a counter and appends it to the file in `PACTUM_EVIDENCE`.
fn report(counter: &str, value: u64) {
    println!("full_stack {counter} {value}");
    if let Some(path) = std::env::var_os("PACTUM_EVIDENCE") {
        let file = std::fs::File::options().append(true).create(true).open(path);
        let told = file.and_then(|mut file| writeln!(file, "full_stack {counter} {value}"));
        told.expect("the counters' file can be written");
    }
}

fn no_seed_failed(totals: &Totals) {
    for (seed, why) in &totals.failed {
        println!("seed {seed}: {why}");
    }
    assert!(totals.failed.is_empty(), "{} seeds failed; they are above", totals.failed.len());
}

#[test]
fn every_seed_keeps_every_invariant() {
    let full = std::env::var("PACTUM_SCALE").is_ok_and(|scale| scale == "full");
    for seed in KEPT {
        no_seed_failed(&run(&seeds(seed, 1)).expect("the program can be started"));
    }
    let begun = Instant::now();
    let count = setting("PACTUM_SEEDS", if full { FULL } else { ORDINARY });
    let totals = run(&seeds(setting("PACTUM_SEED_BASE", 1), count)).expect("the program can be started");
    no_seed_failed(&totals);
    report("replayed", totals.replayed);
    for counter in COUNTERS {
        report(counter, totals.sum(counter));
    }
    println!("{:.1} seeds a second", Seconds(begun).rate(totals.sum("seeds")));
    assert_eq!(totals.sum("seeds"), count);
    assert!(totals.replayed >= (count / 100).max(3).min(count));
    // Every kind of fault must have occurred, unless only a few seeds were asked for.
    if count >= ORDINARY {
        for counter in COUNTERS {
            assert!(totals.sum(counter) * 40 >= count, "too few: {counter} {}", totals.sum(counter));
        }
        let share = totals.sum("committed") * 100 / totals.sum("transactions").max(1);
        assert!((30..=90).contains(&share), "commit ratio {share} % is outside 30 to 90 %");
        assert!(totals.sum("not_told") * 10 < totals.sum("transactions"), "too many had no definite answer");
    }
}

/// Only for the printed rate.
struct Seconds(Instant);

impl Seconds {
    fn rate(&self, count: u64) -> f64 {
        let millis = u32::try_from(self.0.elapsed().as_millis()).unwrap_or(u32::MAX).max(1);
        f64::from(u32::try_from(count).unwrap_or(u32::MAX)) * 1000.0 / f64::from(millis)
    }
}

/// With an error in the log or the banks, some seed must fail with a message about just that.
#[test]
fn flaws_are_noticed() {
    const LEGS: &str = "not every leg was committed exactly once";
    // Each search begins at a seed that is known to notice the flaw. If a change spoils that, later seeds are tried.
    let flaws: [(Flaw, u64, &[&str]); 4] = [
        // The record of a commit is missing. A later question may then abort the transaction, or find no decision.
        (
            Flaw::LogAnswersTooSoon,
            10_002,
            &[
                "the log has no record of it",
                "answered Decided(Aborted",
                "decision can no longer be found out",
            ],
        ),
        // All branches may abort, although the application was told that it has committed.
        (
            Flaw::LogDeniesLosing,
            10_007,
            &[
                "the log says Abort",
                "the log has no record of it",
                "the answer was committed, but it has aborted",
                "heuristic: Some(Aborted) }); Known { took_effect: false",
                LEGS,
            ],
        ),
        (Flaw::BankForgetsPrepared, 10_003, &[LEGS]),
        (Flaw::BankCommitsTwice, 10_000, &[LEGS]),
    ];
    for (flaw, first, complaints) in flaws {
        let wanted = Seeds { flaw: Some(flaw), until_failed: true, jobs: 1, ..seeds(first, SEEDS_OF_A_FLAW) };
        let totals = run(&wanted).expect("the program can be started");
        let (seed, why) = totals.failed.first().unwrap_or_else(|| panic!("no seed noticed {flaw:?}"));
        println!("{flaw:?} was noticed in seed {seed}");
        assert!(complaints.iter().any(|complaint| why.contains(complaint)), "{flaw:?}, seed {seed}: {why}");
    }
    report("flaws_noticed", 4);
}
