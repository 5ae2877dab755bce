//! A *branch* is a transaction's local transaction in one database. This file handles a branch while the service works
//! on it: from `begin` until the service hands it back with `enlist`, or drops it.
//!
//! A transaction has one local transaction in each database, so that its statements see each other's changes. A second
//! `begin` therefore continues the local transaction of the first, once that is idle. The work of each `begin` is
//! called a *part*. A later part starts with a savepoint, so that it can be rolled back alone, or be read-only. A
//! *reader* is a part that was begun read-only, and a *writer* is any other part.
//!
//! `access.rs` says when a branch is idle, and who gets it next. Its *registry* keeps the branches until the
//! coordinator asks for their vote. This file does the steps in the database.

use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, Once};

use futures::TryFutureExt as _;
use pactum_core::id::{BranchId, PreparedName, ResourceName, TransactionId};
use pactum_core::vote::{AbortKind, AbortReason};
use pactum_guards::sqlstate::Step;
use pactum_timers::sdk::CANCEL_PATIENCE;

use super::database::{Database, Finished, Local as _, refuse};
use super::errors::BranchError;
use super::options::BeginOptions;
use super::turn::{Purpose, Turn};
use super::waiting::in_transaction::catch_up;
use crate::access::Role;
use crate::access::registry::{InUse, Registry};
use crate::context::lessons::Lesson;
use crate::context::sightings::Loan;
use crate::context::{Context, WithTransaction as _};
use crate::lone_commit::State;
use crate::participant::{EnlistError, Enlister};
use crate::session::availability;
use crate::session::resource::BranchContext;

/// A branch that its service works on. It derefs to the connection.
pub(super) struct Branch<D: Database> {
    /// The open local transaction. `None` once a method that consumes the branch, such as `enlist` or `leave`, has
    /// taken it.
    work: Option<Work<D>>,
    database: Arc<D>,
    /// The branch's transaction, and the handle through which the branch is registered with the coordinator. `None` if
    /// a test of the resource began the branch without a coordinator.
    global: Option<(Context, Enlister)>,
    /// Lets an outage of the database interrupt the transaction's closure.
    interruptible: Option<availability::InUse>,
    /// Records each time the service borrows the connection, so that the SDK knows when to wait for other transactions'
    /// commits.
    loan: Option<Loan>,
    /// The right to use the branch, for which other work of the transaction waits. `None` without strict mode. This
    /// field is dropped last, so that the next `begin` finds the branch idle.
    turn: Option<Turn<D>>,
}

/// A local transaction that the service is using.
struct Work<D: Database> {
    local: D::Local,
    /// The guard for the branch's entry in the registry.
    place: InUse<Finished<D>>,
    /// The options with which this part was begun. `None` for the first part of the local transaction.
    part: Option<BeginOptions>,
    /// Whether all earlier parts are [optional](Finished::is_optional): they have only read, so the transaction can
    /// commit even if they fail.
    was_optional: bool,
}

impl<D: Database> Branch<D> {
    /// Begins or continues a branch of the context's global transaction, for work of the program.
    pub(super) async fn begin(
        database: &Arc<D>,
        context: &Context,
        options: BeginOptions,
    ) -> Result<Self, BranchError> {
        context.note_task();
        Self::begin_for(Purpose::Work, database, &context.untracked(), options).await
    }

    /// Begins or continues a branch, for the program's work or for the SDK's own statements, as `purpose` says. Fails
    /// as soon as the database counts as down.
    pub(super) async fn begin_for(
        purpose: Purpose,
        database: &Arc<D>,
        context: &Context,
        options: BeginOptions,
    ) -> Result<Self, BranchError> {
        let availability = database.availability();
        let beginning = std::pin::pin!(Self::begin_or_resume(purpose, database, context, options));
        let begun = availability.unless_down(beginning).await;
        let mut branch = begun.map_err(|message| BranchError::NoConnection { message })??;

        branch.turn.as_ref().inspect(|turn| turn.has_begun());
        branch.interruptible = Some(availability.used_by(context));
        branch.loan = Some(Loan::new(context, database.name(), Arc::<D>::clone(database)));
        Ok(branch)
    }

