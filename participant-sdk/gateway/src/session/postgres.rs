//! A session of PostgreSQL: its COMMIT and its other events, and the calls that only PostgreSQL has.

use std::future::ready;
use std::ops::ControlFlow::{Break, Continue};
use std::time::Duration;

use pactum::__private::{JoinError, Joining, Position, ProxiedBranch, Returned};
use pactum::application::Commit;
use pactum::context::TIME_LEFT_MAX;
use pactum::resource::postgres::driver::Session as _;
use pactum::{AbortKind, AbortReason, CommitOrder, Context};
use pactum_guards::session::POOLER_CURE;
use pactum_guards::settings::HAS_SETTER;
use pactum_timers::gateway::CLEAR_WITHIN;
use tokio::time::timeout;

use super::calls::{Failed, Root, parse_branches};
use super::{Dialect, Open, Session, Step, decide, helpers, origin};
use crate::cancellable::cancellable;
use crate::database::postgres::{Cancel, Postgres};
use crate::link::Link;
use crate::metrics::Ending;
use crate::outcome::list;
use crate::protocol::scan::Function;
use crate::protocol::{ALLOW_WRITES, Event, Protocol as _, Proxy, Replay, Report, Role};
use crate::refusals;
use crate::snapshot::snapshot;

/// What a session of PostgreSQL has beyond the common state.
pub(crate) struct AtPostgres {
    database: Postgres,
    cancel: Cancel,
    /// The server process that the login has named. A pooler makes this number up.
    announced_process: Option<i32>,
    /// The server process that had the session's first branch.
    first_process: Option<i32>,
}

impl AtPostgres {
    pub(crate) fn new(database: Postgres, cancel: Cancel, announced_process: Option<i32>) -> Self {
        Self { database, cancel, announced_process, first_process: None }
    }
}

impl Dialect for AtPostgres {
    type Proxy = Proxy;
    type Branch = ProxiedBranch;

    const REFUSES_THROUGH_SERVER: bool = true;

    fn is_commit(event: &Event) -> bool {
        matches!(event, Event::Commit(_))
    }

    async fn handle(session: &mut Session<Self>, event: Event) -> Step {
        session.handle(event).await
    }

    async fn cancel(&self) {
        self.cancel.send().await;
    }

    /// Nothing is forwarded meanwhile, so the cancellation cannot hit a later statement.
    async fn end_stalled_statement(session: &mut Session<Self>) {
        if session.link.proxy.is_busy() {
            session.link.proxy.cancel_reason.clone_from(&session.signals.stalled.borrow());
            session.dialect.cancel().await;
        }
    }

    async fn admit(link: &mut Link<Proxy>) -> Result<(), Report> {
        if link.proxy.is_strict {
            link.commands(&[ALLOW_WRITES]).await.map_err(|error| refusals::not_writable(&error))?;
        }
        Ok(())
    }

    async fn lend(
        session: &mut Session<Self>,
        context: &Context,
        joining: Joining,
    ) -> Result<ProxiedBranch, JoinError> {
        let Session { link, dialect, served, client, .. } = session;
        let branch = dialect.database.resource().join(context, link, joining).await?;

        // A pooler can have another mode for each login, and the gateway cannot use a client's login for a check of its own.
        let process = branch.server_process();
        link.proxy.may_be_shared = dialect.announced_process != Some(process);
        if *dialect.first_process.get_or_insert(process) == process {
            dialect.database.processes.note_branch(!link.proxy.may_be_shared);
            return Ok(branch);
        }

        let (database, login) = (served.name(), &client.login);
        let problem =
            format!("a pooler in front of {database} shares the sessions of login {login}: {POOLER_CURE}");
        tracing::warn!(problem, "a transaction cannot join");
        Err(JoinError::Elsewhere(problem))
    }

    fn expects_none_prepared(&self) -> bool {
        self.database.resource().expects_none_prepared()
    }

    fn found_none_prepared(branch: &ProxiedBranch) -> bool {
        branch.found_none_prepared()
    }

    fn opened(proxy: &mut Proxy, branch: &ProxiedBranch, role: Role) {
        proxy.joined(role);
        proxy.took_snapshot(branch.keeps_snapshot());
    }

    fn names(branch: &ProxiedBranch) -> [&str; 2] {
        [branch.given_name(), branch.application()]
    }

