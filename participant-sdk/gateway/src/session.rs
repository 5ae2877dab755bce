//! The rules of a session at any kind of database: its [`calls`], the abort of an open branch, outages, and a clean stop. A
//! [`Dialect`] has what differs, in `session/postgres.rs` and `session/mysql.rs`.

mod calls;
mod helpers;
mod local;
mod managed;
pub(crate) mod mysql;
mod origin;
pub(crate) mod postgres;

use std::future::{pending, ready};
use std::ops::ControlFlow::{self, Break, Continue};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::OptionFuture;
use pactum::__private::{Enlistment, JoinError, Joining};
use pactum::application::Commit;
use pactum::{AbortReason, Certainty, Context, Outcome, Transaction};
use pactum_proto::v1::FailureKind;
use pactum_timers::gateway::{CLEAR_WITHIN, REASON_WITHIN};
use tokio::time::{Instant, sleep, sleep_until};

use self::local::Local;
use self::managed::Managed;
use crate::cancellable::Signals;
use crate::link::{Closed, Link};
use crate::metrics::{Ending, OpenBranch};
use crate::outcome::{receipt, why_aborted};
use crate::protocol::{Protocol, Report, Role};
use crate::refusals;
use crate::shared::{Peer, Served, Shared};

/// How often a statement of an aborted branch is cancelled. A cancellation misses a session that is between two statements.
const CANCEL_AGAIN: Duration = Duration::from_millis(250);

/// The session ends with this error, or goes on.
type Step = ControlFlow<Report>;

type Event<D> = <<D as Dialect>::Proxy as Protocol>::Event;

/// What differs between the kinds of database. The defaults are for one that needs nothing special.
pub(crate) trait Dialect: Sized + Send + Sync {
    type Proxy: Protocol;
    type Branch: AsRef<Enlistment> + Send + Sync;

    /// Whether the refusal of a call passes through the server, so that an open transaction fails there too.
    const REFUSES_THROUGH_SERVER: bool = false;

    /// Whether this event asks to commit the session's branch.
    fn is_commit(event: &Event<Self>) -> bool;

    fn handle(session: &mut Session<Self>, event: Event<Self>) -> impl Future<Output = Step> + Send;

    /// Cancels the running statement of the session's branch.
    fn cancel(&self) -> impl Future<Output = ()> + Send;

    /// Ends a statement that waits for the end of an outage.
    fn end_stalled_statement(_session: &mut Session<Self>) -> impl Future<Output = ()> + Send {
        ready(())
    }

    /// Gets the session ready to become a branch.
    fn admit(_link: &mut Link<Self::Proxy>) -> impl Future<Output = Result<(), Report>> + Send {
        ready(Ok(()))
    }

    /// Makes the session a branch of the context's transaction.
    fn lend(
        session: &mut Session<Self>,
        context: &Context,
        joining: Joining,
    ) -> impl Future<Output = Result<Self::Branch, JoinError>> + Send;

    /// Whether a join can look for prepared branches, and will probably find none.
    fn expects_none_prepared(&self) -> bool {
        false
    }

    fn found_none_prepared(_branch: &Self::Branch) -> bool {
        false
    }

    fn opened(proxy: &mut Self::Proxy, _branch: &Self::Branch, role: Role) {
        proxy.block().joined(role);
    }

    /// The names that the session's settings give its transaction and its application.
    fn names(_branch: &Self::Branch) -> [&str; 2] {
        ["", ""]
    }

    /// Waits for the answers that the client must get before that of a call.
    fn receive_pending_answers(
        _link: &mut Link<Self::Proxy>,
    ) -> impl Future<Output = Result<(), Report>> + Send {
        ready(Ok(()))
    }

    /// Returns whether the session has a transaction whose commit the gateway will see, and so can refuse.
    fn sees_commit(session: &Session<Self>) -> bool {
        session.open.is_some()
    }
}

/// A session after its login.
pub(crate) struct Session<D: Dialect> {
    link: Link<D::Proxy>,
    dialect: D,
    shared: Arc<Shared>,
    served: Arc<Served>,
    client: Peer,
    signals: Signals,
    open: Option<Open<D::Branch>>,
    local: Option<Local>,
    /// When to cancel the statement of an aborted branch next, and when to give up.
    clearing: Option<(Instant, Instant)>,
}

