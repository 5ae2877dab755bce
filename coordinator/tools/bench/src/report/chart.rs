//! The figures of a report as a picture: `--chart`.
//!
//! One SVG file without scripts, fonts or external content. All figures are also in its description, for people who
//! cannot see the picture.

mod panels;

use std::collections::BTreeSet;
use std::fs::OpenOptions;
use std::path::Path;

use pactum_terminal::Failure;
use plotters::prelude::{IntoDrawingArea as _, SVGBackend, WHITE};

use self::panels::{Content, Drawn, FONT, Panel, Spread, figure};
use super::{Report, Row};
use crate::options::Common;

/// Reads one figure of a row.
type Figure = fn(&Row) -> Spread;

/// The width of the picture, and the height of its header.
const WIDTH: u32 = 960;
const HEADER: u32 = 90;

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
    draw(report).and_then(|svg| std::fs::write(path, svg)).map_err(|error| unwritable(path, &error))
}

fn unwritable(path: &Path, error: &std::io::Error) -> Failure {
    Failure::failed(format!("the chart cannot be written to {}", path.display()))
        .because(error)
        .next("choose a file in an existing directory that you may write to")
}

/// The whole picture.
fn draw(report: &Report) -> std::io::Result<String> {
    let panels = panels(report);
    let height = |panel: &Panel| u32::try_from(panel.height()).unwrap_or(u32::MAX);
    let title = format!("pactum bench {}", report.head.bench);
    let mut svg = String::new();
    let mut paint = || -> Drawn {
        let size = (WIDTH, HEADER + panels.iter().map(height).sum::<u32>());
        let area = SVGBackend::with_string(&mut svg, size).into_drawing_area();
        area.fill(&WHITE)?;
        for (text, size, y) in [(&title, 24, 16), (&facts(report), 14, 46), (&report.head.machine, 14, 64)] {
            area.draw_text(text, &(FONT, size).into(), (12, y))?;
        }
        let (_, mut rest) = area.split_vertically(HEADER);
        for panel in &panels {
            let (own, below) = rest.split_vertically(height(panel));
            panel.draw(&own)?;
            rest = below;
        }
        area.present()
    };
    paint().map_err(std::io::Error::other)?;

    let description = in_words(report).replace('&', "&amp;").replace('<', "&lt;");
    Ok(svg.replacen('>', &format!(" role=\"img\"><title>{title}</title><desc>{description}</desc>"), 1))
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

fn panels(report: &Report) -> Vec<Panel> {
    let figures: [(_, _, Figure); 2] = [
        ("Throughput", "transactions per second", |row| (row.tx_per_second, row.tx_per_second_range)),
        ("Latency: 99 of 100 take at most", "milliseconds", |row| (row.p99_ms, row.p99_ms_range)),
    ];
    let mut panels = Vec::new();
    for (heading, unit, of) in figures {
        if report.head.bench == "commit" {
            panels.push(Panel { heading, unit, content: curves(report, of) });
        }
        let bars = report.rows().map(|row| (called(row), vec![of(row)])).collect();
        panels.push(Panel { heading, unit, content: Content::Bars { parts: Vec::new(), bars } });
    }
    panels.push(processor_time(report));
    panels
}

/// One curve for each number of participants.
fn curves(report: &Report, of: fn(&Row) -> Spread) -> Content {
    let mut rows: Vec<&Row> = report.runs.iter().filter(|row| row.kind == "submit").collect();
    rows.sort_by_key(|row| (row.participants, row.in_flight));
    let curve = |rows: &[&Row]| {
        let points = rows.iter().map(|row| (f64::from(row.in_flight), of(row))).collect();
        (format!("submit, {} participants", rows[0].participants), points)
    };
    Content::Curves(rows.chunk_by(|one, next| one.participants == next.participants).map(curve).collect())
}

/// The processor time of each process for one transaction, for all runs that are transactions.
fn processor_time(report: &Report) -> Panel {
    let rows =
        || report.rows().filter(|row| !matches!(row.kind, "ceiling" | "single-row-commit" | "unary-nothing"));
    let roles: BTreeSet<&String> = rows().flat_map(|row| row.cpu_seconds_per_1000_tx.keys()).collect();
    let bar = |row: &Row| {
        // Seconds per thousand transactions are milliseconds per transaction.
        let micros =
            |role: &&String| row.cpu_seconds_per_1000_tx.get(*role).map_or(0.0, |seconds| seconds * 1000.0);
        (called(row), roles.iter().map(micros).map(|time| (time, [time; 2])).collect())
    };
    let parts = roles.iter().map(|role| role.replace('_', " ")).collect();
    let content = Content::Bars { parts, bars: rows().map(bar).collect() };
    Panel { heading: "Processor time by process", unit: "microseconds per transaction", content }
}

#[cfg(test)]
mod tests;
