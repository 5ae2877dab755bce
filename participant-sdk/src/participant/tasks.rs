//! The tasks of a participant. If one panics, the participant *fails*: it stops as in a crash.
//!
//! Half a participant would stay attached, and coordinators would go on asking it for branches that it never ends. Once it has
//! left, they ask another process with the same resource.

use std::sync::Arc;

use pactum_guards::panics::on_panic;
use tokio_util::task::TaskTracker;

use super::state::ParticipantState;
use super::streams::status::SessionState;

#[derive(Clone, Debug)]
pub(crate) struct Tasks {
    tracker: TaskTracker,
    shared: Arc<ParticipantState>,
}

impl Tasks {
    pub(crate) fn new(shared: Arc<ParticipantState>) -> Self {
        Self { tracker: TaskTracker::new(), shared }
    }

    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let shared = Arc::clone(&self.shared);
        self.tracker.spawn(on_panic(task, move |panic| fail(&shared, panic)));
    }

    /// Waits until every task has ended.
    pub(crate) async fn ended(&self) {
        self.tracker.close();
        self.tracker.wait().await;
    }
}

fn fail(shared: &ParticipantState, panic: &str) {
    let failure = shared
        .failure
        .get_or_init(|| format!("a task of the participant has panicked ({panic}): restart this process"));
    shared.stop.cancel();
    shared.sessions.send_modify(|sessions| {
        for session in sessions.values_mut() {
            session.state = SessionState::Detached { problem: failure.clone() };
        }
    });
    // The line comes last, since a subscriber may block.
    tracing::error!(instance = %shared.instance, "{failure}");
}
