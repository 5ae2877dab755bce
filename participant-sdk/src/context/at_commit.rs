//! The statements of `at_commit` run before all later work, which may need their rows and locks.
//!
//! They wait for the vote only while this context can start them in time: before the next `begin`, and before the next call
//! through the layer. A call with a header that was set by hand overtakes them, and so does the read of a store. The transaction then
//! aborts, and the next run of its closure lets no statement wait. Work after statements that wait in another service is refused too.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::task::{self, Poll, Waker};

use futures::future::BoxFuture;
use pactum_core::id::ResourceName;

use super::failure::incomplete;
use super::lessons::Lesson;
use super::state::{Context, Parts};

/// Runs the waiting statements of one resource.
type Run = Box<dyn FnOnce(Context) -> BoxFuture<'static, ()> + Send>;

#[derive(Default)]
pub(super) struct WaitingStatements {
    /// How many [`HeldResource`] exist.
    held: usize,
    /// By the resources' names, which is the order in which they would run at the vote.
    waiting: BTreeMap<ResourceName, Run>,
    /// While they run: who waits for that.
    running: Option<Vec<Waker>>,
    /// A resource of another service whose statements wait for the vote.
    elsewhere: Option<ResourceName>,
    /// A resource whose statements still waited when a call was sent that is not yet answered.
    overtaken: Option<ResourceName>,
    /// The same for calls that are answered. Their header may have been used for another call too.
    overtaken_earlier: Option<ResourceName>,
}

impl WaitingStatements {
    pub(super) fn note_call(&mut self) {
        self.note_unseen_call();
        self.overtaken = self.overtaken.take().or_else(|| self.elsewhere.clone());
    }

    /// Only the answer of a call is seen, branch by branch. Statements that wait elsewhere may be of the same call.
    pub(super) fn note_unseen_call(&mut self) {
        self.overtaken = self.overtaken.take().or_else(|| self.waiting.keys().next().cloned());
    }

    pub(super) fn note_all_answered(&mut self) {
        self.overtaken_earlier = self.overtaken.take().or(self.overtaken_earlier.take());
    }

    pub(super) fn note_reused_header(&mut self) {
        self.overtaken = self.overtaken.take().or(self.overtaken_earlier.take());
        self.note_unseen_call();
    }

    pub(super) fn note_elsewhere(&mut self, resource: &ResourceName) {
        self.elsewhere = Some(resource.clone());
    }

    pub(super) fn forget(&mut self) {
        self.waiting.clear();
    }
}

impl Parts {
    pub(super) fn check_call_after_statements(&mut self, worked_in: &ResourceName) {
        if let Some(waiting) = self.at_commit.overtaken.clone() {
            if self.at_commit.elsewhere.is_none() {
                self.lessons.add(Lesson::CallsByHand);
            }
            self.refuse_overtaking(worked_in, &waiting);
        }
    }

    pub(super) fn check_work_after_statements(&mut self, worked_in: &ResourceName) {
        if let Some(waiting) = self.at_commit.elsewhere.clone() {
            self.refuse_overtaking(worked_in, &waiting);
        }
    }

    fn refuse_overtaking(&mut self, worked_in: &ResourceName, waiting: &ResourceName) {
        self.failure.set_rollback_only(incomplete(&format!(
                "work in {worked_in} would run before the statements for {waiting} that were given to at_commit, without \
                 their rows and locks: call at_commit after all other work, or use begin instead"
            )));
    }

    /// Whether all later work must pass this context first. A connection that the program holds already does not.
    fn sees_later_work(&self) -> bool {
        self.at_commit.held == 0 && self.at_commit.running.is_none() && !self.lessons.has(Lesson::CallsByHand)
    }
}

impl Context {
    /// Whether statements could wait now. A called service does not learn what its caller does next.
    pub(crate) fn lets_statements_wait(&self) -> bool {
        self.is_own() && self.lock().sees_later_work()
    }

