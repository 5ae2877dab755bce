//! Remembers what each trap of a process does.
//!
//! A trap may spring just before the order to disarm it arrives. Its report then comes when the next trap is set already.
//! The report names only the step, also from released programs. So all traps of one step must have the same effect for as
//! long as the process lives.

use std::collections::BTreeMap;
use std::time::Duration;

/// What happens to a process that reaches a trap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    Kill,
    /// It is stopped for this time.
    Pause(Duration),
}

/// All traps that one run of a process has had.
#[derive(Debug, Default)]
pub(super) struct Traps(BTreeMap<&'static str, Effect>);

impl Traps {
    /// Notes a trap. Returns false if it must not be set, because its step has had a trap of the other kind.
    pub(super) fn add(&mut self, step: &'static str, effect: Effect) -> bool {
        let fits = self.effect(step).is_none_or(|old| (old == Effect::Kill) == (effect == Effect::Kill));
        if fits {
            self.0.insert(step, effect);
        }
        fits
    }

    pub(super) fn effect(&self, step: &str) -> Option<Effect> {
        self.0.get(step).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAUSE: Effect = Effect::Pause(Duration::from_secs(5));

    #[test]
    fn a_late_report_has_the_effect_of_its_own_trap() {
        for (first, second) in [(Effect::Kill, PAUSE), (PAUSE, Effect::Kill)] {
            let mut traps = Traps::default();
            assert!(traps.add("prepared", first) && traps.add("voted", second));
            assert_eq!((traps.effect("prepared"), traps.effect("voted")), (Some(first), Some(second)));
        }
    }

    #[test]
    fn a_step_keeps_its_kind_of_trap() {
        for (first, second) in [(Effect::Kill, PAUSE), (PAUSE, Effect::Kill)] {
            let mut traps = Traps::default();
            assert!(traps.add("prepared", first) && traps.add("prepared", first));
            assert!(!traps.add("prepared", second));
            assert_eq!(traps.effect("prepared"), Some(first));
        }
    }
}
