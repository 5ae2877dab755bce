//! Makes a `begin` on a database wait for its *turn*: in strict mode, only one piece of code at a time may use a
//! transaction's branch in that database. `access.rs` has the rules.

use pactum_core::vote::{AbortKind, AbortReason};

use super::database::{Database, Finished};
use super::options::BeginOptions;
use crate::access::Asker;
use crate::access::registry::{Caller, Request, TooLate};
use crate::context::{Context, Held};

/// The reason why a branch is begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// The program's own work. Statements that were declared with `at_commit` and have not run yet are run first, since
    /// the work may need their rows.
    Work,
    /// Running the statements that were declared with `at_commit`, and have been postponed until now.
    WaitingStatements,
    /// Writing the row of an idempotency key. That row depends on no other rows, so the `begin` waits neither for
    /// postponed `at_commit` statements nor for the commits of other transactions.
    KeyRow,
}

/// The right to use a transaction's branch in one database. In strict mode, a program holds it for as long as it holds
/// the branch.
pub(super) struct Turn<D: Database> {
    pub(super) held: Held,
    /// The request that holds the turn. `None` for a branch that was begun with `BeginOptions::separate`, which shares
    /// its local transaction with no other work and so needs no turn.
    request: Option<Request<Finished<D>>>,
}

impl<D: Database> Turn<D> {
    /// Waits until other work of the transaction has stopped using its branch in this database.
    ///
    /// # Errors
    /// The deadline has come first. The transaction can then only abort.
    pub(super) async fn wait(
        database: &D,
        context: &Context,
        purpose: Purpose,
        options: BeginOptions,
    ) -> Result<Self, AbortReason> {
        context.make_strict();
        let held = Held::new(context);
        if purpose == Purpose::Work {
            context.run_statements().await;
        }
        if options.separate {
            return Ok(Self { held, request: None });
        }

        // Readers share the turn by using two connections, so with a pool of one they take turns like writers.
        let asker = Asker {
            caller: Caller::current(context),
            is_reader: options.read_only && database.pool_size() > 1,
            is_outside_closure: Context::is_outside_closures(),
        };
        let request = database.begun().ask(context.id(), asker);
        request.wait(context).await.map_err(|TooLate| {
            let problem = format!(
                "other work of this transaction has held its branch of {} until the deadline, and may be waiting for this work: \
                 drop a branch before a helper, a call or a task that begins the same database",
                database.name()
            );
            context.set_rollback_only(&problem);
            AbortReason::new(AbortKind::Deadline, &problem)
        })?;

        Ok(Self { held, request: Some(request) })
    }

    /// Call this when the `begin` returns the connection to the program.
    pub(super) fn has_begun(&self) {
        self.request.as_ref().inspect(|request| request.has_begun());
    }
}