    /// Call this before statements for a resource are added. The vote runs the resources in the order of their names, so it would run
    /// the waiting statements of a later name too late. Those run now, unless the program has declined the waiting rule.
    pub(crate) async fn keep_order_before(&self, resource: &ResourceName) {
        let would_overtake = |parts: &Parts| {
            !parts.visibility.is_declined() && parts.at_commit.waiting.keys().any(|other| other > resource)
        };
        if would_overtake(&self.lock()) {
            self.run_statements().await;
        }
    }

    /// The resources whose statements run at the vote before those of this one, and whose locks must guard them.
    pub(crate) fn statements_before(&self, resource: &ResourceName) -> BTreeSet<ResourceName> {
        let parts = self.lock();
        let earlier = parts.at_commit.waiting.keys().filter(|other| *other < resource);
        earlier.filter(|_| !parts.visibility.is_declined()).cloned().collect()
    }

    /// The program reads a store now, from code that cannot await the statements and their locks.
    pub(crate) fn check_read_after_statements(&self, store: &ResourceName) {
        let mut parts = self.lock();
        let waiting = parts.at_commit.waiting.keys().next().cloned();
        if let Some(waiting) =
            waiting.filter(|_| !parts.visibility.is_declined() && !parts.branches.is_closed())
        {
            parts.lessons.add(Lesson::CallsByHand);
            parts.refuse_overtaking(store, &waiting);
        }
    }

    /// Calls `add`, unless statements cannot wait any more. `run` is called if later work comes.
    pub(crate) fn let_statements_wait<T>(
        &self,
        resource: &ResourceName,
        run: Run,
        add: impl FnOnce() -> T,
    ) -> Option<T> {
        let mut parts = self.lock();
        parts.sees_later_work().then(|| {
            parts.at_commit.waiting.insert(resource.clone(), run);
            add()
        })
    }

    /// Runs the statements that wait. If one fails, its branch votes no.
    pub(crate) async fn run_statements(&self) {
        poll_fn(|cx| self.poll_statements(cx)).await;
    }

    pub(super) fn poll_statements(&self, cx: &mut task::Context<'_>) -> Poll<()> {
        let mut parts = self.lock();
        if let Some(wakers) = &mut parts.at_commit.running {
            wakers.push(cx.waker().clone());
            return Poll::Pending;
        }
        if parts.at_commit.waiting.is_empty() || parts.branches.is_closed() {
            return Poll::Ready(());
        }
        let waiting = std::mem::take(&mut parts.at_commit.waiting);
        parts.at_commit.running = Some(vec![cx.waker().clone()]);
        drop(parts);
        let running = RunningStatements(self.clone());
        // A task, so that they run to their end even if the later work is dropped.
        tokio::spawn(async move {
            for run in waiting.into_values() {
                run(running.0.clone()).await;
            }
        });
        Poll::Pending
    }

    /// Waits for statements that have begun to run. The others are left for the vote.
    pub(super) async fn await_statements(&self) {
        if self.lock().at_commit.running.is_some() {
            self.run_statements().await;
        }
    }
}

/// Lets later work go on when it is dropped.
struct RunningStatements(Context);

impl Drop for RunningStatements {
    fn drop(&mut self) {
        let wakers = self.0.lock().at_commit.running.take();
        wakers.into_iter().flatten().for_each(Waker::wake);
    }
}

/// The program holds a resource, or is beginning one, until this is dropped. It could use it at any time.
#[derive(Debug)]
pub(crate) struct HeldResource(Context);

impl HeldResource {
    pub(crate) fn new(context: &Context) -> Self {
        context.lock().at_commit.held += 1;
        Self(context.clone())
    }

    /// The program adds work to a resource without locks.
    pub(crate) fn note_work(&self, resource: &ResourceName) {
        self.0.note_work(resource);
    }
}

impl Drop for HeldResource {
    fn drop(&mut self) {
        self.0.lock().at_commit.held -= 1;
    }
}
