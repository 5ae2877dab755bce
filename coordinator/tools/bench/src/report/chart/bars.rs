//! Horizontal bars, because their names are long.

use super::svg::{Anchor, COLORS, GRID, INK, PALE, Stroke, Svg, Text, figure, text_width};

/// One bar: its name, and its parts from left to right.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Bar {
    pub(super) name: String,
    /// Each part's index in [`Bars::parts`], and its length.
    pub(super) parts: Vec<(usize, f64)>,
    /// The minimum and maximum of the whole bar over the rounds.
    pub(super) range: Option<[f64; 2]>,
}

impl Bar {
    /// A bar with one part.
    pub(super) fn plain(name: String, value: f64, range: Option<[f64; 2]>) -> Self {
        Self { name, parts: vec![(0, value)], range }
    }

    fn whole(&self) -> f64 {
        self.parts.iter().map(|(_, length)| length).sum()
    }
}

/// A panel with bars.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Bars {
    pub(super) heading: &'static str,
    /// The unit of the lengths.
    pub(super) unit: &'static str,
    /// The names of the parts. Empty if every bar has only one.
    pub(super) parts: Vec<String>,
    pub(super) each: Vec<Bar>,
}

/// From the top to the first bar; a bar with the space below it; its thickness; the space below the last bar.
const TOP: f64 = 44.0;
const STEP: f64 = 26.0;
const THICK: f64 = 17.0;
const BELOW: f64 = 24.0;
const LEGEND: f64 = 22.0;
/// Space for figures on the right.
const RIGHT: f64 = 70.0;
/// Half the height of a whisker's ends.
const CAP: f64 = 4.0;

/// The height of the panel, with its heading and its axis.
pub(super) fn height(bars: &Bars) -> f64 {
    let count = bars.each.len() as f64;
    TOP + STEP * count + BELOW + if bars.parts.is_empty() { 0.0 } else { LEGEND }
}

impl Bars {
    /// A panel whose bars have one part each.
    pub(super) fn plain(heading: &'static str, unit: &'static str, each: impl Iterator<Item = Bar>) -> Self {
        Self { heading, unit, parts: Vec::new(), each: each.collect() }
    }

    /// Draws the panel at the top of this box.
    pub(super) fn draw(&self, svg: &mut Svg, (x, y): (f64, f64), width: f64) {
        svg.heading((x, y), self.heading, self.unit);
        let names = self.each.iter().map(|bar| text_width(&bar.name)).fold(0.0, f64::max);
        let (left, right) = (x + names + 10.0, x + width - RIGHT);
        let longest = self.each.iter().map(|bar| bar.range.map_or(0.0, |[_, most]| most).max(bar.whole()));
        let most = longest.filter(|length| length.is_finite()).fold(0.0_f64, f64::max);
        let mark = mark(most);
        let place =
            |length: f64| left + (length / most.max(f64::MIN_POSITIVE)).clamp(0.0, 1.0) * (right - left);
        let (top, bottom) =
            (y + TOP, y + height(self) - BELOW - if self.parts.is_empty() { 0.0 } else { LEGEND });

        let mut at = 0.0;
        while at <= most * 1.001 {
            svg.line((place(at), top - 2.0), (place(at), bottom), GRID, Stroke::THIN);
            svg.text((place(at), bottom + 15.0), Anchor::MIDDLE, &figure(at), Text::NOTE);
            at += mark;
        }
        let mut y = top + 2.0;
        for bar in &self.each {
            svg.text((left - 10.0, y + 13.0), Anchor::END, &bar.name, Text::LABEL);
            let mut from = 0.0;
            for &(part, length) in &bar.parts {
                let to = from + length;
                svg.rect((place(from), y), (place(to) - place(from), THICK), COLORS[part % COLORS.len()]);
                from = to;
            }
            let mut end = place(from);
            if let Some([least, most]) = bar.range {
                let middle = y + THICK / 2.0;
                svg.whisker([(place(least), middle), (place(most), middle)], (0.0, CAP), INK);
                end = end.max(place(most));
            }
            svg.text((end + 8.0, y + 13.0), Anchor::START, &figure(bar.whole()), Text::LABEL);
            y += STEP;
        }
        svg.line((left, top - 2.0), (left, bottom), PALE, Stroke::THIN);
        self.legend(svg, (x, bottom + 36.0));
    }

    fn legend(&self, svg: &mut Svg, (mut x, y): (f64, f64)) {
        for (name, color) in self.parts.iter().zip(COLORS.iter().cycle()) {
            svg.rect((x, y - 10.0), (12.0, 12.0), color);
            svg.text((x + 18.0, y), Anchor::START, name, Text::LABEL);
            x += 42.0 + text_width(name);
        }
    }
}

/// The distance between the marks of an axis with this maximum: a round number that gives three to six marks.
fn mark(most: f64) -> f64 {
    if !most.is_finite() || most <= 0.0 {
        return 1.0;
    }
    let power = 10.0_f64.powf((most / 3.0).log10().floor());
    [5.0, 2.0, 1.0].into_iter().map(|step| step * power).find(|step| most / step >= 3.0).unwrap_or(power)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_axis_has_three_to_eight_marks_at_round_figures() {
        for most in [0.003, 0.9, 1.0, 1.2, 7.0, 30_000.0, 99.0, 123_456.0] {
            let count = most / mark(most);
            assert!((2.999..=8.001).contains(&count), "{most}: {count}");
        }
        assert!((mark(0.9) - 0.2).abs() < 1e-12 && (mark(30_000.0) - 10_000.0).abs() < 1e-6);
        assert!(mark(0.0) > 0.0 && mark(f64::NAN) > 0.0);
    }
}
