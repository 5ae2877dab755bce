//! Decides when an application begins its next transfer.
//!
//! A few transfers are *fresh*. One that takes long probably waits for a process that is gone, and makes room for
//! another. Otherwise all transfers would soon wait for the same coordinator.
//!
//! On a slow machine every transfer takes long, and more of them would make it slower, until all miss their deadlines.
//! So a transfer makes room only for a credit, which another one has earned by committing quickly.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

const FRESH_FOR: Duration = Duration::from_millis(400);

#[derive(Debug)]
pub(super) struct Throttle {
    all: Arc<Semaphore>,
    fresh: Arc<Semaphore>,
    credits: Arc<Semaphore>,
    all_max: usize,
}

/// The right to make one transfer.
#[derive(Debug)]
pub(super) struct Turn {
    _all: OwnedSemaphorePermit,
    fresh: OwnedSemaphorePermit,
    credits: Arc<Semaphore>,
    credits_max: usize,
}

impl Throttle {
    pub(super) fn new(fresh_max: usize, all_max: usize) -> Self {
        let [all, fresh, credits] = [all_max, fresh_max, 0].map(|permits| Arc::new(Semaphore::new(permits)));
        Self { all, fresh, credits, all_max }
    }

    pub(super) async fn turn(&self) -> Turn {
        Turn {
            _all: Arc::clone(&self.all).acquire_owned().await.expect("it is never closed"),
            fresh: Arc::clone(&self.fresh).acquire_owned().await.expect("it is never closed"),
            credits: Arc::clone(&self.credits),
            credits_max: self.all_max,
        }
    }
}

impl Turn {
    /// Runs a transfer, which returns whether it has committed.
    pub(super) async fn run(self, transfer: impl Future<Output = bool>) {
        tokio::pin!(transfer);
        if let Ok(is_committed) = tokio::time::timeout(FRESH_FOR, &mut transfer).await {
            if is_committed && self.credits.available_permits() < self.credits_max {
                self.credits.add_permits(1);
            }
            return;
        }
        tokio::select! {
            _ = &mut transfer => return,
            Ok(credit) = self.credits.acquire() => credit.forget(),
        }
        drop(self.fresh);
        transfer.await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_slow_transfer_makes_room_only_for_a_quick_commit() {
        let throttle = Throttle::new(1, 9);
        for is_committed in [true, false] {
            throttle.turn().await.run(async { is_committed }).await;
        }
        for _ in 0..2 {
            let turn = tokio::time::timeout(pactum_test_kit::wait::SOON, throttle.turn()).await.unwrap();
            tokio::spawn(turn.run(std::future::pending()));
        }
        tokio::time::timeout(FRESH_FOR * 2, throttle.turn()).await.unwrap_err();
    }
}
