//! The figures of a report as a picture: `--chart`.
//!
//! One SVG file without scripts, fonts or external content. All figures are also in its description, for people who
//! cannot see the picture.

mod bars;
mod lines;
mod svg;

use std::collections::BTreeSet;
use std::fs::OpenOptions;
use std::path::Path;

use pactum_terminal::Failure;

use self::bars::{Bar, Bars};
use self::lines::{Lines, Point, Series};
use self::svg::{Anchor, Svg, Text, figure};
use super::{Report, Row};
use crate::options::Common;

/// The width of the picture, its margin, and the height of its header.
const WIDTH: f64 = 960.0;
const MARGIN: f64 = 28.0;
const HEADER: f64 = 96.0;

/// Checks before the measurement whether the file can be written, if a chart was requested. An existing file is not
/// changed.
///
/// # Errors
/// The file cannot be written.
pub(crate) fn check(common: &Common) -> Result<(), Failure> {
    let Some(path) = &common.chart else { return Ok(()) };
    let there = path.exists();
    OpenOptions::new().create(true).append(true).open(path).map_err(|error| unwritable(path, &error))?;
    if !there {
        std::fs::remove_file(path).map_err(|error| unwritable(path, &error))?;
    }
    Ok(())
}

/// Writes the chart, if one was requested.
///
/// # Errors
/// The file cannot be written any more.
pub(crate) fn save(report: &Report, common: &Common) -> Result<(), Failure> {
    let Some(path) = &common.chart else { return Ok(()) };
    std::fs::write(path, draw(report)).map_err(|error| unwritable(path, &error))
}

fn unwritable(path: &Path, error: &std::io::Error) -> Failure {
    Failure::failed(format!("the chart cannot be written to {}", path.display()))
        .because(error)
        .next("choose a file in an existing directory that you may write to")
}

/// A part of the picture.
enum Panel {
    /// Two panels side by side.
    Lines([Lines; 2]),
    Bars(Bars),
}

impl Panel {
    fn height(&self) -> f64 {
        match self {
            Self::Lines(both) => both.iter().map(lines::height).fold(0.0, f64::max),
            Self::Bars(bars) => bars::height(bars),
        }
    }

    fn draw(&self, svg: &mut Svg, y: f64) {
        let (width, gap) = (WIDTH - 2.0 * MARGIN, 32.0);
        match self {
            Self::Lines([left, right]) => {
                let half = (width - gap) / 2.0;
                left.draw(svg, (MARGIN, y), half);
                right.draw(svg, (MARGIN + half + gap, y), half);
            }
            Self::Bars(bars) => bars.draw(svg, (MARGIN, y), width),
        }
    }
}

/// The whole picture.
fn draw(report: &Report) -> String {
    let panels = if report.head.bench == "commit" { commit(report) } else { side_by_side(report) };
    let mut svg = Svg::default();
    let title = format!("pactum bench {}", report.head.bench);
    svg.text((MARGIN, 36.0), Anchor::START, &title, Text::TITLE);
    svg.text((MARGIN, 58.0), Anchor::START, &facts(report), Text::NOTE);
    svg.text((MARGIN, 76.0), Anchor::START, &report.head.machine, Text::NOTE);
    let mut y = HEADER;
    for panel in panels {
        panel.draw(&mut svg, y);
        y += panel.height() + 26.0;
    }
    svg.document((WIDTH, y), &title, &in_words(report))
}

/// What was measured, and how.
fn facts(report: &Report) -> String {
    let delay = report.head.log_delay_ms.map(|delay| format!(", each force {} ms longer", figure(delay)));
    format!(
        "Pactum {}, log: {}{}, median of {} rounds with the least and the most",
        report.head.version,
        report.head.log,
        delay.unwrap_or_default(),
        report.head.rounds.unwrap_or(1)
    )
}

/// Each run in a sentence.
fn in_words(report: &Report) -> String {
    let run = |row: &Row| {
        let [least, most] = row.tx_per_second_range.map(figure);
        let (rate, p50, p99) = (figure(row.tx_per_second), figure(row.p50_ms), figure(row.p99_ms));
        format!("{}: {rate} per second ({least} to {most}), p50 {p50} ms, p99 {p99} ms.", called(row))
    };
    let ratios = [
        ("the ceiling", report.ratio_to_ceiling),
        ("a log on one server", report.ratio_to_one_server),
        ("hand-written, safe", report.ratio_to_safe),
        ("hand-written, unsafe", report.ratio_to_unsafe),
    ];
    let ratio = |(what, ratio): (&str, Option<f64>)| Some(format!("Ratio to {what}: {}.", figure(ratio?)));
    let mut all = vec![format!("{}; {}.", facts(report), report.head.machine)];
    all.extend(report.rows().map(run));
    all.extend(ratios.into_iter().filter_map(ratio));
    all.join(" ")
}

