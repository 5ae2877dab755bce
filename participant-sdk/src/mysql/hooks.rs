//! Which file does the work of each hook.

use std::sync::Arc;
use std::time::Instant;

use pactum_core::coordinator::{Operation, RegisterAnswer};
use pactum_core::deadlock::LockWait;
use pactum_core::id::{Cluster, PreparedName, ResourceName};
use pactum_core::outcome::BranchOutcome;
use pactum_core::vote::{AbortReason, Evidence};
use sqlx::mysql::MySqlDatabaseError;
use sqlx::{Connection as _, MySqlConnection};

use super::begin::LocalTransaction;
use super::sql::{LOCKED, abort_reason};
use super::state::{Finished, MysqlDatabase};
use super::{checks, examine, lost_commits, marker, prepare, restart, waits};
use crate::context::access::registry::Registry;
use crate::participant::enlister::Enlister;
use crate::participant::examine::{BranchFinding, BranchPresence, BranchQuestion, PreparedFindings};
use crate::participant::hook_error::HookError;
use crate::participant::resource::{BranchContext, Prepared, PreparedBranch, Registration, Resource};
use crate::sql::ages::Ages;
use crate::sql::database::{Local as _, Ready, SqlDatabase, give_up, nothing_open, ready};
use crate::sql::errors::{BranchError, has_conflict};
use crate::sql::limits::bounded;
use crate::sql::options::BeginOptions;
use crate::sql::register::{self, Register};
use crate::sql::{ending, operation};

impl SqlDatabase for MysqlDatabase {
    type Connection = MySqlConnection;
    type Local = LocalTransaction;
    type Sqlx = sqlx::MySql;
    type Checked = ();

    fn name(&self) -> &ResourceName {
        &self.name
    }

    fn enlister(&self) -> Option<Enlister> {
        self.settings().enlister.clone()
    }

    fn begun(&self) -> &Arc<Registry<Finished>> {
        &self.begun
    }

    fn ages(&self) -> &Ages {
        &self.ages
    }

    fn pool_size(&self) -> u32 {
        self.pool.options().get_max_connections()
    }

    fn handler(&self, operation: &str) -> Option<operation::Handler<MySqlConnection>> {
        self.settings().operations.get(operation).cloned()
    }

    async fn begin(
        &self,
        name: PreparedName,
        deadline: Instant,
        options: BeginOptions,
    ) -> Result<LocalTransaction, BranchError> {
        LocalTransaction::begin(self, &name, deadline, options).await
    }

    async fn stop_waiting(&self, name: &PreparedName) {
        waits::stop_waiting(self, name).await;
    }

    fn of_sqlx(connection: &mut MySqlConnection) -> &mut MySqlConnection {
        connection
    }

    fn of_sqlx_shared(connection: &MySqlConnection) -> &MySqlConnection {
        connection
    }

    #[cfg(feature = "executor")]
    fn size_of(row: &sqlx::mysql::MySqlRow) -> usize {
        use sqlx::Row as _;
        (0..row.len())
            .filter_map(|column| row.try_get_unchecked::<&[u8], _>(column).ok())
            .map(<[u8]>::len)
            .sum()
    }

    #[cfg(feature = "executor")]
    fn kept_rows(&self) -> &crate::sql::kept_rows::KeptRows {
        &self.kept_rows
    }

    /// A lock timeout undoes only its statement.
    fn is_doomed_by(error: &sqlx::Error) -> bool {
        let of_server =
            error.as_database_error().and_then(|error| error.try_downcast_ref::<MySqlDatabaseError>());
        has_conflict(error) && of_server.is_none_or(|error| error.number() != LOCKED)
    }

    /// The server checks the branch when it is prepared. A failed statement does not matter.
    /// Reads the rest of the last answer, as the commit of a local transaction does. It may end in an error.
    async fn check(&self, local: &mut LocalTransaction) -> Result<(), AbortReason> {
        let read = bounded(local.connection().flush()).await;
        read.map_err(|error| abort_reason("the last statement failed", &error))?;
        local.end_part().await
    }
}

