//! A figure with its guard against regression and its goal.

use pactum_bench::report::sample::Spread;
use serde::{Serialize, Serializer};

/// The required value of a figure.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Bound {
    /// This or more.
    AtLeast(f64),
    /// This or less.
    AtMost(f64),
    /// Less than this.
    Below(f64),
    /// Between these two, both included.
    Between(f64, f64),
}

impl Bound {
    /// The guard of a ratio that only has a goal.
    pub(super) const NONE: Self = Self::AtLeast(0.0);

    /// Whether the figure is within the bound. NaN and infinity never are, since they mean a division by zero.
    fn holds(self, figure: f64) -> bool {
        figure.is_finite()
            && match self {
                Self::AtLeast(least) => figure >= least,
                Self::AtMost(most) => figure <= most,
                Self::Below(bound) => figure < bound,
                Self::Between(least, most) => (least..=most).contains(&figure),
            }
    }

    /// The name of the kind of bound.
    fn words(self) -> &'static str {
        match self {
            Self::AtLeast(_) => "at least",
            Self::AtMost(_) => "at most",
            Self::Below(_) => "below",
            Self::Between(..) => "between",
        }
    }

    /// The bound; of two the lower one.
    fn floor(self) -> f64 {
        match self {
            Self::AtLeast(bound) | Self::AtMost(bound) | Self::Below(bound) | Self::Between(bound, _) => {
                bound
            }
        }
    }

    /// The upper one of two.
    fn upper(self) -> Option<f64> {
        match self {
            Self::Between(_, upper) => Some(upper),
            Self::AtLeast(_) | Self::AtMost(_) | Self::Below(_) => None,
        }
    }

    /// The bound as text for people.
    pub(super) fn text(self) -> String {
        match self.upper() {
            Some(upper) => format!("{} to {}", plain(self.floor()), plain(upper)),
            None if self == Self::NONE => "none".to_owned(),
            None => format!("{} {}", self.words(), plain(self.floor())),
        }
    }
}

/// A measured figure with its guard and its goal.
#[derive(Clone, Debug)]
pub(super) struct Floor {
    /// The name, with the unit.
    pub(super) name: String,
    /// The value over the rounds. The median is judged.
    pub(super) value: Spread,
    /// The guard against regression. Only this decides the exit code.
    pub(super) bound: Bound,
    /// What Pactum is meant to reach. It is never lowered to what was measured.
    pub(super) goal: Bound,
    /// What a reader must know about this figure.
    pub(super) note: Option<String>,
}

impl Floor {
    /// A figure whose guard is also its goal.
    pub(super) fn new(name: impl Into<String>, value: Spread, bound: Bound) -> Self {
        Self { name: name.into(), value, bound, goal: bound, note: None }
    }

    /// With a goal beyond the guard.
    pub(super) fn goal(mut self, goal: Bound) -> Self {
        self.goal = goal;
        self
    }

    /// With a note.
    pub(super) fn note(mut self, note: impl Into<String>) -> Self {
        self.note = Some(note.into());
        self
    }

    /// Whether the guard is held.
    pub(super) fn held(&self) -> bool {
        self.is_within(self.bound)
    }

    /// Whether the goal is met.
    pub(super) fn goal_met(&self) -> bool {
        self.is_within(self.goal)
    }

    /// Whether the median is within the bound, and every round gave a number.
    fn is_within(&self, bound: Bound) -> bool {
        let Spread { median, min, max } = self.value;
        // Sorting puts NaN at one of the ends.
        min.is_finite() && max.is_finite() && bound.holds(median)
    }

    /// The result for the goal, in a word.
    pub(super) fn goal_words(&self) -> &'static str {
        if self.goal_met() { "met" } else { "missed" }
    }

    /// The result for the guard, in a word.
    pub(super) fn words(&self) -> &'static str {
        if self.held() { "held" } else { "missed" }
    }
}

