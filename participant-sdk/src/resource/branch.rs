//! The branch that a service works on, from begin to enlist, for every kind of database.
//!
//! A transaction has one local transaction in each database, so that its statements see each other's changes: a second
//! `begin` continues the first, if that was enlisted or dropped. Each such *part* begins with a savepoint, so that it can
//! be left alone, or be read-only. In strict mode each part first waits for its turn (`session/turns.rs`).

use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, Once};

use futures::TryFutureExt as _;
use pactum_core::id::{BranchId, PreparedName, ResourceName};
use pactum_core::vote::{AbortKind, AbortReason};
use pactum_guards::sqlstate::Step;
use pactum_timers::sdk::CANCEL_PATIENCE;

use super::begun::{BegunBranches, InProgress};
use super::database::{Database, Finished, Local as _, refuse};
use super::errors::BranchError;
use super::options::BeginOptions;
use super::waiting::in_transaction::catch_up;
use crate::context::lessons::Lesson;
use crate::context::sightings::Loan;
use crate::context::{Context, WithTransaction as _};
use crate::lone_commit::State;
use crate::participant::{EnlistError, Enlister};
use crate::session::availability::InUse;
use crate::session::resource::BranchContext;
use crate::session::turns::{Access, Purpose};

/// A branch that its service works on. It derefs to the connection.
pub(super) struct Branch<D: Database> {
    /// `None` after enlist or leave.
    work: Option<Work<D>>,
    database: Arc<D>,
    /// `None` if a contract test began the branch without a coordinator.
    global: Option<(Context, Enlister)>,
    /// Lets an outage of the database interrupt the work.
    in_use: Option<InUse>,
    /// Tells the transaction when it turns to this database.
    loan: Option<Loan>,
    /// `None` without strict mode. It is dropped last, when the next part can find the work.
    access: Option<Access>,
}

/// The work of one branch.
struct Work<D: Database> {
    local: D::Local,
    place: InProgress<Finished<D>>,
    /// The options of this part, if it continues earlier work.
    part: Option<BeginOptions>,
    /// Whether all earlier parts are [optional](Finished::is_optional).
    was_optional: bool,
}

