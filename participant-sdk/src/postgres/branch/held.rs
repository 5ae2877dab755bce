//! Keeps the session of a prepared branch from its pool until the outcome is known.
//!
//! For a `SET` without `LOCAL`, a PREPARE counts as a commit. After an abort, the pool's next user would get the role or the
//! tenant of the aborted work. The server does not list all settings, so they cannot be compared or restored. Instead, the
//! session returns only after a commit, and is closed otherwise.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Instant;

use pactum_core::id::PreparedName;
use pactum_timers::sdk::{ROLLBACK_TIME_MAX, SESSION_HOLD_MAX};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use crate::postgres::driver::Pooled;
use crate::sql::lock_waits::{Cancelling, Named, SessionName};
use crate::sql::pool::Doubtful;

/// A session whose branch is prepared or committed. Dropping it closes it.
pub(crate) struct EndedSession {
    pub(super) session: Doubtful<Box<dyn Pooled>>,
    pub(super) cancelling: Arc<Cancelling>,
    /// Otherwise it is in an empty transaction.
    pub(super) is_idle: bool,
}

impl EndedSession {
    /// Returns the session to its pool.
    pub(super) fn release(self) {
        let Self { mut session, cancelling, is_idle } = self;
        if cancelling.is_over() && (is_idle || session.session().queue_roll_back()) {
            return drop(session.answered());
        }

        // The session cannot go back to the pool yet: a cancel request may still be on its way to it, or its empty
        // transaction needs a ROLLBACK that the driver cannot defer to the next use.
        tokio::spawn(async move {
            cancelling.over().await;
            if is_idle
                || matches!(timeout(ROLLBACK_TIME_MAX.get(), session.session().roll_back()).await, Ok(Ok(())))
            {
                drop(session.answered());
            }
        });
    }
}

/// The sessions of one resource that wait for an outcome.
#[derive(Default)]
pub(crate) struct HeldSessions(Arc<Mutex<HeldSessionsState>>);

type Release = Box<dyn FnOnce(bool) + Send>;

#[derive(Default)]
struct HeldSessionsState {
    sessions: HashMap<Named, (Instant, Release)>,
    has_sweeper: bool,
}

impl HeldSessions {
    /// `release` owns the session, and is told whether the transaction commits. Dropping it must close the session.
    pub(crate) fn hold(&self, name: &PreparedName, release: impl FnOnce(bool) + Send + 'static) {
        let mut state = self.0.lock();
        state.sessions.insert(SessionName::new(name).0, (Instant::now(), Box::new(release)));
        if !std::mem::replace(&mut state.has_sweeper, true) {
            tokio::spawn(sweep(Arc::downgrade(&self.0)));
        }
    }

    /// The branch's transaction is decided.
    pub(crate) fn end(&self, name: &PreparedName, commits: bool) {
        let held = self.0.lock().sessions.remove(&SessionName::new(name).0);
        if let Some((_, release)) = held {
            release(commits);
        }
    }
}

/// Closes the sessions whose outcome is late, so that an outage of the coordinators does not use up the pool.
async fn sweep(state: Weak<Mutex<HeldSessionsState>>) {
    loop {
        sleep(SESSION_HOLD_MAX.get() / 4).await;
        let Some(state) = state.upgrade() else { return };
        let mut state = state.lock();
        state.sessions.retain(|_, (since, _)| since.elapsed() < SESSION_HOLD_MAX.get());
        state.has_sweeper = !state.sessions.is_empty();
        if !state.has_sweeper {
            return;
        }
    }
}
