//! The steps that run before and after the work of a request that has an idempotency key.
//!
//! No statement about the key runs in the work's transaction until the work has ended. So the work determines the
//! commit order, the isolation level and the time of each snapshot, just as it would without a key.
//!
//! 1. The call waits for its *turn*, so that calls with the same key run one at a time: first within this process
//!    (`turns.rs`), and then across processes (`postgres/sessions/key_locks.rs`). It keeps the turn until its transaction has ended.
//! 2. The call looks the key up. It does so by claiming the key in a trial transaction, which it rolls back. Unlike a
//!    plain query, a claim waits for another transaction that has claimed the key and is still open or prepared.
//! 3. After the work, one statement claims the key and stores the result. The statement fails if the key already has a
//!    result. This step alone guarantees that the work commits at most once.
//!
//! If the key's database is not the last to commit, the key becomes visible before the transaction's other rows. The
//! turn normally hides that gap, but it ends early if its process dies. So such a key gets a second row, the *note*,
//! with the name of its branch. A repeated call that finds the note waits until that transaction has finished
//! everywhere.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use pactum_core::id::{Cluster, PreparedName, TransactionId};
use pactum_core::vote::{AbortKind, AbortReason};
use pactum_timers::sdk::{ABANDONED_GRACE, IDLE_ANSWER_TIME_MAX};
use tokio::time::{sleep, timeout, timeout_at};

use super::error::KeyError;
use super::key::Key;
use super::turns::KeyPermit;
use crate::context::Context;
use crate::error::Unreachable;
use crate::postgres::PostgresResource;
use crate::postgres::branch::required::ask;
use crate::postgres::branch::settings::milliseconds;
use crate::postgres::declared::statement::Statement;
use crate::postgres::driver::Driver;
use crate::postgres::owned::facts_of;
use crate::postgres::rolled_back::RolledBack;
use crate::postgres::sessions::key_locks;
use crate::postgres::sessions::sql::{abort_reason, leads_astray};
use crate::postgres::state::PostgresDatabase;
use crate::sql::branch::Branch;
use crate::sql::database::SqlDatabase;
use crate::sql::errors::{BranchError, local_failure};
use crate::sql::limits::limited;
use crate::sql::options::BeginOptions;
use crate::sql::pool;
use crate::sql::turn::Purpose;

/// The end of a `BEGIN` on an owned session. It lifts the session's read-only default, but not the server's.
const UNLOCK: &str = " READ WRITE; \
    SELECT set_config('transaction_read_only', set_config('default_transaction_read_only', NULL, true), true)";

const CLAIM: &str = "SELECT pactum_participant.claim_key($1::text, $2::text, $3::text, $4::text::interval)";

/// Reads the key's note. This is a separate statement so that it gets a new snapshot, which includes the note of a
/// transaction that the claim had to wait for.
const READ_NOTE: &str = "SELECT result FROM pactum_participant.inbox WHERE consumer = 'request-branch:' || $1::text AND id = $2::text";

/// Claims the key and stores the result. Returns one row, or does nothing and returns no row if the transaction is
/// read-only.
const STORE: &str = "\
SELECT FROM (
    SELECT pg_catalog.set_config('pactum.result_follows', 'on', true), pg_catalog.set_config('pactum.has_turn', 'on', true),
           pactum_participant.claim_key($1::text, $2::text, $3::text, $4::text::interval),
           pactum_participant.store_result($1::text, $2::text, $5::text)
    WHERE NOT pg_catalog.current_setting('transaction_read_only')::bool) AS stored";

const WRITE_NOTE: &str = "\
INSERT INTO pactum_participant.inbox (consumer, id, result, expires_at)
VALUES ('request-branch:' || $1::text, $2::text, $3::text, pg_catalog.clock_timestamp() + coalesce($4::text::interval, '24 hours'))
ON CONFLICT (consumer, id) DO UPDATE SET result = excluded.result, expires_at = excluded.expires_at";

const NOT_CLAIMED: &str = "the idempotency key was not claimed";

/// The result of looking up a key: the stored result if a call with that key has committed, and otherwise `None`.
type Found = Result<Option<String>, KeyError>;

/// What a call needs from the coordinators: the cluster's name for writing a note, and the state of the transaction
/// that a note names.
pub(crate) trait KeyCoordinators: Sync {
    /// The cluster's name, once it is known.
    fn cluster(&self) -> Option<Cluster>;

    /// Returns the subset of `ids` whose transactions may still have an unfinished branch.
    fn unfinished<'a>(
        &'a self,
        ids: &'a BTreeSet<TransactionId>,
    ) -> BoxFuture<'a, Result<BTreeSet<TransactionId>, Unreachable>>;
}

/// One call that has an idempotency key.
#[derive(Clone, Copy)]
pub(crate) struct KeyedCall<'a> {
    coordinators: &'a dyn KeyCoordinators,
    inner: &'a Arc<PostgresDatabase>,
    key: &'a Key,
}