    async fn begin_or_resume(
        purpose: Purpose,
        database: &Arc<D>,
        context: &Context,
        mut options: BeginOptions,
    ) -> Result<Self, BranchError> {
        let enlister = database.enlister().ok_or(BranchError::NotStarted)?;
        if enlister.is_draining() {
            return Err(BranchError::NotEnlisted(EnlistError::Draining));
        }
        let cluster = enlister.cluster_by(context.deadline()).await.ok_or(BranchError::DeadlinePassed)?;
        let (begun, id) = (database.begun(), context.id());

        // Only in strict mode does a `begin` wait for its turn. Otherwise a `begin` that finds the branch in use opens
        // a second local transaction.
        let mut turn = None;
        if enlister.is_strict() {
            turn =
                Some(Turn::wait(&**database, context, purpose, options).await.map_err(BranchError::Ended)?);

            // Refuse to begin if earlier work in this database has failed. A new local transaction would lack that
            // work's rows, so the new work might fail too, and hide the true cause.
            if let Some(reason) = begun.failure(id) {
                return Err(BranchError::Ended(reason));
            }
        }
        options.may_write_later = turn.is_some() && !options.separate;

        let failures = Arc::clone(&enlister.availability(database.name()).failures);
        let registry = Arc::clone(begun);
        context.add_post_mortem(
            database.name(),
            failures,
            Box::new(move || Box::pin(post_mortem(registry, id))),
        );

        let fits = |earlier: &mut Finished<D>| options.may_continue(earlier.local.options()).then_some(());
        if begun.find_idle(id, fits).is_some()
            && !context.is_closed()
            && let Some(mut work) =
                Box::pin(Work::resume(purpose, database, context, &enlister, options)).await?
        {
            work.local.report(State::InUse);
            *work.local.user() = Some(context.clone());
            return Ok(Self::with_work(work, Arc::clone(database), Some((context.clone(), enlister)), turn));
        }

        let name = PreparedName { cluster, id, branch: BranchId::new(rand::random()) };
        let (local, place) = begin_new(database, context, &enlister, name, options).await?;
        Ok(Self::new(local, place, Arc::clone(database), Some((context.clone(), enlister)), turn))
    }

    /// Begins a branch without a coordinator, for the test suite that checks a resource's hooks.
    pub(super) async fn open(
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
        place: InUse<Finished<D>>,
        database: Arc<D>,
        global: Option<(Context, Enlister)>,
        turn: Option<Turn<D>>,
    ) -> Self {
        *local.user() = global.as_ref().map(|(context, _)| context.clone());

        if let Some(turn) = turn.as_ref().filter(|_| local.options().is_shared_writer()) {
            turn.held.note_begin(local.name().branch, local.has_early_snapshot());
        }

        // If the service could commit the local transaction with its own `COMMIT`, give the registry and the context a
        // handle that shows whether it has. The vote and the application both need to know.
        if let Some(reporter) = local.reporter() {
            place.watch(reporter.watch());
            global.as_ref().inspect(|(context, _)| context.watch(reporter.watch()));
        }

        Self::with_work(Work::new(local, place, None), database, global, turn)
    }

    fn with_work(
        work: Work<D>,
        database: Arc<D>,
        global: Option<(Context, Enlister)>,
        turn: Option<Turn<D>>,
    ) -> Self {
        Self { work: Some(work), database, global, interruptible: None, loan: None, turn }
    }

    /// Moves the local transaction out of `self`, and reports that the service has stopped using it.
    fn take_work(&mut self) -> Option<Work<D>> {
        self.work.take().inspect(|work| work.local.report(State::Unchecked))
    }

    /// In strict mode, records that the service borrows the connection, so that the SDK can check the order of the
    /// program's statements.
    fn note_use(&self) {
        if let (Some(turn), Some(work)) = (&self.turn, &self.work) {
            turn.held.note_use(self.database.name(), work.local.name().branch);
        }
    }

    /// The open local transaction.
    pub(super) fn local(&mut self) -> &mut D::Local {
        &mut self.work.as_mut().expect(HELD).local
    }

    /// The local transaction, for statements that the SDK runs on behalf of the service. Call this only right after
    /// `begin`, which has already waited for other transactions' commits in this database.
    pub(super) fn local_for_statements(&mut self) -> &mut D::Local {
        if let Some(loan) = &self.loan {
            loan.note_use(self.database.name());
        }
        self.local()
    }

    /// The local transaction, for a statement that may run long after `begin`. If the program has used another database
    /// meanwhile, the next statement first waits for other transactions' commits in this one (`waiting.rs`).
    pub(super) fn turn_to(&mut self) -> &mut D::Local {
        let local = &mut self.work.as_mut().expect(HELD).local;
        if let Some(loan) = &self.loan {
            loan.borrow(self.database.name(), |context, used| self.database.send_wait(local, context, used));
        }
        local
    }

