//! What the gateway does at each event of a session: the four calls, COMMIT, and the abort of an open branch.

use std::future::pending;
use std::ops::ControlFlow::{self, Break, Continue};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use http::{HeaderMap, HeaderValue};
use pactum::application::Commit;
use pactum::context::{ENLISTED_HEADER, TIME_LEFT_MAX};
use pactum::resource::postgres::{JoinError, LentBranch};
use pactum::{
    AbortKind, AbortReason, Branch, Certainty, Context, Outcome, Standing, Transaction, TransactionId,
};
use pactum_proto::headers::{self, EnlistedHeader};
use tokio::time::{Instant, sleep_until, timeout};

use crate::database::Cancel;
use crate::link::{Closed, Link};
use crate::metrics::{Ending, OpenBranch};
use crate::protocol::scan::Function;
use crate::protocol::{Event, Report, Role};
use crate::refusals;
use crate::shared::{Served, Shared};

/// How long to wait for the reason of an abort. The branch keeps its locks meanwhile.
const REASON_WITHIN: Duration = Duration::from_millis(500);

/// How often a statement of an aborted branch is cancelled. A cancellation misses a session that is between two statements.
const CANCEL_AGAIN: Duration = Duration::from_millis(250);

/// After this time the session of an aborted branch is closed, if its transaction could not be rolled back.
const CLEAR_WITHIN: Duration = Duration::from_secs(5);

/// The session ends with this error, or goes on.
type Step = ControlFlow<Report>;

/// A session after its login.
pub(crate) struct Session {
    link: Link,
    shared: Arc<Shared>,
    served: Arc<Served>,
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
    _counted: OpenBranch,
}

/// A call has failed.
enum Failed {
    Refused(Report),
    Fatal(Report),
}

impl From<Report> for Failed {
    fn from(error: Report) -> Self {
        Self::Refused(error)
    }
}

impl Session {
    pub(crate) fn new(link: Link, shared: Arc<Shared>, served: Arc<Served>, cancel: Cancel) -> Self {
        Self { link, shared, served, cancel, open: None, clearing: None }
    }

    /// Serves the client until one side ends the connection, or the gateway stops.
    pub(crate) async fn run(mut self) {
        if let Some(error) = self.serve().await {
            self.link.relay.end_with(&error);
        }
        // The server would notice the end only after its statement.
        let must_cancel =
            (self.open.take().is_some() || self.link.relay.must_be_cleared()) && self.link.relay.is_busy();
        let cancelling = async {
            if must_cancel {
                self.cancel.send().await;
            }
        };
        tokio::join!(self.link.close(), cancelling);
    }

