//! The traits behind which PostgreSQL and MySQL look the same, and the way of a branch's work to its vote.
//!
//! ```text
//! begin ─▶ Local: the service works ─▶ Finished: waits for the vote ─▶ Open ─▶ prepared, or committed in one phase
//! ```
//! `branch.rs` hands the work back to the registry (`context/access.rs`), and this file takes it from there when the branch is asked to
//! vote. Then `register.rs` commits the work in one phase, or `ending.rs` ends it after it was prepared.

use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

use pactum_core::coordinator::Operation;
use pactum_core::id::{PreparedName, ResourceName};
use pactum_core::vote::{AbortKind, AbortReason};

use super::ages::Ages;
use super::backlog::Listing;
use super::errors::BranchError;
use super::operation::{self, Handler};
use super::options::{BeginOptions, Isolation};
use crate::context::access::registry::Registry;
use crate::context::{Context, access};
use crate::participant::enlister::Enlister;
use crate::participant::health::availability::Availability;
use crate::participant::resource::BranchContext;

/// The pause between two looks whether a closure has returned.
const LOOK_AGAIN: Duration = Duration::from_millis(2);

pub(crate) type SqlxConnection<D> = <<D as SqlDatabase>::Sqlx as sqlx::Database>::Connection;

/// One database, with what this process knows of its branches.
pub(crate) trait SqlDatabase: Listing + Sized + 'static {
    type Connection: Send;
    type Local: Local<Connection = Self::Connection>;
    /// The database as sqlx names it.
    type Sqlx: sqlx::Database;
    /// What [`check`](Self::check) found out.
    type Checked: Send;

    fn name(&self) -> &ResourceName;

    /// The connection of a branch whose driver is sqlx.
    fn of_sqlx(connection: &mut Self::Connection) -> &mut SqlxConnection<Self>;

    fn of_sqlx_shared(connection: &Self::Connection) -> &SqlxConnection<Self>;

    /// About how many bytes the values of a row have.
    #[cfg(feature = "executor")]
    fn size_of(row: &<Self::Sqlx as sqlx::Database>::Row) -> usize;

    #[cfg(feature = "executor")]
    fn kept_rows(&self) -> &super::kept_rows::KeptRows;

    /// Names the statement in this text that would end the local transaction, unless the server refuses those itself.
    #[cfg(feature = "executor")]
    fn refusal<'a>(
        _connection: &'a mut <Self::Sqlx as sqlx::Database>::Connection,
        _text: &'a str,
        _reading: &'a pactum_guards::lexer::Reading,
    ) -> futures::future::BoxFuture<'a, Result<Option<&'static str>, sqlx::Error>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    /// Whether a statement's error is a conflict after which the local transaction cannot go on.
    fn is_doomed_by(error: &sqlx::Error) -> bool;

    fn enlister(&self) -> Option<Enlister>;

    /// Without a participant nothing pings the database, and it never counts as down.
    fn availability(&self) -> Arc<Availability> {
        self.enlister().map_or_default(|enlister| enlister.availability(self.name()))
    }

    /// The branches that have not been asked to vote.
    fn begun(&self) -> &Arc<Registry<Finished<Self>>>;

    /// The options that the transaction's idempotency key has named for this database. A `begin` that names none takes these.
    fn preferred_options(&self, _context: &Context) -> Option<BeginOptions> {
        None
    }

    /// The branches that have a session, or wait for one.
    fn ages(&self) -> &Ages;

    /// The most connections that the pool for branches can have.
    fn pool_size(&self) -> u32;

    /// The handler of this operation, if it works on a connection.
    fn handler(&self, operation: &str) -> Option<Handler<Self::Connection>>;

    /// Begins a local transaction for work that ends at `deadline`. Dropping the future at any await does not harm the
    /// pool.
    fn begin(
        &self,
        name: PreparedName,
        deadline: Instant,
        options: BeginOptions,
    ) -> impl Future<Output = Result<Self::Local, BranchError>> + Send;

    /// Whether a begin can [look for prepared branches](Local::found_none_prepared) without a round trip of its own.
    fn can_look_at_begin(&self) -> bool {
        false
    }

    /// Cancels a statement of the branch that waits for a lock. The branch is not needed any more, but others may wait for
    /// its locks.
    fn stop_waiting(&self, name: &PreparedName) -> impl Future<Output = ()> + Send {
        let _ = name;
        std::future::ready(())
    }

    /// Like [`stop_waiting`](Self::stop_waiting), but cancels any statement. Call it only while the service has the connection.
    fn stop_statement(&self, name: &PreparedName) -> impl Future<Output = ()> + Send {
        self.stop_waiting(name)
    }

    /// Checks that finished work can be prepared.
    fn check(
        &self,
        local: &mut Self::Local,
    ) -> impl Future<Output = Result<Self::Checked, AbortReason>> + Send;
}

