//! The errors that clients get from Pactum, with their SQLSTATE. `docs/gateway/gateway.md` and its reference list them.

use std::error::Error;

use pactum::participant::EnlistError;
use pactum::snapshot::SnapshotError;
use pactum::{AbortReason, BeginError, BranchError, OutcomeError, SqlError, is_worth_repeating};
use pactum_core::id::{Gid, ResourceName};
use pactum_core::outage::describe_lock;
use pactum_proto::error::ErrorCode;

use crate::protocol::message::Field;
use crate::protocol::{CALL_FIRST, ONLY_BRANCHES_WRITE, Report};

/// The transaction has aborted. Frameworks repeat one that ends with 40001.
pub(crate) fn aborted(reason: &AbortReason) -> Report {
    aborted_for(&reason.message, is_worth_repeating(reason))
}

pub(crate) fn aborted_for(why: &str, may_repeat: bool) -> Report {
    Report::error(if may_repeat { "40001" } else { "40000" }, &format!("the transaction has aborted: {why}"))
}

pub(crate) fn too_late() -> Report {
    aborted_for("its deadline has passed", false)
}

/// A branch could not be prepared. `sent` is the server's error, which the client gets unchanged if its own work is the
/// cause, as with a deferred constraint.
pub(crate) fn not_prepared(reason: &AbortReason, sent: Option<Report>) -> Report {
    let cause = SqlError::of(reason);
    let is_cause =
        |sent: &Report| sent.field(Field::Sqlstate).as_deref() == cause.as_ref().and_then(SqlError::sqlstate);
    match sent.filter(is_cause) {
        Some(sent) if sent.field(Field::Message).is_some_and(|message| message.contains("UNLISTEN")) => sent.hint(
            "Send the NOTIFY after the commit. If a job queue sends it, keep the log in the queue's database, and in Django set \
             PACTUM_JOB_QUEUE: see \"Job queues\" in docs/gateway/gateway.md.",
        ),
        Some(sent) => sent,
        None => aborted(reason),
    }
}

/// A strict session has written outside of a branch.
pub(crate) fn no_branch() -> Report {
    Report::error("25006", "this transaction is no branch, and is rolled back").hint(ONLY_BRANCHES_WRITE)
}

pub(crate) fn not_writable(error: &SqlError) -> Report {
    Report::error(error.sqlstate().unwrap_or("57P03"), &error.to_string()).hint(CALL_FIRST)
}

/// The transaction may have committed. This ends the connection, so that no driver takes it for a rollback.
pub(crate) fn unknown(why: &str, receipt: &str) -> Report {
    Report::error("08007", why).hint(&format!("Ask later: SELECT pactum.outcome('{receipt}')"))
}

/// The same for a local transaction, which has no receipt.
pub(crate) fn unknown_without_receipt() -> Report {
    Report::error("08007", "the connection to the database was lost during the commit")
        .hint("Look at the transaction's rows before you repeat it.")
}

pub(crate) fn still_local() -> Report {
    Report::error("25000", "the transaction of pactum.begin_local has not called pactum.enter")
        .hint("Call pactum.enter when the transaction uses another database or a service.")
}

pub(crate) fn invalid(problem: &str, hint: &str) -> Report {
    Report::error("22023", problem).hint(hint)
}

/// Nothing was done, and another gateway or a later attempt may succeed.
pub(crate) fn unavailable(why: &str) -> Report {
    Report::error("57P03", why)
}

/// The session's own database is down. As after any lost connection, its last statement may still take effect.
pub(crate) fn down(outage: &str) -> Report {
    Report::error("08006", outage)
}

pub(crate) fn lost() -> Report {
    unavailable("the connection to the database is lost")
}

pub(crate) fn not_cleared() -> Report {
    aborted_for("its session could not be rolled back, and is closed", false)
}

/// A session of MySQL has called `enter` after its first statement.
pub(crate) fn not_declared(database: &str) -> Report {
    Report::error(
        "25001",
        &format!("the transaction has begun in {database} as an ordinary one, which MySQL cannot change"),
    )
    .hint("Declare it global before its first statement, or use a PostgreSQL database first.")
}

pub(crate) fn no_password() -> Report {
    Report::error("28000", "the login has no password, and the database sees the gateway's address instead of yours").hint(
        "Give the account a password. If everyone who reaches the gateway may use such accounts, start it with --unsafe-trust.",
    )
}

