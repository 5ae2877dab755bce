//! Keeps a stopping coordinator until the transactions have ended that this process has begun there. A begin sends no request,
//! so only this process knows of them.

use std::convert::Infallible;
use std::future::pending;

use tokio::sync::mpsc;

/// Each transaction has a clone. So has the pipeline's state, as long as the coordinator takes new transactions.
pub(in crate::application) type Hold = mpsc::Sender<Infallible>;

/// The holds of one pipeline. They outlast a broken stream.
#[derive(Debug, Default)]
pub(super) struct Holds {
    given: Option<(mpsc::WeakSender<Infallible>, mpsc::Receiver<Infallible>)>,
    /// Whether the coordinator waits to hear that no hold is left.
    is_awaited: bool,
}

impl Holds {
    /// Call this for each Welcome. Returns the hold for new transactions, if the coordinator takes any.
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

    /// Returns when the coordinator must be told that no hold is left. The future may be dropped.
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
