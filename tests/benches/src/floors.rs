//! `pactum-benches floors`: measures and judges all figures that have a required value (a *floor*).
//!
//! Each figure has a guard against regression, which decides the exit code, and a goal, which is only reported.
//!
//! It uses the measurements of the other commands. If one fails (with an error, or because nothing was done), its
//! floors are not judged. The others are still measured.

mod delay;
mod faults;
mod floor;
mod speed;
mod transfer;
mod unforced;

use std::collections::BTreeMap;

use clap::ValueEnum as _;
use pactum_bench::harness::usage;
use pactum_bench::options::typed;
use pactum_bench::report;
use pactum_terminal::table::{render, table};
use pactum_terminal::{Context as _, Exit, Failure, Output};
use serde::Serialize;
use serde_json::Value;

use self::floor::{Floor, plain};
use crate::options::{Floors, Part};

/// The report.
#[derive(Clone, Debug, Default, Serialize)]
struct Report {
    bench: &'static str,
    machine: String,
    version: &'static str,
    floors: Vec<Floor>,
    /// Whether all floors are held and no measurement failed.
    held: bool,
    /// Whether all goals are met and no measurement failed.
    goals_met: bool,
    /// Measurements that failed, with the error.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    failed: BTreeMap<String, String>,
    /// The whole report of each measurement.
    reports: BTreeMap<String, Value>,
}

/// The floors of one measurement, and its report.
struct Judged {
    floors: Vec<Floor>,
    report: Value,
}

impl Judged {
    /// Combines the floors with the report that they are taken from.
    fn new(floors: Vec<Floor>, report: &impl Serialize) -> Result<Self, Failure> {
        let report = serde_json::to_value(report).context("the report cannot be written as JSON")?;
        Ok(Self { floors, report })
    }
}

/// Runs the command.
pub(crate) async fn run(options: &Floors, output: &Output) -> Result<Exit, Failure> {
    let report = measure_all(options, output).await;
    report.show(output)?;
    report.exit()
}

/// Runs the requested measurements. If one fails, prints the error and continues with the others.
async fn measure_all(options: &Floors, output: &Output) -> Report {
    let mut report = Report::new();
    for &part in Part::value_variants() {
        if !options.only.is_empty() && !options.only.contains(&part) {
            continue;
        }
        output.note(format_args!("measuring {}", typed(&part)));
        match Box::pin(measure(part, options, output)).await {
            Ok(judged) => {
                for floor in &judged.floors {
                    let (name, value) = (&floor.name, plain(floor.value.median));
                    let (guard, held, goal, met) =
                        (floor.bound.text(), floor.words(), floor.goal.text(), floor.goal_words());
                    output.note(format_args!("  {name}: {value} ({guard}), {held}; goal ({goal}) {met}"));
                }
                report.add(part, judged);
            }
            Err(failure) => {
                output.note(format_args!("  {} could not be measured: {failure}", typed(&part)));
                report.fail(part, failure.to_string());
            }
        }
    }
    report
}

async fn measure(part: Part, options: &Floors, output: &Output) -> Result<Judged, Failure> {
    match part {
        Part::Commit => speed::commit(options, output).await,
        Part::LogDelay => delay::log_delay(options, output).await,
        Part::Unforced => unforced::unforced(options, output).await,
        Part::Transfer => transfer::measure(options, output).await,
        Part::HotRows => transfer::hot_rows(options, output).await,
        Part::Recover => faults::recover(options, output).await,
        Part::Blip => faults::blip(options, output).await,
        Part::Open => faults::open(output).await,
        Part::Overload => faults::overload(options, output).await,
    }
}

/// Checks that a report has no errors and no empty round. Otherwise its figures are meaningless.
fn sound(report: &report::Report) -> Result<(), Failure> {
    without_errors(report)?;
    let empty = report.rows().find(|row| row.tx_per_second_range[0] <= 0.0);
    let Some(row) = empty else { return Ok(()) };
    Err(unsound(
        format!("{} with {} in flight: nothing was done in a whole round", row.kind, row.in_flight),
        None,
    ))
}

/// Checks that a report has no errors.
fn without_errors(report: &report::Report) -> Result<(), Failure> {
    let Some(row) = report.rows().find(|row| row.errors > 0) else {
        return Ok(());
    };
    let sentence = format!("{} with {} in flight: {} errors", row.kind, row.in_flight, row.errors);
    Err(unsound(sentence, row.first_error.as_deref()))
}

/// The error for a measurement whose figures are meaningless.
fn unsound(sentence: String, error: Option<&str>) -> Failure {
    let failure = Failure::failed(sentence);
    match error {
        Some(error) => failure.cause(error),
        None => failure,
    }
}

impl Report {
    /// A report without measurements.
    fn new() -> Self {
        let (machine, version) = (usage::machine(), env!("CARGO_PKG_VERSION"));
        Self { bench: "floors", machine, version, held: true, goals_met: true, ..Self::default() }
    }