impl Serialize for Floor {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        /// The form in JSON.
        #[derive(Serialize)]
        struct Form<'a> {
            name: &'a str,
            /// Null if it is not a number.
            value: f64,
            /// The minimum and maximum of the rounds.
            range: [f64; 2],
            must_be: &'static str,
            floor: f64,
            #[serde(skip_serializing_if = "Option::is_none")]
            upper: Option<f64>,
            #[serde(skip_serializing_if = "Option::is_none")]
            aim: Option<f64>,
            held: bool,
            goal: f64,
            goal_met: bool,
            #[serde(skip_serializing_if = "Option::is_none")]
            note: Option<&'a str>,
        }
        let Spread { median, min, max } = self.value;
        let form = Form {
            name: &self.name,
            value: median,
            range: [min, max],
            must_be: self.bound.words(),
            floor: self.bound.floor(),
            upper: self.bound.upper(),
            aim: (self.goal != self.bound).then(|| self.goal.floor()),
            held: self.held(),
            goal: self.goal.floor(),
            goal_met: self.goal_met(),
            note: self.note.as_deref(),
        };
        form.serialize(serializer)
    }
}

/// A figure without meaningless digits.
pub(super) fn plain(figure: f64) -> String {
    let places = match figure.abs() {
        100.0.. => 0,
        0.1.. => 2,
        _ => 5,
    };
    let text = format!("{figure:.places$}");
    let text = if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { &text };
    text.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn floor(values: &[f64], bound: Bound) -> Floor {
        Floor::new("a figure", Spread::of(values.iter().copied()), bound)
    }

    #[test]
    fn a_floor_is_held_up_to_its_very_bound_and_missed_beyond() {
        let held = |value, bound| floor(&[value], bound).held();
        assert!(held(0.5, Bound::AtLeast(0.5)) && !held(0.499, Bound::AtLeast(0.5)));
        assert!(held(3.0, Bound::AtMost(3.0)) && !held(3.001, Bound::AtMost(3.0)));
        assert!(held(0.019, Bound::Below(0.02)) && !held(0.02, Bound::Below(0.02)));
        let between = Bound::Between(0.98, 1.05);
        assert!(held(0.98, between) && held(1.05, between));
        assert!(!held(0.979, between) && !held(1.051, between));
    }

    #[test]
    fn what_is_not_a_number_is_missed_whatever_must_be() {
        let all = [Bound::AtLeast(0.0), Bound::AtMost(9.0), Bound::Below(9.0), Bound::Between(0.0, 9.0)];
        for bound in all {
            for value in [f64::NAN, -f64::NAN, f64::INFINITY, f64::NEG_INFINITY] {
                assert!(!floor(&[value], bound).held(), "{value} {bound:?}");
                assert!(!floor(&[1.0, value, 2.0], bound).held(), "one round of three: {value} {bound:?}");
            }
            assert!(floor(&[1.0, 3.0, 2.0], bound).held(), "{bound:?}");
        }
    }

    #[test]
    fn the_median_counts_and_not_the_worst_round() {
        assert!(floor(&[0.4, 0.6, 0.6], Bound::AtLeast(0.5)).held());
        assert!(!floor(&[0.4, 0.4, 9.0], Bound::AtLeast(0.5)).held());
    }

    #[test]
    fn the_document_has_both_bounds_and_leaves_out_what_there_is_not() {
        let json = |floor: &Floor| serde_json::to_value(floor).expect("numbers and texts");
        let between = json(&floor(&[1.0], Bound::Between(0.98, 1.05)));
        assert_eq!(
            between,
            serde_json::json!({"name": "a figure", "value": 1.0, "range": [1.0, 1.0], "must_be": "between",
                "floor": 0.98, "upper": 1.05, "held": true, "goal": 0.98, "goal_met": true})
        );
        let aimed = json(&floor(&[f64::NAN], Bound::AtLeast(0.5)).goal(Bound::AtLeast(0.8)).note("why"));
        assert_eq!(aimed["aim"], 0.8);
        assert_eq!(aimed["note"], "why");
        assert_eq!((&aimed["held"], aimed["value"].is_null()), (&false.into(), true));
        assert!(aimed.get("upper").is_none());
    }

    #[test]
    fn people_read_figures_without_needless_places() {
        let texts =
            [(0.5, "0.5"), (1024.0, "1024"), (0.012_34, "0.01234"), (2.0, "2"), (0.0, "0"), (100.4, "100")];
        for (figure, text) in texts {
            assert_eq!(plain(figure), text);
        }
        assert_eq!(Bound::Between(0.98, 1.05).text(), "0.98 to 1.05");
        assert_eq!(Bound::Below(0.02).text(), "below 0.02");
        assert_eq!(plain(f64::NAN), "NaN");
    }
}