impl<'a> KeyedCall<'a> {
    pub(crate) fn new<D>(
        coordinators: &'a dyn KeyCoordinators,
        database: &'a PostgresResource<D>,
        key: &'a Key,
    ) -> Self {
        Self { coordinators, inner: &database.inner, key }
    }

    /// Waits for the key's turn and looks the key up (steps 1 and 2). Returns the stored result if there is one.
    pub(crate) fn enter(self, tx: &'a Context) -> BoxFuture<'a, Found> {
        Box::pin(self.unless_down(Box::pin(async move {
            self.take_turn(tx).await?;
            self.inner.preferred_options.set(tx, self.key.options);
            self.look_up(tx.deadline()).await
        })))
    }

    async fn unless_down(self, step: BoxFuture<'a, Found>) -> Found {
        let found = SqlDatabase::availability(&**self.inner).unless_down(step).await;
        found.map_err(|outage| BranchError::no_connection(&outage))?
    }

    async fn take_turn(self, tx: &Context) -> Result<(), KeyError> {
        let Key { scope, name, .. } = self.key;
        let ticket = KeyPermit::new((Arc::as_ptr(self.inner).addr(), scope.clone(), name.clone()));
        let turn = timeout(tx.time_left(), ticket.turn()).await.map_err(|_elapsed| KeyError::InUse(None))?;

        let name = key_locks::name(scope, name);
        let wait = self.wait(tx.deadline());
        loop {
            if let Some(lock) = self.inner.key_locks.try_take(self.inner.monitoring(), &name, tx).await {
                tx.at_end(move || drop((lock, turn, ticket)));
                return Ok(());
            }
            wait.pause("another process has the idempotency key").await?;
        }
    }

    /// Looks the key up (step 2). This uses a connection of the service's pool, because only the service's role is sure
    /// to have the privileges for the table of keys.
    fn look_up(self, deadline: Instant) -> BoxFuture<'a, Found> {
        Box::pin(async move {
            let mut trial = self.begin_trial(deadline).await?;
            let Key { scope, name, request, .. } = self.key;
            let keep = self.key.interval();
            let values = [Some(scope.as_str()), Some(name.as_str()), Some(request.as_str()), keep.as_deref()];
            let Some(result) = self.text(&mut trial, CLAIM, &values, deadline).await? else {
                return Ok(None);
            };

            let note = self.text(&mut trial, READ_NOTE, &values[..2], deadline).await?;
            drop(trial);
            if let Some(branch) = note.and_then(|note| note.parse::<PreparedName>().ok()) {
                self.await_outer_branches(&branch, deadline).await?;
            }
            Ok(Some(result))
        })
    }

    /// Looks the key up again after the transaction has aborted. Another call may have committed the key meanwhile
    /// without holding the turn, which may be the reason for the abort. The caller then gets that call's result.
    pub(crate) async fn look_again(self, deadline: Instant) -> Found {
        // Use a short deadline, so that the caller gets its original error soon if the database is down.
        let deadline = deadline.min(Instant::now() + IDLE_ANSWER_TIME_MAX.get());
        match timeout_at(deadline.into(), self.unless_down(self.look_up(deadline))).await {
            Ok(found @ (Ok(_) | Err(KeyError::Reused))) => found,
            Ok(Err(_)) | Err(_) => Ok(None),
        }
    }

    async fn begin_trial(self, deadline: Instant) -> Result<RolledBack, BranchError> {
        let mut is_first = true;
        loop {
            let connection = pool::connection(&*self.inner.pool, deadline).await?;
            let wait = self.wait(deadline).longest;
            let silence = silence_max(deadline);

            let is_locked = facts_of(&*connection).is_some_and(|facts| facts.before.writes_by_default);
            let unlock = if is_locked { UNLOCK } else { "" };
            let begin = format!(
                "BEGIN ISOLATION LEVEL READ COMMITTED{unlock}; SELECT pg_catalog.set_config('pactum.has_turn', 'on', true), \
                 pg_catalog.set_config('lock_timeout', '{}', true), \
                 pg_catalog.set_config('idle_in_transaction_session_timeout', '{}', true)",
                milliseconds(wait),
                milliseconds(silence),
            );

            let limit = if is_first { IDLE_ANSWER_TIME_MAX.get() } else { silence };
            match limited(limit, async { Ok(RolledBack::begin(connection, &begin).await?) }).await {
                Ok(trial) => return Ok(trial),
                // The connection may have been dead, because not every pool tests idle connections. Close the idle ones
                // and retry once.
                Err(_) if is_first => self.inner.pool.drop_idle(),
                Err(error) => return Err(BranchError::NotBegun(local_failure(&error))),
            }
            is_first = false;
        }
    }

    /// Runs a query that returns at most one text.
    async fn text(
        self,
        trial: &mut RolledBack,
        query: &str,
        values: &[Option<&str>],
        deadline: Instant,
    ) -> Found {
        let asking = async {
            let rows = trial.session().query(query, values).await?;
            rows.first().map_or(Ok(None), |row| row.optional::<String>(0))
        };

        let error = match limited(silence_max(deadline), asking).await {
            Ok(text) => return Ok(text),
            Err(error) => error,
        };
        if leads_astray(&error) {
            // The connection may lead to a former primary. Close it and the idle ones, so that new connections reach
            // the current primary.
            trial.set_rollback_only();
            self.inner.pool.drop_idle();
        }
        Err(KeyError::of_claim(BranchError::Ended(abort_reason(NOT_CLAIMED, &error))))
    }

