//! Prints a report: as tables for people, or as JSON.

use pactum_terminal::table::{aligned, render, table};
use pactum_terminal::{Failure, Output};

use super::{Ratio, Report};
use crate::harness::wire::RoundTrip;

impl Report {
    /// Prints the report.
    pub(crate) fn show(&self, output: &Output) -> Result<(), Failure> {
        if !output.for_people() {
            return output.document(self);
        }
        let mut rows = table([
            "WHAT",
            "PARTICIPANTS",
            "IN FLIGHT",
            "PER SECOND",
            "RANGE",
            "P50 MS",
            "P99 MS",
            "P99.9 MS",
            "LOG SYNCS",
            "SQL TRIPS",
            "MESSAGES",
            "BYTES",
            "ERRORS",
        ]);
        for row in self.runs.iter().chain(&self.beside) {
            let [min, max] = row.tx_per_second_range;
            rows.add_row([
                row.kind.to_owned(),
                if row.participants == 0 { "-".to_owned() } else { row.participants.to_string() },
                row.in_flight.to_string(),
                format!("{:.0}", row.tx_per_second),
                format!("{min:.0}-{max:.0}"),
                format!("{:.2}", row.p50_ms),
                format!("{:.2}", row.p99_ms),
                format!("{:.2}", row.p999_ms),
                known(row.log_syncs_per_tx, 3),
                known(row.sql_round_trips_per_tx, 2),
                known(row.messages_per_tx, 2),
                known(row.bytes_per_tx, 0),
                row.errors.to_string(),
            ]);
        }
        output.text(render(&rows))?;
        if self.head.bench == "transfer" {
            self.show_transfers(output)?;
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
        output.text(format_args!("\n{}\n{}", aligned(ratios), self.head.machine))
    }

    /// Prints the ratios and costs of transfers, and what their options add.
    fn show_transfers(&self, output: &Output) -> Result<(), Failure> {
        let mut rows = table(["WHAT", "IN FLIGHT", "RATIO", "RANGE", "TO", "PROCESSOR MICROSECONDS EACH"]);
        let mut notes = Vec::new();
        for row in self.runs.iter().chain(&self.beside) {
            let [ratio, range, to] = row.compared.as_ref().map_or(["-"; 3].map(str::to_owned), |ratio| {
                let Ratio { kind, median, range: [min, max] } = ratio;
                [format!("{median:.3}"), format!("{min:.2}-{max:.2}"), (*kind).to_owned()]
            });
            let cost = |(role, seconds): (&String, &f64)| format!("{role} {:.0}", seconds * 1000.0);
            let costs: Vec<String> = row.cpu_seconds_per_1000_tx.iter().map(cost).collect();
            rows.add_row([
                row.kind.to_owned(),
                row.in_flight.to_string(),
                ratio,
                range,
                to,
                costs.join(", "),
            ]);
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
        output.text(format_args!("\n{}", render(&rows)))?;
        if notes.is_empty() { Ok(()) } else { output.text(format_args!("\n{}", notes.join("\n"))) }
    }
}

fn known(figure: Option<f64>, places: usize) -> String {
    figure.map_or_else(|| "-".to_owned(), |figure| format!("{figure:.places$}"))
}