impl<D: Database> Branch<D> {
    /// Begins a branch of the context's global transaction.
    pub(super) async fn begin(
        database: &Arc<D>,
        context: &Context,
        options: BeginOptions,
    ) -> Result<Self, BranchError> {
        context.note_task();
        let purpose = if options.separate { Purpose::SeparateWork } else { Purpose::Work };
        Self::begin_for(purpose, database, &context.untracked(), options).await
    }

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
        branch.in_use = Some(availability.used_by(context));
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
        let draw = || PreparedName {
            cluster: cluster.clone(),
            id: context.id(),
            branch: BranchId::new(rand::random()),
        };
        // At READ COMMITTED, a reader sees the same beside another reader.
        let may_go_beside = || {
            let (begun, name) = (database.begun(), draw());
            options.read_only
                && begun.has_open_reader(&name)
                && !begun.has_open_snapshot(&name)
                && !begun.overlaps(&name)
        };
        let access = enlister
            .access(context, database.name(), purpose, may_go_beside)
            .await
            .map_err(BranchError::Ended)?;
        options.may_write_later = access.is_some() && !options.separate;
        // A new local transaction would lack the earlier rows, and the work might fail for that instead of the true cause.
        if let Some(reason) = access.as_ref().and_then(|_| database.begun().failure(context.id())) {
            return Err(BranchError::Ended(reason));
        }
        let (begun, sibling) = (Arc::clone(database.begun()), draw());
        let failures = Arc::clone(&enlister.availability(database.name()).failures);
        context.add_post_mortem(
            database.name(),
            failures,
            Box::new(move || Box::pin(post_mortem(begun, sibling))),
        );
        let global = Some((context.clone(), enlister.clone()));
        let name = draw();
        let fits = |earlier: &mut Finished<D>| options.may_continue(earlier.local.options()).then_some(());
        if database.begun().find_finished(&name, fits).is_some()
            && !context.is_closed()
            && let Some(mut work) =
                Box::pin(Work::resume(purpose, database, context, &enlister, &name, options)).await?
        {
            work.local.report(State::InUse);
            *work.local.user() = Some(context.clone());
            return Ok(Self {
                work: Some(work),
                database: Arc::clone(database),
                global,
                in_use: None,
                loan: None,
                access,
            });
        }
        if let Some(preferred) = database.begun().preferred(context.id()).filter(|_| !options.separate) {
            options = options.or(preferred);
        }
        // The statements must see this work, so they will run on its connection instead.
        if options.is_shared_writer()
            && let Some((place, unused)) =
                database.begun().resume(&name, |earlier| earlier.local.is_placeholder())
        {
            place.leave();
            Box::pin(unused.local.roll_back()).await;
        }
        // Until the service works, the transaction may commit without this branch.
        let place = database.begun().begin(name.clone(), options.is_shared_writer());
        if options.read_only && options.may_write_later {
            place.only_reads();
            context.note_reader();
            options.is_checked_later = context.lessons().has(Lesson::ReaderSetsTransaction);
        }
        if !options.separate
            && (database.begun().overlaps(&name)
                || !options.read_only && parts_with_reader(database.begun(), &name))
            && let Some(problem) = context.found_overlap(database.name())
        {
            place.forget();
            return Err(BranchError::Ended(AbortReason::new(AbortKind::LocalFailure, &problem)));
        }
        // It need not wait for a coordinator to learn that its own application has given up.
        let (begun, abandoned) = (Arc::clone(database.begun()), name.clone());
        context.at_end(move || begun.abandon(&abandoned));
        let (begun, refused) = (Arc::clone(database.begun()), name.clone());
        let added = enlister.add_in_task(context, database.name(), name.branch, move |has_failed| {
            // The coordinator will not ask for its vote.
            if has_failed {
                begun.take(&refused);
            }
        });
        let local = begin_caught_up(database, context, name, options);
        // Wait for both: the coordinator may know the branch even if the database failed.
        let ((), local) =
            tokio::try_join!(added, async { Ok(local.await) }).map_err(BranchError::NotEnlisted)?;
        let local = local?;
        if options.read_only && options.may_write_later {
            if local.keeps_snapshot() {
                place.keeps_snapshot();
            }
            if database.begun().has_open_snapshot(local.name())
                && let Some(problem) = context.found_overlap(database.name())
            {
                return Err(BranchError::Ended(AbortReason::new(AbortKind::LocalFailure, &problem)));
            }
        }
        Ok(Self::new(local, place, Arc::clone(database), global, access))
    }

    /// Begins a branch that no coordinator knows.
    pub(super) async fn open(
        database: &Arc<D>,
        branch: &BranchContext,
        options: BeginOptions,
    ) -> Result<Self, BranchError> {
        let place = database.begun().begin(branch.name.clone(), options.is_shared_writer());
        match database.begin(branch.name.clone(), branch.deadline, options).await {
            Ok(local) => Ok(Self::new(local, place, Arc::clone(database), None, None)),
            Err(error) => {
                place.forget();
                Err(error)
            }
        }
    }

    fn new(
        mut local: D::Local,
        place: InProgress<Finished<D>>,
        database: Arc<D>,
        global: Option<(Context, Enlister)>,
        access: Option<Access>,
    ) -> Self {
        *local.user() = global.as_ref().map(|(context, _)| context.clone());
        if let Some(access) = access.as_ref().filter(|_| local.options().is_shared_writer()) {
            access.held.note_begin(local.name().branch, local.has_early_snapshot());
        }
        if let Some(reporter) = local.reporter() {
            place.watch(reporter.watch());
            global.as_ref().inspect(|(context, _)| context.watch(reporter.watch()));
        }
        Self { work: Some(Work::new(local, place, None)), database, global, in_use: None, loan: None, access }
    }

    /// Takes the work from the service.
    fn take_work(&mut self) -> Option<Work<D>> {
        self.work.take().inspect(|work| work.local.report(State::Unchecked))
    }

    /// The service uses the connection.
    fn note_use(&self) {
        if let (Some(access), Some(work)) = (&self.access, &self.work) {
            access.held.note_use(self.database.name(), work.local.name().branch);
        }
    }

    /// The open local transaction.
    pub(super) fn local(&mut self) -> &mut D::Local {
        &mut self.work.as_mut().expect(HELD).local
    }

    /// The same for statements that the SDK runs for the service, right after the begin.
    pub(super) fn local_for_statements(&mut self) -> &mut D::Local {
        if let Some(loan) = &self.loan {
            loan.note_use(self.database.name());
        }
        self.local()
    }

    /// The same at any time. If the transaction has turned to this database, the next statement waits for it to catch up.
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
        // A task, so that a caller who hangs up leaves no session in the middle of a message.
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

    /// Rolls the work back and takes it out of the global transaction.
    pub(super) async fn leave(mut self) {
        let Some(mut work) = self.take_work() else { return };
        if work.part.is_none() {
            work.place.leave();
            return work.local.roll_back().await;
        }
        // The first error may be that of an interrupted statement.
        let undone = match work.local.undo_part().await {
            Err(_) => work.local.undo_part().await,
            Ok(()) => Ok(()),
        };
        match undone {
            Ok(()) => work.keep(),
            Err(reason) => drop(work.fail(reason).await),
        }
    }

    /// Whether it continues earlier work.
    pub(super) fn continues(&self) -> bool {
        self.work.as_ref().is_some_and(|work| work.part.is_some())
    }

    /// Enlists the work at once. It is checked at its vote.
    pub(super) fn keep(mut self) {
        if let Some(work) = self.take_work() {
            work.keep();
        }
    }

    /// Rolls all work back. The branch votes no.
    pub(super) async fn fail(mut self, reason: AbortReason) {
        if let Some(work) = self.take_work() {
            work.fail(reason).await;
        }
    }

    /// Enlists the work without checking it.
    pub(super) fn hold_unseen(mut self, checked: D::Checked) {
        if let Some(Work { local, place, .. }) = self.take_work() {
            // The branch is asked to vote only after this.
            drop(place.finish(Finished { local, checked: Some(checked), is_optional: false }));
        }
    }
}

