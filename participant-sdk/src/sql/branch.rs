//! A *branch* is a transaction's local transaction in one database. This file handles a branch while the service works
//! on it: from `begin` until the service hands it back with `enlist`, or drops it.
//!
//! A transaction has one local transaction in each database, so that its statements see each other's changes. A second
//! `begin` therefore continues the local transaction of the first, once that is idle. The work of each `begin` is
//! called a *part*. A later part starts with a savepoint, so that it can be rolled back alone, or be read-only. A
//! *reader* is a part that was begun read-only, and a *writer* is any other part. Statements of a handle that follow
//! each other share one part.
//!
//! `context/access.rs` says when a branch is idle, and who gets it next. Its *registry* keeps the branches until the
//! coordinator asks for their vote. This file and those in `branch/` do the steps in the database.

mod begin;
mod post_mortem;
mod split;
mod work;

use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use pactum_core::id::{BranchId, PreparedName};
use pactum_core::vote::AbortReason;

use self::begin::{begin_new, first_role};
use self::post_mortem::FailedWork;
use self::work::ActiveWork;
use super::database::{Finished, Local as _, SqlDatabase, SqlxConnection};
use super::errors::BranchError;
use super::options::BeginOptions;
use super::transaction_view::TransactionView;
use super::turn::{BranchPermit, Purpose};
use crate::context::Context;
use crate::context::access::registry::BranchInUse;
use crate::context::borrows::{BranchBorrow, Snapshot, Watch};
use crate::participant::enlister::Enlister;
use crate::participant::health::availability;
use crate::participant::resource::BranchContext;

/// A branch that its service works on. It derefs to the [raw connection](crate::context::borrows).
pub(crate) struct Branch<D: SqlDatabase> {
    /// The open local transaction. `None` once a method that consumes the branch, such as `enlist` or `leave`, has
    /// taken it.
    work: Option<ActiveWork<D>>,
    database: Arc<D>,
    /// The branch's transaction, and the handle through which the branch is registered with the coordinator. `None` if
    /// a test of the resource began the branch without a coordinator.
    global: Option<(Context, Enlister)>,
    /// Lets an outage of the database interrupt the transaction's closure.
    interruptible: Option<availability::ResourceUse>,
    /// Set if the program itself holds the branch.
    borrow: Option<BranchBorrow>,
    /// The right to use the branch, for which other work of the transaction waits. `None` if `global` is. This
    /// field is dropped last, so that the next `begin` finds the branch idle.
    turn: Option<BranchPermit<D>>,
}

impl<D: SqlDatabase> Branch<D> {
    /// Begins or continues a branch of the context's global transaction, for work of the program.
    pub(crate) async fn begin(
        database: &Arc<D>,
        context: &Context,
        options: BeginOptions,
    ) -> Result<Self, BranchError> {
        context.refuse_unknown_task().map_err(BranchError::Ended)?;
        Self::begin_for(Purpose::Work, database, context, options).await
    }

    /// Begins or continues a branch, for the program's work or for the SDK's own statements, as `purpose` says. Fails
    /// as soon as the database counts as down.
    pub(crate) async fn begin_for(
        purpose: Purpose,
        database: &Arc<D>,
        context: &Context,
        options: BeginOptions,
    ) -> Result<Self, BranchError> {
        let availability = database.availability();
        let beginning = std::pin::pin!(Self::begin_or_resume(purpose, database, context, options));
        let begun = availability.unless_down(beginning).await;
        let mut branch = begun.map_err(|outage| BranchError::no_connection(&outage))??;

        if let Some(work) = branch.work.as_mut().filter(|_| purpose.is_of_handle()) {
            let mut options = options;
            options.may_write_later = true;
            work.handle.get_or_insert(options);
        }
        branch.turn.as_ref().inspect(|turn| turn.has_begun());
        branch.interruptible = Some(availability.used_by(context));
        if purpose.lends_connection() {
            Box::pin(branch.lend(context, purpose == Purpose::Connection)).await?;
        }
        Ok(branch)
    }

    /// The program gets the branch, or with `is_raw` its raw connection.
    async fn lend(&mut self, context: &Context, is_raw: bool) -> Result<(), BranchError> {
        let local = self.local();
        let snapshot = match (local.guards_first_statement(), local.has_early_snapshot()) {
            (false, _) => Snapshot::Settled,
            (true, false) => Snapshot::Pending(local.name().branch),
            (true, true) => Snapshot::Early(local.name().branch),
        };
        let borrow =
            BranchBorrow::new(context, self.database.name(), Arc::<D>::clone(&self.database), snapshot);
        let borrow = self.borrow.insert(borrow);
        if is_raw && let Err(reason) = borrow.make_raw() {
            context.set_rollback_only(&reason.message);
            return Err(BranchError::Ended(reason));
        }
        borrow.catch_up_with_begin().await;
        Ok(())
    }

