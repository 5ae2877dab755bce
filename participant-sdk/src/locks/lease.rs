//! Leases: for jobs that must not run twice, and last longer than a transaction.
//!
//! The state is a row in a participant's own database. Each holder gets a greater *token*. A branch that checks the token
//! locks the row with `FOR KEY SHARE` until the transaction's decision:
//!
//! ```text
//! renew, release: lock the row FOR NO KEY UPDATE, which is allowed meanwhile
//! take over:      must lock it FOR UPDATE, and is refused
//! ```
//!
//! The database's clock says when a lease expires. It never says whether a holder may commit (law 6): that depends on the
//! token and the holder's id alone. The id is random, because a restored database may give out a token again.

use std::fmt;
use std::future::Future;
use std::time::{Duration, Instant};

use sqlx::PgPool;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::NAME_BYTES_MAX;
use crate::error::InvalidInput;
use crate::participant::hook_error::HookError;
use crate::postgres::branch::borrowed::PostgresBranch;
use crate::postgres::branch::required::{NOT_LOCKED, demand};
use crate::postgres::declared::statement::Statement;
use crate::postgres::driver::Driver;
use crate::postgres::install::Tables;
use crate::postgres::sessions::sql::{Literal, SYNCHRONOUS, Sql, code};
use crate::postgres::sessions::warnings::unwarned;
use crate::sql::errors::{BranchError, unsettled};
use crate::sql::handle::PostgresHandle;
use crate::sql::limits::bounded;

static TABLES: Tables = Tables::new(&[INSTALL]);

pub(crate) const INSTALL: &str = "\
CREATE TABLE IF NOT EXISTS pactum_participant.lease (
    name   text        PRIMARY KEY,
    token  bigint      NOT NULL,
    holder uuid        NOT NULL,
    until  timestamptz NOT NULL,
    -- Makes the token part of a key. FOR KEY SHARE conflicts with a change of keys only, also in a transaction whose
    -- snapshot is older than the change.
    UNIQUE (name, token)
);
";

/// One message is one transaction. A takeover that a crash could undo would make the old token valid again.
const BEGIN: &str = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED, READ WRITE; \
     SELECT set_config('client_min_messages', 'warning', true), set_config('lock_timeout', '5s', true), ";

const CHECK: &str = "SELECT FROM pactum_participant.lease \
     WHERE name = $1::text AND token = $2::text::bigint AND holder = $3::text::uuid FOR KEY SHARE";

const CHECK_REFUSED: &str = "the lease is lost: another holder has taken it over";

/// The longest time for which a lease can be taken or renewed.
const TTL_MAX: Duration = Duration::from_hours(365 * 24);

/// The right to do a job alone, for a limited time. While the job runs, [renew](Self::renew) the lease, or let
/// [`hold`](Self::hold) do that.
///
/// If a holder is too slow, another process can take the lease over. The first one may not know this yet, for example
/// because it was paused. So let each transaction of the job [check](PostgresHandle::check) the lease: once another holder
/// has taken over, such a transaction cannot commit.
///
/// ```no_run
/// # async fn example(
/// #     pactum: pactum::Pactum, pool: sqlx::PgPool, bank: pactum::PostgresResource,
/// # ) -> Result<(), pactum::BoxError> {
/// use std::time::Duration;
///
/// use pactum::Lease;
///
/// Lease::install(&pool).await?; // once for each database
/// let Some(lease) = Lease::acquire(&pool, "pay-interest", Duration::from_secs(30)).await? else {
///     return Ok(()); // another process does it
/// };
/// let job = pactum.atomic(async |tx| -> Result<_, pactum::BoxError> {
///     bank.on(&tx).check(&lease).await?;
///     # #[cfg(feature = "executor")]
///     sqlx::query("UPDATE accounts SET balance = balance * 1.01").execute(bank.on(&tx)).await?;
///     Ok(())
/// });
/// lease.hold(job).await??;
/// lease.release().await?;
/// # Ok(())
/// # }
/// ```
///
/// A lease that is dropped stays taken until its time is up.
#[must_use = "a lease that is dropped stays taken until its time is up"]
pub struct Lease {
    pool: PgPool,
    name: String,
    token: i64,
    holder: Uuid,
    ttl: Duration,
    /// When this process asked for it.
    acquired: Instant,
}

