//! A *local* transaction: a managed root that no coordinator knows yet. `pactum.begin_local` opens it without a message to the
//! server, and `pactum.enter` makes it a branch once it needs another database. Otherwise it ends with an ordinary COMMIT.
//!
//! Its client gets a context at once. It may need one while it still reads rows on this connection, and so cannot call `enter`.

use std::ops::ControlFlow::{Break, Continue};

use pactum::__private::Joining;
use pactum::Transaction;
use tokio::time::Instant;

use super::calls::Failed;
use super::managed::EnterOptions;
use super::postgres::AtPostgres;
use super::{Session, Step};
use crate::metrics::{Ending, OpenBranch};
use crate::protocol::Protocol as _;
use crate::refusals;

/// Dropping it aborts the branches that have joined its context.
pub(super) struct Local {
    root: Transaction,
    options: EnterOptions,
    _counted: OpenBranch,
}

impl Local {
    pub(super) fn deadline(&self) -> Instant {
        self.root.deadline().into()
    }
}

impl Session<AtPostgres> {
    /// Returns the context. This call begins the transaction at the server too, unless one is open.
    pub(super) async fn begin_local(&mut self, options: Option<&str>) -> Result<String, Failed> {
        let options = EnterOptions::parse(options.unwrap_or_default(), self.shared.options.timeout)?;
        // The server would take the transaction's snapshot for a Parse or Bind.
        if self.link.proxy.held_query().is_none() || options.context.is_some() {
            let problem = "pactum.begin_local must be a simple query, without the option context";
            return Err(refusals::invalid(problem, "Send BEGIN, and call pactum.enter instead.").into());
        }
        if self.link.proxy.is_strict && !self.link.proxy.is_in_transaction() {
            self.link
                .commands(&["BEGIN"])
                .await
                .map_err(|error| refusals::unavailable(&error.to_string()))?;
        }
        self.admit().await?;

        let root = self.begin_root(&options.root).await.map_err(|error| refusals::not_begun(&error))?;
        let context = root.context().header_value();
        self.shared.neighbours.serve(&self.shared.pactum, root.id().incarnation);
        self.link.proxy.began_local(options.savepoint_prefix.clone());
        self.local = Some(Local { root, options, _counted: self.count_open() });
        Ok(context)
    }

    /// Makes the transaction a branch, and returns its context. The client names the context of `begin_local` if it has passed that on.
    pub(super) async fn enter_late(&mut self, local: Local, options: Option<&str>) -> Result<String, Failed> {
        let entered = self.open_late(local, options.unwrap_or_default()).await;
        // A rollback to a savepoint must not revive a transaction that has no deadline any more.
        if let Err(Failed::Refused(error)) = &entered {
            self.served.metrics.ended(Ending::Aborted);
            self.doom(error.clone());
        }
        entered
    }

    async fn open_late(&mut self, local: Local, given: &str) -> Result<String, Failed> {
        let Local { root, mut options, _counted } = local;
        match EnterOptions::parse(given, self.shared.options.timeout)?.context {
            Some(shared) if shared.id() == root.id() => {
                let joining = Joining { is_late_root: true, ..Joining::default() };
                let joined = self.lend(root.context(), joining).await;
                self.opened_root(root, joined, &options.root)?;
            }
            Some(_) => {
                let problem = "the transaction of pactum.begin_local cannot join another one";
                return Err(refusals::invalid(problem, "Pass its own context, or none.").into());
            }
            // The coordinator of the first context may have begun to stop, so the root gets a new one.
            None => {
                options.root.timeout = root.time_left();
                root.discard();
                self.open_admitted_root(&options.root).await?;
            }
        }
        self.manage(options.managed, false, options.savepoint_prefix);
        Ok(self.open_branch()?.context_text())
    }

    /// `flaw`: why the transaction cannot commit.
    pub(super) async fn commit_local(&mut self, local: Local, flaw: Option<&str>) -> Step {
        if let Some(flaw) = flaw.or(self.link.proxy.block().behind.as_deref()) {
            let error = refusals::aborted_for(flaw, false);
            self.served.metrics.ended(Ending::Aborted);
            return self.fail_commit(error).await;
        }
        local.root.discard();
        if self.link.commands(&["COMMIT"]).await.is_err() {
            let (ending, error) = match self.link.error.take() {
                Some(refusal) if !self.link.is_lost() => (Ending::Aborted, refusal),
                Some(_) | None => (Ending::Unknown, refusals::unknown_without_receipt()),
            };
            self.served.metrics.ended(ending);
            return self.fail_commit(error).await;
        }
        self.served.metrics.ended(Ending::Committed);
        self.link.proxy.settings.take();
        self.free_session_locks().await;
        self.link.proxy.committed(None);
        if self.link.is_lost() { Break(refusals::lost()) } else { Continue(()) }
    }
}
