//! Required values for transfers.

use std::time::Duration;

use pactum_bench::benches::transfer::{self, Case, Kind, Plan};
use pactum_bench::report::sample::{Sample, Spread};
use pactum_terminal::{Failure, Output};

use super::floor::{Bound, Floor, plain};
use super::{Judged, sound, without_errors};
use crate::options::Floors;

/// Transfers in flight.
const ALONE: u32 = 1;
const SOME: u32 = 16;
const MANY: u32 = 64;
const MEASURE: Duration = Duration::from_millis(1500);
/// The accounts of each bank that are hot rows.
const HOT_ACCOUNTS: u32 = 10;
const HOT_ROUNDS: u32 = 5;

/// The rows that have a required value, and those that they are compared with.
fn cases() -> Vec<Case> {
    use Kind::{OneProcess, OneProcessSqlx, Pactum, Readme, ReadmeBorrowed, ReadmeByHand, Safe, Unsafe};
    let all: [(u32, &[Kind]); 3] = [
        (ALONE, &[OneProcess, Safe, Readme, ReadmeBorrowed, ReadmeByHand]),
        (SOME, &[OneProcess, Safe, OneProcessSqlx, Readme, ReadmeBorrowed, ReadmeByHand]),
        (MANY, &[Unsafe, Pactum, OneProcess, Safe, OneProcessSqlx, Readme, ReadmeBorrowed, ReadmeByHand]),
    ];
    let of = |(in_flight, kinds): (u32, &'static [Kind])| {
        kinds.iter().map(move |&kind| Case { kind, in_flight, counted: in_flight == ALONE })
    };
    all.into_iter().flat_map(of).collect()
}

/// `bench transfer`.
pub(super) async fn measure(options: &Floors, output: &Output) -> Result<Judged, Failure> {
    let plan = Plan::new(cases(), None, options.rounds, options.measure.or(Some(MEASURE)));
    let compared = transfer::measure_all(&plan, output).await?;
    sound(&compared.report)?;
    let mut floors = Vec::new();
    for (in_flight, least, goal) in [(ALONE, 0.5, 1.0), (SOME, 0.5, 1.1), (MANY, 0.45, 1.1)] {
        let name =
            format!("transfer: rate of the README's program, {in_flight} in flight, against hand-written");
        let ratio = compared.ratio(in_flight, [Kind::Readme, Kind::ReadmeByHand], Sample::rate);
        floors.push(Floor::new(name, ratio, Bound::AtLeast(least)).goal(Bound::AtLeast(goal)));
        let name = format!(
            "transfer: the same with borrowed connections, {in_flight} in flight, against hand-written"
        );
        let ratio = compared.ratio(in_flight, [Kind::ReadmeBorrowed, Kind::ReadmeByHand], Sample::rate);
        floors.push(Floor::new(name, ratio, Bound::AtLeast(least)).goal(Bound::AtLeast(goal)));
    }
    let to_safe = |in_flight, kind| compared.ratio(in_flight, [kind, Kind::Safe], Sample::rate);
    let against = "in flight, against hand-written, safe";
    for (in_flight, least, least_with_sqlx) in [(SOME, 0.8, 0.45), (MANY, 1.0, 0.5)] {
        let name = format!("transfer: rate in one process, {in_flight} {against}");
        let ratio = to_safe(in_flight, Kind::OneProcess);
        floors.push(Floor::new(name, ratio, Bound::AtLeast(least)).goal(Bound::AtLeast(1.2)));
        let name = format!("transfer: the same with sqlx connections, {in_flight} {against}");
        let ratio = to_safe(in_flight, Kind::OneProcessSqlx);
        floors.push(Floor::new(name, ratio, Bound::AtLeast(least_with_sqlx)).goal(Bound::AtLeast(1.0)));
    }
    let name = format!("transfer: rate of separate processes, {MANY} {against}");
    floors.push(Floor::new(name, to_safe(MANY, Kind::Pactum), Bound::AtLeast(0.8)).goal(Bound::AtLeast(1.1)));
    let name = format!("transfer: p50 in one process, {ALONE} {against}");
    let latency = compared.ratio(ALONE, [Kind::OneProcess, Kind::Safe], |sample| sample.measured.p50_ms);
    floors.push(Floor::new(name, latency, Bound::AtMost(1.8)).goal(Bound::AtMost(1.0)));
    // Two for each of two branches, and one of the log.
    let name = "transfer: SQL round trips in one process";
    let trips = compared.row(ALONE, Kind::OneProcess).and_then(|row| row.sql_round_trips_per_tx);
    floors.push(Floor::new(name, Spread::of([trips.unwrap_or(f64::NAN)]), Bound::AtMost(5.5)));
    let name =
        format!("transfer: rate of separate processes, {MANY} in flight, against hand-written, unsafe");
    let to_unsafe = compared.ratio(MANY, [Kind::Pactum, Kind::Unsafe], Sample::rate);
    floors.push(Floor::new(name, to_unsafe, Bound::NONE).goal(Bound::AtLeast(0.9)));
    Judged::new(floors, &compared.report)
}

/// `bench transfer --accounts 10`.
pub(super) async fn hot_rows(options: &Floors, output: &Output) -> Result<Judged, Failure> {
    let cases = Kind::HOT.map(|kind| Case { kind, in_flight: MANY, counted: false });
    let plan =
        Plan::new(cases.into(), Some(HOT_ACCOUNTS), options.rounds.or(Some(HOT_ROUNDS)), options.measure);
    let compared = transfer::measure_all(&plan, output).await?;
    without_errors(&compared.report)?;
    let mut floors = Vec::new();
    for (kind, way) in [(Kind::Readme, "sqlx connections"), (Kind::ReadmeAtCommit, "at_commit")] {
        let name =
            format!("hot rows: rate with {way}, {MANY} in flight, against hand-written in fixed order");
        let ratio = compared.ratio(MANY, [kind, Kind::ReadmeByHand], Sample::rate);
        let mut floor = Floor::new(name, ratio, Bound::AtLeast(0.3)).goal(Bound::AtLeast(0.7));
        if let Some(row) = compared.row(MANY, kind)
            && let Some(conflicts) = &row.conflicts
        {
            floor = floor.note(format!("{} per second; {conflicts}", plain(row.tx_per_second)));
        }
        floors.push(floor);
    }
    Judged::new(floors, &compared.report)
}
