//! Keeps a coordinator from taking one that has just started for ended.
//!
//! The others are known from the last heartbeat. If a participant asks about a transaction of an owner that is not among
//! them, the core closes it. That is safe (law 4), but aborts the first transactions of a newcomer. So the first question
//! about an unknown owner waits for one more heartbeat, which is sent at once.

use std::collections::BTreeSet;

use pactum_core::id::Incarnation;
use pactum_timers::coordinator::NEWCOMER_WAIT;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

/// How many owners are remembered.
const LOOKED_FOR_MAX: usize = 1024;

#[derive(Debug, Default)]
pub(crate) struct Newcomers {
    state: Mutex<NewcomersState>,
    asked: Notify,
}

#[derive(Debug, Default)]
struct NewcomersState {
    /// A heartbeat has read the log after these had started.
    looked_for: BTreeSet<Incarnation>,
    waiting: Vec<oneshot::Sender<()>>,
}

impl Newcomers {
    /// Returns when the shards know this owner, if it is alive.
    pub(crate) async fn look_for(&self, owner: Incarnation) {
        let (waiting, looked) = oneshot::channel();
        {
            let mut state = self.state.lock();
            if state.looked_for.contains(&owner) {
                return;
            }
            state.waiting.retain(|waiting| !waiting.is_closed());
            state.waiting.push(waiting);
        }
        self.asked.notify_one();
        tokio::time::timeout(NEWCOMER_WAIT.get(), looked).await.ok();
        let mut state = self.state.lock();
        if state.looked_for.len() >= LOOKED_FOR_MAX {
            state.looked_for.clear();
        }
        state.looked_for.insert(owner);
    }

    /// Returns when a heartbeat is needed.
    pub(crate) async fn asked(&self) {
        self.asked.notified().await;
    }

    /// A heartbeat begins. Drop the result once the shards have its view.
    pub(crate) fn looking(&self) -> impl Sized + use<> {
        std::mem::take(&mut self.state.lock().waiting)
    }
}
