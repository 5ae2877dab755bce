//! Required values for transfers.

use pactum_terminal::{Failure, Output};

use super::floor::{Bound, Floor};
use super::speed::common;
use super::{Judged, sound};
use crate::options::{Floors, Transfer};
use crate::sample::Spread;
use crate::transfer::{self, Kind, rate};

/// Transfers in flight.
const TRANSFERS: [u32; 3] = [1, 16, 64];

/// `bench transfer`.
pub(super) async fn measure(options: &Floors, output: &Output) -> Result<Judged, Failure> {
    let [alone, some, many] = TRANSFERS;
    let options = Transfer { in_flight: TRANSFERS.to_vec(), common: common(options) };
    let compared = transfer::measure_all(&options, output).await?;
    sound(&compared.report)?;
    let to_safe = |in_flight, kind| compared.ratio(in_flight, [kind, Kind::Safe], rate);
    let latency = compared.ratio(alone, [Kind::OneProcess, Kind::Safe], |sample| sample.measured.p50_ms);
    let trips = compared.round_trips(alone, Kind::OneProcess);
    let against = "in flight, against hand-written, safe";
    let mut floors = Vec::new();
    for (in_flight, least) in [(some, 0.8), (many, 1.0)] {
        let name = format!("transfer: rate in one process, {in_flight} {against}");
        let ratio = to_safe(in_flight, Kind::OneProcess);
        floors.push(Floor::new(name, ratio, Bound::AtLeast(least)).goal(Bound::AtLeast(1.2)));
        let name = format!("transfer: the same with sqlx connections, {in_flight} {against}");
        let ratio = to_safe(in_flight, Kind::OneProcessSqlx);
        floors.push(Floor::new(name, ratio, Bound::AtLeast(0.45)).goal(Bound::AtLeast(1.0)));
    }
    let name = format!("transfer: rate of separate processes, {many} {against}");
    floors.push(Floor::new(name, to_safe(many, Kind::Pactum), Bound::AtLeast(0.8)).goal(Bound::AtLeast(1.1)));
    let name = format!("transfer: p50 in one process, {alone} {against}");
    floors.push(Floor::new(name, latency, Bound::AtMost(1.8)).goal(Bound::AtMost(1.0)));
    // Two for each of two branches, and one of the log.
    let name = "transfer: SQL round trips in one process";
    floors.push(Floor::new(name, Spread::of([trips]), Bound::AtMost(5.5)));
    let name =
        format!("transfer: rate of separate processes, {many} in flight, against hand-written, unsafe");
    let to_unsafe = compared.ratio(many, [Kind::Pactum, Kind::Unsafe], rate);
    floors.push(Floor::new(name, to_unsafe, Bound::NONE).goal(Bound::AtLeast(0.9)));
    Judged::new(floors, &compared.report)
}
