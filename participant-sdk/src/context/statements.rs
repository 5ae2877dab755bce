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

use super::lessons::Lesson;
use super::{Context, Enlisted};

/// Runs the waiting statements of one resource.
type Run = Box<dyn FnOnce(Context) -> BoxFuture<'static, ()> + Send>;

#[derive(Default)]
pub(super) struct Statements {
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

impl Statements {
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

impl Enlisted {
    pub(super) fn check_call_after_statements(&mut self, worked_in: &ResourceName) {
        if let Some(waiting) = self.statements.overtaken.clone() {
            if self.statements.elsewhere.is_none() {
                self.lessons.add(Lesson::CallsByHand);
            }
            self.refuse_overtaking(worked_in, &waiting);
        }
    }

    pub(super) fn check_work_after_statements(&mut self, worked_in: &ResourceName) {
        if let Some(waiting) = self.statements.elsewhere.clone() {
            self.refuse_overtaking(worked_in, &waiting);
        }
    }

    fn refuse_overtaking(&mut self, worked_in: &ResourceName, waiting: &ResourceName) {
        self.set_rollback_only(&format!(
                "work in {worked_in} would run before the statements for {waiting} that were given to at_commit, without \
                 their rows and locks: call at_commit after all other work, or use begin instead"
            ));
    }

    /// Whether all later work must pass this context first. A connection that the program holds already does not.
    fn sees_later_work(&self) -> bool {
        self.held == 0 && self.statements.running.is_none() && !self.lessons.has(Lesson::CallsByHand)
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
        let would_overtake = |enlisted: &Enlisted| {
            !enlisted.sightings.is_declined
                && enlisted.statements.waiting.keys().any(|other| other > resource)
        };
        if would_overtake(&self.lock()) {
            self.run_statements().await;
        }
    }

    /// The resources whose statements run at the vote before those of this one, and whose locks must guard them.
    pub(crate) fn statements_before(&self, resource: &ResourceName) -> BTreeSet<ResourceName> {
        let enlisted = self.lock();
        let earlier = enlisted.statements.waiting.keys().filter(|other| *other < resource);
        earlier.filter(|_| !enlisted.sightings.is_declined).cloned().collect()
    }

    /// The program reads a store now, from code that cannot await the statements and their locks.
    pub(crate) fn check_read_after_statements(&self, store: &ResourceName) {
        let mut enlisted = self.lock();
        let waiting = enlisted.statements.waiting.keys().next().cloned();
        if let Some(waiting) = waiting.filter(|_| !enlisted.sightings.is_declined && !enlisted.read) {
            enlisted.lessons.add(Lesson::CallsByHand);
            enlisted.refuse_overtaking(store, &waiting);
        }
    }

    /// Calls `add`, unless statements cannot wait any more. `run` is called if later work comes.
    pub(crate) fn let_statements_wait<T>(
        &self,
        resource: &ResourceName,
        run: Run,
        add: impl FnOnce() -> T,
    ) -> Option<T> {
        let mut enlisted = self.lock();
        enlisted.sees_later_work().then(|| {
            enlisted.statements.waiting.insert(resource.clone(), run);
            add()
        })
    }

    /// Runs the statements that wait. If one fails, its branch votes no.
    pub(crate) async fn run_statements(&self) {
        poll_fn(|cx| self.poll_statements(cx)).await;
    }

    pub(super) fn poll_statements(&self, cx: &mut task::Context<'_>) -> Poll<()> {
        let mut enlisted = self.lock();
        if let Some(wakers) = &mut enlisted.statements.running {
            wakers.push(cx.waker().clone());
            return Poll::Pending;
        }
        if enlisted.statements.waiting.is_empty() || enlisted.read {
            return Poll::Ready(());
        }
        let waiting = std::mem::take(&mut enlisted.statements.waiting);
        enlisted.statements.running = Some(vec![cx.waker().clone()]);
        drop(enlisted);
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
        if self.lock().statements.running.is_some() {
            self.run_statements().await;
        }
    }

    /// Whether the transaction is known to have a branch of this resource.
    #[cfg(feature = "outbox")]
    pub(crate) fn has_used(&self, resource: &ResourceName) -> bool {
        self.lock().branches.iter().any(|branch| branch.resource == *resource)
    }

    /// Whether this resource was begun first, so that it commits last.
    #[cfg(feature = "outbox")]
    pub(crate) fn is_outermost(&self, resource: &ResourceName) -> bool {
        let enlisted = self.lock();
        enlisted
            .branches
            .iter()
            .find(|branch| !branch.id.is_remote() && !branch.id.is_of_store())
            .is_some_and(|first| first.resource == *resource)
    }

    /// Gives a resource that has only waiting statements the outermost place in the commit order.
    #[cfg(feature = "outbox")]
    pub(crate) fn commit_last(&self, resource: &ResourceName) {
        self.lock().branches.sort_by_key(|branch| branch.resource != *resource || !branch.id.works_at_vote());
    }
}

/// Lets later work go on when it is dropped.
struct RunningStatements(Context);

impl Drop for RunningStatements {
    fn drop(&mut self) {
        let wakers = self.0.lock().statements.running.take();
        wakers.into_iter().flatten().for_each(Waker::wake);
    }
}
