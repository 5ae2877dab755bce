//! The calls of the schema `pactum`.

use std::ops::ControlFlow::{Break, Continue};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderValue};
use pactum::context::{ENLISTED_HEADER, TIME_LEFT_MAX};
use pactum::resource::BranchError;
use pactum::resource::postgres::{JoinError, LentBranch};
use pactum::{Context, Transaction};
use pactum_guards::session::POOLER_CURE;
use pactum_proto::headers::{self, EnlistedHeader};

use super::{Open, Session, Step, origin};
use crate::cancellable::cancellable;
use crate::catch_up::catch_up;
use crate::outcome::{list, outcome, receipt, why_aborted};
use crate::protocol::scan::Function;
use crate::protocol::{ALLOW_WRITES, Report, Role};
use crate::refusals;
use crate::snapshot::snapshot;

/// Makes the server refuse a COMMIT that the gateway does not see, as the guard of a branch does.
const FORBID_COMMIT: &str = "DECLARE pactum_behind CURSOR WITH HOLD FOR \
    SELECT pg_catalog.current_setting('pactum: this database is behind, so send COMMIT as a statement of its own')";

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
            _ => refusals::other_login(&error.to_string()).into(),
        }
    }
}

/// How a transaction is begun.
pub(super) struct Root {
    pub(super) timeout: Duration,
    pub(super) name: Option<String>,
    pub(super) traceparent: Option<Arc<str>>,
}

/// How many branches a transaction may have in the session's database.
#[derive(Clone, Copy)]
pub(super) enum Branches {
    One,
    Any,
}

impl Session {
    pub(super) async fn call(&mut self, function: Function, argument: Option<&str>) -> Step {
        let result = match function {
            Function::Begin => self.begin(argument).await,
            Function::Join => self.join(argument).await,
            Function::Enter => self.enter(argument).await,
            Function::Turn => self.turn().await.map_err(Failed::from),
            Function::Finish => self.finish(argument).await.map_err(Failed::from),
            Function::Include => self.include(argument).await.map_err(Failed::from),
            Function::Outcome => {
                let asking = outcome(&self.shared, argument);
                cancellable(&self.cancel.requested, asking).await.flatten().map_err(Failed::from)
            }
            Function::CatchUp => {
                self.catch_up(self.wait(argument.map(str::to_owned))).await.map_err(Failed::from)
            }
            Function::Snapshot => {
                let taking = snapshot(&self.shared, &self.served, &self.client.login, argument);
                cancellable(&self.cancel.requested, taking).await.flatten().map_err(Failed::from)
            }
        };
        let opens_branch = matches!(function, Function::Begin | Function::Join | Function::Enter);
        if opens_branch && let Err(Failed::Refused(error) | Failed::Fatal(error)) = &result {
            self.note_refusal(error);
        }
        match result {
            Ok(value) => self.link.proxy.answer(&value),
            Err(Failed::Refused(error)) if !self.link.is_lost() => self.link.proxy.refuse(error),
            Err(Failed::Refused(error) | Failed::Fatal(error)) => return Break(error),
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
        let name = self.link.proxy.held_query().and_then(origin::name_in_comment).map(str::to_owned);
        let traceparent = self.link.proxy.traceparent.take();
        self.open_root(Root { timeout: time, name, traceparent }, Branches::Any).await?;
        Ok(self.open_branch()?.context_text())
    }

    pub(super) async fn open_root(&mut self, options: Root, branches: Branches) -> Result<(), Failed> {
        self.admit().await?;
        let mut begin = self.shared.pactum.begin().timeout(options.timeout);
        if let Some(traceparent) = options.traceparent {
            begin = begin.traceparent(&*traceparent);
        }
        let mut root = begin.clone().await.map_err(|error| refusals::not_begun(&error))?;
        let mut joined = self.lend(root.context(), branches).await;
        // Its coordinator may have begun to stop after it was chosen.
        if let Err(JoinError::Branch(BranchError::NotEnlisted(_))) = joined
            && let Some(Ok(other)) = begin.into_future().now_or_never()
            && other.id().incarnation != root.id().incarnation
            && self.link.commands(&["CLOSE pactum_guard"]).await.is_ok()
        {
            (joined, root) = (self.lend(other.context(), branches).await, other);
        }
        let context = root.context().clone();
        let branch = joined.map_err(|error| Failed::not_joined(self.served.name(), error))?;
        origin::describe(&mut root, &branch, &self.client.login, options.name.as_deref());
        self.opened(branch, context.clone(), Some(root));
        self.shared.neighbours.serve(&self.shared.pactum, context.id().incarnation);
        Ok(())
    }

    async fn join(&mut self, context: Option<&str>) -> Result<String, Failed> {
        let context = Context::parse(context.unwrap_or_default()).map_err(|error| {
            let hint = "Pass the result of pactum.begin, or the header pactum-context of the request.";
            refusals::invalid(&format!("pactum.join needs a context: {}", error.rule), hint)
        })?;
        self.open_joined(context, Branches::Any).await?;
        Ok(list(vec![self.open_branch()?.branch.enlisted().clone()]))
    }

    pub(super) async fn open_joined(&mut self, context: Context, branches: Branches) -> Result<(), Failed> {
        self.admit().await?;
        let neighbour = self.shared.neighbour(context.id()).await;
        if neighbour.is_some_and(|neighbour| neighbour.is_gone()) {
            return Err(refusals::aborted_for("the gateway of its root has ended", true).into());
        }
        let joined = self.lend(&context, branches).await;
        let branch = joined.map_err(|error| Failed::not_joined(self.served.name(), error))?;
        self.opened(branch, context, None);
        Ok(())
    }

    pub(super) fn open_branch(&self) -> Result<&Open, Report> {
        self.open.as_ref().ok_or_else(|| refusals::aborted_for("it is not open", false))
    }

    /// The wait of `pactum.catch_up`. It does not need the session.
    pub(super) fn wait(&self, seen: Option<String>) -> BoxFuture<'static, Result<(), String>> {
        let (shared, served) = (Arc::clone(&self.shared), Arc::clone(&self.served));
        async move { catch_up(&shared, &served, seen.as_deref()).await }.boxed()
    }

