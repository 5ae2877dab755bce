//! What the gateway does at each event of a session: COMMIT, the abort of an open branch, and the [`calls`].

mod calls;
mod managed;
mod origin;

use std::future::pending;
use std::ops::ControlFlow::{self, Break, Continue};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use pactum::application::Commit;
use pactum::resource::postgres::driver::Session as _;
use pactum::resource::postgres::{LentBranch, Position};
use pactum::{AbortKind, AbortReason, Certainty, CommitOrder, Context, Outcome, Transaction};
use pactum_proto::v1::FailureKind;
use pactum_timers::gateway::{CLEAR_WITHIN, REASON_WITHIN};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use self::managed::Managed;
use crate::database::Cancel;
use crate::link::{Closed, Link};
use crate::metrics::{Ending, OpenBranch};
use crate::outcome::{receipt, why_aborted};
use crate::protocol::{Event, Report};
use crate::refusals;
use crate::shared::{Peer, Served, Shared};

/// How often a statement of an aborted branch is cancelled. A cancellation misses a session that is between two statements.
const CANCEL_AGAIN: Duration = Duration::from_millis(250);

/// The session ends with this error, or goes on.
type Step = ControlFlow<Report>;

/// A session after its login.
pub(crate) struct Session {
    link: Link,
    shared: Arc<Shared>,
    served: Arc<Served>,
    client: Peer,
    cancel: Cancel,
    open: Option<Open>,
    /// When to cancel the statement of an aborted branch next, and when to give up.
    clearing: Option<(Instant, Instant)>,
}

/// The session's transaction, as a branch. Dropping it aborts the global one.
struct Open {
    branch: LentBranch,
    context: Context,
    root: Option<Transaction>,
    /// Set if a client library has opened it.
    managed: Option<Managed>,
    _counted: OpenBranch,
}

impl Session {
    pub(crate) fn new(
        link: Link,
        shared: Arc<Shared>,
        served: Arc<Served>,
        client: Peer,
        cancel: Cancel,
    ) -> Self {
        Self { link, shared, served, client, cancel, open: None, clearing: None }
    }

    /// Serves the client until one side ends the connection, or the gateway stops.
    pub(crate) async fn run(mut self) {
        if let Some(error) = self.serve().await {
            self.link.proxy.end_with(&error);
        }
        self.note_server_failure();

        // The server would notice the end only after its statement.
        let must_cancel =
            (self.open.take().is_some() || self.link.proxy.must_be_cleared()) && self.link.proxy.is_busy();
        let cancelling = async {
            if must_cancel {
                self.cancel.send().await;
            }
        };
        tokio::join!(self.link.close(), cancelling);
    }

