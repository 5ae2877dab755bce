//! The calls of the schema `pactum` that all kinds of database have, and how a branch is opened.

use std::collections::BTreeMap;
use std::ops::ControlFlow::{Break, Continue};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use http::{HeaderMap, HeaderValue};
use pactum::__private::{JoinError, Joining};
use pactum::application::Begin;
use pactum::context::ENLISTED_HEADER;
use pactum::{Branch, BranchError, Context, Transaction};
use pactum_proto::headers::{self, EnlistedHeader};

use super::{Dialect, Open, Session, Step, origin};
use crate::cancellable::cancellable;
use crate::catch_up::catch_up;
use crate::metrics::OpenBranch;
use crate::outcome::{outcome, receipt, why_aborted};
use crate::protocol::scan::Function;
use crate::protocol::{Protocol as _, Report, Role};
use crate::refusals;

/// A call has failed.
pub(super) enum Failed {
    Refused(Report),
    Fatal(Report),
}

impl From<Report> for Failed {
    fn from(error: Report) -> Self {
        Self::Refused(error)
    }
}

impl Failed {
    fn not_joined(database: &str, error: JoinError) -> Self {
        match error {
            // A new connection goes where the address leads now.
            JoinError::Elsewhere(problem) => Self::Fatal(refusals::unavailable(&problem)),
            JoinError::Branch(error) => refusals::not_joined(&error).into(),
            JoinError::SecondBranch => refusals::split(database).into(),
            JoinError::HasBegun => refusals::not_declared(database).into(),
            _ => refusals::other_login(&error.to_string()).into(),
        }
    }
}

/// How a transaction is begun.
pub(super) struct Root {
    pub(super) timeout: Duration,
    pub(super) name: Option<String>,
    pub(super) traceparent: Option<Arc<str>>,
    pub(super) has_separate_branches: bool,
}

impl<D: Dialect> Session<D> {
    /// Runs `enter`, `turn`, `finish`, `outcome` or `catch_up`.
    pub(super) async fn common_call(
        &mut self,
        function: Function,
        argument: Option<&str>,
    ) -> Result<String, Failed> {
        Ok(match function {
            Function::Enter => self.enter(argument).await?,
            Function::Turn => self.turn().await?,
            Function::Finish => self.finish(argument).await?,
            Function::Outcome => {
                cancellable(&self.signals.requested, outcome(&self.shared, argument)).await??
            }
            _ => {
                let (shared, served) = (Arc::clone(&self.shared), Arc::clone(&self.served));
                self.catch_up(catch_up(&shared, &served, argument).boxed()).await?
            }
        })
    }

    /// Gives the client the result of its call.
    pub(super) fn conclude(&mut self, function: Function, result: Result<String, Failed>) -> Step {
        if function.opens_branch()
            && let Err(Failed::Refused(error) | Failed::Fatal(error)) = &result
        {
            self.note_refusal(error);
        }
        match result {
            Ok(value) => self.link.proxy.answer(&value),
            Err(Failed::Refused(_)) if let Some(error) = self.instead_of_refusal() => return Break(error),
            Err(Failed::Refused(error)) if !self.link.is_lost() => self.link.proxy.refuse(error),
            Err(Failed::Refused(error) | Failed::Fatal(error)) => return Break(error),
        }
        Continue(())
    }

    /// The error that ends the session, if a refusal would have to go through a server that is listed as down.
    fn instead_of_refusal(&self) -> Option<Report> {
        let outage =
            self.served.database.resource().outage().now_or_never().filter(|_| D::REFUSES_THROUGH_SERVER)?;
        Some(refusals::down(&outage))
    }

    pub(super) async fn open_root(&mut self, options: Root) -> Result<(), Failed> {
        self.admit().await?;
        self.open_admitted_root(&options).await
    }

    pub(super) async fn open_admitted_root(&mut self, options: &Root) -> Result<(), Failed> {
        let begin = self.begin_root(options);
        let mut root = begin.clone().await.map_err(|error| refusals::not_begun(&error))?;
        let mut joined = self.lend(root.context(), Joining::default()).await;
        // Its coordinator may have begun to stop after it was chosen.
        if let Err(JoinError::Branch(BranchError::NotEnlisted(_))) = joined
            && let Some(Ok(other)) = begin.into_future().now_or_never()
            && other.id().incarnation != root.id().incarnation
        {
            (joined, root) = (self.lend(other.context(), Joining::default()).await, other);
        }
        self.opened_root(root, joined, options)
    }

    pub(super) fn begin_root(&self, options: &Root) -> Begin {
        let mut begin = self.shared.pactum.begin().timeout(options.timeout);
        if let Some(traceparent) = &options.traceparent {
            begin = begin.traceparent(&**traceparent);
        }
        if options.has_separate_branches { begin.separate_branches() } else { begin }
    }

    pub(super) fn opened_root(
        &mut self,
        mut root: Transaction,
        joined: Result<D::Branch, JoinError>,
        options: &Root,
    ) -> Result<(), Failed> {
        let context = root.context().clone();
        let branch = joined.map_err(|error| Failed::not_joined(self.served.name(), error))?;
        origin::describe(&mut root, D::names(&branch), &self.client.login, options.name.as_deref());
        self.opened(branch, context.clone(), Some(root));
        self.shared.neighbours.serve(&self.shared.pactum, context.id().incarnation);
        Ok(())
    }