    async fn begin_or_resume(
        purpose: Purpose,
        database: &Arc<D>,
        context: &Context,
        mut options: BeginOptions,
    ) -> Result<Self, BranchError> {
        let enlister = database.enlister().ok_or(BranchError::NotStarted)?;
        // A handle that has begun its branch goes on, as the holder of a connection does.
        let open = || database.begun().open(context.id());
        if enlister.is_draining() && !(purpose.is_of_handle() && (open().has_writer || open().has_reader)) {
            return Err(BranchError::NotEnlisted(enlister.refuse_in_drain(database.name())));
        }
        let cluster = enlister.cluster_by(context.deadline()).await.ok_or(BranchError::DeadlinePassed)?;
        let (begun, id) = (database.begun(), context.id());

        let turn =
            BranchPermit::wait(&**database, context, purpose, options).await.map_err(BranchError::Ended)?;

        // Refuse to begin if earlier work in this database has failed. A new local transaction would lack that
        // work's rows, so the new work might fail too, and hide the true cause.
        if let Some(reason) = begun.failure(id) {
            return Err(BranchError::Ended(reason));
        }
        // After a cancelled statement, the connection may be in the middle of a message.
        if purpose.is_of_handle()
            && let Some(reason) = context.why_rollback_only()
        {
            return Err(BranchError::Ended(reason));
        }
        options.may_write_later = !options.separate;

        let (resource, registry) = (database.name().clone(), Arc::clone(begun));
        let post_mortem = FailedWork::<D> { resource, registry, enlister: enlister.clone(), id };
        context.add_post_mortem(database.name(), Box::new(post_mortem));

        let fits = |earlier: &mut Finished<D>| options.may_continue(earlier.local.options()).then_some(());
        if begun.find_idle(id, fits).is_some()
            && !context.is_closed()
            && let Some(mut work) =
                Box::pin(ActiveWork::resume(purpose, database, context, &enlister, options)).await?
        {
            *work.local.user() = Some(context.clone());
            return Ok(Self::with_work(
                work,
                Arc::clone(database),
                Some((context.clone(), enlister)),
                Some(turn),
            ));
        }

        let name = PreparedName { cluster, id, branch: BranchId::new(rand::random()) };
        options.sees_statements = purpose == Purpose::Statement;
        let (local, place) = begin_new(database, context, &enlister, name, options).await?;
        Ok(Self::new(local, place, Arc::clone(database), Some((context.clone(), enlister)), Some(turn)))
    }

    /// Begins a branch without a coordinator, for the test suite that checks a resource's hooks.
    pub(crate) async fn open(
        database: &Arc<D>,
        branch: &BranchContext,
        options: BeginOptions,
    ) -> Result<Self, BranchError> {
        let place = database.begun().begin(branch.name.id, branch.name.branch, first_role(options));
        match database.begin(branch.name.clone(), branch.deadline, options).await {
            Ok(local) => Ok(Self::new(local, place, Arc::clone(database), None, None)),
            Err(error) => {
                place.forget();
                Err(error)
            }
        }
    }

    /// Wraps a local transaction that has just begun in a `Branch`.
    fn new(
        mut local: D::Local,
        place: BranchInUse<Finished<D>>,
        database: Arc<D>,
        global: Option<(Context, Enlister)>,
        turn: Option<BranchPermit<D>>,
    ) -> Self {
        *local.user() = global.as_ref().map(|(context, _)| context.clone());
        Self::with_work(ActiveWork::new(local, place, None), database, global, turn)
    }

    fn with_work(
        work: ActiveWork<D>,
        database: Arc<D>,
        global: Option<(Context, Enlister)>,
        turn: Option<BranchPermit<D>>,
    ) -> Self {
        Self { work: Some(work), database, global, interruptible: None, borrow: None, turn }
    }

    /// The open local transaction.
    pub(crate) fn local(&mut self) -> &mut D::Local {
        &mut self.work.as_mut().expect(HELD).local
    }

    /// The local transaction, for statements that follow at once after `begin`, which has caught up. Call [`Context::note_use`]
    /// at their end.
    pub(crate) fn local_for_statements(&mut self) -> &mut D::Local {
        if let Some((context, _)) = &self.global {
            context.begin_work(self.database.name());
        }
        self.local()
    }

    fn watch(&self) -> Watch {
        self.borrow.as_ref().map_or_default(BranchBorrow::watch)
    }

    /// The local transaction of a branch that the program holds, for a statement that runs in the [`Watch`].
    pub(crate) fn for_statement(&mut self) -> (&mut D::Local, Watch) {
        self.borrow.as_ref().inspect(|borrow| borrow.end_raw());
        let watch = self.watch();
        watch.expect_statement();
        (self.local(), watch)
    }

    /// See [`Local::note_statement`].
    #[cfg(feature = "executor")]
    pub(crate) fn note_statement(&mut self, text: &str) {
        self.local().note_statement(text);
    }

    /// The same for a driver that runs statements through a shared reference.
    #[cfg(any(feature = "sea-orm", feature = "tokio-postgres"))]
    pub(crate) fn for_shared_statement(&self) -> (&D::Connection, Watch) {
        let watch = self.watch();
        watch.expect_statement();
        (self.connection_ref(), watch)
    }

