//! The two kinds of panel in a chart: bars, and curves by the number in flight.

use plotters::coord::Shift;
use plotters::prelude::*;

pub(super) type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;
pub(super) type Drawn = Result<(), DrawingAreaErrorKind<std::io::Error>>;

pub(super) const FONT: &str = "sans-serif";

/// Readers who do not see all colors can tell these apart.
const COLORS: [RGBColor; 6] = [
    RGBColor(0, 114, 178),
    RGBColor(230, 159, 0),
    RGBColor(0, 158, 115),
    RGBColor(204, 121, 167),
    RGBColor(86, 180, 233),
    RGBColor(213, 94, 0),
];

/// A median, with the least and the most of the rounds.
pub(super) type Spread = (f64, [f64; 2]);

pub(super) struct Panel {
    pub(super) heading: &'static str,
    pub(super) unit: &'static str,
    pub(super) content: Content,
}

pub(super) enum Content {
    /// Each bar has a name, and a figure for each of the `parts`. Bars are horizontal, because their names are long.
    Bars { parts: Vec<String>, bars: Vec<(String, Vec<Spread>)> },
    /// Each curve has a name, and a figure for each number in flight. Both axes are logarithmic.
    Curves(Vec<(String, Vec<(f64, Spread)>)>),
}

impl Panel {
    pub(super) fn height(&self) -> usize {
        match &self.content {
            Content::Bars { parts, bars } => 100 + (28 * bars.len()).max(20 * parts.len()),
            Content::Curves(_) => 340,
        }
    }

    pub(super) fn draw(&self, area: &Area<'_>) -> Drawn {
        let mut builder = ChartBuilder::on(area);
        builder.caption(self.heading, (FONT, 18)).margin(12).x_label_area_size(40);
        match &self.content {
            Content::Bars { parts, bars } => self.draw_bars(builder, parts, bars),
            Content::Curves(curves) => self.draw_curves(builder, curves),
        }
    }

    fn draw_bars<'a, 'b: 'a>(
        &self,
        mut builder: ChartBuilder<'a, '_, SVGBackend<'b>>,
        parts: &[String],
        bars: &[(String, Vec<Spread>)],
    ) -> Drawn {
        let sum = |figures: &[Spread]| figures.iter().map(|(median, _)| median).sum::<f64>();
        let end = |figures: &[Spread]| figures.iter().map(|(_, [_, most])| most).sum::<f64>();
        let longest = bars.iter().map(|(_, figures)| end(figures)).fold(0.001, f64::max);
        let mut chart = builder
            .margin_left(330)
            .build_cartesian_2d(0.0..longest * 1.35, bars.len().max(1) as f64..0.0)?;
        chart.configure_mesh().disable_mesh().x_label_formatter(&|x| figure(*x)).x_desc(self.unit).draw()?;

        let rows =
            || bars.iter().enumerate().map(|(place, (name, figures))| (place as f64 + 0.5, name, figures));
        for (part, color) in (0..parts.len().max(1)).zip(COLORS.into_iter().cycle()) {
            let drawn = chart.draw_series(rows().map(|(y, _, figures)| {
                let after = |parts: usize| sum(figures.get(..parts).unwrap_or(figures));
                Rectangle::new([(after(part), y - 0.3), (after(part + 1), y + 0.3)], color.filled())
            }))?;
            if let Some(name) = parts.get(part) {
                drawn
                    .label(name)
                    .legend(move |(x, y)| Rectangle::new([(x, y - 5), (x + 10, y + 5)], color.filled()));
            }
        }
        for (y, name, figures) in rows() {
            let text = |x, text: String, offset| {
                EmptyElement::at((x, y)) + Text::new(text, (offset, -5), (FONT, 14))
            };
            chart
                .draw_series([text(0.0, name.clone(), -318), text(end(figures), figure(sum(figures)), 8)])?;
            if let [(median, [least, most])] = figures[..] {
                chart.draw_series([ErrorBar::new_horizontal(y, least, median, most, BLACK, 6)])?;
            }
        }
        chart.configure_series_labels().position(SeriesLabelPosition::MiddleRight).draw()
    }

    fn draw_curves<'a, 'b: 'a>(
        &self,
        mut builder: ChartBuilder<'a, '_, SVGBackend<'b>>,
        curves: &[(String, Vec<(f64, Spread)>)],
    ) -> Drawn {
        let points = || curves.iter().flat_map(|(_, points)| points);
        let x = log_axis(points().map(|(in_flight, _)| *in_flight));
        let y = log_axis(points().flat_map(|(_, (_, range))| *range));
        let mut chart = builder.y_label_area_size(70).build_cartesian_2d(x.log_scale(), y.log_scale())?;
        let label = |value: &f64| figure(*value);
        let mut mesh = chart.configure_mesh();
        mesh.max_light_lines(0)
            .x_desc("in flight")
            .y_desc(self.unit)
            .x_label_formatter(&label)
            .y_label_formatter(&label)
            .draw()?;

        for ((name, points), color) in curves.iter().zip(COLORS.into_iter().cycle()) {
            let points = || points.iter().filter(|(_, (_, [least, _]))| *least > 0.0);
            chart
                .draw_series(LineSeries::new(
                    points().map(|(x, (median, _))| (*x, *median)),
                    color.stroke_width(2),
                ))?
                .label(name)
                .legend(move |(x, y)| PathElement::new([(x, y), (x + 16, y)], color.stroke_width(2)));
            chart.draw_series(points().map(|&(x, (median, [least, most]))| {
                ErrorBar::new_vertical(x, least, median, most, color.filled(), 6)
            }))?;
        }
        chart.configure_series_labels().position(SeriesLabelPosition::LowerRight).draw()
    }
}

/// A logarithmic axis around these values. It cannot show a zero.
fn log_axis(values: impl Iterator<Item = f64> + Clone) -> std::ops::Range<f64> {
    let shown = values.filter(|value| *value > 0.0);
    shown.clone().reduce(f64::min).unwrap_or(1.0) / 1.5..shown.reduce(f64::max).unwrap_or(1.0) * 1.5
}

/// A figure with at most three significant digits; thousands and millions are abbreviated by a letter.
pub(super) fn figure(value: f64) -> String {
    let (scaled, letter) = match value.abs() {
        size if size >= 999_500.0 => (value / 1_000_000.0, " M"),
        size if size >= 999.5 => (value / 1000.0, " k"),
        _ => (value, ""),
    };
    let places = match scaled.abs() {
        size if size >= 99.95 => 0,
        size if size >= 9.995 => 1,
        size if size >= 0.0995 || size == 0.0 => 2,
        _ => 3,
    };
    let text = format!("{scaled:.places$}");
    let text = if places > 0 { text.trim_end_matches('0').trim_end_matches('.') } else { &text };
    format!("{text}{letter}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_short() {
        let all = [
            (0.0, "0"),
            (0.0123, "0.012"),
            (0.5, "0.5"),
            (1.0, "1"),
            (7.654, "7.65"),
            (30.04, "30"),
            (999.0, "999"),
            (999.9, "1 k"),
            (30_123.0, "30.1 k"),
            (1_250_000.0, "1.25 M"),
        ];
        for (value, text) in all {
            assert_eq!(figure(value), text, "{value}");
        }
    }
}
