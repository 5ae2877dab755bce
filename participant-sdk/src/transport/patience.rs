//! How long an interruption is bridged before requests fail. Coordinators tell it, so that one setting serves all processes.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use pactum_proto::headers::{PATIENCE_HEADER, TIME_LEFT_MAX};
use pactum_timers::coordinator::PATIENCE_MIN;
use tonic::metadata::MetadataMap;

/// The milliseconds that a coordinator has told last.
#[derive(Debug, Default)]
pub(crate) struct Patience(AtomicU64);

impl Patience {
    /// Reads the response of a new stream.
    pub(crate) fn learn(&self, response: &MetadataMap) {
        let told = response.get(PATIENCE_HEADER).and_then(|value| value.to_str().ok()?.parse().ok());
        if let Some(millis) = told {
            self.0.store(millis, Ordering::Relaxed);
        }
    }

    /// False if all coordinators so far were too old to know of outages.
    pub(crate) fn is_told(&self) -> bool {
        self.0.load(Ordering::Relaxed) > 0
    }

    pub(crate) fn get(&self) -> Duration {
        Duration::from_millis(self.0.load(Ordering::Relaxed)).min(TIME_LEFT_MAX).max(PATIENCE_MIN.get())
    }

    /// Waits for that long, in steps. If this process is paused, it loses one step, and does not blame the other parts.
    pub(crate) async fn run_out(&self) {
        const STEP: Duration = Duration::from_millis(100);
        let mut waited = Duration::ZERO;
        while waited < self.get() {
            tokio::time::sleep(STEP).await;
            waited += STEP;
        }
    }
}
