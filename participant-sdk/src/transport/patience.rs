//! The *patience*: how long requests wait during an outage before they fail. Coordinators send the value to their
//! clients, so that one setting applies to all processes.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use pactum_proto::headers::{PATIENCE_HEADER, TIME_LEFT_MAX};
use pactum_timers::coordinator::PATIENCE_MIN;
use tonic::metadata::MetadataMap;

/// How many milliseconds requests wait during an outage before they fail. This is the value that a coordinator sent
/// most recently, or 0 if none has sent one.
#[derive(Debug, Default)]
pub(crate) struct Patience(AtomicU64);

impl Patience {
    /// Takes the patience from the response headers of a newly opened stream.
    pub(crate) fn learn(&self, response: &MetadataMap) {
        let told = response.get(PATIENCE_HEADER).and_then(|value| value.to_str().ok()?.parse().ok());
        if let Some(millis) = told {
            self.0.store(millis, Ordering::Relaxed);
        }
    }

    pub(crate) fn get(&self) -> Duration {
        Duration::from_millis(self.0.load(Ordering::Relaxed)).min(TIME_LEFT_MAX).max(PATIENCE_MIN.get())
    }

    /// Sleeps until the patience is over. The time is counted in short steps, so that a pause of this process counts as
    /// only one step and is not mistaken for an outage of a database or coordinator.
    pub(crate) async fn run_out(&self) {
        const STEP: Duration = Duration::from_millis(100);
        let mut waited = Duration::ZERO;
        while waited < self.get() {
            tokio::time::sleep(STEP).await;
            waited += STEP;
        }
    }
}
