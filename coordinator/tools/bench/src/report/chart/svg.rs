//! An SVG drawing with a few shapes. All texts are escaped.

/// Colours of the data. All have a contrast of at least 3 to white, and also differ in lightness.
pub(super) const COLORS: [&str; 6] = ["#0b5cad", "#c2410c", "#0f766e", "#9d2f7a", "#6b7280", "#a16207"];
/// The colour of text and of important lines.
pub(super) const INK: &str = "#1f2933";
/// The colour of explanations.
pub(super) const PALE: &str = "#52606d";
/// The colour of grid lines.
pub(super) const GRID: &str = "#d9dee4";

/// Which part of a text is at its point. The value is that of the attribute `text-anchor`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Anchor(&'static str);

impl Anchor {
    pub(super) const START: Self = Self("start");
    pub(super) const MIDDLE: Self = Self("middle");
    pub(super) const END: Self = Self("end");
}

/// The style of a line: its width, and further attributes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stroke(f64, &'static str);

impl Stroke {
    /// A grid line or an axis.
    pub(super) const THIN: Self = Self(1.0, "");
    /// The range of a figure over the rounds.
    const WHISKER: Self = Self(1.5, "");
    /// A series of figures.
    pub(super) const PLAIN: Self = Self(2.0, "");
    /// A value for comparison.
    pub(super) const DASHED: Self = Self(1.5, r#" stroke-dasharray="6 4""#);
}

/// The style of a text: its size, weight and colour.
#[derive(Clone, Copy, Debug)]
pub(super) struct Text(u8, u16, &'static str);

impl Text {
    /// The title of the picture.
    pub(super) const TITLE: Self = Self(18, 600, INK);
    /// The heading of a panel.
    const HEADING: Self = Self(14, 600, INK);
    /// A figure or a name.
    pub(super) const LABEL: Self = Self(12, 400, INK);
    /// An explanation.
    pub(super) const NOTE: Self = Self(12, 400, PALE);
}

/// The shapes so far. Lengths are in pixels at the original size.
#[derive(Debug, Default)]
pub(super) struct Svg(Vec<String>);

impl Svg {
    /// A straight line.
    pub(super) fn line(&mut self, from: (f64, f64), to: (f64, f64), color: &str, style: Stroke) {
        let ((x1, y1), (x2, y2), Stroke(width, dash)) = (from, to, style);
        self.0.push(format!(
            r#"<line x1="{x1:.1}" y1="{y1:.1}" x2="{x2:.1}" y2="{y2:.1}" stroke="{color}" stroke-width="{width}"{dash}/>"#
        ));
    }

    /// A line through all points.
    pub(super) fn path(&mut self, points: &[(f64, f64)], color: &str, style: Stroke) {
        let points: Vec<String> = points.iter().map(|(x, y)| format!("{x:.1},{y:.1}")).collect();
        let (points, Stroke(width, dash)) = (points.join(" "), style);
        self.0.push(format!(
            r#"<polyline points="{points}" fill="none" stroke="{color}" stroke-width="{width}" stroke-linejoin="round"{dash}/>"#
        ));
    }

    /// A filled box.
    pub(super) fn rect(&mut self, corner: (f64, f64), size: (f64, f64), color: &str) {
        let ((x, y), (width, height)) = (corner, (size.0.max(0.0), size.1.max(0.0)));
        self.0.push(format!(
            r#"<rect x="{x:.1}" y="{y:.1}" width="{width:.1}" height="{height:.1}" fill="{color}"/>"#
        ));
    }

    /// A dot.
    pub(super) fn dot(&mut self, (x, y): (f64, f64), color: &str) {
        self.0.push(format!(r#"<circle cx="{x:.1}" cy="{y:.1}" r="3.5" fill="{color}"/>"#));
    }

    /// A text, on one line.
    pub(super) fn text(&mut self, (x, y): (f64, f64), anchor: Anchor, text: &str, style: Text) {
        let (Anchor(anchor), Text(size, weight, color), text) = (anchor, style, escaped(text));
        self.0.push(format!(
            r#"<text x="{x:.1}" y="{y:.1}" text-anchor="{anchor}" font-size="{size}" font-weight="{weight}" fill="{color}">{text}</text>"#
        ));
    }

    /// The heading of a panel and its unit, below the panel's top left corner.
    pub(super) fn heading(&mut self, (x, y): (f64, f64), heading: &str, unit: &str) {
        self.text((x, y + 16.0), Anchor::START, heading, Text::HEADING);
        self.text((x, y + 35.0), Anchor::START, unit, Text::NOTE);
    }

    /// A line from a figure's minimum to its maximum. A short line crosses each end, and reaches `(dx, dy)` to both sides.
    pub(super) fn whisker(&mut self, ends: [(f64, f64); 2], (dx, dy): (f64, f64), color: &str) {
        self.line(ends[0], ends[1], color, Stroke::WHISKER);
        for (x, y) in ends {
            self.line((x - dx, y - dy), (x + dx, y + dy), color, Stroke::WHISKER);
        }
    }

    /// The whole document. Its background is white, so that it can also be read on a dark page.
    pub(super) fn document(self, (width, height): (f64, f64), title: &str, description: &str) -> String {
        let (title, description, shapes) = (escaped(title), escaped(description), self.0.join("\n"));
        format!(
            r##"<svg xmlns="http://www.w3.org/2000/svg" width="{width:.0}" height="{height:.0}" viewBox="0 0 {width:.0} {height:.0}" role="img" aria-labelledby="title description" font-family="system-ui, -apple-system, 'Segoe UI', Roboto, 'DejaVu Sans', sans-serif">
<title id="title">{title}</title>
<desc id="description">{description}</desc>
<rect width="100%" height="100%" fill="#ffffff"/>
{shapes}
</svg>
"##
        )
    }
}

/// The approximate width of a label: at least its width in any of the fonts that are requested.
pub(super) fn text_width(text: &str) -> f64 {
    7.0 * text.chars().count() as f64
}

/// Escapes the characters that XML reserves, and removes those that it does not allow.
pub(super) fn escaped(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&quot;"),
            '\t' | '\n' | '\r' => out.push(' '),
            other if other.is_control() || matches!(other, '\u{fffe}' | '\u{ffff}') => {}
            other => out.push(other),
        }
    }
    out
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

    #[test]
    fn what_xml_would_take_for_its_own_is_escaped() {
        assert_eq!(escaped("a<b> & \"c\"\n\u{1}d"), "a&lt;b&gt; &amp; &quot;c&quot; d");
    }
}