    fn add(&mut self, part: Part, judged: Judged) {
        self.held &= judged.floors.iter().all(Floor::held);
        self.goals_met &= judged.floors.iter().all(Floor::goal_met);
        self.floors.extend(judged.floors);
        self.reports.insert(typed(&part), judged.report);
    }

    fn fail(&mut self, part: Part, error: String) {
        self.held = false;
        self.goals_met = false;
        self.failed.insert(typed(&part), error);
    }

    fn show(&self, output: &Output) -> Result<(), Failure> {
        if !output.for_people() {
            return output.document(self);
        }
        output.text(self.table())?;
        for floor in &self.floors {
            if let Some(note) = &floor.note {
                output.text(format_args!("\n{}: {note}", floor.name))?;
            }
        }
        let missed = self.floors.iter().filter(|floor| !floor.held()).count();
        let goals_missed = self.floors.iter().filter(|floor| !floor.goal_met()).count();
        let all = self.floors.len();
        output.text(format_args!("\n{all} floors, {missed} missed"))?;
        output.text(format_args!("goals: {goals_missed} of {all} missed\n{}", self.machine))
    }

    fn table(&self) -> String {
        let mut rows = table(["WHAT", "VALUE", "RANGE", "GOAL", "MET", "GUARD", "HELD"]);
        for floor in &self.floors {
            rows.add_row([
                floor.name.clone(),
                plain(floor.value.median),
                format!("{} to {}", plain(floor.value.min), plain(floor.value.max)),
                floor.goal.text(),
                floor.goal_words().to_owned(),
                floor.bound.text(),
                floor.words().to_owned(),
            ]);
        }
        render(&rows)
    }

    /// A missed floor is reported only by the exit code, because it is a result and not an error.
    fn exit(&self) -> Result<Exit, Failure> {
        if !self.failed.is_empty() {
            let parts: Vec<&str> = self.failed.keys().map(String::as_str).collect();
            let sentence = format!("these measurements failed: {}", parts.join(", "));
            let again = format!("to repeat only these: pactum-benches floors --only {}", parts.join(","));
            return Err(Failure::failed(sentence).next(again));
        }
        Ok(if self.held { Exit::Ok } else { Exit::Failed })
    }
}

#[cfg(test)]
mod tests {
    use pactum_bench::harness::wire::Measured;
    use pactum_bench::options::LogKind;
    use pactum_bench::report::Row;
    use pactum_bench::report::sample::{Sample, Spread};

    use super::floor::Bound;
    use super::*;

    fn judged(value: f64) -> Judged {
        let floor = Floor::new("a ratio", Spread::of([value]), Bound::AtLeast(0.5)).goal(Bound::AtLeast(0.8));
        Judged::new(vec![floor], &()).expect("a null")
    }

    #[test]
    fn one_floor_that_is_missed_fails_the_whole() {
        let mut report = Report::new();
        report.add(Part::Commit, judged(0.6));
        assert!(report.held);
        assert_eq!(report.exit().expect("nothing failed"), Exit::Ok);
        report.add(Part::Transfer, judged(0.4));
        report.add(Part::Open, judged(0.6));
        assert!(!report.held);
        assert_eq!(report.exit().expect("nothing failed"), Exit::Failed);
        assert_eq!(report.floors.len(), 3);
    }

    #[test]
    fn a_missed_goal_is_shown_and_does_not_change_the_exit_code() {
        let mut report = Report::new();
        report.add(Part::Commit, judged(0.8));
        assert!(report.goals_met);
        report.add(Part::Transfer, judged(0.6));
        assert_eq!(report.exit().expect("nothing failed"), Exit::Ok);
        let json = serde_json::to_value(&report).expect("numbers and texts");
        assert_eq!([&json["goals_met"], &json["floors"][1]["goal_met"]], [false, false]);
        let text = report.table().split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(text.contains("0.8 to 0.8 at least 0.8 met at least 0.5 held"), "{text}");
        assert!(text.contains("0.6 to 0.6 at least 0.8 missed at least 0.5 held"), "{text}");
    }

    #[test]
    fn a_measurement_that_fails_is_a_failure_and_no_missed_floor() {
        let mut report = Report::new();
        report.add(Part::Commit, judged(0.6));
        report.fail(Part::Open, "no memory".to_owned());
        assert!(!report.held && report.floors.iter().all(Floor::held));
        let failure = report.exit().expect_err("something failed");
        assert!(failure.to_string().contains("open"), "{failure}");
    }

    #[test]
    fn a_report_with_errors_or_of_nothing_is_no_measurement() {
        let of = |measured: Measured| {
            let mut report = report::Report::new("commit", LogKind::Memory, None, 1);
            let samples = [Sample { measured, ..Sample::default() }];
            report.beside.push(Row::new("submit", 2, 1, &samples));
            sound(&report)
        };
        let good = Measured { seconds: 1.0, done: 100, ..Measured::default() };
        assert!(of(good.clone()).is_ok());
        assert!(of(Measured { errors: 1, ..good.clone() }).is_err());
        assert!(of(Measured { done: 0, ..good }).is_err());
    }
}
