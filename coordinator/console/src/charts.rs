//! Small charts of the last hour, for the first page. Like the timeline they use only CSS classes, so that they follow the
//! light or dark theme.

use std::fmt::Write as _;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use pactum_proto::v1;

use super::text;

/// Sizes, in SVG units. The line's width does not scale with the chart.
const WIDTH: f64 = 360.0;
const HEIGHT: f64 = 80.0;

/// The time that a chart shows.
const SHOWN: Duration = Duration::from_hours(1);

/// The time between two ticks of the axis.
const TICK: Duration = Duration::from_mins(15);

/// One chart.
#[derive(Clone, Debug)]
pub(super) struct Chart {
    pub(super) title: &'static str,
    pub(super) lines: Vec<Line>,
    /// The value at the upper edge.
    pub(super) top: String,
    /// A description for screen readers.
    pub(super) summary: String,
}

/// One figure over time.
#[derive(Clone, Debug)]
pub(super) struct Line {
    pub(super) name: &'static str,
    pub(super) class: &'static str,
    /// The path's data. It has gaps where nothing was measured.
    pub(super) path: String,
    /// The newest value.
    pub(super) now: String,
}

/// A mark on the time axis.
#[derive(Clone, Debug)]
pub(super) struct Tick {
    /// The distance from the left edge, in percent.
    pub(super) x: String,
    /// The time of day, in UTC.
    pub(super) label: String,
    /// The label's `text-anchor`, which keeps it inside the chart.
    pub(super) anchor: &'static str,
}

/// The full quarters of an hour in a chart that ends `now`, from left to right.
pub(super) fn ticks(now: SystemTime) -> Vec<Tick> {
    let now = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let (shown, step) = (SHOWN.as_secs(), TICK.as_secs());
    let start = now.saturating_sub(shown);
    let tick = |at: u64| {
        let permille = (at - start) * 1000 / shown;
        Tick {
            x: format!("{}.{}%", permille / 10, permille % 10),
            label: format!("{:02}:{:02}", at / 3600 % 24, at / 60 % 60),
            anchor: match permille {
                ..30 => "start",
                30..970 => "middle",
                970.. => "end",
            },
        }
    };
    (start / step + 1..=now / step).map(|number| tick(number * step)).collect()
}

/// Reads one value of a sample.
type Read = fn(&v1::HistorySample) -> Option<f64>;

/// The charts. Empty if there are no samples yet.
pub(super) fn draw(history: &v1::GetHistoryResponse) -> Vec<Chart> {
    let seconds = seconds(history.period).filter(|seconds| *seconds > 0.0).unwrap_or(1.0);
    if history.samples.is_empty() {
        return Vec::new();
    }
    let rate = |value: f64| {
        let rate = value / seconds;
        if rate >= 10.0 || rate == 0.0 { format!("{rate:.0}/s") } else { format!("{rate:.1}/s") }
    };
    let time = |value: f64| text::duration(Duration::try_from_secs_f64(value).unwrap_or_default());
    let count = |value: f64| format!("{value:.0}");
    let chart = |title, lines: &[(&'static str, &'static str, Read)], say: &dyn Fn(f64) -> String| {
        let values = |read: Read| history.samples.iter().map(read);
        let greatest = lines.iter().flat_map(|(_, _, read)| values(*read)).flatten().fold(0.0, f64::max);
        let lines: Vec<Line> = lines
            .iter()
            .map(|(name, class, read)| Line {
                name,
                class,
                path: path(&values(*read).collect::<Vec<_>>(), greatest, seconds),
                now: history.samples.last().and_then(read).map_or_else(|| "none".to_owned(), say),
            })
            .collect();
        let now: Vec<String> = lines.iter().map(|line| format!("{} {}", line.name, line.now)).collect();
        let top = say(greatest);
        let summary = format!("{title} in the last hour: now {}; at most {top}", now.join(", "));
        Chart { title, lines, top, summary }
    };
    #[allow(clippy::cast_precision_loss, reason = "a chart is not that precise")]
    let counts: [Read; 3] = [
        |sample| Some(sample.committed as f64),
        |sample| Some(sample.aborted as f64),
        |sample| Some(sample.in_doubt as f64),
    ];
    let [committed, aborted, in_doubt] = counts;
    vec![
        chart("Transactions", &[("committed", "first", committed), ("aborted", "second", aborted)], &rate),
        chart(
            "Commit latency",
            &[
                ("p50", "first", |sample| self::seconds(sample.commit_p50)),
                ("p99", "second", |sample| self::seconds(sample.commit_p99)),
            ],
            &time,
        ),
        chart(
            "Log latency",
            &[
                ("p50", "first", |sample| self::seconds(sample.log_p50)),
                ("p99", "second", |sample| self::seconds(sample.log_p99)),
            ],
            &time,
        ),
        chart("In doubt", &[("now", "first", in_doubt)], &count),
    ]
}