    /// An error would end an open transaction. That may go on reading, so it gets the problem as the result.
    pub(super) async fn catch_up(
        &mut self,
        wait: impl Future<Output = Result<(), String>>,
    ) -> Result<String, Report> {
        let (shared, open) = (&self.shared, &self.open);
        let aborted = async {
            let open = open.as_ref()?;
            open.branch.aborted().await;
            Some(why_aborted(shared, &open.context).await)
        };
        let waited = tokio::select! {
            waited = cancellable(&self.cancel.requested, wait) => waited?,
            // Its locks must be freed now.
            Some(error) = aborted => return Err(error),
        };
        match waited {
            Ok(()) => {
                self.link.proxy.caught_up();
                Ok(String::from("ok"))
            }
            Err(problem) if self.link.proxy.is_in_transaction() => {
                let problem = problem.replace(|letter: char| !letter.is_ascii(), "?");
                if self.link.proxy.behind().is_none() {
                    self.link
                        .commands(&[FORBID_COMMIT])
                        .await
                        .map_err(|_failed| refusals::behind(&problem))?;
                }
                self.link.proxy.stays_behind(problem.clone());
                Ok(problem)
            }
            Err(problem) => Err(refusals::behind(&problem)),
        }
    }

    /// Gets the session ready to become a branch.
    async fn admit(&mut self) -> Result<(), Report> {
        self.served
            .database
            .resource()
            .check_available()
            .await
            .map_err(|outage| refusals::unavailable(&outage))?;
        if let Some(problem) = self.served.watch.problem_now(&self.served.database).await {
            return Err(refusals::unavailable(&problem));
        }
        if self.link.proxy.is_strict {
            self.link.commands(&[ALLOW_WRITES]).await.map_err(|error| refusals::not_writable(&error))?;
        }
        Ok(())
    }

    async fn lend(&mut self, context: &Context, branches: Branches) -> Result<LentBranch, JoinError> {
        self.served.takers().insert(self.client.login.clone());
        let resource = self.served.database.resource();
        let branch = match branches {
            Branches::One => resource.join_as_sole_branch(context, &mut self.link).await?,
            Branches::Any => resource.join(context, &mut self.link).await?,
        };
        if self.link.stays_on(branch.server_process()) {
            self.served.database.processes.note_branch(!self.link.proxy.may_be_shared);
            return Ok(branch);
        }

        let (database, login) = (self.served.name(), &self.client.login);
        let problem =
            format!("a pooler in front of {database} shares the sessions of login {login}: {POOLER_CURE}");
        tracing::warn!(problem, "a transaction cannot join");
        Err(JoinError::Elsewhere(problem))
    }

    fn opened(&mut self, branch: LentBranch, context: Context, root: Option<Transaction>) {
        self.link.proxy.joined(if root.is_some() { Role::Root } else { Role::Joined });
        if branch.keeps_snapshot() {
            self.link.proxy.took_snapshot(branch.is_serializable());
        }
        let awaited = (!self.shared.branches.is_closed()).then(|| self.shared.branches.token());
        self.open =
            Some(Open { branch, context, root, managed: None, _counted: self.served.metrics.open(awaited) });
    }

    async fn include(&mut self, enlisted: Option<&str>) -> Result<String, Report> {
        self.receive_pending_answers().await?;
        let enlisted = parse_branches(Function::Include, enlisted.unwrap_or_default())?;
        Ok(self.open_branch()?.include(&enlisted))
    }

    /// Brings the answers to the client's Parse and Bind.
    pub(super) async fn receive_pending_answers(&mut self) -> Result<(), Report> {
        if self.link.proxy.is_busy() {
            self.link.commands(&[]).await.map_err(|error| refusals::unavailable(&error.to_string()))?;
        }
        Ok(())
    }
}

impl Open {
    pub(super) fn context_text(&self) -> String {
        headers::format_context(&self.context.id(), self.context.time_left())
    }

    /// Adds branches to those that the root's commit names. Returns the receipt.
    pub(super) fn include(&self, enlisted: &EnlistedHeader) -> String {
        if let Some(Ok(value)) = headers::format_enlisted(enlisted).map(HeaderValue::try_from) {
            let name = http::HeaderName::from_static(ENLISTED_HEADER);
            self.context.record_response(&HeaderMap::from_iter([(name, value)]));
        }
        receipt(&self.context)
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
