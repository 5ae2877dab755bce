//! Makes a `begin` on a database wait for its *turn*: only one piece of code at a time may use a
//! transaction's branch in that database. `context/access.rs` has the rules.

use pactum_core::id::ResourceName;
use pactum_core::vote::{AbortKind, AbortReason};

use super::database::{Finished, SqlDatabase};
use super::options::BeginOptions;
use crate::context::Context;
use crate::context::access::Asker;
use crate::context::access::registry::{Caller, TooLate, TurnRequest};
use crate::context::at_commit::HeldResource;

/// The reason why a branch is begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// The program's own work. Statements that were declared with `at_commit` and have not run yet are run first, since
    /// the work may need their rows.
    Work,
    /// Statements of `at_commit` that run at once. They too run after those that were postponed.
    Declared,
    /// Running the statements that were declared with `at_commit`, and have been postponed until now.
    WaitingStatements,
    /// Writing the row of an idempotency key. That row depends on no other rows, so the `begin` waits neither for
    /// postponed `at_commit` statements nor for the commits of other transactions.
    KeyRow,
    /// One statement of a handle. It is work of the program too, but continues the part of the statement before it.
    Statement,
    /// The connection of a handle, on which the SDK does not see the statements. It continues a part as a statement does.
    Connection,
    /// The rollback to a handle's savepoint. The local transaction may have failed, so nothing is sent before it.
    Undo,
}

impl Purpose {
    pub(crate) fn is_of_handle(self) -> bool {
        matches!(self, Self::Statement | Self::Connection | Self::Undo)
    }

    /// Whether the program itself gets the connection.
    pub(crate) fn lends_connection(self) -> bool {
        matches!(self, Self::Work | Self::Connection)
    }
}

/// The right to use a transaction's branch in one database. A program holds it for as long as it holds
/// the branch.
pub(crate) struct BranchPermit<D: SqlDatabase> {
    _held: HeldResource,
    /// The request that holds the turn. `None` for a branch that was begun with `BeginOptions::separate`, which shares
    /// its local transaction with no other work and so needs no turn.
    pub(crate) request: Option<TurnRequest<Finished<D>>>,
}

impl<D: SqlDatabase> BranchPermit<D> {
    /// Waits until other work of the transaction has stopped using its branch in this database.
    ///
    /// # Errors
    /// The deadline has come first, or the program waits for itself. The transaction can then only abort.
    pub(crate) async fn wait(
        database: &D,
        context: &Context,
        purpose: Purpose,
        options: BeginOptions,
    ) -> Result<Self, AbortReason> {
        let held = HeldResource::new(context);
        if matches!(purpose, Purpose::Work | Purpose::Declared | Purpose::Statement | Purpose::Connection) {
            context.run_statements().await;
        }
        if options.separate {
            return Ok(Self { _held: held, request: None });
        }

        // Readers share the turn by using two connections, so with a pool of one they take turns like writers.
        let is_statement = purpose.is_of_handle();
        let asker = Asker {
            caller: Caller::current(context),
            is_reader: !is_statement && options.read_only && database.pool_size() > 1,
            is_outside_closure: !is_statement && Context::is_outside_closures(),
            within: None,
        };
        let request = database.begun().ask(context.id(), asker);
        request.wait(context, is_statement).await.map_err(|TooLate| {
            let reason = refusal(database.name());
            context.set_rollback_only(&reason.message);
            reason
        })?;

        Ok(Self { _held: held, request: Some(request) })
    }

    /// Call this when the `begin` returns the connection to the program.
    pub(crate) fn has_begun(&self) {
        self.request.as_ref().inspect(|request| request.has_begun());
    }
}

fn refusal(database: &ResourceName) -> AbortReason {
    let problem = format!(
        "other work of this transaction has held its branch of {database} until the deadline, and may be waiting for this \
         work: drop that branch or connection, and await savepoints, before a statement, a helper, a call or a task that uses the \
         same database"
    );
    AbortReason::new(AbortKind::Deadline, &problem)
}