    pub(super) async fn open_joined(
        &mut self,
        context: Context,
        traceparent: Option<&str>,
        looks_for_prepared: bool,
    ) -> Result<(), Failed> {
        let context = match traceparent {
            Some(_) => Context::with_traceparent(context.id(), context.time_left(), traceparent),
            None => context,
        };
        self.admit().await?;
        let neighbour = self.shared.neighbour(context.id()).await;
        if neighbour.is_some_and(|neighbour| neighbour.is_gone()) {
            return Err(refusals::aborted_for("the gateway of its root has ended", true).into());
        }
        let joined = self.lend(&context, Joining { looks_for_prepared, ..Joining::default() }).await;
        let branch = joined.map_err(|error| Failed::not_joined(self.served.name(), error))?;
        self.opened(branch, context, None);
        Ok(())
    }

    pub(super) fn open_branch(&self) -> Result<&Open<D::Branch>, Report> {
        self.open.as_ref().ok_or_else(|| refusals::aborted_for("it is not open", false))
    }

    /// An error would end an open transaction. That may go on reading, so it gets the problem as the result.
    pub(super) async fn catch_up(
        &mut self,
        wait: impl Future<Output = Result<(), String>>,
    ) -> Result<String, Report> {
        let (shared, open) = (&self.shared, &self.open);
        let aborted = async {
            let open = open.as_ref()?;
            open.branch.as_ref().aborted().await;
            Some(why_aborted(shared, &open.context).await)
        };
        let waited = tokio::select! {
            waited = cancellable(&self.signals.requested, wait) => waited?,
            // Its locks must be freed now.
            Some(error) = aborted => return Err(error),
        };
        match waited {
            Ok(()) => {
                self.link.proxy.block().caught_up();
                Ok(String::from("ok"))
            }
            Err(problem) if D::sees_commit(self) => {
                let problem = problem.replace(|letter: char| !letter.is_ascii(), "?");
                self.link.proxy.block().behind = Some(problem.clone());
                Ok(problem)
            }
            Err(problem) => Err(refusals::behind(&problem)),
        }
    }

    /// Gets the session ready to become a branch.
    pub(super) async fn admit(&mut self) -> Result<(), Report> {
        self.served
            .database
            .resource()
            .check_available()
            .await
            .map_err(|outage| refusals::unavailable(&outage))?;
        if let Some(problem) = self.served.watch.problem_now(&self.served.database).await {
            return Err(refusals::unavailable(&problem));
        }
        D::admit(&mut self.link).await
    }

    pub(super) async fn lend(&mut self, context: &Context, joining: Joining) -> Result<D::Branch, JoinError> {
        self.served.takers().insert(self.client.login.clone());
        let has_worked = self.link.proxy.block().has_worked();
        D::lend(self, context, Joining { has_worked, ..joining }).await
    }

    /// Counts the session's transaction as open, so that a stop waits for it.
    pub(super) fn count_open(&self) -> OpenBranch {
        self.served.metrics.open((!self.shared.branches.is_closed()).then(|| self.shared.branches.token()))
    }

    fn opened(&mut self, branch: D::Branch, context: Context, root: Option<Transaction>) {
        D::opened(&mut self.link.proxy, &branch, if root.is_some() { Role::Root } else { Role::Joined });
        let counted = self.count_open();
        self.open =
            Some(Open { branch, context, root, managed: None, commits_with_root: false, _counted: counted });
    }
}

impl<B> Open<B> {
    pub(super) fn context_text(&self) -> String {
        headers::format_context(&self.context.id(), self.context.time_left())
    }

    /// Adds branches to those that the root's commit names. Returns the receipt.
    pub(super) fn include(&self, enlisted: &EnlistedHeader) -> Result<String, Report> {
        self.refuse_split(&[self.context.enlisted(), enlisted.branches.clone()].concat())?;
        if let Some(Ok(value)) = headers::format_enlisted(enlisted).map(HeaderValue::try_from) {
            let name = http::HeaderName::from_static(ENLISTED_HEADER);
            self.context.record_response(&HeaderMap::from_iter([(name, value)]));
        }
        Ok(receipt(&self.context))
    }

    /// The lock that a branch takes in its database misses those of an SDK, and those that are read-only.
    pub(super) fn refuse_split(&self, branches: &[Branch]) -> Result<(), Report> {
        if self.context.id().gid.has_separate_branches() {
            return Ok(());
        }
        let mut first_branches = BTreeMap::new();
        let is_split = |branch: &&Branch| {
            branch.is_split_from(
                first_branches.entry(branch.resource.clone()).or_insert_with(|| (*branch).clone()),
            )
        };
        branches.iter().find(is_split).map_or(Ok(()), |branch| Err(refusals::split(branch.resource.as_str())))
    }
}

pub(super) fn parse_branches(function: Function, enlisted: &str) -> Result<EnlistedHeader, Report> {
    headers::parse_enlisted(enlisted).map_err(|error| {
        let (name, problem) = (function.name(), if enlisted.is_empty() { "it is empty" } else { error.rule });
        let hint = "Pass the result of pactum.join, or the header pactum-enlisted of the response. If there is none, the \
             service has not joined, and may have committed its work alone.";
        refusals::invalid(&format!("pactum.{name} needs a list of branches: {problem}"), hint)
    })
}
