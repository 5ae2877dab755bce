//! Questions that wait for their answers.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use pactum_core::id::ResourceName;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

use crate::registry::session::Session;
use crate::wire::Answer;

/// The kind of answer that a call waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Expected {
    /// An answer about this resource.
    Examined(ResourceName),
    Overruled,
}

impl Expected {
    fn is(&self, answer: &Answer) -> bool {
        match (self, answer) {
            (Self::Examined(resource), Answer::Examined(examined)) => *resource == examined.resource,
            (Self::Overruled, Answer::Overruled { .. }) => true,
            (Self::Examined(_), Answer::Overruled { .. }) | (Self::Overruled, Answer::Examined(_)) => false,
        }
    }
}

/// All waiting calls. There are at most two for each open question of an operator. A call is removed when it is
/// dropped.
#[derive(Debug, Default)]
pub(super) struct Calls {
    next: AtomicU64,
    waiting: Mutex<HashMap<u64, OpenQuestion>>,
}

#[derive(Debug)]
struct OpenQuestion {
    session: Arc<Session>,
    expected: Expected,
    answer: oneshot::Sender<Answer>,
}

impl Calls {
    fn waiting(&self) -> MutexGuard<'_, HashMap<u64, OpenQuestion>> {
        self.waiting.lock()
    }

    /// Registers a call before it is sent.
    pub(super) fn begin(self: &Arc<Self>, session: &Arc<Session>, expected: Expected) -> QuestionGuard {
        let id = self.next.fetch_add(1, Ordering::Relaxed) + 1;
        let (sender, answer) = oneshot::channel();
        let waiting = OpenQuestion { session: Arc::clone(session), expected, answer: sender };
        self.waiting().insert(id, waiting);
        QuestionGuard { calls: Arc::clone(self), id, session: Arc::clone(session), answer }
    }

    /// Passes an answer to the call that expects it from that session. Returns whether there is one.
    pub(super) fn answered(&self, session: &Arc<Session>, id: u64, answer: Answer) -> bool {
        let mut waiting = self.waiting();
        let is_meant =
            |waits: &OpenQuestion| Arc::ptr_eq(&waits.session, session) && waits.expected.is(&answer);
        if !waiting.get(&id).is_some_and(is_meant) {
            return false;
        }
        let taken = waiting.remove(&id);
        drop(waiting);
        taken.is_some_and(|taken| taken.answer.send(answer).is_ok())
    }
}

/// One call. Dropping it removes it.
#[derive(Debug)]
pub(super) struct QuestionGuard {
    calls: Arc<Calls>,
    id: u64,
    session: Arc<Session>,
    answer: oneshot::Receiver<Answer>,
}

impl QuestionGuard {
    /// Its id on the wire.
    pub(super) fn id(&self) -> u64 {
        self.id
    }

    /// Waits for the answer; `None` if the session ends first.
    pub(super) async fn answer(mut self) -> Option<Answer> {
        tokio::select! {
            biased;
            answer = &mut self.answer => answer.ok(),
            () = self.session.gone.cancelled() => None,
        }
    }
}

impl Drop for QuestionGuard {
    fn drop(&mut self) {
        self.calls.waiting().remove(&self.id);
    }
}
