//! A session of MySQL or MariaDB: how its branch begins and ends.
//!
//! The end is a call, `pactum.commit()` or `pactum.roll_back()`. A driver may skip a COMMIT if the server says that no
//! transaction is open, as it does after a deadlock, and its program would then report a success.

use std::net::IpAddr;
use std::ops::ControlFlow::{Break, Continue};

use futures::future::OptionFuture;
use pactum::__private::{ClientSession as _, Enlistment, JoinError, Joining, Work, XaSession};
use pactum::{AbortKind, AbortReason, Context, MysqlResource};
use pactum_timers::gateway::CLEAR_WITHIN;
use tokio::time::timeout;

use super::calls::Failed;
use super::{Dialect, Open, Session, Step, decide};
use crate::login::accounts;
use crate::metrics::Ending;
use crate::protocol::mysql::{Event, Proxy};
use crate::protocol::scan::Function;
use crate::protocol::{Protocol as _, Report};
use crate::refusals;

/// What a session of MySQL or MariaDB has beyond the common state.
pub(crate) struct AtMysql {
    resource: MysqlResource,
    /// Set while the server has the session's branch.
    xa: Option<XaSession>,
    /// The address with which the account of each login is compared.
    remote: Option<IpAddr>,
}

impl AtMysql {
    pub(crate) fn new(resource: MysqlResource, remote: Option<IpAddr>) -> Self {
        Self { resource, xa: None, remote }
    }
}

impl Dialect for AtMysql {
    type Proxy = Proxy;
    type Branch = Enlistment;

    fn is_commit(event: &Event) -> bool {
        matches!(event, Event::Call(Function::Commit, _))
    }

    async fn handle(session: &mut Session<Self>, event: Event) -> Step {
        match event {
            Event::Call(function, argument) => {
                session.call(function, argument.as_deref().map(str::trim)).await
            }
            Event::Clear => session.clear().await.map_or_else(Break, Continue),
            Event::Ping => Break(refusals::stopping()),
            Event::NoPassword => Break(refusals::no_password()),
            Event::Reset => {
                session.end(Ending::Aborted);
                let error = refusals::by_hand("a reset of its connection");
                session.note_refusal(&error);
                Break(error)
            }
            Event::LoggedIn(Ok(())) if let Some(client) = session.dialect.remote => {
                accounts::check(&mut session.link, client).await.map_or_else(Break, Continue)
            }
            Event::LoggedIn(_) | Event::Replied(_) => Continue(()),
        }
    }

    async fn cancel(&self) {
        OptionFuture::from(self.xa.as_ref().map(XaSession::cancel)).await;
    }

    async fn lend(
        session: &mut Session<Self>,
        context: &Context,
        _: Joining,
    ) -> Result<Enlistment, JoinError> {
        let (enlistment, xa) = session.dialect.resource.join(context, &mut session.link).await?;
        session.dialect.xa = Some(xa);
        Ok(enlistment)
    }
}

impl Session<AtMysql> {
    async fn call(&mut self, function: Function, argument: Option<&str>) -> Step {
        let result = match function {
            Function::Commit => self.commit().await,
            Function::RollBack => self.roll_back().await.map_err(Failed::Fatal),
            _ => self.common_call(function, argument).await,
        };
        // As at PostgreSQL, the statements after a failed `enter` fail too. They would otherwise commit alone.
        if let (Function::Enter, Err(Failed::Refused(error)), None) = (function, &result, &self.open) {
            self.link.proxy.block().doom = Some(error.clone());
        }
        let step = self.conclude(function, result);
        if step.is_continue() && self.link.is_lost() { Break(refusals::lost()) } else { step }
    }

    async fn commit(&mut self) -> Result<String, Failed> {
        *self.link.proxy.server_failure() = None;
        let block = self.link.proxy.block();
        let flaw = block.flaw().map(str::to_owned).or(block.behind.clone());
        let has_shared_lock = block.has_shared_lock;
        let (Some(open), Some(xa)) = (self.open.take(), self.dialect.xa.take()) else {
            return Err(Failed::Fatal(refusals::aborted_for("it is not open", false)));
        };
        let Open { branch, context, root, _counted, .. } = open;
        self.link.proxy.ended();

        if let Some(flaw) = flaw {
            let reason = AbortReason::new(AbortKind::LocalFailure, &flaw);
            let error = self.refuse_commit(&reason);
            branch.fail(reason).await;
            xa.roll_back(&mut self.link).await;
            return Err(error.into());
        }
        let is_aborted = branch.aborted();
        let is_sole = root.is_some() && context.enlisted().iter().all(|it| it.id == branch.enlisted().id);
        if let Err(reason) = xa.prepare(branch, Work { is_sole, has_shared_lock }, &mut self.link).await {
            return Err(self.not_prepared(&context, root, &reason, is_aborted).await.into());
        }

        let (ending, result) = match root {
            Some(root) => decide(root.commit(), &context).await,
            None => (Ending::Prepared, Ok(None)),
        };
        self.served.metrics.ended(ending);
        match result {
            Ok(_) => Ok(String::from(if ending == Ending::Prepared { "prepared" } else { "committed" })),
            Err(error) if ending == Ending::Unknown => Err(Failed::Fatal(error)),
            Err(error) => Err(error.into()),
        }
    }

    /// Ends whatever transaction the session has, so that a client need not know whether its `enter` has opened a branch.
    async fn roll_back(&mut self) -> Result<String, Report> {
        self.note_server_failure();
        if self.dialect.xa.is_some() {
            self.clear().await?;
        } else {
            let rolled_back =
                timeout(CLEAR_WITHIN.get(), self.link.send("ROLLBACK AND NO CHAIN NO RELEASE")).await;
            rolled_back.ok().and_then(Result::ok).ok_or_else(refusals::not_cleared)?;
        }
        if let Some(open) = self.end(Ending::RolledBack) {
            open.branch.withdraw().await;
        }
        self.link.proxy.ended();
        Ok(String::from("ok"))
    }

    /// Frees the locks of the session's branch.
    async fn clear(&mut self) -> Result<(), Report> {
        if let Some(xa) = self.dialect.xa.take() {
            xa.roll_back(&mut self.link).await;
        }
        if self.link.is_lost() { Err(refusals::not_cleared()) } else { Ok(()) }
    }
}
