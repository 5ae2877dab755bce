//! Outages of databases and links. Recovery can be expected only when all of them work.

use std::sync::Arc;
use std::time::Instant;

use parking_lot::{Mutex, MutexGuard};

/// Counts the current outages, and remembers the end of the last.
#[derive(Clone, Debug, Default)]
pub(crate) struct Outages(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    current: u32,
    last_end: Option<Instant>,
}

/// An outage, which ends when this is dropped.
#[derive(Debug)]
pub(crate) struct Outage(Outages);

impl Outages {
    pub(crate) fn begin(&self) -> Outage {
        self.lock().current += 1;
        Outage(self.clone())
    }

    /// The moment from which a recovery is measured that became necessary at `since`: the end of the last outage, if
    /// that is later. `None` during an outage.
    pub(crate) fn recovery_start(&self, since: Instant) -> Option<Instant> {
        let state = self.lock();
        if state.current > 0 {
            return None;
        }
        Some(state.last_end.map_or(since, |end| end.max(since)))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

impl Drop for Outage {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.current -= 1;
        state.last_end = Some(Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recovery_is_measured_from_the_end_of_the_last_outage() {
        let (outages, start) = (Outages::default(), Instant::now());
        assert_eq!(outages.recovery_start(start), Some(start));
        let (one, two) = (outages.begin(), outages.begin());
        drop(one);
        assert_eq!(outages.recovery_start(start), None);
        drop(two);
        assert!(outages.recovery_start(start).unwrap() > start);
        let later = Instant::now();
        assert_eq!(outages.recovery_start(later), Some(later));
    }
}