    /// Adds the finished work to the global transaction.
    pub(super) async fn enlist(mut self) -> Result<(), BranchError> {
        let Some(work) = self.take_work() else { return Ok(()) };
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
            Err(_) => Err(BranchError::NoConnection { message: Arc::from("the runtime is shutting down") }),
        }
    }

    /// Rolls back the work of this part. The global transaction may still commit without that work.
    pub(super) async fn leave(mut self) {
        let Some(mut work) = self.take_work() else { return };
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
    pub(super) fn continues(&self) -> bool {
        self.work.as_ref().is_some_and(|work| work.part.is_some())
    }

    /// Hands the local transaction back to the registry, without a round trip. Whether it can be prepared is checked
    /// later, at its vote.
    pub(super) fn keep(mut self) {
        if let Some(work) = self.take_work() {
            work.keep();
        }
    }

    /// Rolls back the whole local transaction, with all of its parts. The branch then votes no.
    pub(super) async fn fail(mut self, reason: AbortReason) {
        if let Some(work) = self.take_work() {
            work.fail(reason).await;
        }
    }

    /// For tests: hands the local transaction back to the registry without checking it. `checked` is stored in place of
    /// the check's result.
    pub(super) fn hold_unseen(mut self, checked: D::Checked) {
        if let Some(Work { local, place, .. }) = self.take_work() {
            // Ignore the result. Handing back fails only after a request to vote or abort, and the vote is requested
            // only after this call.
            drop(place.hand_back(Finished { local, checked: Some(checked), is_optional: false }));
        }
    }
}

const HELD: &str = "the work is taken only by the calls that consume the branch";

/// The role with which a branch is added to the registry. In strict mode, `begin_new` then changes the role of a
/// read-only branch to `Role::Reader`.
fn first_role(options: BeginOptions) -> Role {
    if options.is_shared_writer() { Role::Writer } else { Role::Separate }
}

/// Registers a new branch with the coordinator, and begins its local transaction at the same time.
async fn begin_new<D: Database>(
    database: &Arc<D>,
    context: &Context,
    enlister: &Enlister,
    name: PreparedName,
    mut options: BeginOptions,
) -> Result<(D::Local, InUse<Finished<D>>), BranchError> {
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
        options.is_checked_later = context.lessons().has(Lesson::ReaderSetsTransaction);
    }

    // Check whether the transaction has another local transaction in this database, such that one of the two would miss
    // the other's changes. Strict mode refuses such split work.
    if !options.separate
        && (place.others().has_writer || !options.read_only && splits_from_reader(begun, &place, id))
        && let Err(reason) = allow_split(context, database.name())
    {
        place.forget();
        return Err(BranchError::Ended(reason));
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

    // Poll the database's begin first, so that it already waits for the pool when an Abort of the coordinator can
    // arrive. If the begin fails, still wait for the branch's registration, since the commit request must name each
    // branch that the coordinator knows.
    let beginning = async { Ok(begin_caught_up(database, context, name, options).await) };
    let (local, ()) = tokio::try_join!(beginning, enlisting).map_err(BranchError::NotEnlisted)?;
    let local = local?;

    // If the coordinator's Abort arrived during the BEGIN, there was no session yet to record as aborted, so record
    // that now. Otherwise nothing would cancel the branch's lock waits, and a deadlock in which it takes part would
    // last until the deadline.
    if place.has_ended() {
        database.ages().abort(local.name());
    }

    // The isolation level is known only after the BEGIN. Above READ COMMITTED, two readers in separate local
    // transactions would have different snapshots, so that counts as split work too.
    if options.read_only && options.may_write_later {
        if local.keeps_snapshot() {
            place.set_role(Role::SnapshotReader);
        }
        if place.others().has_snapshot_in_use {
            allow_split(context, database.name()).map_err(BranchError::Ended)?;
        }
    }

    Ok((local, place))
}

/// Reports that a transaction's work in one database is split between two local transactions.
///
/// # Errors
/// The transaction refuses split work, as it does in strict mode.
fn allow_split(context: &Context, resource: &ResourceName) -> Result<(), AbortReason> {
    context
        .found_overlap(resource)
        .map_or(Ok(()), |problem| Err(AbortReason::new(AbortKind::LocalFailure, &problem)))
}

