//! The three SQL functions that the gateway offers to client libraries: `enter`, `turn` and `finish`. `docs/reference/clients.md`
//! says how a library uses them.
//!
//! These calls do the work of the lower-level calls `begin`, `join`, `catch_up` and `include`, and add the checks that
//! each library would otherwise have to implement. A branch that `enter` has opened is called *managed*, and
//! `protocol/block.rs` checks its statements. The first branch of a transaction is its *root*, whose COMMIT commits all
//! branches. The other branches have *joined* the transaction.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use pactum::Context;
use pactum::context::TIME_LEFT_MAX;
use pactum_proto::headers::{self, EnlistedHeader};

use super::calls::{Failed, Root, parse_branches};
use super::{Dialect, Session, or_never};
use crate::catch_up::catch_up_in;
use crate::metrics::Wait;
use crate::protocol::scan::Function;
use crate::protocol::{Protocol as _, Report};
use crate::refusals;

/// What a client library has chosen for its branch.
#[derive(Clone, Copy)]
pub(super) struct Managed {
    has_waiting_rule: bool,
}

impl<D: Dialect> Session<D> {
    /// Opens a managed branch, and returns the context of its transaction.
    pub(super) async fn enter(&mut self, options: Option<&str>) -> Result<String, Failed> {
        let EnterOptions { context, root, managed, commits_with_root, savepoint_prefix } =
            EnterOptions::parse(options.unwrap_or_default(), self.shared.options.timeout)?;

        let wait = context.as_ref().and_then(|context| self.wait_of(context, managed));
        let wait = wait.map(BoxFuture::shared);
        if let Some(context) = context {
            // If no branch is prepared here, the join's own query shows that no wait is needed. Otherwise the wait runs
            // while the branch is opened, on a connection of its own.
            let looks = wait.is_some() && self.dialect.expects_none_prepared();
            tokio::select! {
                biased;
                opened = self.open_joined(context, root.traceparent.as_deref(), looks) => opened?,
                () = or_never(wait.clone().filter(|_| !looks).map(|wait| wait.then(|_| pending()))) => {}
            }
        } else {
            self.open_root(root).await?;
        }
        self.manage(managed, commits_with_root, savepoint_prefix);
        if D::found_none_prepared(&self.open_branch()?.branch) {
            self.served.metrics.caught_up(Wait::None, Duration::ZERO);
            self.link.proxy.block().caught_up();
        } else if let Some(wait) = wait {
            self.catch_up_or_fail(wait).await?;
        }
        Ok(self.open_branch()?.context_text())
    }

    pub(super) fn manage(&mut self, managed: Managed, commits_with_root: bool, savepoint_prefix: String) {
        self.link.proxy.block().manage(savepoint_prefix);
        if let Some(open) = &mut self.open {
            (open.managed, open.commits_with_root) = (Some(managed), commits_with_root);
        }
    }

    /// Waits until this database shows all commits that the transaction may have seen elsewhere. The client calls this
    /// when it comes back from another database, or from a call to a service.
    pub(super) async fn turn(&mut self) -> Result<String, Report> {
        D::receive_pending_answers(&mut self.link).await?;
        self.link.proxy.block().turned();
        let open = self.open_branch()?;
        match open.managed.and_then(|managed| self.wait_of(&open.context, managed)) {
            Some(wait) => self.catch_up_or_fail(wait).await,
            None => Ok(String::from("ok")),
        }
    }

