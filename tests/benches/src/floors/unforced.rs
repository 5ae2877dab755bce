//! Transactions that need no forced write of the log: aborted and read-only ones, and those with one branch that are
//! decided in the branch's own database.
//!
//! A coordinator forces the log a few times even without transactions: at its start and end, and for its heartbeat.
//! This number is measured with an idle coordinator and subtracted. The rest can still vary by a few, so the bound is a
//! little above zero. Only few transactions are in flight, so that they could not share a forced write with many
//! others. If they needed one, the result would be far above the bound.

use std::time::Duration;

use pactum_bench::driver::{Order, turns};
use pactum_bench::harness::place::{Place, remove};
use pactum_bench::harness::process::Process;
use pactum_bench::harness::proxy::Wires;
use pactum_bench::harness::run::{Size, System, measure_life};
use pactum_bench::harness::wire::{OneBranchWork, Orders, SubmitWork, Work};
use pactum_bench::options::LogKind;
use pactum_bench::participant::bank::Bank;
use pactum_bench::participant::{READ, REFUSE};
use pactum_bench::report::sample::{Sample, Spread};
use pactum_bench::report::{Report, Row};
use pactum_terminal::{Failure, Output};
use tokio::time::sleep;

use super::floor::{Bound, Floor};
use super::{Judged, sound};
use crate::options::Floors;

const ROUNDS: u32 = 3;
const MEASURE: Duration = Duration::from_secs(2);
const IN_FLIGHT: u32 = 16;
/// Far below one forced write for every [`IN_FLIGHT`] transactions.
const NEARLY_NOTHING: f64 = 0.01;
/// Enough transactions for a few unrelated forced writes to stay below [`NEARLY_NOTHING`].
const DONE_MIN: u64 = 400;

/// Transactions that need no forced write.
#[derive(Clone, Copy, Debug)]
enum Kind {
    /// Both participants vote no.
    Aborted,
    /// Both participants only read.
    ReadOnly,
    /// One branch, with a marker table.
    OneBranch,
}

impl Kind {
    const ALL: [Self; 3] = [Self::Aborted, Self::ReadOnly, Self::OneBranch];

    fn name(self) -> &'static str {
        match self {
            Self::Aborted => "aborted",
            Self::ReadOnly => "read-only",
            Self::OneBranch => "one-branch",
        }
    }

    fn floor(self) -> &'static str {
        match self {
            Self::Aborted => "commit: forced log writes each, aborted",
            Self::ReadOnly => "commit: forced log writes each, read-only",
            Self::OneBranch => "commit: forced log writes each, one branch with its marker table",
        }
    }

    /// The number of separate participants. With one branch the participant is in the process of the load.
    fn participants(self) -> u16 {
        match self {
            Self::Aborted | Self::ReadOnly => 2,
            Self::OneBranch => 0,
        }
    }

    /// The work for this kind, made from that for branches that do nothing.
    fn work(self, work: SubmitWork, bank: &Bank) -> Work {
        match self {
            Self::Aborted => Work::Submit(SubmitWork { operation: REFUSE.to_owned(), ..work }),
            Self::ReadOnly => Work::Submit(SubmitWork { operation: READ.to_owned(), ..work }),
            Self::OneBranch => Work::OneBranch(OneBranchWork {
                coordinator: work.coordinator,
                bank: bank.url(),
                connections: IN_FLIGHT,
            }),
        }
    }
}

/// Measures and judges it.
pub(super) async fn unforced(options: &Floors, output: &Output) -> Result<Judged, Failure> {
    let rounds = options.rounds.unwrap_or(ROUNDS);
    let time = options.measure.unwrap_or(MEASURE);
    let place = Place::make(LogKind::Postgres, None).await?;
    let bank = Bank::open(IN_FLIGHT).await?;
    let mut load = Process::start("load", &Orders::Load).await?;
    output.note("warming up");
    // The first coordinator creates the log's tables.
    idle(&place, Duration::ZERO).await?;
    let mut samples: [Vec<Sample>; Kind::ALL.len()] = Default::default();
    let mut forced: [Vec<f64>; Kind::ALL.len()] = Default::default();
    for case in turns(rounds, Kind::ALL.len(), Order::Fixed, "", output) {
        let kind = Kind::ALL[case];
        place.empty().await?;
        let size = Size {
            participants: kind.participants(),
            in_flight: IN_FLIGHT,
            measure: time,
            done_min: DONE_MIN,
        };
        let work = |work| kind.work(work, &bank);
        let sample = measure_life(&place, &mut load, size, &mut Wires::direct(), work).await?;

        place.empty().await?;
        forced[case].push(more(&sample, idle(&place, sample.lasted).await?));
        samples[case].push(sample);
    }
    load.stop().await?;
    remove((bank, place)).await;

    let mut report = Report::new("unforced", LogKind::Postgres, None, rounds);
    let mut floors = Vec::new();
    for ((kind, samples), forced) in Kind::ALL.into_iter().zip(&samples).zip(forced) {
        // The one branch also has a participant.
        report.runs.push(Row::new(kind.name(), kind.participants().max(1), IN_FLIGHT, samples));
        let forced = Spread::of(forced);
        let note = "less those of a coordinator that does nothing for as long";
        floors.push(Floor::new(kind.floor(), forced, Bound::Below(NEARLY_NOTHING)).note(note));
    }
    sound(&report)?;
    Judged::new(floors, &report)
}

/// Forced writes per transaction, without those of an idle coordinator. NaN if they were not counted.
fn more(sample: &Sample, idle: i64) -> f64 {
    sample.log_syncs_per_tx.unwrap_or(f64::NAN) - idle as f64 / sample.measured.done_in_all as f64
}

/// How often an idle coordinator that runs for this time forces the log.
async fn idle(place: &Place, time: Duration) -> Result<i64, Failure> {
    let unknown = || Failure::failed("cannot count the log's forced writes");
    let before = place.forces().await?.ok_or_else(unknown)?;
    let system = System::start(place, 2, &mut Wires::direct()).await?;
    sleep(time).await;
    system.stop().await?;
    Ok(place.forces().await?.ok_or_else(unknown)? - before)
}

#[cfg(test)]
mod tests {
    use pactum_bench::harness::wire::Measured;

    use super::*;

    #[test]
    fn what_an_idle_coordinator_forces_is_taken_off_and_what_was_not_counted_is_no_number() {
        let mut sample =
            Sample { measured: Measured { done_in_all: 1_000, ..Measured::default() }, ..Sample::default() };
        assert!(more(&sample, 12).is_nan());
        sample.set_log_syncs(12);
        assert!(more(&sample, 12).abs() < 1e-12);
        sample.set_log_syncs(1_012);
        assert!((more(&sample, 12) - 1.0).abs() < 1e-12);
        let nothing_done = Sample { log_syncs_per_tx: Some(0.0), ..Sample::default() };
        assert!(!more(&nothing_done, 0).is_finite());
    }
}
