//! Carries out the rules: writes each fact to the journal, and makes the call that the entry then owes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use pactum_core::id::{BranchId, PreparedName};
use pactum_core::vote::{AbortKind, AbortReason};
use pactum_timers::sdk::CLAIM_MARGIN;
use parking_lot::{Mutex, MutexGuard};
use tracing::Instrument as _;
use uuid::Uuid;

use super::ReserveError;
use super::calls::{Call, Closure, Closures, Confirmation, Reservation, call};
use super::rules::{Ending, Fact, State};
use super::table::{CallClaim, Change, JournalTable, Stored};
use crate::context::Context;
use crate::participant::enlister::{EnlistError, Enlister};
use crate::participant::hook_error::HookError;
use crate::participant::resource::BranchContext;
use crate::sql::errors::BranchError;

const ABORT: Fact = Fact::Decided { commit: false };

#[derive(Clone, Copy, Debug)]
pub(super) struct Times {
    pub(super) late_for: Duration,
    pub(super) timeout: Duration,
    pub(super) retention: Duration,
}

/// What all clones of a resource share.
pub(super) struct Journal {
    pub(super) store: JournalTable,
    pub(super) times: Times,
    closures: Closures,
    memory: Mutex<Memory>,
}

#[derive(Default)]
pub(super) struct Memory {
    pub(super) enlister: Option<Enlister>,
    /// The branches of this process that no hook has taken, with the key of a yes or the reason of a no.
    pub(super) votes: BTreeMap<PreparedName, Result<Uuid, AbortReason>>,
}

/// Forgets the vote of a branch for which no hook may ever run.
struct Unknown<'a>(&'a Journal, Option<&'a PreparedName>);

/// Takes the place of the closure that reads the request from its JSON.
type Reserve = Closure<Reservation<String>>;

impl Journal {
    pub(super) fn new(store: JournalTable, closures: Closures, times: Times) -> Self {
        Self { store, times, closures, memory: Mutex::default() }
    }