/// The session's transaction, as a branch. Dropping it aborts the global one.
struct Open<B> {
    branch: B,
    context: Context,
    root: Option<Transaction>,
    /// Set if a client library has opened it.
    managed: Option<Managed>,
    /// Whether the client sends the root's COMMIT soon after that of this joined branch, and leaves this session alone until then.
    commits_with_root: bool,
    _counted: OpenBranch,
}

impl<D: Dialect> Session<D> {
    pub(crate) fn new(
        (link, dialect): (Link<D::Proxy>, D),
        shared: Arc<Shared>,
        served: Arc<Served>,
        client: Peer,
        signals: Signals,
    ) -> Self {
        Self { link, dialect, shared, served, client, signals, open: None, local: None, clearing: None }
    }

    /// Serves the client until one side ends the connection, or the gateway stops.
    pub(crate) async fn run(mut self) {
        if let Some(error) = self.serve().await {
            self.link.proxy.end_with(&error);
        }
        self.note_server_failure();

        // The server would notice the end only after its statement.
        let was_open = self.open.take().is_some() || self.local.take().is_some();
        let must_cancel = (was_open || self.link.proxy.block().must_be_cleared) && self.link.proxy.is_busy();
        tokio::join!(self.link.close(), OptionFuture::from(must_cancel.then(|| self.dialect.cancel())));
    }

    async fn serve(&mut self) -> Option<Report> {
        let (mut closing, mut is_closing) = (pin!(self.shared.closing.clone().cancelled_owned()), false);
        let mut leaving = pin!(self.shared.leaving.clone().cancelled_owned());
        let mut stalled = self.signals.stalled.subscribe();
        let mut is_leaving = false;
        loop {
            let aborted = self.open.as_ref().map(|open| open.branch.as_ref().aborted());
            let deadline = self.local.as_ref().map(|local| sleep_until(local.deadline()));
            let cancel_at = self
                .clearing
                .filter(|_| self.link.proxy.block().must_be_cleared)
                .map(|(next, _)| sleep_until(next));
            let step = tokio::select! {
                biased;
                () = or_never(aborted) => self.aborted().boxed().await,
                () = or_never(deadline) => {
                    self.doom(refusals::too_late());
                    Continue(())
                }
                () = or_never(cancel_at) => self.cancel_statement().boxed().await,
                Ok(()) = stalled.changed() => D::end_stalled_statement(self).map(Continue).boxed().await,
                () = &mut leaving, if !is_leaving => {
                    is_leaving = true;
                    self.link.proxy.leave();
                    Continue(())
                }
                () = &mut closing, if is_leaving && !is_closing => {
                    is_closing = true;
                    Continue(())
                }
                event = self.link.next(is_closing) => match event {
                    // In a box, so that a session that only forwards needs little memory.
                    Ok(Some(event)) => self.handle_unless_down(event).boxed().await,
                    Ok(None) => Break(refusals::stopping()),
                    Err(lost @ Closed::Server) if self.open.is_some() && !self.link.proxy.has_client_left() => {
                        self.link.proxy.server_failure().get_or_insert_with(|| refusals::down(&lost.to_string()));
                        return None;
                    }
                    Err(Closed::Client | Closed::Server) => return None,
                    Err(Closed::Down(outage)) => Break(refusals::down(&outage)),
                    Err(Closed::Fault(fault)) => {
                        self.shared.metrics.malformed();
                        tracing::warn!(database = self.served.name(), %fault, "a connection breaks the protocol, and is closed");
                        Break(refusals::malformed(&fault))
                    }
                },
            };
            if let Break(error) = step {
                return Some(error);
            }
        }
    }

    /// Reports the first error of a branch that has ended without a commit.
    fn note_server_failure(&mut self) {
        if let Some(error) = self.link.proxy.server_failure().take() {
            let is_late = self.open.as_ref().is_some_and(|open| open.context.is_past_lock_limit());
            self.served.note_failure(pactum_proto::failure::of_statement(is_late), &self.client, &error);
        }
    }

    /// Reports that the gateway has refused to begin or commit a branch.
    fn note_refusal(&self, error: &Report) {
        self.served.note_failure(FailureKind::Pactum, &self.client, error);
    }

