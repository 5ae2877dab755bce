//! Which file does the work of each hook.

use std::sync::Arc;
use std::time::Instant;

use pactum_core::coordinator::{Operation, RegisterAnswer};
use pactum_core::deadlock::LockWait;
use pactum_core::id::{Cluster, PreparedName, ResourceName};
use pactum_core::outcome::BranchOutcome;
use pactum_core::vote::{AbortReason, Evidence};
use pactum_guards::survey::Survey;

use super::branch::begin::LocalTransaction;
use super::branch::probe::{self, Probe};
use super::branch::{last, marker, prepare};
use super::declared::{execute, in_transaction};
use super::driver::{Driver as _, Pooled};
use super::owned::vote;
use super::recovery::examine;
use super::sessions::lock_waits;
use super::state::{Finished, Handler, PostgresDatabase};
use super::tenants::idle_hooks;
#[cfg(feature = "outbox")]
use crate::context::Context;
use crate::context::access::registry::Registry;
use crate::participant::enlister::Enlister;
use crate::participant::examine::{BranchFinding, BranchPresence, BranchQuestion, PreparedFindings};
use crate::participant::hook_error::HookError;
use crate::participant::resource::{BranchContext, Prepared, PreparedBranch, Registration, Resource};
use crate::sql::ages::Ages;
use crate::sql::database::{
    Local as _, Ready, SqlDatabase, WorkAtVote, checked, give_up, nothing_open, take,
};
use crate::sql::errors::{BranchError, has_conflict};
use crate::sql::options::BeginOptions;
use crate::sql::{ending, operation, register};

impl SqlDatabase for PostgresDatabase {
    type Connection = Box<dyn Pooled>;
    type Local = LocalTransaction;
    type Sqlx = sqlx::Postgres;
    type Checked = Probe;

    fn name(&self) -> &ResourceName {
        &self.name
    }

    fn enlister(&self) -> Option<Enlister> {
        self.settings().enlister.clone()
    }

    fn begun(&self) -> &Arc<Registry<Finished>> {
        &self.begun
    }

    #[cfg(feature = "outbox")]
    fn preferred_options(&self, context: &Context) -> Option<BeginOptions> {
        self.preferred_options.get(context.id())
    }

    fn ages(&self) -> &Ages {
        &self.ages
    }

    fn pool_size(&self) -> u32 {
        self.pool.status().max
    }

    fn handler(&self, operation: &str) -> Option<operation::Handler<Box<dyn Pooled>>> {
        match self.settings().operations.get(operation)? {
            Handler::Work(handler) => Some(Arc::clone(handler)),
            Handler::Statements(_) => None,
        }
    }

    async fn begin(
        &self,
        name: PreparedName,
        deadline: Instant,
        options: BeginOptions,
    ) -> Result<LocalTransaction, BranchError> {
        LocalTransaction::begin(self, &name, deadline, options).await
    }

    fn can_look_at_begin(&self) -> bool {
        self.owns_sessions
    }

    fn of_sqlx(connection: &mut Box<dyn Pooled>) -> &mut sqlx::PgConnection {
        sqlx::PgPool::connection(&mut **connection)
    }

    fn of_sqlx_shared(connection: &Box<dyn Pooled>) -> &sqlx::PgConnection {
        sqlx::PgPool::shared_connection(&**connection)
    }

    #[cfg(feature = "executor")]
    fn size_of(row: &sqlx::postgres::PgRow) -> usize {
        use sqlx::Row as _;
        (0..row.len())
            .filter_map(|column| row.try_get_raw(column).ok()?.as_bytes().ok())
            .map(<[u8]>::len)
            .sum()
    }

    #[cfg(feature = "executor")]
    fn refusal<'a>(
        connection: &'a mut sqlx::PgConnection,
        text: &'a str,
        reading: &'a pactum_guards::lexer::Reading,
    ) -> futures::future::BoxFuture<'a, Result<Option<&'static str>, sqlx::Error>> {
        Box::pin(super::branch::seen::refusal(connection, text, reading))
    }

    #[cfg(feature = "executor")]
    fn kept_rows(&self) -> &crate::sql::kept_rows::KeptRows {
        &self.kept_rows
    }

    fn is_doomed_by(error: &sqlx::Error) -> bool {
        has_conflict(error)
    }

    async fn check(&self, local: &mut LocalTransaction) -> Result<Probe, AbortReason> {
        if !local.declared.is_empty() {
            Box::pin(local.begin_part(local.deadline, local.options, true)).await?;
            // In a box, since the future is large.
            Box::pin(in_transaction::run_declared(local)).await?;
        }
        probe::probe(self, local).await
    }

    async fn stop_waiting(&self, name: &PreparedName) {
        lock_waits::stop_waiting(self, name).await;
    }

    async fn stop_statement(&self, name: &PreparedName) {
        lock_waits::stop_statement(self, name).await;
    }
}

impl Resource for PostgresDatabase {
    fn name(&self) -> &ResourceName {
        &self.name
    }

    async fn check(&self) -> Result<Registration, HookError> {
        idle_hooks::check(self)
            .await
            .map(Registration::with_ordered_operations)
            .map(Registration::with_nested_branches)
    }

    fn database_host(&self) -> Option<String> {
        Some(Survey::hosts_of(&self.own.connect_options()))
    }

    async fn why_unfit(&self) -> Result<Option<String>, HookError> {
        idle_hooks::why_unfit(self).await
    }

    fn bind(&self, enlister: Enlister) {
        self.settings().enlister = Some(enlister);
    }

