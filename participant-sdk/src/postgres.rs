//! PostgreSQL as a resource. [`resource::postgres`](crate::resource::postgres) has the rules that it keeps.

// `hooks` leads to the work of each hook. The folders: the life of a `branch`, `declared` statements, `recovery` and evidence,
// `sessions` and their checks, and the `owned` sessions of a service without a pool. All reach a service's connection through `driver`.
pub(crate) mod backlog;
pub(crate) mod branch;
pub(crate) mod declared;
pub mod driver;
mod hooks;
pub(super) mod install;
pub(crate) mod owned;
pub(crate) mod recovery;
pub(crate) mod rolled_back;
pub(crate) mod sessions;
pub(crate) mod snapshot;
pub(crate) mod state;
pub(crate) mod tenants;

use std::fmt;
use std::marker::PhantomData;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use pactum_core::id::{Gid, NameError, ResourceName};
use sqlx::PgPool;
use sqlx::postgres::PgPoolOptions;

use self::declared::statement::Statement;
use self::driver::{Driver, Pooled, ServicePool};
use self::owned::options::SessionOptions;
use self::sessions::primary::own_pool;
use self::sessions::sql::Identifier;
use self::state::{Handler, PostgresDatabase};
use crate::participant::erased::DynResource;
use crate::participant::hook_error::HookError;
use crate::participant::lifecycle::StartError;
use crate::sql::delegate::delegate_hooks;
use crate::sql::operation::{self, NoVote, OperationFuture};
use crate::sql::register;

/// A PostgreSQL database as a resource. Cheap to clone; all clones are the same resource. `D` is the service's pool: that
/// of sqlx, or of another [driver].
pub struct PostgresResource<D = PgPool> {
    pub(crate) inner: Arc<PostgresDatabase>,
    driver: PhantomData<fn() -> D>,
}

impl PostgresResource {
    /// Makes a resource that borrows the connections of a pool. Use the same name in every process that uses this database.
    /// This does not connect yet. [`from_url`](Self::from_url) is faster.
    ///
    /// Each branch uses one connection of the pool from begin to vote. To commit and roll back prepared
    /// branches the resource opens [connections of its own](Self::ending_connections) with the pool's
    /// options, so that a pool full of waiting branches cannot block itself.
    ///
    /// A connection pooler in front of the server must run in session mode
    /// (`PgBouncer`: `pool_mode = session`).
    ///
    /// # Errors
    /// The name must have 1 to 64 characters of `a-z 0-9 - _ .` and start with a letter or digit.
    pub fn new(name: &str, pool: PgPool) -> Result<Self, NameError> {
        Ok(Self::of(ResourceName::new(name)?, pool.clone(), pool))
    }

    /// Makes a resource that opens the sessions of its branches itself. They serve nothing else, so each is set up only once, and a
    /// transaction needs about half as many statements as with a [pool](Self::new). A branch still derefs to an ordinary
    /// connection of sqlx. This does not connect yet.
    ///
    /// The URL may list [several hosts](crate::follow_primary). Use the same name in every process that uses this database.
    ///
    /// # Errors
    /// The name or the URL is invalid.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn from_url(name: &str, url: &str, options: SessionOptions) -> Result<Self, StartError> {
        let resource = ResourceName::new(name)?;
        let (own, follower) = match own_pool(options.into_pool_options(), url) {
            Ok(made) => made,
            Err(problem) => return Err(StartError::Check { resource, problem }),
        };

        let sessions = ServicePool::of(owned::OwnedSessions::like(&own));
        let inner =
            PostgresDatabase::new(resource, sessions, own, true).following(follower).owning_sessions();
        Ok(Self { inner: Arc::new(inner), driver: PhantomData })
    }

    /// Creates the marker tables in the schema `pactum_participant`, if they are missing. A transaction with
    /// a single branch then commits in one phase, without the coordinator's log. Can be repeated.
    ///
    /// # Errors
    /// The database cannot be reached, or the role may not create a schema. In that case run
    /// [`install_sql`](Self::install_sql) as the database's owner.
    pub async fn install(pool: &PgPool) -> Result<(), HookError> {
        branch::marker::TABLES.install(pool).await
    }

    /// The SQL that [`install`](Self::install) runs.
    pub fn install_sql() -> &'static str {
        branch::marker::TABLES.sql()
    }
}