fn seconds(length: Option<prost_types::Duration>) -> Option<f64> {
    Duration::try_from(length?).ok().map(|length| length.as_secs_f64())
}

/// The newest value is at the right edge.
fn path(values: &[Option<f64>], greatest: f64, period: f64) -> String {
    let step = WIDTH * period / SHOWN.as_secs_f64();
    let (mut path, mut is_down) = (String::new(), false);
    for (place, value) in values.iter().rev().enumerate() {
        let Some(value) = value else {
            is_down = false;
            continue;
        };
        #[allow(clippy::cast_precision_loss, reason = "there are 360 samples at most")]
        let x = WIDTH - step * place as f64;
        let y = HEIGHT - HEIGHT * if greatest > 0.0 { value / greatest } else { 0.0 };
        // A first point gets a line of its period, since a path of one point would not be drawn.
        let written = if is_down {
            write!(path, "L{x:.1} {y:.1}")
        } else {
            write!(path, "M{x:.1} {y:.1}H{:.1}", x - step)
        };
        written.expect("writing to a String cannot fail");
        is_down = true;
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(samples: Vec<v1::HistorySample>) -> v1::GetHistoryResponse {
        v1::GetHistoryResponse { period: Duration::from_secs(10).try_into().ok(), samples }
    }

    #[test]
    fn a_chart_says_its_newest_and_its_greatest_value() {
        let quiet = v1::HistorySample::default();
        let busy = v1::HistorySample {
            committed: 500,
            aborted: 5,
            commit_p50: Duration::from_millis(2).try_into().ok(),
            ..quiet
        };
        let charts = draw(&history(vec![busy, quiet]));
        assert_eq!(charts.len(), 4);
        assert_eq!(
            charts[0].summary,
            "Transactions in the last hour: now committed 0/s, aborted 0/s; at most 50/s"
        );
        assert_eq!((charts[1].lines[0].now.as_str(), charts[1].top.as_str()), ("none", "2 ms"));
        assert!(draw(&history(Vec::new())).is_empty());
    }

    #[test]
    fn the_axis_has_the_quarters_of_the_last_hour_also_across_midnight() {
        let ticks = ticks(UNIX_EPOCH + Duration::from_hours(48) + Duration::from_mins(16));
        let ticks: Vec<_> =
            ticks.iter().map(|tick| (tick.label.as_str(), tick.x.as_str(), tick.anchor)).collect();
        assert_eq!(
            ticks,
            [
                ("23:30", "23.3%", "middle"),
                ("23:45", "48.3%", "middle"),
                ("00:00", "73.3%", "middle"),
                ("00:15", "98.3%", "end"),
            ]
        );
    }

    #[test]
    fn a_path_ends_at_the_right_edge_and_has_gaps() {
        assert_eq!(path(&[Some(1.0), None, Some(2.0)], 2.0, 10.0), "M360.0 0.0H359.0M358.0 40.0H357.0");
        assert_eq!(path(&[Some(0.0), Some(0.0)], 0.0, 10.0), "M360.0 80.0H359.0L359.0 80.0");
    }
}
