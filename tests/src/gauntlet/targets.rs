//! The counts that a run must reach. They are the minimums of its layer in `tests/gate.txt`.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use pactum_test_kit::scale;

const GATE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/gate.txt");
/// A run fails if none of the counters below their targets rises for this long.
const STANDSTILL_MAX: Duration = Duration::from_mins(10);

/// What a run has done, by the names in `tests/gate.txt`.
pub(super) type Counters = BTreeMap<&'static str, u64>;

/// The name of a mode in `tests/gate.txt`.
pub(super) fn layer(mode: &str) -> String {
    mode.replace('-', "_")
}

#[derive(Debug)]
pub(super) struct Targets {
    minimums: Vec<(String, u64)>,
    /// What was missing at the last look, and since when.
    missing: Vec<String>,
    since: Instant,
}

impl Targets {
    /// Reads the ordinary minimums, or those of the full run if `PACTUM_SCALE` is `full`.
    pub(super) fn read(mode: &str) -> anyhow::Result<Self> {
        let gate = std::fs::read_to_string(GATE).with_context(|| format!("cannot read {GATE}"))?;
        Self::parse(&gate, &layer(mode), scale(false, true))
    }

    fn parse(gate: &str, layer: &str, is_full: bool) -> anyhow::Result<Self> {
        let mut minimums = Vec::new();
        for line in gate.lines().filter_map(|line| line.strip_prefix(layer)?.strip_prefix('.')) {
            let mut words = line.split_whitespace();
            let name = words.next().map(str::to_owned);
            let minimum = words.nth(usize::from(is_full)).and_then(|minimum| minimum.parse().ok());
            minimums.push(name.zip(minimum).with_context(|| format!("malformed line in {GATE}: {line}"))?);
        }
        ensure!(!minimums.is_empty(), "{GATE} has no minimum for {layer}");
        Ok(Self { minimums, missing: Vec::new(), since: Instant::now() })
    }

    /// Whether all targets are reached. Fails if the run has stopped getting closer to them.
    pub(super) fn are_reached(&mut self, counters: &Counters, now: Instant) -> anyhow::Result<bool> {
        let mut missing = Vec::new();
        for (name, minimum) in &self.minimums {
            let count =
                counters.get(&**name).with_context(|| format!("unknown counter in {GATE}: {name}"))?;
            if count < minimum {
                missing.push(format!("{name} {count} of {minimum}"));
            }
        }
        if missing.is_empty() {
            return Ok(true);
        }
        if missing != self.missing {
            (self.missing, self.since) = (missing, now);
        }
        let is_moving = now.duration_since(self.since) < STANDSTILL_MAX;
        ensure!(is_moving, "no progress for {STANDSTILL_MAX:?}: {}", self.missing.join(", "));
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINES: &str = "# a.kills 9 9\na.kills 2 20\na.pauses 1 10\nb_a.kills 7 7\nc.kills 1\nd.kils 1 1\n";

    fn counters(kills: u64, pauses: u64) -> Counters {
        [("kills", kills), ("pauses", pauses)].into()
    }

    #[test]
    fn each_minimum_of_the_layer_and_scale_must_be_reached() {
        let reached = |is_full, kills, pauses| {
            let mut targets = Targets::parse(LINES, "a", is_full).unwrap();
            targets.are_reached(&counters(kills, pauses), Instant::now()).unwrap()
        };
        assert!(reached(false, 2, 1) && !reached(false, 1, 9) && !reached(false, 9, 0));
        assert!(reached(true, 20, 10) && !reached(true, 19, 10));
    }

    #[test]
    fn only_a_counter_below_its_target_makes_progress() {
        let (mut targets, start) = (Targets::parse(LINES, "a", false).unwrap(), Instant::now());
        assert!(!targets.are_reached(&counters(0, 1), start).unwrap());
        assert!(!targets.are_reached(&counters(1, 1), start + STANDSTILL_MAX).unwrap());
        let error = targets.are_reached(&counters(1, 5), start + STANDSTILL_MAX * 2).unwrap_err();
        assert!(error.to_string().ends_with("kills 1 of 2"), "{error}");
    }

    #[test]
    fn a_missing_layer_column_or_counter_is_an_error() {
        Targets::parse(LINES, "b", false).unwrap_err();
        Targets::parse(LINES, "c", true).unwrap_err();
        Targets::parse(LINES, "d", false).unwrap().are_reached(&counters(1, 1), Instant::now()).unwrap_err();
    }
}
