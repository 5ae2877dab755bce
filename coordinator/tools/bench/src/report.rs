//! The figures of a report. Their names are those of its JSON.

pub(crate) mod chart;
pub mod conflicts;
pub mod latencies;
pub mod sample;
mod text;

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;

use self::conflicts::Conflicts;
use self::sample::{Sample, Spread};
use super::options::{LogKind, typed};
use crate::harness::usage;
use crate::harness::wire::RoundTrip;

/// The first fields of every report.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Head {
    pub bench: &'static str,
    pub machine: String,
    pub version: &'static str,
    pub log: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log_delay_ms: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rounds: Option<u32>,
}

impl Head {
    /// For a measurement on this machine.
    pub fn new(
        bench: &'static str,
        log: LogKind,
        delay: Option<Duration>,
        rounds: impl Into<Option<u32>>,
    ) -> Self {
        Self {
            bench,
            machine: usage::machine(),
            version: env!("CARGO_PKG_VERSION"),
            log: typed(&log),
            log_delay_ms: delay.map(|delay| delay.as_secs_f64() * 1000.0),
            rounds: rounds.into(),
        }
    }
}

/// The report of a command that measures transactions.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Report {
    #[serde(flatten)]
    pub head: Head,
    /// The accounts of each bank, if they are hot rows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accounts: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub round_trip: Option<RoundTrip>,
    /// Transactions.
    pub runs: Vec<Row>,
    /// Runs for comparison.
    pub beside: Vec<Row>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ceiling_rows_per_second: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ratio_to_ceiling: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ratio_to_one_server: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ratio_to_safe: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ratio_one_process_to_safe: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ratio_to_unsafe: Option<f64>,
}

/// Figures of one kind of run: medians over the rounds.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Row {
    pub kind: &'static str,
    pub participants: u16,
    pub in_flight: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rows_per_statement: Option<usize>,
    pub tx_per_second: f64,
    pub tx_per_second_range: [f64; 2],
    pub p50_ms: f64,
    pub p50_ms_range: [f64; 2],
    pub p99_ms: f64,
    pub p99_ms_range: [f64; 2],
    #[serde(rename = "p99_9_ms")]
    pub p999_ms: f64,
    pub log_syncs_per_tx: Option<f64>,
    /// How often statements were sent to PostgreSQL and their answer awaited, for the log and the participants'
    /// databases together. This and the next fields come from a separate run through forwarders. Null if nothing was
    /// counted.
    pub sql_round_trips_per_tx: Option<f64>,
    /// Bytes to and from PostgreSQL.
    pub sql_bytes_per_tx: Option<f64>,
    /// gRPC messages to and from the coordinator. A message of a stream holds all requests or answers that were waiting
    /// when it was sent. So with many transactions in flight there is far less than one message for each.
    pub messages_per_tx: Option<f64>,
    /// Bytes to and from the coordinator, including the overhead of HTTP/2.
    pub bytes_per_tx: Option<f64>,
    /// Seconds of processor time for 1 000 transactions, by process.
    pub cpu_seconds_per_1000_tx: BTreeMap<String, f64>,
    pub peak_memory_mib: BTreeMap<String, f64>,
    /// Resident memory at equal steps of the measured time, by process.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub resident_mib: BTreeMap<String, Vec<f64>>,
    #[serde(flatten)]
    pub compared: Option<Ratio>,
    /// On hot rows: of all rounds together.
    #[serde(flatten)]
    pub conflicts: Option<Conflicts>,
    pub errors: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_error: Option<String>,
}

/// The rate of a row, relative to that of another kind in the same round.
#[derive(Clone, Debug, Serialize)]
pub struct Ratio {
    #[serde(rename = "compared_with")]
    kind: &'static str,
    #[serde(rename = "ratio")]
    median: f64,
    #[serde(rename = "ratio_range")]
    range: [f64; 2],
}

impl Report {
    pub fn new(bench: &'static str, log: LogKind, delay: Option<Duration>, rounds: u32) -> Self {
        Self { head: Head::new(bench, log, delay, rounds), ..Self::default() }
    }