/// Begins a local transaction. If the program has used another database or a service, this also waits for the commits
/// of other transactions that are under way in this database.
async fn begin_caught_up<D: Database>(
    database: &Arc<D>,
    context: &Context,
    name: PreparedName,
    options: BeginOptions,
) -> Result<D::Local, BranchError> {
    let note = |error: &BranchError| {
        database.availability().failures.note(Step::Begin, &error.reason(AbortKind::LocalFailure));
    };

    // Make the transaction's context the current one during the begin. If the begin must wait for a connection,
    // `pool.rs` looks there to see whether the transaction already has other branches, and prefers it if so.
    let begin =
        |options| database.begin(name.clone(), context.deadline(), options).with(context).inspect_err(note);

    // If no branch is prepared in the database, there are no commits to wait for. Where possible, let the message that
    // begins the local transaction check that, which saves a round trip.
    let clock = context.sightings_clock();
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

/// Whether a write in the branch `place` would be split from reads that its transaction has made in another local transaction.
///
/// That matters in two cases. A reader that is still in use would miss the write. And above READ COMMITTED, a database detects a
/// conflict only between the reads and the writes of one local transaction.
fn splits_from_reader<D: Database>(
    begun: &Registry<Finished<D>>,
    place: &InUse<Finished<D>>,
    id: TransactionId,
) -> bool {
    let has_snapshot =
        |local: &D::Local| local.is_read_only() && local.options().may_write_later && local.keeps_snapshot();
    place.others().has_reader_in_use
        || begun.find_idle(id, |other| has_snapshot(&other.local).then_some(())).is_some()
}

/// Warns that a writer without an isolation level continues a reader's local transaction, and so keeps its old
/// snapshot. The SDK cannot know whether that is intended: the writer may want to write what was read, or it may want
/// to see newer rows after taking a lock.
fn warn_of_inherited_snapshot(resource: &ResourceName) {
    static WARNING: Once = Once::new();
    WARNING.call_once(|| {
        tracing::warn!(
            %resource,
            "a writer keeps the snapshot of an earlier read-only branch, so its locks do not refresh what it reads: begin the \
             reader with `BeginOptions::separate`, or name the isolation level in the writer's begin if you intend this"
        );
    });
}

/// Finds out whether a statement has failed in this database. It is called only for a transaction that must abort
/// anyway, to learn whether a retry could succeed.
async fn post_mortem<D: Database>(begun: Arc<Registry<Finished<D>>>, id: TransactionId) -> bool {
    let Some((place, mut work)) = begun.resume(id, |_| true) else { return begun.failure(id).is_some() };
    place.may_lose_work();

    // A failed local transaction answers every query with an error. No answer means that a statement still runs.
    matches!(tokio::time::timeout(CANCEL_PATIENCE.get(), work.local.isolation()).await, Ok(Err(_)))
}

impl<D: Database> Work<D> {
    fn new(local: D::Local, place: InUse<Finished<D>>, part: Option<BeginOptions>) -> Self {
        if !local.is_read_only() {
            place.may_lose_work();
        }
        Self { local, place, part, was_optional: true }
    }

    /// Continues an idle branch of the transaction in this database. Returns `None` if none of them fits the options.
    async fn resume(
        purpose: Purpose,
        database: &Arc<D>,
        context: &Context,
        enlister: &Enlister,
        options: BeginOptions,
    ) -> Result<Option<Self>, BranchError> {
        enlister.add_for_call(context, database.name()).await.map_err(BranchError::NotEnlisted)?;
        if purpose != Purpose::KeyRow {
            catch_up(database, context).await?;
        }

        // A branch that has written is preferred, since the new part must see its changes. Among the others, a branch that is
        // known to have the right isolation level is preferred to one whose level must be asked for.
        let may_fit = |earlier: &Finished<D>| options.may_continue(earlier.local.options());
        let fits = |earlier: &Finished<D>| options.continues(earlier.local.options());
        let has_written = |earlier: &Finished<D>| may_fit(earlier) && !earlier.local.is_read_only();
        let is_best =
            |earlier: &Finished<D>| has_written(earlier) && !earlier.local.is_placeholder() && fits(earlier);

        let (begun, id) = (database.begun(), context.id());
        let found = begun.resume(id, is_best).or_else(|| begun.resume(id, has_written));
        let found = found.or_else(|| begun.resume(id, fits)).or_else(|| begun.resume(id, may_fit));
        let Some((place, earlier)) = found else { return Ok(None) };

        let mut work = Self::new(earlier.local, place, Some(options));
        work.was_optional = earlier.is_optional;
        if work.local.options().may_write_later {
            // Make the branch vote no if this future is dropped. Even a reader has something to lose: its snapshot and
            // its locks.
            work.place.may_lose_work();

            // Do not continue a read-only branch if the transaction has another branch here that writes, because it
            // would not see those changes.
            if work.local.is_read_only() && work.place.others().has_writer {
                work.keep_as(earlier.is_optional);
                return Ok(None);
            }
        }

        match work.begin_part(database, context, options).await {
            Ok(true) => return Ok(Some(work)),
            Ok(false) => work.keep_as(earlier.is_optional),
            // The earlier branch has failed, but it has only read, and the transaction does not need it. Roll it back,
            // so that the new part gets a new branch.
            Err(_) if earlier.is_optional && !context.is_rollback_only() => {
                work.place.leave();
                work.local.roll_back().await;
            }
            Err(reason) => return Err(work.fail(reason).await),
        }
        Ok(None)
    }

    /// Starts a further part in the local transaction. Returns false if the local transaction does not fit: it has
    /// another isolation level, or the part needs to write and cannot.
    async fn begin_part(
        &mut self,
        database: &D,
        context: &Context,
        options: BeginOptions,
    ) -> Result<bool, AbortReason> {
        if let Some(wanted) = options.isolation.filter(|_| !options.continues(self.local.options()))
            && !wanted.is(&self.local.isolation().await?)
        {
            return Ok(false);
        }

        // The new part may write, but the local transaction has been read-only so far.
        if self.local.is_read_only() && !options.read_only {
            if !self.local.takes_writer().await? {
                return Ok(false);
            }
            if options.isolation.is_none() && self.local.keeps_snapshot() {
                warn_of_inherited_snapshot(database.name());
            }
            if options.isolation.is_none() && self.local.options().may_raise_level() {
                context.learn(Lesson::WriterInheritsLevel);
            }
            if splits_from_reader(database.begun(), &self.place, context.id()) {
                allow_split(context, database.name())?;
            }

            self.place.may_lose_work();
            self.place.set_role(Role::Writer);
        }

        self.local.begin_part(context.deadline(), options).await?;
        Ok(true)
    }

    /// Hands the local transaction back to the registry, without a round trip. Whether it can be prepared is checked
    /// later, at its vote.
    fn keep(self) {
        self.keep_as(false);
    }

    /// Hands the local transaction back to the registry unchecked. If the work is [optional](Finished::is_optional),
    /// the transaction can commit even if that work turns out to have failed.
    fn keep_as(self, is_optional: bool) {
        // If the coordinator has already asked to prepare or abort the branch, `hand_back` returns the local
        // transaction, and dropping it rolls the work back.
        drop(self.place.hand_back(Finished { local: self.local, checked: None, is_optional }));
    }

    /// Rolls all work back, and makes the branch vote no.
    async fn fail(self, reason: AbortReason) -> BranchError {
        self.place.fail(reason.clone());
        BranchError::Ended(refuse(self.local, reason).await)
    }

    /// Checks that the local transaction can be prepared, and hands it back to the registry.
    async fn hand_over(mut self, database: Arc<D>, enlister: Option<Enlister>) -> Result<(), BranchError> {
        match database.check(&mut self.local).await {
            Ok(checked) => {
                if let Some(enlister) = enlister {
                    enlister.work_done(self.local.name());
                }
                let finished = Finished { local: self.local, checked: Some(checked), is_optional: false };
                let Err(late) = self.place.hand_back(finished) else { return Ok(()) };
                late.local.roll_back().await;
                Err(BranchError::ended())
            }
            Err(reason) => Err(self.fail(reason).await),
        }
    }
}

impl<D: Database> Drop for Branch<D> {
    fn drop(&mut self) {
        let Some(mut work) = self.take_work() else { return };

        match &self.global {
            // A Tokio task was aborted in the middle of a statement, so only some of its work was done. The transaction
            // must not commit that.
            Some((context, _))
                if self.turn.is_some()
                    && context.is_in_bare_task()
                    && !work.local.is_read_only()
                    && work.local.is_interrupted() =>
            {
                context.set_rollback_only(
                    "a task that was given the transaction was aborted during a statement",
                );
            }
            // Inside a transaction's closure, dropping the branch is the usual way to finish the work, so keep the work
            // for the commit.
            Some((context, enlister)) if context.enlists_dropped() && !std::thread::panicking() => {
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

impl<D: Database> Deref for Branch<D> {
    type Target = D::Connection;

    fn deref(&self) -> &D::Connection {
        self.note_use();
        let local = &self.work.as_ref().expect(HELD).local;
        if let Some(loan) = &self.loan {
            loan.borrow(self.database.name(), |context, used| {
                self.database.send_wait_shared(local, context, used)
            });
        }
        local.connection_ref()
    }
}

impl<D: Database> DerefMut for Branch<D> {
    fn deref_mut(&mut self) -> &mut D::Connection {
        self.note_use();
        self.turn_to().connection()
    }
}

impl<D: Database> fmt::Debug for Branch<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Branch")
            .field("resource", self.database.name())
            .field("name", &self.work.as_ref().map(|work| work.local.name()))
            .finish_non_exhaustive()
    }
}