/// An open local transaction. It is rolled back when dropped.
pub(crate) trait Local: Send + 'static {
    type Connection;

    /// The name of its branch.
    fn name(&self) -> &PreparedName;

    /// The options that it began with. It is no longer `read_only` once a part may write.
    fn options(&self) -> BeginOptions;

    fn is_read_only(&self) -> bool {
        self.options().read_only
    }

    /// The context of its latest work. `None` for an operation.
    fn user(&mut self) -> &mut Option<Context>;

    /// The same if the transaction commits in this process, which then learns the outcome.
    fn application(&mut self) -> Option<Context> {
        self.user().clone().filter(Context::is_own)
    }

    /// Whether the service can still reach the connection after it has dropped the branch.
    fn is_shared(&self) -> bool {
        false
    }

    /// Whether it has no work, and only keeps a connection for statements that run at the vote.
    fn is_placeholder(&self) -> bool {
        false
    }

    /// Asks for the name of its isolation level.
    fn isolation(&mut self) -> impl Future<Output = Result<String, AbortReason>> + Send;

    /// Gets finished work ready for more, with these options. [`undo_part`](Self::undo_part) needs a savepoint. The
    /// time limits stay as they are, since the service may have set its own, unless the options have a lock timeout.
    fn begin_part(
        &mut self,
        deadline: Instant,
        options: BeginOptions,
        has_savepoint: bool,
    ) -> impl Future<Output = Result<(), AbortReason>> + Send;

    /// Ends the current part of the service's work.
    ///
    /// # Errors
    /// The branch must vote no.
    fn end_part(&mut self) -> impl Future<Output = Result<(), AbortReason>> + Send;

    /// Notes that the current part has ended together with a savepoint around it.
    fn forget_part(&mut self);

    /// Whether a writer can continue this reader. It cannot if the service has made the whole local transaction read-only.
    fn takes_writer(&mut self) -> impl Future<Output = Result<bool, AbortReason>> + Send {
        std::future::ready(Ok(true))
    }

    /// Rolls back what was done since [`begin_part`](Self::begin_part).
    fn undo_part(&mut self) -> impl Future<Output = Result<(), AbortReason>> + Send;

    /// Whether the database refuses writes in a read-only part. Otherwise only the check finds them.
    fn refuses_writes(&self) -> bool {
        false
    }

    /// Whether its level may be above READ COMMITTED, so that its reads protect its later writes.
    fn keeps_snapshot(&self) -> bool {
        self.options().isolation != Some(Isolation::ReadCommitted)
    }

    /// Whether its begin has looked for prepared branches in the database, and found none.
    fn found_none_prepared(&self) -> bool {
        false
    }

    /// Whether a statement of Pactum has taken its snapshot, before the service got the connection.
    fn has_early_snapshot(&self) -> bool {
        false
    }

    /// Whether it keeps its snapshot, and a statement of Pactum takes that before the service's first one.
    fn guards_first_statement(&self) -> bool {
        false
    }

    /// The connection, for the service.
    fn connection(&mut self) -> &mut Self::Connection;

    /// Hears the text of a statement that it is about to run.
    #[cfg(feature = "executor")]
    fn note_statement(&mut self, _text: &str) {}

    /// The connection, for a statement that [`SqlDatabase::refusal`] has seen.
    fn connection_for_seen(&mut self) -> &mut Self::Connection {
        self.connection()
    }

    fn connection_ref(&self) -> &Self::Connection;

    /// Rolls back and returns the session to the pool. If that fails, closes the session. In both cases nothing of the
    /// transaction can commit afterwards.
    fn roll_back(self) -> impl Future<Output = ()> + Send;

    /// Closes the session, whose state is not known.
    fn close(self);
}