const HELD: &str = "the work is taken only by the calls that consume the branch";

/// Begins a local transaction, and catches up meanwhile.
async fn begin_caught_up<D: Database>(
    database: &Arc<D>,
    context: &Context,
    name: PreparedName,
    options: BeginOptions,
) -> Result<D::Local, BranchError> {
    let note = |error: &BranchError| {
        database.availability().failures.note(Step::Begin, &error.reason(AbortKind::LocalFailure));
    };

    // A wait for the pool depends on the transaction's other branches.
    let begin =
        |options| database.begin(name.clone(), context.deadline(), options).with(context).inspect_err(note);

    // If nothing is prepared in the database, there is nothing to wait for. The begin can find that out on its way.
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

        // This driver takes the snapshot at the begin, which was too soon.
        local.roll_back().await;
        Box::pin(begin(options)).await
    })
    .await
}

/// Whether a write in this branch would be apart from reads of its transaction. A reader that is still in use would miss it. And
/// above READ COMMITTED, a database finds a conflict only between the reads and writes of one local transaction.
fn parts_with_reader<D: Database>(begun: &BegunBranches<Finished<D>>, name: &PreparedName) -> bool {
    let protects =
        |local: &D::Local| local.is_read_only() && local.options().may_write_later && local.keeps_snapshot();
    begun.has_open_reader(name)
        || begun.find_finished(name, |other| protects(&other.local).then_some(())).is_some()
}

/// A writer that names no level may need the reader's snapshot, to write what was read. Or it may need new rows, after a lock.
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

/// Whether a statement had failed in a transaction that must abort.
async fn post_mortem<D: Database>(begun: Arc<BegunBranches<Finished<D>>>, name: PreparedName) -> bool {
    let Some((mut place, mut work)) = begun.resume(&name, |_| true) else {
        return begun.failure(name.id).is_some();
    };
    place.may_lose_work();
    // A failed transaction refuses every question. Silence means that a statement still runs. Either way it is rolled back.
    matches!(tokio::time::timeout(CANCEL_PATIENCE.get(), work.local.isolation()).await, Ok(Err(_)))
}

impl<D: Database> Work<D> {
    fn new(local: D::Local, mut place: InProgress<Finished<D>>, part: Option<BeginOptions>) -> Self {
        if !local.is_read_only() {
            place.may_lose_work();
        }
        Self { local, place, part, was_optional: true }
    }

