//! The report of `bench commit` or `bench transfer`, as tables for people.

use pactum_terminal::table::aligned;

use super::{Ratio, Report};
use crate::driver::{Figures, decimal, table};
use crate::harness::wire::RoundTrip;

impl Figures for Report {
    fn text(&self) -> String {
        let mut text = table(self.rows().map(|row| {
            let [min, max] = row.tx_per_second_range;
            [
                ("WHAT", row.kind.to_owned()),
                (
                    "PARTICIPANTS",
                    if row.participants == 0 { "-".to_owned() } else { row.participants.to_string() },
                ),
                ("IN FLIGHT", row.in_flight.to_string()),
                ("PER SECOND", format!("{:.0}", row.tx_per_second)),
                ("RANGE", format!("{min:.0}-{max:.0}")),
                ("P50 MS", format!("{:.2}", row.p50_ms)),
                ("P99 MS", format!("{:.2}", row.p99_ms)),
                ("P99.9 MS", format!("{:.2}", row.p999_ms)),
                ("LOG SYNCS", decimal(row.log_syncs_per_tx, 3)),
                ("SQL TRIPS", decimal(row.sql_round_trips_per_tx, 2)),
                ("MESSAGES", decimal(row.messages_per_tx, 2)),
                ("BYTES", decimal(row.bytes_per_tx, 0)),
                ("ERRORS", row.errors.to_string()),
            ]
        }));
        if self.head.bench == "transfer" {
            text = format!("{text}\n\n{}", self.transfers());
        }

        let ratios = [
            ("to the ceiling", self.ratio_to_ceiling),
            ("to a log on one server", self.ratio_to_one_server),
            ("to hand-written, safe", self.ratio_to_safe),
            ("one process, to hand-written, safe", self.ratio_one_process_to_safe),
            ("to hand-written, unsafe", self.ratio_to_unsafe),
        ];
        let ratios = ratios
            .into_iter()
            .filter_map(|(what, ratio)| Some(vec![what.to_owned(), format!("{:.2}", ratio?)]));
        format!("{text}\n\n{}\n{}", aligned(ratios), self.head.machine)
    }

    fn errors(&self) -> u64 {
        self.rows().map(|row| row.errors).sum()
    }
}

impl Report {
    /// Renders the table of throughput ratios and processor time for `bench transfer`. Lines about conflicts, memory
    /// and round-trip time follow, if these were measured.
    fn transfers(&self) -> String {
        let rows = table(self.rows().map(|row| {
            let ratio = row.compared.as_ref();
            let range = |ratio: &Ratio| format!("{:.2}-{:.2}", ratio.range[0], ratio.range[1]);
            let cost = |(role, seconds): (&String, &f64)| format!("{role} {:.0}", seconds * 1000.0);
            let costs: Vec<String> = row.cpu_seconds_per_1000_tx.iter().map(cost).collect();
            [
                ("WHAT", row.kind.to_owned()),
                ("IN FLIGHT", row.in_flight.to_string()),
                ("RATIO", decimal(ratio.map(|ratio| ratio.median), 3)),
                ("RANGE", ratio.map_or_else(|| "-".to_owned(), range)),
                ("TO", ratio.map_or("-", |ratio| ratio.kind).to_owned()),
                ("PROCESSOR MICROSECONDS EACH", costs.join(", ")),
            ]
        }));

        let mut notes = Vec::new();
        for row in self.rows() {
            let what = format!("{}, {} in flight", row.kind, row.in_flight);
            notes.extend(row.conflicts.iter().map(|conflicts| format!("{what}: {conflicts}")));
            for (role, steps) in &row.resident_mib {
                notes.push(format!("{what}: resident MiB of {role} from begin to end: {steps:?}"));
            }
        }
        if let Some(RoundTrip { measured_ms, direct_ms, .. }) = self.round_trip {
            notes.push(format!(
                "a round trip to a database takes {measured_ms} ms; without the delay {direct_ms} ms"
            ));
        }
        if notes.is_empty() { rows } else { format!("{rows}\n\n{}", notes.join("\n")) }
    }
}