    async fn await_outer_branches(self, branch: &PreparedName, deadline: Instant) -> Result<(), KeyError> {
        if self.coordinators.cluster().is_some_and(|cluster| cluster != branch.cluster) {
            return Ok(());
        }
        let ids = BTreeSet::from([branch.id]);
        let wait = self.wait(deadline);
        while !self.coordinators.unfinished(&ids).await.is_ok_and(|unfinished| unfinished.is_empty()) {
            wait.pause("the transaction of the idempotency key has not finished in all of its resources")
                .await?;
        }
        Ok(())
    }

    fn wait(self, deadline: Instant) -> KeyWait {
        let began = Instant::now();
        KeyWait { began, longest: self.key.options.lock_time_max(deadline.saturating_duration_since(began)) }
    }

    /// Claims the key and stores the work's result in the work's transaction (step 3).
    pub(crate) async fn store<D: Driver>(
        self,
        database: &PostgresResource<D>,
        tx: &'a Context,
        result: &str,
    ) -> Result<(), BranchError> {
        let resource = &self.inner.name;
        let was_used = tx.has_used(resource);
        let store = self.statement(STORE, &self.key.request).bind(result);
        let has_begun = || {
            let open = self.inner.begun.open(tx.id());
            open.has_writer || open.has_reader
        };

        // Statements of `at_commit` get the key's isolation level only if the branch is begun explicitly. So in that
        // case, and if the branch is open already, store the result right away on the branch's connection.
        if has_begun() || was_used && self.key.options.isolation.is_some() {
            return self.store_on_connection(tx, store).await;
        }

        database.at_commit(tx, store.rows(1)).await?;
        // If the database holds only the key, let it commit last, so that the key needs no note. With some pools,
        // `at_commit` has already begun a branch, whose place in the commit order is fixed.
        if !was_used && !has_begun() {
            tx.commit_last(resource);
        }

        let Some(note) = self.note(tx, false) else { return Ok(()) };
        database.at_commit(tx, note).await
    }

    fn store_on_connection(
        self,
        tx: &'a Context,
        store: Statement,
    ) -> BoxFuture<'a, Result<(), BranchError>> {
        Box::pin(async move {
            // First try the work's own branch. This purpose leaves the `at_commit` statements of other databases queued
            // until their votes.
            let continued = (Purpose::KeyRow, BeginOptions::new());
            // If the work has sent SET TRANSACTION READ ONLY, which cannot be undone, store the key in a separate
            // branch.
            let separate = (Purpose::Work, BeginOptions::new().separate());
            for (purpose, options) in [continued, separate] {
                let mut branch = Branch::begin_for(purpose, self.inner, tx, options).await?;
                if ask(branch.local(), store.clone(), NOT_CLAIMED).await? {
                    if let Some(note) = self.note(tx, options.separate) {
                        ask(branch.local(), note, NOT_CLAIMED).await?;
                    }
                    return Ok(());
                }
            }

            let problem = "the idempotency key cannot be stored, because its database is read-only";
            Err(BranchError::Ended(AbortReason::new(AbortKind::LocalFailure, problem)))
        })
    }

    /// Returns the statement that writes the key's note. Returns `None` if no note is needed, because the key's branch
    /// commits last.
    fn note(self, tx: &Context, is_separate: bool) -> Option<Statement> {
        if !is_separate && tx.is_outermost(&self.inner.name) {
            return None;
        }
        let branch = tx.enlisted().into_iter().find(|branch| branch.resource == self.inner.name)?;
        let name = PreparedName { cluster: self.coordinators.cluster()?, id: tx.id(), branch: branch.id };
        Some(self.statement(WRITE_NOTE, &name.to_string()))
    }

    fn statement(self, sql: &'static str, text: &str) -> Statement {
        Statement::new(sql).bind(&*self.key.scope).bind(&*self.key.name).bind(text).bind(self.key.interval())
    }
}

/// How long a connection may stay silent before the other side is considered dead: until shortly after the deadline.
fn silence_max(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now()).saturating_add(ABANDONED_GRACE.get())
}

/// A wait for another call with the same key. It has the same time limit and the same error as a wait for a lock.
struct KeyWait {
    began: Instant,
    longest: Duration,
}

impl KeyWait {
    /// Sleeps between two polls, for a quarter of the time waited so far. Fails with the message `why` once the time
    /// limit is over.
    async fn pause(&self, why: &str) -> Result<(), KeyError> {
        let pause = (self.began.elapsed() / 4).clamp(Duration::from_millis(2), Duration::from_millis(100));
        sleep(pause).await;
        if self.began.elapsed() < self.longest {
            return Ok(());
        }
        Err(KeyError::InUse(Some(BranchError::Ended(AbortReason::new(AbortKind::LockTimeout, why)))))
    }
}