#[cfg(feature = "sea-orm")]
impl PostgresResource<sea_orm::DatabaseConnection> {
    /// Makes a resource from a connection of SeaORM, like [`new`](PostgresResource::new).
    ///
    /// # Errors
    /// The name is invalid, or the connection is not one to PostgreSQL.
    pub fn sea_orm(name: &str, database: sea_orm::DatabaseConnection) -> Result<Self, StartError> {
        let resource = ResourceName::new(name)?;
        if !matches!(database.inner, sea_orm::DatabaseConnectionType::SqlxPostgresPoolConnection(_)) {
            return Err(StartError::Check {
                resource,
                problem: String::from("it is not connected to PostgreSQL"),
            });
        }
        let own = database.get_postgres_connection_pool().clone();
        Ok(Self::of(resource, database, own))
    }
}

impl<D: Driver> PostgresResource<D> {
    /// Makes a resource from the pool of any [driver], like [`new`](PostgresResource::new).
    ///
    /// The resource ends and recovers branches on connections of its own, which it opens with `url`. That must lead to the
    /// pool's database, which is checked. Use the pool's login, or a [role that both may act as](Self::branch_owner).
    /// Settings for TLS go into the URL: `postgres://shop@db/orders?sslmode=verify-full&sslrootcert=ca.pem`. It may list
    /// [several hosts](crate::follow_primary).
    ///
    /// # Errors
    /// The name or the URL is invalid.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn with_driver(name: &str, pool: D, url: &str) -> Result<Self, StartError> {
        let resource = ResourceName::new(name)?;
        match own_pool(PgPoolOptions::new(), url) {
            Ok((own, follower)) => {
                let inner =
                    PostgresDatabase::new(resource, ServicePool::new(pool), own, false).following(follower);
                Ok(Self { inner: Arc::new(inner), driver: PhantomData })
            }
            Err(problem) => Err(StartError::Check { resource, problem }),
        }
    }

    fn of(name: ResourceName, pool: D, own: PgPool) -> Self {
        Self {
            inner: Arc::new(PostgresDatabase::new(name, ServicePool::new(pool), own, true)),
            driver: PhantomData,
        }
    }

    /// A pool of sqlx to this database, whose options the resource's own connections have. Services without a pool of sqlx
    /// use it for queries outside of transactions, for [`install`](PostgresResource::install) and for [leases](crate::Lease), and to set a new password:
    /// `pool.set_connect_options((*pool.connect_options()).clone().password(new))`. An embedded log has a login of its own, which
    /// changes through `Embedded::credentials`.
    pub fn own_pool(&self) -> &PgPool {
        &self.inner.own
    }

    pub(crate) fn hooks(&self) -> &dyn DynResource {
        self.inner.hooks()
    }

    /// How many connections the resource may open to end branches and to check on them. At least 2. Default:
    /// half the size of the pool, but between 8 and 32. With more connections, more branches end at the same
    /// time, which helps after a coordinator's recovery. With fewer, decided branches keep their locks
    /// longer. Each connection counts against the server's `max_connections`, in every process of the
    /// service. Set this before you give the resource to a participant.
    #[must_use]
    pub fn ending_connections(self, max: u32) -> Self {
        self.inner.settings().ending_connections_max = Some(max);
        self
    }

    /// How many connections the resource may open to run [statements](Self::at_commit). Default: 16. More rarely help,
    /// since each is in use only for a single message. They are opened when needed, and each counts against the
    /// server's `max_connections`.
    #[must_use]
    pub fn statement_connections(self, max: u32) -> Self {
        self.inner.settings().statement_connections_max = Some(max);
        self
    }

    /// Prepares all branches as this role, so that every login that is a member of it can end them. In `PostgreSQL`
    /// only a superuser or the role that prepared a branch may end it. So after a change of logins (rotated
    /// credentials) the new login could not end the old one's branches.
    ///
    /// Default: the role of the resource's own connections, which is that of the pool or of the URL. The service's work still runs as its own login. The role needs
    /// no rights on the service's tables, but on the marker tables if they are [installed](PostgresResource::install). Set this
    /// before you give the resource to a participant, which checks it at its start.
    ///
    /// ```sql
    /// CREATE ROLE bank_branches NOLOGIN;
    /// GRANT bank_branches TO bank_login_1, bank_login_2;
    /// ```
    #[must_use]
    pub fn branch_owner(self, role: &str) -> Self {
        self.inner.settings().branch_owner = Some(Identifier::new(role));
        self
    }

    /// Says that this database has permanently replaced one on the server with this system identifier, after a
    /// restored dump or `pg_upgrade`. Branches that were prepared there and did not acknowledge their end are
    /// then reported as *hazard*, because it cannot be known how they ended. Without this setting they are never
    /// acknowledged, since they may still be prepared on the other server.
    ///
    /// Find a server's identifier with `SELECT system_identifier FROM pg_control_system()`.
    #[must_use]
    pub fn replaces(self, system_identifier: u64) -> Self {
        self.inner.settings().replaced.insert(system_identifier);
        self
    }

    /// Writes a marker row in every prepared branch. It proves that the branch committed, even after a
    /// failover or restore, when the transaction's xid proves nothing. Costs one row for each branch. The
    /// marker tables must be [installed](PostgresResource::install).
    #[must_use]
    pub fn witnessed(self) -> Self {
        self.inner.settings().witness = true;
        self
    }

    /// Adds a handler for one-shot transactions. It gets an open local transaction and the operation's
    /// payload, and does the branch's work. If it [votes no](NoVote) or panics, the whole transaction aborts.
    /// It must not end the local transaction. It must not have effects outside of it either, because it
    /// may run again, and a run may be rolled back. A second handler with the same name replaces the first.
    ///
    /// ```no_run
    /// # async fn example(pool: sqlx::PgPool) -> Result<(), Box<dyn std::error::Error>> {
    /// use pactum::resource::NoVote;
    /// use pactum::PostgresResource;
    ///
    /// let bank = PostgresResource::new("bank-a", pool)?.operation("debit", |bank, payload| {
    ///     Box::pin(async move {
    ///         let amount = std::str::from_utf8(&payload)
    ///             .ok()
    ///             .and_then(|text| text.parse::<i64>().ok())
    ///             .ok_or_else(|| NoVote::new("the payload is not an amount"))?;
    ///         sqlx::query("UPDATE account SET balance = balance - $1")
    ///             .bind(amount)
    ///             .execute(bank)
    ///             .await?;
    ///         Ok(())
    ///     })
    /// });
    /// # drop(bank);
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn operation<F>(self, name: &str, handler: F) -> Self
    where
        F: for<'c> Fn(&'c mut <D::Pooled as Deref>::Target, Arc<[u8]>) -> OperationFuture<'c>
            + Send
            + Sync
            + 'static,
    {
        let handler: operation::Handler<Box<dyn Pooled>> =
            Arc::new(move |pooled, payload| handler(D::connection(&mut **pooled), payload));
        self.inner.settings().operations.insert(name.to_owned(), Handler::Work(handler));
        self
    }

    /// Adds a handler for one-shot transactions that returns statements. It is the fastest kind: statements and vote
    /// take one round trip to the database. Otherwise as [`operation`](Self::operation).
    ///
    /// ```no_run
    /// # fn example(bank: pactum::PostgresResource) -> pactum::PostgresResource {
    /// use pactum::resource::NoVote;
    /// use pactum::Statement;
    ///
    /// bank.statements("debit", |payload| {
    ///     let amount = std::str::from_utf8(payload).map_err(|_| NoVote::new("the payload is not an amount"))?;
    ///     Ok(vec![Statement::new("UPDATE account SET balance = balance - $1").bind(amount).rows(1)])
    /// })
    /// # }
    /// ```
    #[must_use]
    pub fn statements<F>(self, name: &str, make: F) -> Self
    where
        F: Fn(&[u8]) -> Result<Vec<Statement>, NoVote> + Send + Sync + 'static,
    {
        self.inner.settings().operations.insert(name.to_owned(), Handler::Statements(Arc::new(make)));
        self
    }

    /// Deletes the markers of all transactions up to and including `gid`, in small batches, and returns the
    /// number of rows. The outcomes of these transactions can no longer be found out, and none of them can
    /// commit in one phase any more. Can be repeated.
    ///
    /// # Errors
    /// The database cannot be reached, or running commits blocked this for more than a second. Call it again.
    pub async fn forget_markers(&self, gid: Gid) -> Result<u64, HookError> {
        branch::marker::forget_up_to(&self.inner, gid).await
    }

    /// [Deletes the markers](Self::forget_markers) of all transactions that began more than `retention` ago,
    /// by this machine's clock. Choose a longer time than any application waits before it asks for an
    /// outcome; a day costs little. A wrong clock can cause refused transactions, but never wrong outcomes.
    ///
    /// # Errors
    /// As [`forget_markers`](Self::forget_markers).
    pub async fn forget_markers_older_than(&self, retention: Duration) -> Result<u64, HookError> {
        self.forget_markers(register::oldest_kept(retention)).await
    }
}

impl<D> Clone for PostgresResource<D> {
    fn clone(&self) -> Self {
        Self { inner: Arc::clone(&self.inner), driver: PhantomData }
    }
}

impl<D> fmt::Debug for PostgresResource<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Do not print the pool: its options contain the database's password.
        f.debug_struct("PostgresResource").field("name", &self.inner.name).finish_non_exhaustive()
    }
}

delegate_hooks!([D: Driver] PostgresResource<D>);