    /// Brings the answers to the client's Parse and Bind.
    async fn receive_pending_answers(link: &mut Link<Proxy>) -> Result<(), Report> {
        if link.proxy.is_busy() {
            link.commands(&[]).await.map_err(|error| refusals::unavailable(&error.to_string()))?;
        }
        Ok(())
    }

    fn sees_commit(session: &Session<Self>) -> bool {
        session.link.proxy.is_in_transaction()
    }
}

impl Session<AtPostgres> {
    async fn handle(&mut self, event: Event) -> Step {
        self.link.error = None;
        match event {
            Event::Call(function, argument) => {
                return self.call(function, argument.as_deref().map(str::trim)).await;
            }
            Event::Commit(flaw) => {
                return match self.local.take() {
                    Some(local) => self.commit_local(local, flaw).await,
                    None => self.commit(flaw).await,
                };
            }
            Event::LocalCommit => return self.commit_without_writes().await,
            Event::RolledBack => {
                self.note_server_failure();
                if let Some(open) = self.end(Ending::RolledBack) {
                    open.branch.withdraw().await;
                }
                self.free_session_locks().await;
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
                    "a client has committed its branch alone: the databases may disagree"
                );
                self.local = None;
                if let Some(open) = self.open.take() {
                    self.served.escapes.note(open.context.id());
                }
                self.served.metrics.ended(Ending::Escaped);
                self.shared.report_escapes().await;
                return Break(refusals::escaped());
            }
            Event::Clear => return self.clear().await,
            Event::BeginAgain(replay) => return self.begin_again(&replay).await,
            Event::Chore(chore) => {
                return helpers::run(&mut self.link, chore).await.map_or_else(Break, Continue);
            }
            Event::Unmarked => {
                if let Some(open) = &self.open
                    && let Err(error) = open.branch.mark_again(&mut self.link).await
                {
                    return Break(refusals::not_joined(&error));
                }
            }
            Event::Replied(_) => {}
        }
        Continue(())
    }

    /// Replaces a local transaction that has only made settings by one without a snapshot.
    async fn begin_again(&mut self, replay: &Replay) -> Step {
        let (link, open) = (&mut self.link, &self.open);
        let failed = |error: pactum::SqlError| refusals::unavailable(&error.to_string());
        let begun = async {
            link.commands(&["ROLLBACK AND CHAIN"]).await.map_err(failed)?;
            if let Some(Open { branch, .. }) = open {
                branch.set_again(link).await.map_err(|error| refusals::not_joined(&error))?;
            }
            if replay.texts.is_empty() { Ok(()) } else { link.replay(replay).await.map_err(failed) }
        };
        begun.await.map_or_else(Break, Continue)
    }

    /// `flaw`: why the branch cannot commit.
    async fn commit(&mut self, flaw: Option<&str>) -> Step {
        *self.link.proxy.server_failure() = None;
        let Some(Open { mut branch, context, mut root, managed, commits_with_root, _counted }) =
            self.open.take()
        else {
            let error = self.link.proxy.block().doom.clone();
            return self
                .fail_commit(error.unwrap_or_else(|| refusals::aborted_for("it is not open", false)))
                .await;
        };
        let (is_aborted, order) = (branch.aborted(), branch.commit_order());
        let commits_last = root.is_some() && order.unwrap_or_default() == CommitOrder::Unlimited;
        let checked = match flaw.or(self.link.proxy.block().behind.as_deref()) {
            Some(flaw) => Err(AbortReason::new(AbortKind::LocalFailure, flaw)),
            None => branch.claim_messages(&mut self.link, commits_last).await,
        };
        if let Err(reason) = checked {
            let error = self.refuse_commit(&reason);
            branch.fail(reason).await;
            drop(root);
            return self.fail_commit(error).await;
        }
        let may_answer_early = commits_with_root && !self.link.proxy.block().has_reported_setting;
        if may_answer_early && branch.can_wait(&mut self.link).await {
            return self.commit_with_root(branch).await;
        }
        // A root's session waits for the decision, but a root commits after its other branches. A root of `pactum.begin` always
        // counts as one of several: Django's system check finds out with such a root whether a branch may NOTIFY.
        let position = match (&root, context.enlisted().len()) {
            (Some(_), 1) if managed.is_some() => Position::Alone,
            (Some(_), 1) => Position::First,
            (Some(_), _) if order == Some(CommitOrder::None) => Position::First,
            (Some(_), _) => Position::Root,
            (None, _) => Position::Joined,
        };
        let deciding = async {
            Some(decide(order.into_iter().fold(root.take()?.commit(), Commit::order), &context).await)
        };
        let (returned, decided) = match branch.commit_at(position, &mut self.link, deciding).await {
            Ok(ended) => ended,
            Err(reason) => {
                let error = self.not_prepared(&context, root, &reason, is_aborted).await;
                return self.fail_commit(error).await;
            }
        };
        let (ending, result) = decided.unwrap_or((Ending::Prepared, Ok(None)));
        self.served.metrics.ended(ending);
        if returned == Returned::Open {
            let end = if result.is_ok() { "COMMIT" } else { "ROLLBACK" };
            let ended = timeout(CLEAR_WITHIN.get(), self.link.commands(&[end])).await;
            // Only a transaction without other branches can still be told that it has failed.
            if position == Position::Alone && result.is_ok() && !matches!(ended, Ok(Ok(()))) {
                let error = self.link.error.take().unwrap_or_else(refusals::lost);
                return self.fail_commit(error).await;
            }
        }
        let may_have_set = self.link.proxy.settings.take();
        // A rollback would have undone the branch's settings, and the session's next user expects that.
        let is_spoiled = result.is_err()
            && (ending == Ending::Unknown
                || returned == Returned::Prepared && (may_have_set || self.has_setter().await));
        self.free_session_locks().await;
        let is_lost = self.link.is_lost() || self.link.proxy.is_in_transaction();
        match result {
            Ok(warning) => self.link.proxy.committed(warning.as_ref()),
            Err(error) if is_spoiled || is_lost => return Break(error),
            Err(error) => self.link.proxy.refuse(error),
        }
        if is_lost { Break(refusals::lost()) } else { Continue(()) }
    }

    /// Answers the COMMIT of a joined branch, but keeps the branch open. It can then commit together with the decision, which saves two
    /// forced writes. If the client needs the session before the root's COMMIT, the branch is prepared after all, so the client never
    /// waits for itself. After a failure the branch votes no, and the root's COMMIT reports the reason.
    async fn commit_with_root(&mut self, branch: ProxiedBranch) -> Step {
        self.link.proxy.commit_later();
        tokio::select! {
            biased;
            () = branch.asked() => {}
            () = self.link.until_needed() => {}
        }
        let voted = branch.commit_at(Position::Joined, &mut self.link, ready(())).await;
        self.served.metrics.ended(if voted.is_ok() { Ending::Prepared } else { Ending::Aborted });
        if self.link.proxy.is_in_transaction() {
            timeout(CLEAR_WITHIN.get(), self.link.commands(&["ROLLBACK"])).await.ok();
        }
        self.link.proxy.settings.take();
        self.free_session_locks().await;
        self.link.proxy.resume();
        if self.link.is_lost() || self.link.proxy.is_in_transaction() {
            Break(refusals::lost())
        } else {
            Continue(())
        }
    }

    /// The connection of a managed branch now returns to its pool, where the application cannot reach it. The application's own
    /// unlock may have failed with the transaction.
    pub(super) async fn free_session_locks(&mut self) {
        if std::mem::take(&mut self.link.proxy.settings.has_session_lock) {
            let unlocking = self.link.commands(&["SELECT pg_catalog.pg_advisory_unlock_all()"]);
            timeout(CLEAR_WITHIN.get(), unlocking).await.ok();
        }
    }

    async fn has_setter(&mut self) -> bool {
        let found = timeout(CLEAR_WITHIN.get(), self.link.query(HAS_SETTER, &[])).await;
        !matches!(found, Ok(Ok(rows)) if rows.is_empty())
    }

    /// Also for a strict session: it is read-only by default, but some drivers begin each transaction with READ WRITE.
    async fn commit_without_writes(&mut self) -> Step {
        let behind =
            self.link.proxy.block().behind.as_deref().map(|problem| refusals::aborted_for(problem, false));
        let written = self
            .link
            .query("SELECT 1 WHERE pg_catalog.pg_current_xact_id_if_assigned() IS NOT NULL", &[])
            .await;
        if written.is_ok_and(|rows| rows.is_empty()) && self.link.commands(&["COMMIT"]).await.is_ok() {
            self.link.proxy.committed(None);
            return Continue(());
        }
        let error = self.link.error.take().or(behind).unwrap_or_else(refusals::no_branch);
        self.fail_commit(error).await
    }

    pub(super) async fn fail_commit(&mut self, error: Report) -> Step {
        if self.link.proxy.is_in_transaction() {
            timeout(CLEAR_WITHIN.get(), self.link.commands(&["ROLLBACK"])).await.ok();
        }
        self.free_session_locks().await;
        if self.link.is_lost() || self.link.proxy.is_in_transaction() {
            return Break(error);
        }
        self.link.proxy.refuse(error);
        Continue(())
    }

    /// Frees the locks of an aborted branch. A failed transaction takes its place: outside of one, the client's next
    /// statements would commit by themselves. Closing the connection instead would crash some programs.
    async fn clear(&mut self) -> Step {
        let commands =
            ["ROLLBACK", "BEGIN", "SELECT pg_catalog.current_setting('pactum: the transaction has aborted')"];
        match timeout(CLEAR_WITHIN.get(), self.link.commands(&commands)).await {
            Ok(Err(error)) if error.sqlstate() == Some("42704") => Continue(()),
            Ok(_) | Err(_) => Break(refusals::not_cleared()),
        }
    }

    async fn call(&mut self, function: Function, argument: Option<&str>) -> Step {
        let result = match function {
            Function::Begin | Function::BeginSeparate => self.begin(function, argument).await,
            Function::BeginLocal => self.begin_local(argument).await,
            Function::Enter if let Some(local) = self.local.take() => self.enter_late(local, argument).await,
            Function::Turn | Function::Finish | Function::Include if self.local.is_some() => {
                Err(refusals::still_local().into())
            }
            Function::Join => self.join(argument).await,
            Function::Include => self.include(argument).await.map_err(Failed::from),
            Function::Snapshot => {
                let taking = snapshot(&self.shared, &self.served, &self.client.login, argument);
                cancellable(&self.signals.requested, taking).await.flatten().map_err(Failed::from)
            }
            // The block lets these through only at the end of a managed branch.
            Function::Commit | Function::RollBack => return Break(refusals::by_hand("pactum.commit")),
            _ => self.common_call(function, argument).await,
        };
        self.conclude(function, result)
    }

    async fn begin(&mut self, function: Function, seconds: Option<&str>) -> Result<String, Failed> {
        let time = seconds
            .map_or(Some(self.shared.options.timeout), |text| text.parse().ok().map(Duration::from_secs));
        let Some(time) = time.filter(|time| !time.is_zero() && *time <= TIME_LEFT_MAX) else {
            let hint = "Give a whole number of seconds from 1 to 3600, or nothing.";
            return Err(refusals::invalid("the timeout of pactum.begin is invalid", hint).into());
        };
        let name =
            self.link.proxy.held_query().and_then(|call| origin::in_comment(call, "name")).map(str::to_owned);
        let traceparent = self.link.proxy.traceparent.take();
        let has_separate_branches = function == Function::BeginSeparate;
        self.open_root(Root { timeout: time, name, traceparent, has_separate_branches }).await?;
        Ok(self.open_branch()?.context_text())
    }

    async fn join(&mut self, context: Option<&str>) -> Result<String, Failed> {
        let context = Context::parse(context.unwrap_or_default()).map_err(|error| {
            let hint = "Pass the result of pactum.begin, or the header pactum-context of the request.";
            refusals::invalid(&format!("pactum.join needs a context: {}", error.rule), hint)
        })?;
        let traceparent = self.link.proxy.traceparent.take();
        self.open_joined(context, traceparent.as_deref(), false).await?;
        if let Some(open) = &mut self.open {
            let commit = self.link.proxy.held_query().and_then(|call| origin::in_comment(call, "commit"));
            open.commits_with_root = commit == Some("with_root");
        }
        Ok(list(vec![self.open_branch()?.branch.enlisted().clone()]))
    }

    async fn include(&mut self, enlisted: Option<&str>) -> Result<String, Report> {
        AtPostgres::receive_pending_answers(&mut self.link).await?;
        let enlisted = parse_branches(Function::Include, enlisted.unwrap_or_default())?;
        self.open_branch()?.include(&enlisted)
    }
}
