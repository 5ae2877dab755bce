//! How a `begin` on a database gets its turn in strict mode. `access.rs` has the rules.

use pactum_core::vote::{AbortKind, AbortReason};

use super::database::{Database, Finished};
use super::options::BeginOptions;
use crate::access::Asker;
use crate::access::registry::{Caller, Request, TooLate};
use crate::context::{Context, Held};

/// What a branch is begun for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Work of the program. Statements of `at_commit` that still wait are run first, since the work may need their rows.
    Work,
    /// The statements of `at_commit` that have waited.
    WaitingStatements,
    /// The row of an idempotency key. It depends on no other rows, so it waits neither for statements nor for other commits.
    KeyRow,
}

/// What a strict program holds together with a branch of a database.
pub(super) struct Turn<D: Database> {
    pub(super) held: Held,
    /// `None` for a separate branch, which shares its local transaction with no other work and so needs no turn.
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

        let asker = Asker {
            caller: Caller::current(context),
            is_reader: options.read_only,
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
