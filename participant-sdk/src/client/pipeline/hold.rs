//! Makes a coordinator that is shutting down wait for the transactions which this process has begun with it.
//!
//! Beginning a transaction sends no request, so the coordinator may not know of these transactions. Each transaction
//! therefore keeps a *hold*, and the process tells the coordinator when the last hold is dropped.

use std::future::pending;

use tokio::sync::mpsc;

/// A hold is a sender that never sends, so its receiver learns when all clones are dropped. Each transaction has a
/// clone. The stream to the coordinator (the pipeline) keeps one too, for as long as the coordinator takes new
/// transactions.
pub(in crate::client) type Hold = mpsc::Sender<!>;

/// The holds for one coordinator. They stay valid if the stream breaks and is opened again.
#[derive(Debug, Default)]
pub(super) struct Holds {
    given: Option<(mpsc::WeakSender<!>, mpsc::Receiver<!>)>,
    /// Whether the coordinator waits to hear that no hold is left.
    is_awaited: bool,
}

impl Holds {
    /// Call this for each `Welcome` message of the coordinator, which says whether it accepts new transactions. If it
    /// does, returns a [`Hold`]. Each new transaction keeps a clone of it, which makes the coordinator wait for that
    /// transaction before it shuts down.
    pub(super) fn welcomed(&mut self, takes_new: bool) -> Option<Hold> {
        self.is_awaited = !takes_new;
        takes_new.then(|| {
            self.given.as_ref().and_then(|(hold, _)| hold.upgrade()).unwrap_or_else(|| {
                let (hold, dropped) = mpsc::channel(1);
                self.given = Some((hold.downgrade(), dropped));
                hold
            })
        })
    }

    /// Waits until the coordinator is shutting down and no hold is left, so that the caller can tell the coordinator
    /// that all transactions have ended. Cancelling this future loses nothing.
    pub(super) async fn released(&mut self) {
        if !self.is_awaited {
            return pending().await;
        }
        if let Some((_, dropped)) = &mut self.given {
            dropped.recv().await;
        }
        self.is_awaited = false;
    }
}
