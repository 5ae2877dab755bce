//! Lets a snapshot get its connections before transactions that have not begun any work.

use std::time::Duration;

use tokio::time::{Instant, timeout_at};
use tokio_util::sync::{CancellationToken, DropGuard};

/// It is limited, because the holder of a connection may wait for a transaction that is held back.
const TIME_MAX: Duration = Duration::from_secs(1);

/// The precedence of one snapshot.
#[doc(hidden)]
#[derive(Clone, Debug)]
pub struct Precedence {
    over: CancellationToken,
    until: Instant,
}

impl Precedence {
    /// It ends early if the guard is dropped.
    pub(super) fn begin() -> (Self, DropGuard) {
        let over = CancellationToken::new();
        let guard = over.clone().drop_guard();
        (Self { over, until: Instant::now() + TIME_MAX }, guard)
    }

    /// Whether a transaction with this deadline should wait. One that has little time left does not.
    pub(crate) fn holds_back(&self, deadline: std::time::Instant) -> bool {
        !self.over.is_cancelled()
            && Instant::now() < self.until
            && (self.until + TIME_MAX).into_std() < deadline
    }

    pub(crate) async fn ended(&self) {
        timeout_at(self.until, self.over.cancelled()).await.ok();
    }
}