    fn connection_ref(&self) -> &D::Connection {
        self.work.as_ref().expect(HELD).local.connection_ref()
    }

    /// The connection of sqlx, which runs no statement through a shared reference.
    pub(crate) fn sqlx_ref(&self) -> &SqlxConnection<D> {
        D::of_sqlx_shared(self.connection_ref())
    }

    /// The branch as a `sqlx::Transaction`, which is a raw connection.
    pub(crate) async fn view(&mut self) -> Result<TransactionView<'_, D::Sqlx>, sqlx::Error> {
        TransactionView::new(D::of_sqlx(self)).await
    }

    /// Adds the finished work to the global transaction.
    pub(crate) async fn enlist(mut self) -> Result<(), BranchError> {
        let Some(work) = self.work.take() else { return Ok(()) };
        let enlister = self.global.as_ref().map(|(_, enlister)| enlister.clone());
        // Check the work and hand it back in a separate task, so that a cancelled caller cannot leave the connection in
        // the middle of a protocol message.
        let handing_over = tokio::spawn(async move {
            let result = work.hand_over(Arc::clone(&self.database), enlister).await;
            drop(self);
            result
        });
        match handing_over.await {
            Ok(result) => result,
            Err(_) => Err(BranchError::runtime_stopped()),
        }
    }

    /// Rolls back the work of this part. The global transaction may still commit without that work.
    pub(crate) async fn leave(mut self) {
        let Some(mut work) = self.work.take() else { return };
        if work.part.is_none() {
            work.place.leave();
            return work.local.roll_back().await;
        }
        // Try the rollback to the part's savepoint twice. The first attempt may only receive the error of an earlier
        // statement, which the service has stopped waiting for.
        let undone = match work.local.undo_part().await {
            Err(_) => work.local.undo_part().await,
            Ok(()) => Ok(()),
        };
        match undone {
            Ok(()) => work.keep(),
            Err(reason) => drop(work.fail(reason).await),
        }
    }

    /// Whether this part continues earlier work.
    pub(crate) fn continues(&self) -> bool {
        self.work.as_ref().is_some_and(|work| work.part.is_some())
    }

    /// Hands the local transaction back to the registry, without a round trip. Whether it can be prepared is checked
    /// later, at its vote.
    pub(crate) fn keep(mut self) {
        if let Some(work) = self.work.take() {
            if let Some((_, enlister)) = self.global.as_ref().filter(|_| work.handle.is_some()) {
                enlister.work_done(work.local.name());
            }
            work.keep();
        }
    }

    /// Rolls back the whole local transaction, with all of its parts. The branch then votes no.
    pub(crate) async fn fail(mut self, reason: AbortReason) {
        if let Some(work) = self.work.take() {
            work.fail(reason).await;
        }
    }

    /// For tests: hands the local transaction back to the registry without checking it. `checked` is stored in place of
    /// the check's result.
    pub(crate) fn hold_unseen(mut self, checked: D::Checked) {
        if let Some(ActiveWork { local, place, .. }) = self.work.take() {
            // Ignore the result. Handing back fails only after a request to vote or abort, and the vote is requested
            // only after this call.
            drop(place.hand_back(Finished {
                local,
                checked: Some(checked),
                is_optional: false,
                handle: None,
            }));
        }
    }
}

const HELD: &str = "the work is taken only by the calls that consume the branch";

impl<D: SqlDatabase> Drop for Branch<D> {
    fn drop(&mut self) {
        let Some(work) = self.work.take() else { return };

        match &self.global {
            // Inside a transaction's closure, dropping the branch is the usual way to finish the work, so keep the work
            // for the commit. So it is for a handle's stream of which the program has read enough.
            Some((context, enlister))
                if (context.enlists_dropped() || work.handle.is_some()) && !std::thread::panicking() =>
            {
                enlister.work_done(work.local.name());
                work.keep();
            }
            // Dropping a part that has only read loses no changes. Keep its local transaction, so that later work gets
            // the same snapshot, the locks and all earlier parts.
            Some(_) if work.local.is_read_only() && work.local.options().may_write_later => {
                let is_optional = work.was_optional && work.local.refuses_writes();
                work.keep_as(is_optional);
            }
            Some(_) if work.part.is_some_and(|part| part.read_only) => work.keep(),
            // Just drop `work`. Its guard reports the drop to the registry, and the branch votes no if it may have made
            // changes.
            Some(_) => {}
            None => work.place.forget(),
        }
    }
}

impl<D: SqlDatabase> Deref for Branch<D> {
    type Target = D::Connection;

    fn deref(&self) -> &D::Connection {
        self.watch().lend_raw();
        self.connection_ref()
    }
}

impl<D: SqlDatabase> DerefMut for Branch<D> {
    fn deref_mut(&mut self) -> &mut D::Connection {
        self.watch().lend_raw();
        self.local().connection()
    }
}

impl<D: SqlDatabase> fmt::Debug for Branch<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Branch")
            .field("resource", self.database.name())
            .field("name", &self.work.as_ref().map(|work| work.local.name()))
            .finish_non_exhaustive()
    }
}