    /// Enlists a new branch, and reserves in it. `request` is its JSON, or why there is none.
    pub(super) fn reserve<'a>(
        self: &'a Arc<Self>,
        context: &'a Context,
        request: Result<String, String>,
        reserve: Reserve,
    ) -> BoxFuture<'a, Result<String, ReserveError>> {
        Box::pin(async move {
            let enlister = self.memory().enlister.clone().ok_or(BranchError::NotStarted)?;
            let (deadline, branch) = (context.deadline(), BranchId::remote(rand::random()));
            let cluster = enlister
                .cluster_by(deadline)
                .await
                .ok_or(BranchError::NotEnlisted(EnlistError::NotAttached))?;
            let name = PreparedName { cluster, id: context.id(), branch };
            self.open(&name);
            let mut unknown = Unknown(self, Some(&name));
            // First, so that the coordinator knows every branch that has an entry.
            enlister.add(context, self.store.name(), branch).await.map_err(BranchError::NotEnlisted)?;
            unknown.1 = None;
            let receipt =
                self.work(BranchContext { name: name.clone(), deadline }, request, Some(reserve)).await?;
            enlister.work_done(&name);
            Ok(receipt)
        })
    }

    /// Reserves in a branch that is not enlisted here.
    pub(super) fn reserve_in<'a>(
        self: &'a Arc<Self>,
        branch: &'a BranchContext,
        request: Result<String, String>,
    ) -> BoxFuture<'a, Result<String, ReserveError>> {
        self.open(&branch.name);
        Box::pin(self.work(branch.clone(), request, None))
    }

    fn open(&self, name: &PreparedName) {
        let unfinished = AbortReason::new(AbortKind::LocalFailure, "the reservation was not finished");
        self.memory().votes.insert(name.clone(), Err(unfinished));
    }

    /// The branch votes yes only if this returns a receipt.
    async fn work(
        self: &Arc<Self>,
        branch: BranchContext,
        request: Result<String, String>,
        reserve: Option<Reserve>,
    ) -> Result<String, ReserveError> {
        let (journal, name, key) = (Arc::clone(self), branch.name.clone(), Uuid::new_v4());
        // Cancel could never be called otherwise.
        let request = request.and_then(|request| (self.closures.check)(&request).map(|()| request));
        // In a task, so that no receipt is lost if the caller goes away.
        let reserving = async move {
            let closure = reserve.as_ref().unwrap_or(&journal.closures.reserve);
            let reserved =
                journal.try_once(&branch, key, &request.map_err(ReserveError::Failed)?, closure).await;
            if reserved.is_err() {
                journal.give_up(branch.name, Some(key));
            }
            reserved
        };
        let reserved = tokio::spawn(reserving.in_current_span()).await;
        let reserved = reserved.unwrap_or_else(|error| Err(ReserveError::Failed(error.to_string())));
        match self.memory().votes.get_mut(&name) {
            Some(vote) => *vote = reserved.as_ref().map(|_| key).map_err(ReserveError::reason),
            None if reserved.is_ok() => return Err(BranchError::ended().into()),
            None => {}
        }
        reserved
    }

    async fn try_once(
        &self,
        branch: &BranchContext,
        key: Uuid,
        request: &str,
        closure: &Reserve,
    ) -> Result<String, ReserveError> {
        let (name, left) = (&branch.name, || branch.deadline.saturating_duration_since(Instant::now()));
        let write = async |change| {
            let stored = self.store.apply(change).await;
            stored.map_err(|error| ReserveError::Failed(error.to_string()))
        };
        let is = |stored: Option<Stored>, state| {
            stored.filter(|stored| stored.entry.state == state).map(drop).ok_or_else(BranchError::ended)
        };
        let change = |fact| Change::new(name, Some(key), fact);
        is(write(Change { request: Some((request, left())), ..change(Fact::Begun) }).await?, State::Trying)?;
        if left().is_zero() {
            return Err(BranchError::DeadlinePassed.into());
        }
        let reserve = Call { key, step: "reserve", transaction: name.id };
        match call(closure, reserve, (request, None), branch.deadline).await {
            Ok(Reservation::Reserved(receipt)) => {
                let stored =
                    self.store.apply(Change { receipt: Some(&receipt), ..change(Fact::Reserved) }).await;
                is(stored.map_err(|error| ReserveError::Failed(error.to_string()))?, State::Reserved)?;
                Ok(receipt)
            }
            Ok(Reservation::Refused(why)) => {
                // If this is lost, cancel is only repeated for longer.
                write(change(Fact::Refused)).await.ok();
                Err(ReserveError::Refused(why))
            }
            Err(problem) => {
                self.store.note(name, &problem).await.ok();
                Err(ReserveError::Failed(problem))
            }
        }
    }

    /// Begins to abort a branch that will never vote yes. If that fails, a scan or the sweeper finds its entry.
    pub(super) fn give_up(self: &Arc<Self>, name: PreparedName, key: Option<Uuid>) {
        let journal = Arc::clone(self);
        tokio::spawn(async move {
            if let Err(error) = journal.advance(&name, key, ABORT, false).await {
                tracing::debug!(branch = %name, %error, "a reservation could not be cancelled yet");
            }
        });
    }

    /// Applies a fact, and makes the call that is then owed, if it is due or urgent.
    /// Returns the entry's key, and its state after that. `None` if
    /// there is no entry with the given key.
    pub(super) async fn advance(
        &self,
        name: &PreparedName,
        key: Option<Uuid>,
        fact: Fact,
        is_urgent: bool,
    ) -> Result<Option<(Option<Uuid>, State)>, HookError> {
        let claim = Some(CallClaim { time: self.times.timeout + CLAIM_MARGIN.get(), is_urgent });
        match self.store.apply(Change { claim, ..Change::new(name, key, fact) }).await? {
            Some(stored) => Ok(Some((stored.key, self.call_owed(name, stored).await?))),
            None => Ok(None),
        }
    }

    async fn call_owed(&self, name: &PreparedName, stored: Stored) -> Result<State, HookError> {
        let Stored { entry, key, request, receipt, error, is_claimed } = stored;
        let (Some(ending), Some(key)) = (entry.state.owes(), key) else { return Ok(entry.state) };
        let failed = |problem| HookError::new(format!("the reservation with the key {key}: {problem}"));
        if !is_claimed {
            return error
                .filter(|_| entry.state.effect().is_none())
                .map_or(Ok(entry.state), |last| Err(failed(last)));
        }
        let payloads = (request.as_deref().unwrap_or_default(), receipt.as_deref());
        let (of, deadline) =
            (|step| Call { key, step, transaction: name.id }, Instant::now() + self.times.timeout);
        let answered = match ending {
            Ending::Confirm => call(&self.closures.confirm, of("confirm"), payloads, deadline)
                .await
                .map(|answer| if answer == Confirmation::Done { Fact::Confirmed } else { Fact::Gone }),
            Ending::Cancel => call(&self.closures.cancel, of("cancel"), payloads, deadline)
                .await
                .map(|()| Fact::Cancelled { was_quiet: entry.quiet }),
        };
        let fact = match answered {
            Ok(fact) => fact,
            Err(problem) => {
                self.store.note(name, &problem).await.ok();
                return Err(failed(problem));
            }
        };
        if fact == Fact::Gone {
            tracing::error!(resource = %self.store.name(), branch = %name, %key, "a reservation was gone at its confirm");
        }
        let stored = self.store.apply(Change::new(name, Some(key), fact)).await?;
        stored
            .map(|stored| stored.entry.state)
            .ok_or_else(|| HookError::new("the entry has left the journal"))
    }

    pub(super) fn memory(&self) -> MutexGuard<'_, Memory> {
        self.memory.lock()
    }
}

impl Drop for Unknown<'_> {
    fn drop(&mut self) {
        if let Some(name) = self.1 {
            self.0.memory().votes.remove(name);
        }
    }
}