/// The name of a run.
fn called(row: &Row) -> String {
    let participants = match row.participants {
        0 => String::new(),
        1 => ", 1 participant".to_owned(),
        more => format!(", {more} participants"),
    };
    format!("{}{participants}, {} in flight", row.kind, row.in_flight)
}

// ---- commit --------------------------------------------------------------------------------------

fn commit(report: &Report) -> Vec<Panel> {
    let beside = |kind: &str| report.beside.iter().find(|row| row.kind == kind);
    let throughput = Lines {
        heading: "Throughput",
        unit: "transactions per second (both axes logarithmic)",
        series: series(report, |row| (row.tx_per_second, row.tx_per_second_range)),
        across: report.ceiling_rows_per_second.map(|rate| ("ceiling, rows per second", rate)),
    };
    let latency = Lines {
        heading: "Latency: 99 of 100 take at most",
        unit: "milliseconds (both axes logarithmic)",
        series: series(report, |row| (row.p99_ms, row.p99_ms_range)),
        across: beside("single-row-commit").map(|row| ("commit of a single row of the log, p50", row.p50_ms)),
    };
    let mut panels = vec![Panel::Lines([throughput, latency])];
    if let Some(ceiling) = report.ceiling_rows_per_second.filter(|rate| *rate > 0.0) {
        let bar = |row: &Row| {
            let range = row.tx_per_second_range.map(|rate| rate / ceiling);
            Bar::plain(called(row), row.tx_per_second / ceiling, Some(range))
        };
        let unit = "transactions for each row that the same client could at best write to the same table";
        panels.push(Panel::Bars(Bars::plain("Against the ceiling", unit, report.runs.iter().map(bar))));
    }
    panels.extend(calls(report));
    panels.push(processor_time(report));
    panels
}

/// One line for each number of participants.
fn series(report: &Report, figures: impl Fn(&Row) -> (f64, [f64; 2])) -> Vec<Series> {
    let submits = || report.runs.iter().filter(|row| row.kind == "submit");
    let counts: BTreeSet<u16> = submits().map(|row| row.participants).collect();
    let line = |participants: u16| {
        let mut points: Vec<Point> = submits()
            .filter(|row| row.participants == participants)
            .map(|row| {
                let (value, range) = figures(row);
                Point { in_flight: row.in_flight, value, range }
            })
            .collect();
        points.sort_by_key(|point| point.in_flight);
        Series { name: format!("submit, {participants} participants"), points }
    };
    counts.into_iter().map(line).collect()
}

/// Unary calls, compared with calls that do nothing.
fn calls(report: &Report) -> Option<Panel> {
    let rows = report.rows().filter(|row| row.kind.starts_with("unary"));
    let bars = Bars::plain("Unary calls", "calls per second", rows.map(rate));
    (!bars.each.is_empty()).then_some(Panel::Bars(bars))
}

// ---- others --------------------------------------------------------------------------------------

/// The panels of a report without a curve.
fn side_by_side(report: &Report) -> Vec<Panel> {
    let latency = |row: &Row| Bar::plain(called(row), row.p99_ms, Some(row.p99_ms_range));
    vec![
        Panel::Bars(Bars::plain("Throughput", "transactions per second", report.rows().map(rate))),
        Panel::Bars(Bars::plain(
            "Latency: 99 of 100 take at most",
            "milliseconds",
            report.rows().map(latency),
        )),
        processor_time(report),
    ]
}

fn rate(row: &Row) -> Bar {
    Bar::plain(called(row), row.tx_per_second, Some(row.tx_per_second_range))
}

/// The processor time of each process for one transaction, for all runs that are transactions.
fn processor_time(report: &Report) -> Panel {
    let transactions = |row: &&Row| !matches!(row.kind, "ceiling" | "single-row-commit" | "unary-nothing");
    let rows: Vec<&Row> = report.rows().filter(transactions).collect();
    let roles: BTreeSet<&String> = rows.iter().flat_map(|row| row.cpu_seconds_per_1000_tx.keys()).collect();
    let bar = |row: &Row| {
        let part = |(role, seconds): (&String, &f64)| {
            // Seconds per thousand transactions are milliseconds per transaction.
            Some((roles.iter().position(|known| *known == role)?, seconds * 1000.0))
        };
        Bar {
            name: called(row),
            parts: row.cpu_seconds_per_1000_tx.iter().filter_map(part).collect(),
            range: None,
        }
    };
    let each = rows.iter().copied().map(bar).collect();
    let parts = roles.iter().map(|role| role.replace('_', " ")).collect();
    Panel::Bars(Bars {
        heading: "Processor time by process",
        unit: "microseconds per transaction",
        parts,
        each,
    })
}

#[cfg(test)]
mod tests;