/// The statement has waited for a lock that stays until the outage is over.
pub(crate) fn stalled_lock(database: &ResourceName, holder: Gid, outage: &str) -> Report {
    Report::error("55P03", &describe_lock(database, holder, outage))
}

pub(crate) fn cancelled() -> Report {
    Report::error("57014", "the call is cancelled at the client's request")
}

pub(crate) fn stopping() -> Report {
    Report::error("57P01", "the gateway is shutting down")
}

pub(crate) fn not_begun(error: &BeginError) -> Report {
    unavailable(&format!("no transaction was begun: {error}"))
}

pub(crate) fn no_outcome(error: &OutcomeError) -> Report {
    if let OutcomeError::Refused { refusal, .. } = error
        && refusal.reason() == ErrorCode::PermissionDenied.reason()
    {
        return Report::error("42501", &error.to_string())
            .hint("Ask at a gateway with the identity of the root's.");
    }
    unavailable(&error.to_string())
}

pub(crate) fn no_snapshot(error: &SnapshotError) -> Report {
    let problem = error.to_string();
    match error {
        SnapshotError::Denied(_) => Report::error("42501", &problem),
        SnapshotError::Refused { is_temporary: false, .. } => Report::error("55000", &problem),
        _ => unavailable(&problem),
    }
}

/// A session could not catch up.
pub(crate) fn behind(problem: &str) -> Report {
    Report::error("55000", problem)
}

pub(crate) fn may_not_hold() -> Report {
    Report::error("42501", "this login may not take snapshots, which hold all commits back for a moment")
        .hint("In this database's server, run CREATE ROLE pactum_snapshots, and GRANT it to the login.")
}

pub(crate) fn not_joined(error: &BranchError) -> Report {
    match error {
        BranchError::NotEnlisted(cause @ (EnlistError::Draining | EnlistError::Stopping | EnlistError::Failed)) => {
            unavailable(&cause.to_string())
        }
        BranchError::NotEnlisted(cause @ (EnlistError::NotAttached | EnlistError::Unanswered)) => {
            unavailable(&cause.to_string()).hint(
                "The gateway's log has the cause. All gateways of a transaction need the same coordinators. With --log, those \
                 on several machines, in several containers or of several users need --peer-listen.",
            )
        }
        BranchError::NotEnlisted(cause) => aborted_for(&cause.to_string(), cause.retry_after().is_some()),
        BranchError::NotStarted | BranchError::NoConnection(_) => unavailable(&error.to_string()),
        BranchError::DeadlinePassed | BranchError::NotBegun(_) | BranchError::Ended(_) => {
            aborted_for(&error.to_string(), false)
        }
    }
}

pub(crate) fn other_login(problem: &str) -> Report {
    Report::error("42501", problem).hint(
        "Use the login of the gateway's --database. Or make a role without rights, GRANT it to both logins, and start the \
         gateway with --branch-owner.",
    )
}

/// The server has run a COMMIT that the gateway did not see. The code is not 2D000, with which the server refuses the COMMIT
/// of a procedure.
pub(crate) fn escaped() -> Report {
    Report::error(
        "2DP01",
        "this database has committed or prepared its part alone, and the other branches abort",
    )
    .hint("Send COMMIT as a statement of its own.")
}

pub(crate) fn by_hand(statement: &str) -> Report {
    let problem = format!(
        "the application has sent {statement} inside a block of Pactum's client, so the transaction aborts: the block commits \
         when it ends, and a nested block of the client replaces an inner transaction"
    );
    Report::error("25000", &problem)
}

pub(crate) fn split(database: &str) -> Report {
    let problem = format!(
        "the work in {database} is split between two branches, which do not see each other's changes: use one pool for each \
         database, and give a service all its work in one call. If the branches need not see each other, declare that where the \
         transaction begins: with pactum.begin_separate(), or with the client's option for separate branches, such as \
         separate_branches=True in Django"
    );
    Report::error("25002", &problem)
}

pub(crate) fn too_many_settings() -> Report {
    let problem = "the local settings of a helper's transaction may have 30 KiB, and those of all helpers in a block 8 MiB";
    Report::error("54000", problem)
}

pub(crate) fn malformed(fault: &dyn Error) -> Report {
    Report::error("08P01", &fault.to_string())
}