impl Resource for MysqlDatabase {
    fn name(&self) -> &ResourceName {
        &self.name
    }

    async fn check(&self) -> Result<Registration, HookError> {
        checks::check(self)
            .await
            .map(Registration::with_ordered_operations)
            .map(Registration::with_nested_branches)
    }

    fn database_host(&self) -> Option<String> {
        let options = self.pool.connect_options();
        let socket = options.get_socket().map(|socket| socket.display().to_string());
        Some(socket.unwrap_or_else(|| format!("{}:{}", options.get_host(), options.get_port())))
    }

    async fn why_unfit(&self) -> Result<Option<String>, HookError> {
        checks::why_unfit(self).await
    }

    fn bind(&self, enlister: Enlister) {
        tokio::spawn(marker::forget_regularly(self.this.clone(), enlister.clone()));
        self.settings().enlister = Some(enlister);
    }

    async fn prepare(
        &self,
        branch: &BranchContext,
        operation: Option<&Operation>,
    ) -> Result<Prepared, AbortReason> {
        if let Some(vote) = self.early.ask(branch, &self.name).await {
            if let Ok(Prepared::Yes(evidence)) = &vote
                && let Err(reason) = Box::pin(restart::check_before_vote(self, &branch.name)).await
            {
                // If this fails, a scan finds the branch.
                Box::pin(ending::abort(self, branch, Some(evidence))).await.ok();
                return Err(reason);
            }
            return vote;
        }
        match ready(self, branch, operation).await? {
            Ready::Left => Ok(Prepared::ReadOnly),
            Ready::Open(open) => prepare::prepare(self, branch, open).await,
            Ready::Nothing => Err(nothing_open()),
        }
    }

    async fn commit(
        &self,
        branch: &BranchContext,
        decided: &Evidence,
        prepared: Option<&Evidence>,
    ) -> Result<BranchOutcome, HookError> {
        let outcome = ending::commit(self, branch, decided, prepared).await?;
        self.backlog.note_end(&branch.name, &outcome);
        Ok(outcome)
    }

    async fn abort(
        &self,
        branch: &BranchContext,
        prepared: Option<&Evidence>,
    ) -> Result<BranchOutcome, HookError> {
        if let Some(entry) = self.early.take(&branch.name) {
            let vote = entry.vote().await;
            self.restarts.take_unvoted(&branch.name);
            return ending::abort_proxied(self, branch, vote).await;
        }
        if give_up(self, &branch.name).await {
            return Ok(BranchOutcome::Aborted);
        }
        ending::abort(self, branch, prepared).await
    }

    async fn recover(&self, cluster: &Cluster) -> Result<Vec<PreparedBranch>, HookError> {
        let found = self.recover(cluster).await?;
        Box::pin(lost_commits::look(self)).await;
        Ok(found)
    }

    async fn examine(&self, questions: &[BranchQuestion]) -> Result<Vec<BranchFinding>, HookError> {
        examine::these(self, questions).await
    }

    async fn examine_all(&self, cluster: &Cluster, limit: usize) -> Result<PreparedFindings, HookError> {
        examine::all(self, cluster, limit).await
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

    async fn check_reachable(&self) -> Result<(), HookError> {
        self.pings.ping(|| self.phase_two().clone()).await
    }

    async fn lock_waits(&self) -> Result<Vec<LockWait>, HookError> {
        waits::lock_waits(self).await
    }

    async fn stop_waiting(&self, branch: &BranchContext) {
        waits::stop_waiting(self, &branch.name).await;
    }

    async fn commit_one_phase(
        &self,
        branch: &BranchContext,
        operation: Option<&Operation>,
    ) -> RegisterAnswer {
        register::commit(self, branch, operation).await
    }

    async fn settle(&self, branch: &BranchContext) -> RegisterAnswer {
        give_up(self, &branch.name).await;
        Register::settle(self, &branch.name).await
    }
}

impl MysqlDatabase {
    /// Not generic, so that the hooks are compiled in this crate.
    #[inline(never)]
    pub(super) fn hooks(&self) -> &dyn crate::participant::erased::DynResource {
        self
    }
}