    /// The runs of transactions, and then those for comparison.
    pub fn rows(&self) -> impl Iterator<Item = &Row> {
        self.runs.iter().chain(&self.beside)
    }
}

impl Row {
    /// Combines the samples of one kind.
    pub fn new(kind: &'static str, participants: u16, in_flight: u32, samples: &[Sample]) -> Self {
        let of = |figure: fn(&Sample) -> f64| Spread::of(samples.iter().map(figure));
        let rate = of(Sample::rate);
        let (p50, p99) = (of(|sample| sample.measured.p50_ms), of(|sample| sample.measured.p99_ms));
        let syncs: Vec<f64> = samples.iter().filter_map(|sample| sample.log_syncs_per_tx).collect();
        let mut cpu: BTreeMap<String, Vec<f64>> = BTreeMap::new();
        let mut memory: BTreeMap<String, Vec<f64>> = BTreeMap::new();
        for sample in samples {
            let thousands = sample.measured.done as f64 / 1000.0;
            for (role, seconds) in sample.cpu.iter().filter(|_| sample.measured.done > 0) {
                cpu.entry(role.clone()).or_default().push(seconds / thousands);
            }
            for (role, bytes) in &sample.memory {
                memory.entry(role.clone()).or_default().push(usage::mib(*bytes));
            }
        }
        let medians = |all: BTreeMap<String, Vec<f64>>| {
            all.into_iter().map(|(role, values)| (role, round(Spread::of(values).median))).collect()
        };
        Self {
            kind,
            participants,
            in_flight,
            tx_per_second: round(rate.median),
            tx_per_second_range: [round(rate.min), round(rate.max)],
            p50_ms: round(p50.median),
            p50_ms_range: [round(p50.min), round(p50.max)],
            p99_ms: round(p99.median),
            p99_ms_range: [round(p99.min), round(p99.max)],
            p999_ms: round(of(|sample| sample.measured.p999_ms).median),
            log_syncs_per_tx: (!syncs.is_empty()).then(|| round(Spread::of(syncs).median)),
            cpu_seconds_per_1000_tx: medians(cpu),
            peak_memory_mib: medians(memory),
            resident_mib: samples.last().map_or_default(|sample| sample.resident.clone()),
            errors: samples.iter().map(|sample| sample.measured.errors).sum(),
            first_error: samples.iter().find_map(|sample| sample.measured.first_error.clone()),
            ..Self::default()
        }
    }

    /// Adds the ratio to another kind, if that was measured.
    pub fn compared(mut self, kind: &'static str, ratio: Spread) -> Self {
        let range = [round(ratio.min), round(ratio.max)];
        self.compared = (!ratio.median.is_nan()).then(|| Ratio { kind, median: round(ratio.median), range });
        self
    }

    /// Adds the conflicts of all these samples.
    pub fn with_conflicts(mut self, samples: &[Sample]) -> Self {
        for sample in samples {
            self.conflicts.get_or_insert_default().add(sample.measured.conflicts.clone());
        }
        self
    }

    /// Adds the traffic of a run that was counted. Errors of that run count like all others.
    pub fn counted(mut self, sample: Option<&Sample>) -> Self {
        let Some(sample) = sample else { return self };
        self.errors += sample.measured.errors;
        self.first_error = self.first_error.or_else(|| sample.measured.first_error.clone());
        let done = sample.measured.done;
        if let (Some(traffic), 1..) = (sample.traffic, done) {
            let per_tx = |count: u64| Some(round(count as f64 / done as f64));
            self.sql_round_trips_per_tx = per_tx(traffic.sql_round_trips);
            self.sql_bytes_per_tx = per_tx(traffic.sql_bytes);
            self.messages_per_tx = per_tx(traffic.messages);
            self.bytes_per_tx = per_tx(traffic.bytes);
        }
        self
    }
}

/// Rounds to four places, since the measurements are not more precise.
fn round(value: f64) -> f64 {
    (value * 10_000.0).round() / 10_000.0
}