impl Lease {
    /// Creates the table of the leases in the schema `pactum_participant`, if it is missing. Can be repeated.
    ///
    /// # Errors
    /// The database cannot be reached, or the role may not create a schema. In that case run
    /// [`install_sql`](Self::install_sql) as the database's owner, and grant the service's role the rights `SELECT`,
    /// `INSERT` and `UPDATE` on the table.
    pub async fn install(pool: &PgPool) -> Result<(), HookError> {
        TABLES.install(pool).await
    }

    /// The SQL that [`install`](Self::install) runs.
    pub fn install_sql() -> &'static str {
        TABLES.sql()
    }

    /// Takes the lease for the time `ttl`, at most 365 days. Returns `None` if another holder has it, in this process or
    /// elsewhere, or if a transaction that has checked it is not finished. This does not wait: to get the lease when it
    /// is free, call this again.
    ///
    /// The lease belongs to the pool's database. Names have 1 to 200 bytes.
    ///
    /// # Errors
    /// See [`LeaseError`]. If it is [unknown](LeaseError::Unknown) whether the lease was taken, it may be free only after
    /// `ttl`.
    pub async fn acquire(pool: &PgPool, name: &str, ttl: Duration) -> Result<Option<Self>, LeaseError> {
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) || name.contains('\0') {
            return Err(invalid("name", "it must have 1 to 200 bytes, and no NUL"));
        }
        if ttl.as_millis() == 0 || ttl > TTL_MAX {
            return Err(invalid("ttl", "it must be from one millisecond to 365 days"));
        }
        let (holder, acquired) = (Uuid::new_v4(), Instant::now());
        // Microseconds since 1970, or greater. So tokens usually grow even after the database was restored.
        let sql = Sql::default()
            .text("INSERT INTO pactum_participant.lease VALUES (")
            .splice(&Literal(name))
            .text(", 0, '")
            .splice(&holder)
            .text("', '-infinity') ON CONFLICT DO NOTHING; WITH taken AS (UPDATE pactum_participant.lease SET holder = '")
            .splice(&holder)
            .text("', token = greatest(token + 1, (extract(epoch FROM clock_timestamp()) * 1000000)::bigint), until = ");
        let sql = until(sql, ttl)
            .text(" WHERE name = (SELECT name FROM pactum_participant.lease WHERE name = ")
            .splice(&Literal(name))
            .text(" AND until < clock_timestamp() FOR UPDATE SKIP LOCKED) RETURNING token) SELECT max(token) FROM taken");
        let token = ask(pool, "acquiring a lease", &sql).await?;
        Ok(token.map(|token| Self {
            pool: pool.clone(),
            name: name.to_owned(),
            token,
            holder,
            ttl,
            acquired,
        }))
    }

    /// The fencing token: a positive number that is greater for each holder. Pass it on with effects outside of the
    /// transaction, so that their receiver can refuse a smaller one than it has seen.
    pub fn token(&self) -> i64 {
        self.token
    }

    /// Extends the lease: it now ends `ttl` after this call. This also works after its time was up, if no other holder has
    /// taken it over.
    ///
    /// # Errors
    /// [`LeaseError::Lost`] if another holder has taken over. After [`LeaseError::Unknown`], call this again.
    pub async fn renew(&self) -> Result<(), LeaseError> {
        self.set_until("renewing a lease", &until(Sql::default(), self.ttl)).await
    }

    /// Ends the lease, so that another process can take it. A lease of a later holder is not affected.
    ///
    /// # Errors
    /// [`LeaseError::Lost`] if another holder has taken over before. After [`LeaseError::Unknown`], the lease may be free
    /// only when its time is up.
    pub async fn release(self) -> Result<(), LeaseError> {
        // The row keeps the time of the release, so that a relay that restarts is not reported as missing.
        self.set_until("releasing a lease", &Sql::default().text("least(until, now())")).await
    }

    /// Runs a job, and renews the lease meanwhile. If the lease is lost, or could not be renewed for longer than its
    /// `ttl`, the job is dropped where it is. It must not block its thread, or the lease is not renewed.
    ///
    /// Renewing needs a free connection of the pool that the lease was acquired with.
    ///
    /// # Errors
    /// Why the job was dropped. The job's own errors are in its output.
    pub async fn hold<T>(&self, job: impl Future<Output = T>) -> Result<T, LeaseError> {
        tokio::select! {
            biased;
            output = job => Ok(output),
            error = self.keep() => Err(error),
        }
    }

    /// Renews the lease until that fails for too long.
    async fn keep(&self) -> LeaseError {
        let mut renewed = self.acquired;
        loop {
            let asked = Instant::now();
            match timeout(self.ttl, self.renew()).await {
                Ok(Ok(())) => renewed = asked,
                Ok(Err(LeaseError::Unknown(error))) if renewed.elapsed() < self.ttl => {
                    tracing::debug!(lease = self.name, %error, "the lease was not renewed");
                }
                Ok(Err(error)) => return error,
                Err(_) => {
                    return HookError::new("renewing a lease: the database did not answer in time").into();
                }
            }
            sleep(self.ttl / 3).await;
        }
    }

    async fn set_until(&self, doing: &str, until: &Sql) -> Result<(), LeaseError> {
        let sql = Sql::default()
            .text("WITH mine AS (UPDATE pactum_participant.lease SET until = ")
            .append(until)
            .text(" WHERE name = ")
            .splice(&Literal(&self.name))
            .text(" AND token = ")
            .splice(&self.token.unsigned_abs())
            .text(" AND holder = '")
            .splice(&self.holder)
            .text("' RETURNING token) SELECT max(token) FROM mine");
        ask(&self.pool, doing, &sql).await?.map(drop).ok_or(LeaseError::Lost)
    }
}