    /// Continues the transaction's finished work in this database, if some fits. `name` is a new one.
    async fn resume(
        purpose: Purpose,
        database: &Arc<D>,
        context: &Context,
        enlister: &Enlister,
        name: &PreparedName,
        options: BeginOptions,
    ) -> Result<Option<Self>, BranchError> {
        let begun = database.begun();
        let fits = |earlier: &Finished<D>| options.may_continue(earlier.local.options());
        enlister.add_for_call(context, database.name()).await.map_err(BranchError::NotEnlisted)?;
        if purpose != Purpose::KeyRow {
            catch_up(database, context).await?;
        }
        // Changes first: a read-only branch may be older than they are.
        let written = |earlier: &Finished<D>| fits(earlier) && !earlier.local.is_read_only();
        let surely = |earlier: &Finished<D>| {
            written(earlier) && !earlier.local.is_placeholder() && options.continues(earlier.local.options())
        };
        let found = begun.resume(name, surely).or_else(|| begun.resume(name, written));
        let found =
            found.or_else(|| begun.resume(name, |earlier| options.continues(earlier.local.options())));
        let Some((place, earlier)) = found.or_else(|| begun.resume(name, fits)) else { return Ok(None) };
        let mut work = Self::new(earlier.local, place, Some(options));
        work.was_optional = earlier.is_optional;
        if work.local.options().may_write_later {
            // If this future is dropped, a reader loses its snapshot and its locks.
            work.place.may_lose_work();
        }
        // An older reader must not be continued beside the work that has written.
        if work.local.is_read_only()
            && work.local.options().may_write_later
            && begun.overlaps(work.local.name())
        {
            work.keep_as(earlier.is_optional);
            return Ok(None);
        }
        match work.begin_part(database, context, options).await {
            Ok(true) => return Ok(Some(work)),
            Ok(false) => work.keep_as(earlier.is_optional),
            Err(_) if earlier.is_optional && !context.is_spoilt() => {
                work.place.leave();
                work.local.roll_back().await;
            }
            Err(reason) => return Err(work.fail(reason).await),
        }
        Ok(None)
    }

    /// Returns false if the local transaction has another isolation level, or cannot write.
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
            if parts_with_reader(database.begun(), self.local.name())
                && let Some(problem) = context.found_overlap(database.name())
            {
                return Err(AbortReason::new(AbortKind::LocalFailure, &problem));
            }
            self.place.writes();
        }
        self.local.begin_part(context.deadline(), options).await?;
        Ok(true)
    }

    /// Enlists the work at once. It is checked at its vote.
    fn keep(self) {
        self.keep_as(false);
    }

    /// See [`Finished::is_optional`].
    fn keep_as(self, is_optional: bool) {
        // If the branch has ended, dropping rolls the work back.
        drop(self.place.finish(Finished { local: self.local, checked: None, is_optional }));
    }

    /// Rolls back. The branch votes no.
    async fn fail(self, reason: AbortReason) -> BranchError {
        self.place.fail(reason.clone());
        BranchError::Ended(refuse(self.local, reason).await)
    }

    async fn hand_over(mut self, database: Arc<D>, enlister: Option<Enlister>) -> Result<(), BranchError> {
        match database.check(&mut self.local).await {
            Ok(checked) => {
                if let Some(enlister) = enlister {
                    enlister.work_done(self.local.name());
                }
                let finished = Finished { local: self.local, checked: Some(checked), is_optional: false };
                let Err(late) = self.place.finish(finished) else { return Ok(()) };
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
            Some((context, _))
                if self.access.is_some()
                    && context.is_in_bare_task()
                    && !work.local.is_read_only()
                    && work.local.is_interrupted() =>
            {
                context.spoil("a task that was given the transaction was aborted during a statement");
            }
            Some((context, enlister)) if context.enlists_dropped() && !std::thread::panicking() => {
                enlister.work_done(work.local.name());
                work.keep();
            }
            // Work that only reads has nothing to lose. Its snapshot and its locks stay for later work, and so does earlier work.
            Some(_) if work.local.is_read_only() && work.local.options().may_write_later => {
                let is_optional = work.was_optional && work.local.refuses_writes();
                work.keep_as(is_optional);
            }
            Some(_) if work.part.is_some_and(|part| part.read_only) => work.keep(),
            // `begun` knows what a dropped branch means.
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