    async fn serve(&mut self) -> Option<Report> {
        let (mut closing, mut is_closing) = (pin!(self.shared.closing.clone().cancelled_owned()), false);
        loop {
            let aborted = self.open.as_ref().map(|open| open.branch.aborted());
            let cancel_at = self
                .clearing
                .filter(|_| self.link.relay.must_be_cleared())
                .map(|(next, _)| sleep_until(next));
            let step = tokio::select! {
                biased;
                () = or_never(aborted) => self.aborted().boxed().await,
                () = or_never(cancel_at) => self.cancel_statement().boxed().await,
                () = &mut closing, if !is_closing => {
                    is_closing = true;
                    Continue(())
                }
                event = self.link.next(is_closing) => match event {
                    // In a box, so that a session that only relays needs little memory.
                    Ok(Some(event)) => self.handle(event).boxed().await,
                    Ok(None) => Break(refusals::stopping()),
                    Err(Closed::Client | Closed::Server) => return None,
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

    async fn handle(&mut self, event: Event) -> Step {
        self.link.error = None;
        match event {
            Event::Call(function, argument) => {
                let argument = argument.as_deref().map(str::trim);
                let result = match function {
                    Function::Begin => self.begin(argument).await,
                    Function::Join => self.join(argument).await,
                    Function::Include => self.include(argument).map_err(Failed::from),
                    Function::Outcome => outcome(&self.shared, argument).await.map_err(Failed::from),
                };
                match result {
                    Ok(value) => self.link.relay.answer(&value),
                    Err(Failed::Refused(error)) if !self.link.is_lost() => self.link.relay.refuse(error),
                    Err(Failed::Refused(error) | Failed::Fatal(error)) => return Break(error),
                }
            }
            Event::Commit(flaw) => return self.commit(flaw).await,
            Event::RolledBack => self.end(Ending::RolledBack),
            Event::Escaped => {
                let transaction = self.open.as_ref().map(|open| tracing::field::display(open.context.id()));
                tracing::error!(
                    database = self.served.name(),
                    transaction,
                    "a client has closed the guard of its branch and committed it alone: the databases may disagree"
                );
                self.open = None;
                self.served.metrics.ended(Ending::Escaped);
                return Break(refusals::escaped());
            }
            Event::Clear => return self.clear().await,
            Event::FirstStatement => {
                if let Some(open) = &self.open
                    && let Err(error) = open.branch.restart(&mut self.link).await
                {
                    return Break(refusals::not_joined(&error));
                }
            }
            Event::Replied(_) => {}
        }
        Continue(())
    }

    async fn begin(&mut self, seconds: Option<&str>) -> Result<String, Failed> {
        let time = seconds
            .map_or(Some(self.shared.options.timeout), |text| text.parse().ok().map(Duration::from_secs));
        let Some(time) = time.filter(|time| !time.is_zero() && *time <= TIME_LEFT_MAX) else {
            let hint = "Give a whole number of seconds from 1 to 3600, or nothing.";
            return Err(refusals::invalid("the timeout of pactum.begin is invalid", hint).into());
        };
        if self.shared.draining.is_cancelled() {
            return Err(
                refusals::unavailable("the gateway is shutting down, and begins no transactions").into()
            );
        }
        let root =
            self.shared.pactum.begin().timeout(time).await.map_err(|error| refusals::not_begun(&error))?;
        let context = root.context().clone();
        self.enlist(context.clone(), Some(root)).await?;
        Ok(headers::format_context(&context.id(), context.time_left()))
    }

    async fn join(&mut self, context: Option<&str>) -> Result<String, Failed> {
        let context = Context::parse(context.unwrap_or_default()).map_err(|error| {
            let hint = "Pass the result of pactum.begin, or the header pactum-context of the request.";
            refusals::invalid(&format!("pactum.join needs a context: {}", error.rule), hint)
        })?;
        let branch = self.enlist(context, None).await?;
        Ok(list(vec![branch]))
    }

    async fn enlist(&mut self, context: Context, root: Option<Transaction>) -> Result<Branch, Failed> {
        if let Some(problem) = self.served.watch.problem_now(&self.served.database).await {
            return Err(refusals::unavailable(&problem).into());
        }
        let branch = match self.served.database.resource().join(&context, &mut self.link).await {
            Ok(branch) => branch,
            // A new connection goes where the address leads now.
            Err(JoinError::Elsewhere(problem)) => return Err(Failed::Fatal(refusals::unavailable(&problem))),
            Err(JoinError::Branch(error)) => return Err(refusals::not_joined(&error).into()),
            Err(error) => return Err(refusals::other_login(&error.to_string()).into()),
        };
        self.link.relay.joined(if root.is_some() { Role::Root } else { Role::Joined });
        if branch.keeps_snapshot() {
            self.link.relay.took_snapshot(branch.is_serializable());
        }
        let enlisted = branch.enlisted().clone();
        self.open =
            Some(Open { branch, context, root, _counted: self.served.metrics.open(&self.shared.branches) });
        Ok(enlisted)
    }

    fn include(&self, enlisted: Option<&str>) -> Result<String, Report> {
        let enlisted = enlisted.unwrap_or_default();
        let invalid = |problem: &str| {
            let hint = "Pass the result of pactum.join, or the header pactum-enlisted of the response. If there is none, the \
                 service has not joined, and may have committed its work alone.";
            refusals::invalid(&format!("pactum.include needs a list of branches: {problem}"), hint)
        };
        if enlisted.is_empty() {
            return Err(invalid("it is empty"));
        }
        headers::parse_enlisted(enlisted).map_err(|error| invalid(error.rule))?;
        let value = HeaderValue::from_str(enlisted).map_err(|error| invalid(&error.to_string()))?;
        let open = self.open.as_ref().ok_or_else(|| refusals::aborted_for("it is not open", false))?;
        open.context.record_response(&HeaderMap::from_iter([(
            http::HeaderName::from_static(ENLISTED_HEADER),
            value,
        )]));
        Ok(receipt(&open.context))
    }

    /// `flaw`: why the branch cannot commit.
    async fn commit(&mut self, flaw: Option<&str>) -> Step {
        let Some(Open { branch, context, root, _counted }) = self.open.take() else {
            let error = self.link.relay.doomed().cloned();
            return self
                .fail_commit(error.unwrap_or_else(|| refusals::aborted_for("it is not open", false)))
                .await;
        };
        if let Some(flaw) = flaw {
            branch.fail(AbortReason::new(AbortKind::LocalFailure, flaw)).await;
            self.served.metrics.ended(Ending::Aborted);
            drop(root);
            return self.fail_commit(refusals::aborted_for(flaw, false)).await;
        }
        let (is_aborted, order) = (branch.aborted(), branch.commit_order());
        let returned = match branch.prepare(&mut self.link).await {
            Ok(returned) => returned,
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
        let Some(root) = root else {
            self.served.metrics.ended(Ending::Prepared);
            self.link.relay.committed(None);
            return Continue(());
        };
        let (ending, result) = decide(order.into_iter().fold(root.commit(), Commit::order), &context).await;
        self.served.metrics.ended(ending);
        match result {
            Ok(warning) => self.link.relay.committed(warning.as_ref()),
            // A rollback would have undone the settings, and the client expects that.
            Err(error) if ending == Ending::Unknown || returned.has_other_settings => return Break(error),
            Err(error) => self.link.relay.refuse(error),
        }
        Continue(())
    }

    async fn fail_commit(&mut self, error: Report) -> Step {
        if self.link.relay.is_in_transaction() {
            timeout(CLEAR_WITHIN, self.link.commands(&["ROLLBACK"])).await.ok();
        }
        if self.link.is_lost() || self.link.relay.is_in_transaction() {
            return Break(error);
        }
        self.link.relay.refuse(error);
        Continue(())
    }

    /// The branch has ended without being prepared.
    fn end(&mut self, ending: Ending) {
        if self.open.take().is_some() {
            self.served.metrics.ended(ending);
        }
    }

    /// The global transaction has aborted while the client works.
    async fn aborted(&mut self) -> Step {
        if let Some(open) = &self.open {
            let error = why_aborted(&self.shared, &open.context).await;
            self.link.relay.doom(error);
            self.clearing = Some((Instant::now(), Instant::now() + CLEAR_WITHIN));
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
        if self.link.relay.is_busy() {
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
        match timeout(CLEAR_WITHIN, self.link.commands(&commands)).await {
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

/// Commits a root whose own branch is prepared. Returns a warning for the client, or its error.
async fn decide(commit: Commit, context: &Context) -> (Ending, Result<Option<Report>, Report>) {
    match commit.await {
        Ok(outcome) if outcome.heuristic().is_some() => {
            let why =
                "a branch has ended against the decision, or its end cannot be proved: compare the databases";
            (Ending::Unknown, Err(refusals::unknown(why, &receipt(context))))
        }
        Ok(Outcome::Committed { unfinished, .. }) => {
            let late = unfinished.first().map(|branch| {
                Report::warning(&format!(
                    "the transaction has committed, but is not visible in {} yet",
                    branch.resource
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

/// The error for a branch that a hook has taken before its COMMIT. Only the coordinator knows whether repeating may help.
async fn why_aborted(shared: &Shared, context: &Context) -> Report {
    match timeout(REASON_WITHIN, shared.pactum.outcome(context.id(), [])).await {
        Ok(Ok(Standing::Decided(Outcome::Aborted { reason, .. }))) => refusals::aborted(&reason),
        Ok(_) | Err(_) if context.time_left().is_zero() => {
            refusals::aborted_for("its deadline has passed", false)
        }
        Ok(_) | Err(_) => refusals::aborted_for("it has ended before this branch had committed", false),
    }
}

async fn outcome(shared: &Shared, receipt: Option<&str>) -> Result<String, Report> {
    let Some((id, branches)) = receipt.and_then(read_receipt) else {
        return Err(refusals::invalid(
            "pactum.outcome needs a receipt",
            "Pass the last result of pactum.include.",
        ));
    };
    let standing = shared.pactum.outcome(id, branches).await.map_err(|error| refusals::no_outcome(&error))?;
    Ok(String::from(match standing {
        Standing::Decided(outcome) if outcome.heuristic().is_some() => "heuristic",
        Standing::Decided(Outcome::Committed { .. }) => "committed",
        Standing::Decided(Outcome::Aborted { .. }) => "aborted",
        Standing::Pending => "pending",
        Standing::Unknown => "unknown",
        Standing::NoRecord => "no_record",
        Standing::Forgotten => "forgotten",
    }))
}

fn list(branches: Vec<Branch>) -> String {
    headers::format_enlisted(&EnlistedHeader { branches, ..EnlistedHeader::default() }).unwrap_or_default()
}

/// The transaction and its branches. With these, any coordinator gives a definite answer (law 9).
fn receipt(context: &Context) -> String {
    format!("{}/{}", headers::format_context(&context.id(), Duration::ZERO), list(context.enlisted()))
}

/// A context alone is a receipt without branches.
fn read_receipt(text: &str) -> Option<(TransactionId, Vec<Branch>)> {
    let (context, branches) =
        text.split_once('/').map_or((text, None), |(context, list)| (context, Some(list)));
    let branches = branches.map(headers::parse_enlisted).transpose().ok()?.unwrap_or_default().branches;
    Some((headers::parse_context(context).ok()?.0, branches))
}