    async fn serve(&mut self) -> Option<Report> {
        let (mut closing, mut is_closing) = (pin!(self.shared.closing.clone().cancelled_owned()), false);
        let mut leaving = pin!(self.shared.leaving.clone().cancelled_owned());
        let mut stalled = self.cancel.stalled.subscribe();
        loop {
            let aborted = self.open.as_ref().map(|open| open.branch.aborted());
            let cancel_at = self
                .clearing
                .filter(|_| self.link.proxy.must_be_cleared())
                .map(|(next, _)| sleep_until(next));
            let step = tokio::select! {
                biased;
                () = or_never(aborted) => self.aborted().boxed().await,
                () = or_never(cancel_at) => self.cancel_statement().boxed().await,
                Ok(()) = stalled.changed() => self.end_stalled_statement().boxed().await,
                () = &mut leaving, if !self.link.proxy.is_leaving => {
                    self.link.proxy.is_leaving = true;
                    Continue(())
                }
                () = &mut closing, if self.link.proxy.is_leaving && !is_closing => {
                    is_closing = true;
                    Continue(())
                }
                event = self.link.next(is_closing) => match event {
                    // In a box, so that a session that only forwards needs little memory.
                    Ok(Some(event)) => self.handle_unless_down(event).boxed().await,
                    Ok(None) => Break(refusals::stopping()),
                    Err(lost @ Closed::Server) if self.open.is_some() && !self.link.proxy.has_client_left() => {
                        self.link.proxy.server_failure.get_or_insert_with(|| refusals::down(&lost.to_string()));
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
        if let Some(error) = self.link.proxy.server_failure.take() {
            let is_late = self.open.as_ref().is_some_and(|open| open.context.is_past_lock_limit());
            self.served.note_failure(pactum_proto::failure::of_statement(is_late), &self.client, &error);
        }
    }

    /// Reports that the gateway has refused to begin or commit a branch.
    fn note_refusal(&self, error: &Report) {
        self.served.note_failure(FailureKind::Pactum, &self.client, error);
    }

    /// Ends the session if its database goes down meanwhile. If a branch is left prepared, a scan finds it after the outage.
    async fn handle_unless_down(&mut self, event: Event) -> Step {
        let root = self.open.as_ref().filter(|open| open.root.is_some() && matches!(event, Event::Commit(_)));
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
            step = self.handle(event) => step,
            outage = down => Break(match committing {
                Some(context) => {
                    self.served.metrics.ended(Ending::Unknown);
                    refusals::unknown(&outage, &receipt(&context))
                }
                None => refusals::down(&outage),
            }),
        }
    }

    /// Nothing is forwarded meanwhile, so the cancellation cannot hit a later statement.
    async fn end_stalled_statement(&mut self) -> Step {
        if self.link.proxy.is_busy() {
            self.link.proxy.cancel_reason.clone_from(&self.cancel.stalled.borrow());
            self.cancel.send().await;
        }
        Continue(())
    }

    async fn handle(&mut self, event: Event) -> Step {
        self.link.error = None;
        match event {
            Event::Call(function, argument) => {
                return self.call(function, argument.as_deref().map(str::trim)).await;
            }
            Event::Commit(flaw) => return self.commit(flaw).await,
            Event::LocalCommit => return self.commit_without_writes().await,
            Event::RolledBack => {
                self.note_server_failure();
                if let Some(open) = self.end(Ending::RolledBack) {
                    open.branch.withdraw().await;
                }
            }
            Event::Ping => return Break(refusals::stopping()),
            Event::NotBegun(error) => return Break(error),
            Event::ByHand(statement) => {
                self.served.metrics.ended(Ending::Aborted);
                let error = refusals::by_hand(statement);
                self.note_refusal(&error);
                return Break(error);
            }
            Event::Escaped => {
                let transaction = self.open.as_ref().map(|open| tracing::field::display(open.context.id()));
                tracing::error!(
                    database = self.served.name(),
                    transaction,
                    "a client has closed the guard of its branch and committed it alone: the databases may disagree"
                );
                if let Some(open) = self.open.take() {
                    self.served.escapes.note(open.context.id());
                }
                self.served.metrics.ended(Ending::Escaped);
                self.shared.report_escapes().await;
                return Break(refusals::escaped());
            }
            Event::Clear => return self.clear().await,
            Event::FirstStatement | Event::Unguarded => {
                let Some(Open { branch, .. }) = &self.open else { return Continue(()) };
                let link = &mut self.link;
                let marking =
                    if event == Event::Unguarded { branch.mark_again(link) } else { branch.restart(link) };
                if let Err(error) = marking.await {
                    return Break(refusals::not_joined(&error));
                }
            }
            Event::IsolationLevel(statement) => return self.set_level(&statement).await,
            Event::Replied(_) => {}
        }
        Continue(())
    }

    /// The call has run a query, so only a new local transaction accepts the statement.
    async fn set_level(&mut self, statement: &str) -> Step {
        if let Err(error) = self.link.commands(&["ROLLBACK AND CHAIN", statement]).await {
            let Some(sent) = self.link.error.take() else {
                return Break(refusals::unavailable(&error.to_string()));
            };
            self.link.proxy.refuse(sent);
            return Continue(());
        }
        if let Some(open) = &self.open
            && let Err(error) = open.branch.mark_again(&mut self.link).await
        {
            return Break(refusals::not_joined(&error));
        }
        self.link.proxy.level_is_set();
        Continue(())
    }

    /// `flaw`: why the branch cannot commit.
    async fn commit(&mut self, flaw: Option<&str>) -> Step {
        self.link.proxy.server_failure = None;
        let Some(Open { branch, context, mut root, managed, _counted }) = self.open.take() else {
            let error = self.link.proxy.doomed().cloned();
            return self
                .fail_commit(error.unwrap_or_else(|| refusals::aborted_for("it is not open", false)))
                .await;
        };
        let (is_aborted, order) = (branch.aborted(), branch.commit_order());
        let commits_last = root.is_some() && order.unwrap_or_default() == CommitOrder::Unlimited;
        let checked = match flaw.or(self.link.proxy.behind()) {
            Some(flaw) => Err(AbortReason::new(AbortKind::LocalFailure, flaw)),
            None => branch.claim_messages(&mut self.link, commits_last).await,
        };
        if let Err(reason) = checked {
            let error = refusals::aborted(&reason);
            self.note_refusal(&error);
            branch.fail(reason).await;
            self.served.metrics.ended(Ending::Aborted);
            drop(root);
            return self.fail_commit(error).await;
        }
        // A root's session waits for the decision, but a root commits after its other branches. A root of `pactum.begin` always
        // counts as one of several: Django's system check finds out with such a root whether a branch may NOTIFY.
        let position = match (&root, context.enlisted().len()) {
            (Some(_), 1) if managed.is_some() => Position::Alone,
            (Some(_), 1) => Position::First,
            (Some(_), _) if order == Some(CommitOrder::None) => Position::First,
            (None, _) if managed.is_some_and(Managed::commits_with_root) => Position::BesideRoot,
            _ => Position::Any,
        };
        let deciding = async {
            Some(decide(order.into_iter().fold(root.take()?.commit(), Commit::order), &context).await)
        };
        let (returned, decided) = match branch.commit_at(position, &mut self.link, deciding).await {
            Ok(ended) => ended,
            Err(reason) => {
                self.served.metrics.ended(Ending::Aborted);
                let error = match (is_aborted.now_or_never(), root) {
                    (Some(()), _) => why_aborted(&self.shared, &context).await,
                    (None, root) => {
                        if let Some(root) = root {
                            tokio::spawn(root.abort().message(&reason.message).into_future());
                        }
                        refusals::not_prepared(&reason, self.link.error.take())
                    }
                };
                return self.fail_commit(error).await;
            }
        };
        let (ending, result) = decided.unwrap_or((Ending::Prepared, Ok(None)));
        self.served.metrics.ended(ending);
        let is_lost = self.link.is_lost() || self.link.proxy.is_in_transaction();
        match result {
            Ok(warning) => self.link.proxy.committed(warning.as_ref()),
            // A rollback would have undone the settings, and the client expects that.
            Err(error) if ending == Ending::Unknown || returned.has_other_settings || is_lost => {
                return Break(error);
            }
            Err(error) => self.link.proxy.refuse(error),
        }
        if is_lost {
            Break(refusals::unavailable("the connection to the database is lost"))
        } else {
            Continue(())
        }
    }

    /// Also for a strict session: it is read-only by default, but some drivers begin each transaction with READ WRITE.
    async fn commit_without_writes(&mut self) -> Step {
        let behind = self.link.proxy.behind().map(|problem| refusals::aborted_for(problem, false));
        // A rollback to a savepoint may have closed it.
        let guard = "SELECT 1 FROM pg_catalog.pg_cursors WHERE name = 'pactum_behind'";
        let has_guard =
            behind.is_some() && self.link.query(guard, &[]).await.is_ok_and(|rows| !rows.is_empty());
        let commit: &[&str] = if has_guard { &["CLOSE pactum_behind", "COMMIT"] } else { &["COMMIT"] };
        let written = self
            .link
            .query("SELECT 1 WHERE pg_catalog.pg_current_xact_id_if_assigned() IS NOT NULL", &[])
            .await;
        if written.is_ok_and(|rows| rows.is_empty()) && self.link.commands(commit).await.is_ok() {
            self.link.proxy.committed(None);
            return Continue(());
        }
        let error = self.link.error.take().or(behind).unwrap_or_else(refusals::no_branch);
        self.fail_commit(error).await
    }

    async fn fail_commit(&mut self, error: Report) -> Step {
        if self.link.proxy.is_in_transaction() {
            timeout(CLEAR_WITHIN.get(), self.link.commands(&["ROLLBACK"])).await.ok();
        }
        if self.link.is_lost() || self.link.proxy.is_in_transaction() {
            return Break(error);
        }
        self.link.proxy.refuse(error);
        Continue(())
    }

    /// The branch has ended without being prepared.
    fn end(&mut self, ending: Ending) -> Option<Open> {
        self.open.take().inspect(|_| self.served.metrics.ended(ending))
    }

    /// The global transaction has aborted while the client works.
    async fn aborted(&mut self) -> Step {
        if let Some(open) = &self.open {
            let error = why_aborted(&self.shared, &open.context).await;
            self.link.proxy.doom(error);
            self.clearing = Some((Instant::now(), Instant::now() + CLEAR_WITHIN.get()));
        }
        self.end(Ending::Aborted);
        Continue(())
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
            self.cancel.send().await;
        }
        *next = Instant::now() + CANCEL_AGAIN;
        Continue(())
    }

    /// Frees the locks of an aborted branch. A failed transaction takes its place: outside of one, the client's next
    /// statements would commit by themselves. Closing the connection instead would crash some programs.
    async fn clear(&mut self) -> Step {
        let commands =
            ["ROLLBACK", "BEGIN", "SELECT pg_catalog.current_setting('pactum: the transaction has aborted')"];
        match timeout(CLEAR_WITHIN.get(), self.link.commands(&commands)).await {
            Ok(Err(error)) if error.sqlstate() == Some("42704") => Continue(()),
            Ok(_) | Err(_) => {
                Break(refusals::aborted_for("its session could not be rolled back, and is closed", false))
            }
        }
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
    match commit.await {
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
