//! Takes an idle local transaction from the registry so that a later `begin` can continue it, and hands it back afterwards.
//!
//! The work of one `begin` is called a *part*. A *reader* is a part that was begun read-only, and a *writer* is any other.

use std::sync::Arc;

use pactum_core::vote::{AbortKind, AbortReason};

use super::split::splits_from_reader;
use crate::context::Context;
use crate::context::access::Role;
use crate::context::access::registry::BranchInUse;
use crate::participant::enlister::Enlister;
use crate::sql::database::{Finished, Local as _, SqlDatabase, refuse};
use crate::sql::errors::BranchError;
use crate::sql::options::BeginOptions;
use crate::sql::turn::Purpose;
use crate::sql::waiting::in_transaction::catch_up;

/// A local transaction that the service is using.
pub(super) struct ActiveWork<D: SqlDatabase> {
    pub(super) local: D::Local,
    /// The guard for the branch's entry in the registry.
    pub(super) place: BranchInUse<Finished<D>>,
    /// The options with which this part was begun. `None` for the first part of the local transaction.
    pub(super) part: Option<BeginOptions>,
    /// Whether all earlier parts are [optional](Finished::is_optional): they have only read, so the transaction can
    /// commit even if they fail.
    pub(super) was_optional: bool,
    /// The options of the handle whose statement this is. `None` for the work of a `begin`.
    pub(super) handle: Option<BeginOptions>,
}

impl<D: SqlDatabase> ActiveWork<D> {
    pub(super) fn new(local: D::Local, place: BranchInUse<Finished<D>>, part: Option<BeginOptions>) -> Self {
        if !local.is_read_only() {
            place.may_lose_work();
        }
        Self { local, place, part, was_optional: true, handle: None }
    }

    /// Continues an idle branch of the transaction in this database. Returns `None` if none of them fits the options.
    pub(super) async fn resume(
        purpose: Purpose,
        database: &Arc<D>,
        context: &Context,
        enlister: &Enlister,
        options: BeginOptions,
    ) -> Result<Option<Self>, BranchError> {
        enlister.add_for_call(context, database.name()).await.map_err(BranchError::NotEnlisted)?;
        if purpose != Purpose::KeyRow && purpose != Purpose::Undo {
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

        let open_part = earlier.handle.filter(|last| {
            matches!(purpose, Purpose::Statement | Purpose::Connection) && options.shares_part(*last)
        });
        if open_part.is_some() || purpose == Purpose::Undo {
            work.handle = open_part;
            return Ok(Some(work));
        }

        match work.begin_part(purpose, database, context, options).await {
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
        purpose: Purpose,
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
            let named = options.or(database.preferred_options(context).unwrap_or_default());
            if named.isolation.is_none() && purpose != Purpose::KeyRow && self.local.keeps_snapshot() {
                let problem = format!("in {}, {INHERITED_SNAPSHOT}", database.name());
                context.set_rollback_only(&problem);
                return Err(AbortReason::new(AbortKind::LocalFailure, &problem));
            }
            if splits_from_reader(database.begun(), &self.place, context.id()) {
                return Err(context.refuse_overlap(database.name()));
            }

            self.place.may_lose_work();
            self.place.set_role(Role::Writer);
        }

        // A handle cannot leave its part. The release of a savepoint here would also remove the program's later ones.
        let has_savepoint = !purpose.is_of_handle() || options.read_only;
        self.local.begin_part(context.deadline(), options, has_savepoint).await?;
        Ok(true)
    }

    /// Hands the local transaction back to the registry, without a round trip. Whether it can be prepared is checked
    /// later, at its vote.
    pub(super) fn keep(self) {
        self.keep_as(false);
    }

    /// Hands the local transaction back to the registry unchecked. If the work is [optional](Finished::is_optional),
    /// the transaction can commit even if that work turns out to have failed.
    pub(super) fn keep_as(self, is_optional: bool) {
        // If the coordinator has already asked to prepare or abort the branch, `hand_back` returns the local
        // transaction, and dropping it rolls the work back.
        drop(self.place.hand_back(Finished {
            local: self.local,
            checked: None,
            is_optional,
            handle: self.handle,
        }));
    }

    /// Rolls all work back, and makes the branch vote no.
    pub(super) async fn fail(self, reason: AbortReason) -> BranchError {
        self.place.fail(reason.clone());
        BranchError::Ended(refuse(self.local, reason).await)
    }

    /// Checks that the local transaction can be prepared, and hands it back to the registry.
    pub(super) async fn hand_over(
        mut self,
        database: Arc<D>,
        enlister: Option<Enlister>,
    ) -> Result<(), BranchError> {
        match database.check(&mut self.local).await {
            Ok(checked) => {
                if let Some(enlister) = enlister {
                    enlister.work_done(self.local.name());
                }
                let finished =
                    Finished { local: self.local, checked: Some(checked), is_optional: false, handle: None };
                let Err(late) = self.place.hand_back(finished) else { return Ok(()) };
                late.local.roll_back().await;
                Err(BranchError::ended())
            }
            Err(reason) => Err(self.fail(reason).await),
        }
    }
}

const INHERITED_SNAPSHOT: &str = "a writer keeps the snapshot of an earlier read-only branch, so its locks do not refresh what it \
    reads: begin the reader with `BeginOptions::separate`, or name the same isolation level for the writer to keep the old snapshot";
