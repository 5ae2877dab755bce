//! Begins a new branch: adds it to the registry, registers it with the coordinator, and opens its local transaction.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;

use futures::TryFutureExt as _;
use pactum_core::id::PreparedName;
use pactum_core::vote::AbortKind;
use pactum_proto::v1::FailureKind;

use super::split::splits_from_reader;
use crate::context::access::Role;
use crate::context::access::registry::BranchInUse;
use crate::context::lessons::Lesson;
use crate::context::{Context, WithTransaction as _};
use crate::participant::enlister::Enlister;
use crate::sql::database::{Finished, Local as _, SqlDatabase};
use crate::sql::errors::BranchError;
use crate::sql::options::BeginOptions;
use crate::sql::waiting::in_transaction::catch_up;

/// The role with which a branch is added to the registry. `begin_new` then changes the role of a
/// read-only branch to `Role::Reader`.
pub(super) fn first_role(options: BeginOptions) -> Role {
    if options.is_shared_writer() { Role::Writer } else { Role::Separate }
}

/// Registers a new branch with the coordinator, and begins its local transaction at the same time.
pub(super) async fn begin_new<D: SqlDatabase>(
    database: &Arc<D>,
    context: &Context,
    enlister: &Enlister,
    name: PreparedName,
    mut options: BeginOptions,
) -> Result<(D::Local, BranchInUse<Finished<D>>), BranchError> {
    let (begun, id, branch) = (database.begun(), name.id, name.branch);
    if let Some(preferred) = database.preferred_options(context).filter(|_| !options.separate) {
        options = options.or(preferred);
    }

    // Roll back a placeholder: an empty branch that only keeps a connection for the statements that were declared with
    // `at_commit`. Those statements must see the new work, so they will run on the new connection instead.
    if options.is_shared_writer()
        && let Some((place, unused)) = begun.resume(id, |earlier| earlier.local.is_placeholder())
    {
        place.leave();
        Box::pin(unused.local.roll_back()).await;
    }

    let place = begun.begin(id, branch, first_role(options));
    if options.read_only && options.may_write_later {
        place.set_role(Role::Reader);
        context.note_reader();
        options.is_checked_later |= context.lessons().has(Lesson::ReaderSetsTransaction);
    }

    // Check whether the transaction has another local transaction in this database, such that one of the two would miss
    // the other's changes. Such split work is refused.
    if !options.separate
        && (place.others().has_writer || !options.read_only && splits_from_reader(begun, &place, id))
    {
        place.forget();
        return Err(BranchError::Ended(context.refuse_overlap(database.name())));
    }

    // If the application in this process stops waiting for the transaction, roll the branch back without waiting for a
    // coordinator.
    let registry = Arc::clone(begun);
    context.at_end(move || registry.abandon(id, branch));

    // If the branch cannot be registered with the coordinator, remove it from the registry here, because no request to
    // prepare or abort it will come.
    let registry = Arc::clone(begun);
    let enlisting = enlister.add_in_task(context, database.name(), branch, move |has_failed| {
        if has_failed {
            registry.take(id, branch);
        }
    });

    // An Abort of the coordinator marks only the session, or the wait for the pool, that the branch has at that moment.
    // During a BEGIN it has neither, and each step of the begin may add one. So repeat the mark after each step.
    // Otherwise nothing would end the branch's waits, and a deadlock through it would last until the deadline.
    let beginning = async {
        let mut steps = pin!(begin_caught_up(database, context, name.clone(), options));
        let marking = poll_fn(|task| {
            let polled = steps.as_mut().poll(task);
            if place.has_ended() {
                database.ages().abort(&name);
            }
            polled
        });
        Ok(marking.await)
    };

    // If the begin fails, still wait for the branch's registration, since the commit request must name each branch that
    // the coordinator knows.
    let (local, ()) = tokio::try_join!(beginning, enlisting).map_err(BranchError::NotEnlisted)?;
    let local = local?;

    // The isolation level is known only after the BEGIN. Above READ COMMITTED, two readers in separate local
    // transactions would have different snapshots, so that counts as split work too.
    if options.read_only && options.may_write_later {
        if local.keeps_snapshot() {
            place.set_role(Role::SnapshotReader);
        }
        if place.others().has_snapshot_in_use {
            return Err(BranchError::Ended(context.refuse_overlap(database.name())));
        }
    }

    Ok((local, place))
}

/// Begins a local transaction. If the program has used another database or a service, this also waits for the commits
/// of other transactions that are under way in this database.
async fn begin_caught_up<D: SqlDatabase>(
    database: &Arc<D>,
    context: &Context,
    name: PreparedName,
    options: BeginOptions,
) -> Result<D::Local, BranchError> {
    let note = |error: &BranchError| {
        database
            .availability()
            .failures
            .add(FailureKind::Application, &error.reason(AbortKind::LocalFailure));
    };

    // Make the transaction's context the current one during the begin. If the begin must wait for a connection,
    // `pool.rs` looks there to see whether the transaction already has other branches, and prefers it if so.
    let begin =
        |options| database.begin(name.clone(), context.deadline(), options).with(context).inspect_err(note);

    // If no branch is prepared in the database, there are no commits to wait for. Where possible, let the message that
    // begins the local transaction check that, which saves a round trip.
    let clock = context.visibility_clock();
    let is_due = context.is_wait_due(database.name());
    if !is_due || database.can_look_at_begin() && database.backlog().was_empty() && !options.may_raise_level()
    {
        let mut options = options;
        options.looks_for_prepared = is_due;
        let local = begin(options).await?;
        if local.found_none_prepared() {
            context.caught_up(database.name(), clock);
        } else if is_due {
            Box::pin(catch_up(database, context)).await?;
        }
        return Ok(local);
    }

    Box::pin(async {
        let (has_turned, local) = tokio::try_join!(catch_up(database, context), begin(options))?;
        if !(has_turned && local.has_early_snapshot() && local.keeps_snapshot()) {
            return Ok(local);
        }

        // This driver took the snapshot at the BEGIN, before the wait for other commits had ended. So begin again, to
        // get a snapshot that includes those commits.
        local.roll_back().await;
        Box::pin(begin(options)).await
    })
    .await
}