/// Work that waits for its vote.
pub(crate) struct Finished<D: SqlDatabase> {
    pub(crate) local: D::Local,
    /// `None` if it was dropped instead of enlisted. It is then checked at its vote.
    pub(crate) checked: Option<D::Checked>,
    /// Whether it has only read, and was dropped outside of a closure. If it has failed, the transaction goes on without it.
    pub(crate) is_optional: bool,
    /// The options of the handle that has run the last statement, if one has. Its part is still open.
    pub(crate) handle: Option<BeginOptions>,
}

/// A branch that can be prepared, and whose local transaction is still open.
#[derive(Debug)]
pub(crate) struct Open<D: SqlDatabase> {
    pub(crate) local: D::Local,
    pub(crate) checked: D::Checked,
}

/// What a branch has here when it is asked to vote.
pub(crate) enum Ready<D: SqlDatabase> {
    Open(Open<D>),
    /// The service took the branch out, or did nothing in it.
    Left,
    /// No local transaction is open.
    Nothing,
}

/// A branch's work at its vote.
pub(crate) enum WorkAtVote<D: SqlDatabase> {
    Ready(Ready<D>),
    /// Work that must still pass its check.
    Unchecked(D::Local),
}

/// Takes a branch's work for its vote, and checks it. Runs the operation first, if there is one.
///
/// # Errors
/// The branch must vote no, and has ended.
pub(crate) async fn ready<D: SqlDatabase>(
    database: &D,
    branch: &BranchContext,
    operation: Option<&Operation>,
) -> Result<Ready<D>, AbortReason> {
    match take(database, branch, operation).await? {
        WorkAtVote::Ready(ready) => Ok(ready),
        WorkAtVote::Unchecked(local) => checked(database, local).await.map(Ready::Open),
    }
}

/// The first half of [`ready`].
pub(crate) async fn take<D: SqlDatabase>(
    database: &D,
    branch: &BranchContext,
    operation: Option<&Operation>,
) -> Result<WorkAtVote<D>, AbortReason> {
    if let Some(operation) = operation {
        return Box::pin(operation::execute(database, branch, operation)).await.map(WorkAtVote::Unchecked);
    }

    let PreparedName { id, branch, .. } = branch.name;
    let Some(state) = database.begun().take(id, branch) else { return Ok(WorkAtVote::Ready(Ready::Nothing)) };

    let ready = match state.for_vote(database.name())? {
        Some(Finished { local, checked: Some(checked), .. }) => Ready::Open(Open { local, checked }),
        Some(Finished { local, is_optional: true, .. }) => {
            Box::pin(checked(database, local)).await.map_or(Ready::Left, Ready::Open)
        }
        Some(Finished { local, .. }) => return Ok(WorkAtVote::Unchecked(local)),
        None => Ready::Left,
    };
    Ok(WorkAtVote::Ready(ready))
}

/// Checks finished work, and rolls it back if it cannot be prepared.
pub(crate) async fn checked<D: SqlDatabase>(
    database: &D,
    mut local: D::Local,
) -> Result<Open<D>, AbortReason> {
    match database.check(&mut local).await {
        Ok(checked) => Ok(Open { local, checked }),
        Err(reason) => Err(refuse(local, reason).await),
    }
}

/// Rolls work back, and returns the reason of its no vote.
pub(crate) async fn refuse(local: impl Local, reason: AbortReason) -> AbortReason {
    local.roll_back().await;
    reason
}

/// Ends the branch without effect if it has not been asked to vote. Returns false if it is not known here.
pub(crate) async fn give_up<D: SqlDatabase>(database: &D, name: &PreparedName) -> bool {
    database.ages().abort(name);

    match database.begun().take(name.id, name.branch) {
        Some(access::BranchState::Idle(Finished { mut local, .. })) => {
            // A closure that could still use the connection would go on outside of the transaction.
            if let Some(user) = local.user().take().filter(|user| user.enlists_dropped() && local.is_shared())
            {
                database.stop_waiting(name).await;
                while user.enlists_dropped() {
                    tokio::time::sleep(LOOK_AGAIN).await;
                }
            }
            local.roll_back().await;
        }
        // The service has the connection, and rolls the work back when it drops the branch.
        Some(state) if state.is_in_use() => database.stop_statement(name).await,
        Some(_) => {}
        None => return false,
    }
    true
}

/// The vote of a branch of which nothing is open. It is no even if the branch is prepared: an earlier call may have
/// refused it (C11).
pub(crate) fn nothing_open() -> AbortReason {
    let message = "no local transaction is open for the branch: it has ended, or its process restarted";
    AbortReason::new(AbortKind::LocalFailure, message)
}