    async fn prepare(
        &self,
        branch: &BranchContext,
        operation: Option<&Operation>,
    ) -> Result<Prepared, AbortReason> {
        idle_hooks::may_be_prepared(self, &branch.name);
        if let Some(vote) = self.early.ask(branch, &self.name).await {
            if matches!(vote, Ok(Prepared::ReadOnly)) {
                idle_hooks::has_ended(self, &branch.name);
            }
            return vote;
        }
        // A last branch keeps its connection, which another operation of its transaction might need.
        let may_be_last = operation.is_none()
            && self.last_branches().is_some_and(|last| last.allows(branch.name.id, branch.name.branch));
        self.catch_up_for_statements(&branch.name).await?;
        if let Some(statements) = self.statements_of(&branch.name, operation) {
            return Box::pin(execute::prepare(self, branch, statements?, may_be_last)).await;
        }

        let open = match take(self, branch, operation).await? {
            WorkAtVote::Ready(Ready::Left) => return Ok(Prepared::ReadOnly),
            WorkAtVote::Ready(Ready::Nothing) => return Err(nothing_open()),
            WorkAtVote::Ready(Ready::Open(open)) => open,
            WorkAtVote::Unchecked(local) if may_be_last || !vote::fits(self, &local) => {
                checked(self, local).await?
            }
            WorkAtVote::Unchecked(local) => match vote::check_and_prepare(self, branch, local).await? {
                vote::VoteStep::Voted(vote) => return Ok(vote),
                vote::VoteStep::Checked(open) => *open,
            },
        };
        prepare::prepare(self, branch, open, may_be_last.then(|| self.last_connections())).await
    }

    async fn commit(
        &self,
        branch: &BranchContext,
        decided: &Evidence,
        prepared: Option<&Evidence>,
    ) -> Result<BranchOutcome, HookError> {
        self.held.end(&branch.name, true);
        // It was committed with the record.
        if decided.is_of_last_branch() {
            return Ok(BranchOutcome::Committed);
        }
        let outcome = ending::commit(self, branch, decided, prepared).await?;
        self.backlog.note_end(&branch.name, &outcome);
        idle_hooks::has_ended(self, &branch.name);
        Ok(outcome)
    }

    async fn abort(
        &self,
        branch: &BranchContext,
        prepared: Option<&Evidence>,
    ) -> Result<BranchOutcome, HookError> {
        self.held.end(&branch.name, false);
        if prepared.is_some_and(Evidence::is_of_last_branch) {
            last::withdraw(self, branch).await;
            return Ok(BranchOutcome::Aborted);
        }
        if let Some(entry) = self.early.take(&branch.name) {
            if entry.is_busy() {
                // A deferred constraint may wait for a lock.
                lock_waits::stop_waiting(self, &branch.name).await;
            }
            return match entry.vote().await {
                Some(Ok(Prepared::Yes(evidence))) if evidence.is_of_last_branch() => {
                    last::withdraw(self, branch).await;
                    Ok(BranchOutcome::Aborted)
                }
                vote => ending::abort_proxied(self, branch, vote).await,
            };
        }
        // Declared statements have not run.
        if give_up(self, &branch.name).await || self.declared.take(&branch.name).is_some() {
            return Ok(BranchOutcome::Aborted);
        }
        ending::abort(self, branch, prepared).await.inspect(|_| idle_hooks::has_ended(self, &branch.name))
    }

    async fn recover(&self, cluster: &Cluster) -> Result<Vec<PreparedBranch>, HookError> {
        idle_hooks::recover(self, &PreparedName::prefix_of(cluster)).await
    }

    async fn check_reachable(&self) -> Result<(), HookError> {
        match self.tenant.get().filter(|tenant| tenant.is_one_of_many()) {
            Some(tenant) => tenant.ping().await,
            None => self.pings.ping(|| self.phase_two().connections.clone()).await,
        }
    }

    async fn lock_waits(&self) -> Result<Vec<LockWait>, HookError> {
        lock_waits::lock_waits(self).await
    }

    async fn stop_waiting(&self, branch: &BranchContext) {
        lock_waits::stop_waiting(self, &branch.name).await;
    }

    async fn cancel_waits_for(&self, branches: &[PreparedName]) -> Result<(), HookError> {
        lock_waits::cancel_behind(self, branches).await
    }

    async fn examine(&self, questions: &[BranchQuestion]) -> Result<Vec<BranchFinding>, HookError> {
        examine::these(self, questions).await
    }

    async fn examine_all(&self, cluster: &Cluster, limit: usize) -> Result<PreparedFindings, HookError> {
        idle_hooks::examine_all(self, &PreparedName::prefix_of(cluster), limit).await
    }

    async fn overrule(
        &self,
        branch: &BranchContext,
        prepared: &Evidence,
        commit: bool,
    ) -> Result<BranchPresence, HookError> {
        if self.begun.contains(branch.name.id, branch.name.branch) || self.early.contains(&branch.name) {
            return Ok(BranchPresence::Open);
        }
        ending::overrule(self, &branch.name, prepared, commit).await
    }

    async fn commit_one_phase(
        &self,
        branch: &BranchContext,
        operation: Option<&Operation>,
    ) -> RegisterAnswer {
        match self.statements_of(&branch.name, operation) {
            Some(Ok(statements)) => execute::commit(self, branch, statements).await,
            Some(Err(reason)) => register::aborted_for(self, &branch.name, reason).await,
            None => register::commit(self, branch, operation).await,
        }
    }

    async fn settle(&self, branch: &BranchContext) -> RegisterAnswer {
        // Roll back open work, since it can no longer commit.
        give_up(self, &branch.name).await;
        self.declared.take(&branch.name);
        marker::settle(self, &branch.name).await
    }
}

impl PostgresDatabase {
    /// Not generic, so that the hooks are compiled in this crate.
    #[inline(never)]
    pub(crate) fn hooks(&self) -> &dyn crate::participant::erased::DynResource {
        self
    }
}