    /// Ends the session if its database goes down meanwhile. If a branch is left prepared, a scan finds it after the outage.
    async fn handle_unless_down(&mut self, event: Event<D>) -> Step {
        let root = self.open.as_ref().filter(|open| open.root.is_some() && D::is_commit(&event));
        let committing = root.map(|open| open.context.clone());
        // The coordinator learns of the outage too, and usually has a definite answer for a commit.
        let down = self
            .served
            .database
            .resource()
            .outage()
            .then(|outage| sleep(REASON_WITHIN.get()).map(|()| outage));
        let (began, shared, is_commit) = (Instant::now(), Arc::clone(&self.shared), committing.is_some());
        let down = down.then(async |outage| {
            sleep_until(if is_commit { began + shared.pactum.patience() } else { began }).await;
            outage
        });
        tokio::select! {
            biased;
            step = D::handle(self, event) => step,
            outage = down => Break(match committing {
                Some(context) => {
                    self.served.metrics.ended(Ending::Unknown);
                    refusals::unknown(&outage, &receipt(&context))
                }
                None => refusals::down(&outage),
            }),
        }
    }

    /// The gateway does not let a branch commit. Returns the client's error.
    fn refuse_commit(&self, reason: &AbortReason) -> Report {
        let error = refusals::aborted(reason);
        self.note_refusal(&error);
        self.served.metrics.ended(Ending::Aborted);
        error
    }

    /// The client's error for a branch that could not be prepared. `is_aborted` is ready if a hook had come first.
    async fn not_prepared(
        &mut self,
        context: &Context,
        root: Option<Transaction>,
        reason: &AbortReason,
        is_aborted: impl Future<Output = ()>,
    ) -> Report {
        self.served.metrics.ended(Ending::Aborted);
        if is_aborted.now_or_never().is_some() {
            return why_aborted(&self.shared, context).await;
        }
        if let Some(root) = root {
            tokio::spawn(root.abort().message(&reason.without_values().message).into_future());
        }
        refusals::not_prepared(reason, self.link.error.take())
    }

    /// The branch has ended without being prepared.
    fn end(&mut self, ending: Ending) -> Option<Open<D::Branch>> {
        if self.local.take().is_some() || self.open.is_some() {
            self.served.metrics.ended(ending);
        }
        self.open.take()
    }

    /// The global transaction has aborted while the client works.
    async fn aborted(&mut self) -> Step {
        if let Some(open) = &self.open {
            let error = why_aborted(&self.shared, &open.context).await;
            self.doom(error);
        }
        Continue(())
    }

    /// Frees the locks of the session's transaction. Its client gets this error from now on.
    fn doom(&mut self, error: Report) {
        self.link.proxy.block().doom(error);
        self.clearing = Some((Instant::now(), Instant::now() + CLEAR_WITHIN.get()));
        self.end(Ending::Aborted);
    }

    async fn cancel_statement(&mut self) -> Step {
        let Some((next, end)) = &mut self.clearing else { return Continue(()) };
        if Instant::now() >= *end {
            return Break(refusals::aborted_for(
                "its session was busy, and is closed to free its locks",
                false,
            ));
        }
        if self.link.proxy.is_busy() {
            self.dialect.cancel().await;
        }
        *next = Instant::now() + CANCEL_AGAIN;
        Continue(())
    }
}

async fn or_never(future: Option<impl Future<Output = ()>>) {
    match future {
        Some(future) => future.await,
        None => pending().await,
    }
}

/// Commits a root whose own branch can commit. Returns a warning for the client, or its error.
async fn decide(commit: Commit, context: &Context) -> (Ending, Result<Option<Report>, Report>) {
    match commit.outcome().await {
        Ok(outcome) if outcome.heuristic().is_some() => {
            let why =
                "a branch has ended against the decision, or its end cannot be proved: compare the databases";
            (Ending::Unknown, Err(refusals::unknown(why, &receipt(context))))
        }
        Ok(Outcome::Committed { unfinished, .. }) => {
            let mut names: Vec<&str> = unfinished.iter().map(|branch| branch.resource.as_str()).collect();
            names.sort_unstable();
            names.dedup();
            let late = (!names.is_empty()).then(|| {
                Report::warning(&format!(
                    "the transaction has committed, but is not visible in {} yet",
                    names.join(" and ")
                ))
            });
            (Ending::Committed, Ok(late))
        }
        Ok(Outcome::Aborted { reason, .. }) => (Ending::Aborted, Err(refusals::aborted(&reason))),
        Err(error) if error.certainty() == Certainty::DidNotHappen => {
            let may_repeat = error.refusal().is_some_and(|refusal| refusal.retry_after().is_some());
            (Ending::Aborted, Err(refusals::aborted_for(&error.to_string(), may_repeat)))
        }
        Err(error) => {
            tracing::warn!(%error, "a client is told that its commit is unknown");
            (Ending::Unknown, Err(refusals::unknown(&error.to_string(), &receipt(context))))
        }
    }
}