    /// The wait for all commits that a transaction may have seen in any of its databases, unless it has declined that.
    fn wait_of(&self, context: &Context, managed: Managed) -> Option<BoxFuture<'static, Result<(), String>>> {
        let (shared, served, id) = (Arc::clone(&self.shared), Arc::clone(&self.served), context.id());
        managed.has_waiting_rule.then(|| async move { catch_up_in(&shared, &served, id).await }.boxed())
    }

    async fn catch_up_or_fail(
        &mut self,
        wait: impl Future<Output = Result<(), String>>,
    ) -> Result<String, Report> {
        let answer = self.catch_up(wait).await?;
        self.link.proxy.block().behind.as_deref().map_or(Ok(answer), |problem| Err(refusals::behind(problem)))
    }

    /// Ends the branch's work and permits its COMMIT. `others` lists the transaction's other branches. A joined branch
    /// returns that list with itself added, and a root returns the receipt, with which the client can later ask for the
    /// outcome.
    pub(super) async fn finish(&mut self, others: Option<&str>) -> Result<String, Report> {
        D::receive_pending_answers(&mut self.link).await?;
        let mut enlisted = match others {
            None | Some("") => EnlistedHeader::default(),
            Some(others) => parse_branches(Function::Finish, others)?,
        };

        let open = self.open_branch()?;
        enlisted.branches.push(open.branch.as_ref().enlisted().clone());
        open.refuse_split(&enlisted.branches)?;

        let answer = match open.root {
            Some(_) => open.include(&enlisted)?,
            None => headers::format_enlisted(&enlisted).unwrap_or_default(),
        };
        self.link.proxy.block().finished();
        Ok(answer)
    }
}

/// The argument of `pactum.enter` and `pactum.begin_local`, which has the form of a URL's query.
pub(super) struct EnterOptions {
    /// The transaction to join. Without one, the branch is the root of a new transaction.
    pub(super) context: Option<Context>,
    pub(super) root: Root,
    pub(super) managed: Managed,
    commits_with_root: bool,
    pub(super) savepoint_prefix: String,
}

impl EnterOptions {
    pub(super) fn parse(text: &str, timeout: Duration) -> Result<Self, Report> {
        let invalid = |problem: &str| {
            let hint = "The options are context, timeout_ms, name, traceparent, branches, savepoints, waiting_rule and commit, as in a URL's query.";
            refusals::invalid(&format!("pactum.enter needs {problem}"), hint)
        };
        let root = Root { timeout, name: None, traceparent: None, has_separate_branches: false };
        let managed = Managed { has_waiting_rule: true };
        let savepoint_prefix = String::from("pactum_");
        let mut options = Self { context: None, root, managed, commits_with_root: false, savepoint_prefix };

        for (key, value) in url::form_urlencoded::parse(text.as_bytes()) {
            match &*key {
                "context" => {
                    let context = Context::parse(&value);
                    options.context =
                        Some(context.map_err(|error| invalid(&format!("a valid context: {}", error.rule)))?);
                }
                "timeout_ms" => {
                    let given = value.parse().ok().map(Duration::from_millis);
                    options.root.timeout = given
                        .filter(|time| !time.is_zero() && *time <= TIME_LEFT_MAX)
                        .ok_or_else(|| invalid("a timeout of 1 to 3600000 milliseconds"))?;
                }
                "name" => options.root.name = Some(value.into_owned()),
                "traceparent" => {
                    options.root.traceparent = headers::is_traceparent(&value).then(|| value.into());
                }
                "branches" if value == "separate" => options.root.has_separate_branches = true,
                "branches" => return Err(invalid("separate in the option branches")),
                "savepoints" if value.is_empty() => return Err(invalid("a prefix in the option savepoints")),
                "savepoints" => options.savepoint_prefix = value.into_owned(),
                "waiting_rule" if value == "on" || value == "off" => {
                    options.managed.has_waiting_rule = value == "on";
                }
                "waiting_rule" => return Err(invalid("on or off in the option waiting_rule")),
                "commit" if value == "with_root" => options.commits_with_root = true,
                "commit" => return Err(invalid("with_root in the option commit")),
                // Refuse unknown options. If a misspelt `context` were ignored, the service would commit outside its
                // caller's transaction.
                _ => return Err(invalid("options that this gateway knows")),
            }
        }
        if options.context.is_none() && options.commits_with_root {
            return Err(invalid("a context beside the option commit"));
        }
        Ok(options)
    }
}
