//! Runs many seeds, as many at a time as there are cores.
//!
//! Each seed has its own process, so that no state of an earlier run (of a hasher, or a random number generator) can
//! change its result. Some seeds are run twice more, with the contents of all messages in the trace, and both traces must
//! be the same.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};

use clap::ValueEnum as _;
use parking_lot::Mutex;

use crate::plan::Flaw;
use crate::world::lock;

/// The first word of the line that a seed's process prints if it succeeds.
pub const RESULT: &str = "full_stack";

/// One seed in so many is replayed.
const REPLAY_ONE_IN: u64 = 100;

/// The least number of seeds that are replayed.
const REPLAYED_MIN: u64 = 3;

/// Which seeds to run, and how.
#[derive(Clone, Debug)]
pub struct Seeds {
    /// The program: `pactum-full-stack`.
    pub program: PathBuf,
    /// The first seed.
    pub base: u64,
    /// How many.
    pub count: u64,
    /// Processes at a time.
    pub jobs: usize,
    /// The intentional error in all runs.
    pub flaw: Option<Flaw>,
    /// Whether to stop after the first failure.
    pub until_failed: bool,
}

/// The results of all seeds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Sums of the counters, by name.
    pub sums: BTreeMap<String, u64>,
    /// Seeds that were replayed with the same result.
    pub replayed: u64,
    /// Seeds that failed, with their output.
    pub failed: Vec<(u64, String)>,
}

impl Totals {
    /// The sum of one counter.
    pub fn sum(&self, name: &str) -> u64 {
        self.sums.get(name).copied().unwrap_or(0)
    }
}

/// Runs all seeds.
///
/// # Errors
/// The program could not be started.
pub fn run(seeds: &Seeds) -> io::Result<Totals> {
    let next = AtomicU64::new(0);
    let totals = Mutex::new(Totals::default());
    let replays = (seeds.count / REPLAY_ONE_IN).max(REPLAYED_MIN).min(seeds.count);
    // The replayed seeds are spread over all.
    let replay_every = seeds.count.div_ceil(replays.max(1)).max(1);
    let problem: Mutex<Option<io::Error>> = Mutex::default();
    let work = || {
        loop {
            let place = next.fetch_add(1, Ordering::Relaxed);
            let ended = lock(&problem).is_some() || seeds.until_failed && !lock(&totals).failed.is_empty();
            if place >= seeds.count || ended {
                return;
            }
            let seed = seeds.base + place;
            let ran = run_one(seeds, seed, false).and_then(|first| {
                let replay = first.is_ok() && place.is_multiple_of(replay_every);
                Ok((first, if replay { Some(replay_one(seeds, seed)?) } else { None }))
            });
            match ran {
                Ok((Ok(line), replayed)) => {
                    let mut totals = lock(&totals);
                    for (name, value) in read_counters(&line) {
                        *totals.sums.entry(name).or_default() += value;
                    }
                    match replayed {
                        Some(Ok(())) => totals.replayed += 1,
                        Some(Err(why)) => totals.failed.push((seed, why)),
                        None => {}
                    }
                }
                Ok((Err(why), _)) => lock(&totals).failed.push((seed, why)),
                Err(error) => *lock(&problem) = Some(error),
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..seeds.jobs.max(1) {
            scope.spawn(work);
        }
    });
    match lock(&problem).take() {
        Some(error) => Err(error),
        None => Ok(totals.into_inner()),
    }
}

/// The line of a seed, with its counters and the digest of its trace; or the output of a process that failed.
type Ran = Result<String, String>;

fn run_one(seeds: &Seeds, seed: u64, bytes: bool) -> io::Result<Ran> {
    let mut command = Command::new(&seeds.program);
    if let Some(flaw) = seeds.flaw.and_then(|flaw| flaw.to_possible_value()) {
        command.arg("--flaw").arg(flaw.get_name());
    }
    command.arg("--seed").arg(seed.to_string()).stdin(Stdio::null());
    if bytes {
        command.arg("--bytes");
    }
    let output = command.output()?;
    let stdout = String::from_utf8_lossy(&output.stdout);
    let counters = stdout.lines().find_map(|line| line.strip_prefix(RESULT)?.strip_prefix(' '));
    Ok(match counters {
        Some(counters) if output.status.success() => Ok(counters.to_owned()),
        _ => {
            let stderr = String::from_utf8_lossy(&output.stderr);
            Err(format!("{}; {}{}", output.status, stdout.trim(), stderr.trim()))
        }
    })
}

/// Runs a seed twice more. All counters and the digest of the trace must be the same.
fn replay_one(seeds: &Seeds, seed: u64) -> io::Result<Result<(), String>> {
    let (first, second) = (run_one(seeds, seed, true)?, run_one(seeds, seed, true)?);
    Ok(match (first, second) {
        (Ok(first), Ok(second)) if first == second => Ok(()),
        (first, second) => Err(format!("two runs of it differ: {first:?} and {second:?}")),
    })
}

fn read_counters(line: &str) -> Vec<(String, u64)> {
    let words = line.split_whitespace();
    words
        .filter_map(|word| word.split_once('='))
        .filter_map(|(name, value)| Some((name.to_owned(), value.parse().ok()?)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_are_read_from_a_line() {
        let read = read_counters("seed=7 crashes=3 odd");
        assert_eq!(read, [(String::from("seed"), 7), (String::from("crashes"), 3)]);
    }
}