/// The end of a lease that begins now.
fn until(sql: Sql, ttl: Duration) -> Sql {
    let millis = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
    sql.text("clock_timestamp() + interval '1 ms' * ").splice(&millis)
}

/// Sends statements, the last of which returns a number or NULL.
async fn ask(pool: &PgPool, doing: &str, sql: &Sql) -> Result<Option<i64>, LeaseError> {
    let sql = Sql::default().text(BEGIN).text(SYNCHRONOUS).text("; ").append(sql);
    // In a box, since the future is large.
    let asked =
        Box::pin(bounded(async { unwarned(&mut pool.acquire().await?, sql).await?.last_row()?.optional(0) }));
    asked.await.map_err(|error| {
        let is_missing = code(&error).as_deref() == Some("42P01");
        let hint = if is_missing { " (create the table with `Lease::install`)" } else { "" };
        unsettled(&format!("{doing}{hint}"), &error).into()
    })
}

fn invalid(field: &'static str, rule: &'static str) -> LeaseError {
    InvalidInput { field, rule }.into()
}

impl fmt::Debug for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Do not print the pool: its options contain the database's password.
        f.debug_struct("Lease").field("name", &self.name).field("token", &self.token).finish_non_exhaustive()
    }
}

impl<D: Driver> PostgresBranch<D> {
    /// Makes the transaction depend on the lease: it commits only if no other holder has taken over, and until its
    /// decision none can. Call this before the branch reads or changes anything. The lease can be renewed meanwhile.
    ///
    /// The lease must belong to this branch's database.
    ///
    /// # Errors
    /// [`BranchError::Ended`] if the lease is lost, or could not be checked. The branch then votes no, and also if you drop
    /// the future.
    pub async fn check(&mut self, lease: &Lease) -> Result<(), BranchError> {
        let (local, watch) = self.for_statement();
        watch.run(demand(local, Statement::check(lease), NOT_LOCKED)).await
    }
}

impl PostgresHandle {
    /// Makes the transaction depend on the lease, as [`PostgresBranch::check`] describes it.
    ///
    /// # Errors
    /// The lease is lost, or could not be checked. The transaction then cannot commit.
    pub async fn check(&self, lease: &Lease) -> Result<(), sqlx::Error> {
        self.demand(Statement::check(lease), NOT_LOCKED).await
    }
}

impl Statement {
    /// Makes the transaction depend on a lease, like [`PostgresBranch::check`].
    pub fn check(lease: &Lease) -> Self {
        let statement = Self::new(CHECK).bind(&lease.name).bind(lease.token).bind(lease.holder);
        Self { unmet: Some(CHECK_REFUSED), ..statement.rows(1) }
    }
}

/// A lease was not taken, renewed or released.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LeaseError {
    /// The name or the time is outside its documented limits. Nothing was sent.
    #[error(transparent)]
    InvalidInput(#[from] InvalidInput),
    /// Another holder has taken the lease over. Stop the job.
    #[error("{CHECK_REFUSED}")]
    Lost,
    /// The database refused, or its answer was lost. What was asked may have been done.
    #[error(transparent)]
    Unknown(#[from] HookError),
}
