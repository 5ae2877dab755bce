//! A participant's PostgreSQL. The SDK's own resource finds, judges and ends the branches. What only this command shows or
//! records goes over a direct connection, which is opened again when it is lost.

use std::time::Duration;

use pactum::__private::evidence;
use pactum::resource::{HookError, PreparedBranch};
use pactum::{PostgresResource, Resource as _};
use pactum_coordinator::config::LogUrl;
use pactum_core::id::{Cluster, PreparedName};
use pactum_core::outcome::Decision;
use pactum_core::verdict::ExecutionOutcome;
use pactum_core::vote::Evidence;
use pactum_guards::session::{self, Pooler};
use sqlx::postgres::{PgDatabaseError, PgPoolOptions, PgSeverity};
use sqlx::{ConnectOptions as _, Executor as _, PgConnection, PgPool, Row as _};

use super::database::{Ended, Trouble, outcome_of_execution, refuse_pooler, unreachable};
use super::hooks::Hooks;
use super::scan::Prepared;
use crate::exit::Exit;
use crate::failure::Failure;

/// `pg_locks.waitstart` came with PostgreSQL 14, the oldest version that participants support.
const VERSION_MIN: i32 = 140_000;

/// Makes a connection's commits durable, also at synchronous standbys. Its `search_path` prevents that functions of other
/// schemas are called.
const SET_UP: &str = "\
SELECT set_config('search_path', 'pg_catalog', false),
       set_config('default_transaction_isolation', 'read committed', false),
       set_config('synchronous_commit',
                  CASE current_setting('synchronous_commit') WHEN 'remote_apply' THEN 'remote_apply' ELSE 'on' END, false)";

/// A participant's PostgreSQL.
#[derive(Debug)]
pub(super) struct Postgres {
    connection: Option<PgConnection>,
    resource: PostgresResource,
    hooks: Hooks,
    /// The database's name on its server.
    pub(super) name: String,
    /// The role of our connection.
    pub(super) role: String,
}

/// Why a statement failed.
fn trouble(error: &sqlx::Error) -> Trouble {
    let database = error.as_database_error().and_then(|error| error.try_downcast_ref::<PgDatabaseError>());
    match database {
        Some(error) if !matches!(error.severity(), PgSeverity::Fatal | PgSeverity::Panic) => {
            Trouble::Refused { code: error.code().to_owned(), text: error.message().to_owned() }
        }
        None if matches!(
            error,
            sqlx::Error::RowNotFound | sqlx::Error::ColumnDecode { .. } | sqlx::Error::Decode(_)
        ) =>
        {
            Trouble::Refused { code: String::new(), text: error.to_string() }
        }
        Some(_) | None => Trouble::Lost(
            pactum_guards::address::explain(&error.to_string()).unwrap_or_else(|| error.to_string()),
        ),
    }
}

/// What an error of the resource means. It is a refusal if the server has named a cause, except that another session is
/// ending the branch (55000) or that the server stops or starts (57P).
fn of_resource(error: &HookError) -> Trouble {
    let text = error.to_string();
    match error.sqlstate() {
        Some(code) if code != "55000" && !code.starts_with("57P") => {
            Trouble::Refused { code: String::new(), text }
        }
        Some(_) | None => Trouble::Lost(text),
    }
}

impl Postgres {
    /// Connects, and checks that the server is a primary of a supported version.
    pub(super) async fn connect(url: &LogUrl, limit: Duration) -> Result<Self, Failure> {
        let malformed = || {
            Failure::usage(format!("{url} is not the URL of a participant's database"))
                .next("write it like postgres://user@host/database")
        };
        let pool = PgPoolOptions::new().after_connect(|connection, _| {
            Box::pin(async move { connection.execute(SET_UP).await.map(drop) })
        });
        let pool = match tokio::time::timeout(limit, pactum::follow_primary(pool, url.reveal())).await {
            Ok(Ok(pool)) => pool,
            Ok(Err(sqlx::Error::Configuration(error))) => return Err(malformed().because(&*error)),
            Ok(Err(error)) => return Err(unreachable(url, &trouble(&error))),
            Err(_elapsed) => return Err(unreachable(url, &Trouble::late(limit))),
        };
        let options = (*pool.connect_options()).clone();
        refuse_pooler(url, session::has_pooler(&options), limit, trouble).await?;
        pool.set_connect_options(options.application_name("pactum branch").disable_statement_logging());
        let mut database = Self {
            connection: None,
            resource: PostgresResource::new("database", pool).expect("a valid name"),
            hooks: Hooks { limit, trouble: of_resource, refusals_pass: false },
            name: String::new(),
            role: String::new(),
        };
        let facts = database
            .run(async |connection: &mut PgConnection| {
                sqlx::query(
                    "SELECT current_setting('server_version_num')::int, pg_is_in_recovery(), \
                            current_database()::text, current_user::text",
                )
                .fetch_one(connection)
                .await
            })
            .await
            .map_err(|trouble| unreachable(url, &trouble))?;
        let unreadable = |error: sqlx::Error| {
            Failure::new(Exit::Failed, "the database's answer cannot be read").because(&error)
        };
        let version: i32 = facts.try_get(0).map_err(unreadable)?;
        if version < VERSION_MIN {
            let (major, minor) = (version / 10_000, version % 10_000);
            return Err(Failure::new(
                Exit::Failed,
                format!("{url} is PostgreSQL {major}.{minor}: 14 or later is needed"),
            ));
        }
        if facts.try_get(1).map_err(unreadable)? {
            return Err(Failure::new(
                Exit::Refused,
                format!("{url} is a standby: branches cannot be ended there"),
            )
            .next("connect to the primary"));
        }
        database.name = facts.try_get(2).map_err(unreadable)?;
        database.role = facts.try_get(3).map_err(unreadable)?;
        Ok(database)
    }

    /// Runs `work` on the connection. If the answer is lost, the connection is dropped.
    pub(super) async fn run<T>(
        &mut self,
        work: impl AsyncFnOnce(&mut PgConnection) -> Result<T, sqlx::Error>,
    ) -> Result<T, Trouble> {
        let Self { resource, connection, hooks, .. } = self;
        let limited = tokio::time::timeout(hooks.limit, async {
            let mut session = match connection.take() {
                Some(session) => session,
                None => open(resource.own_pool()).await?,
            };
            let done = work(&mut session).await;
            // Put back only here, so that a dropped future or a lost answer also drops the connection.
            let is_lost = done.as_ref().is_err_and(|error| matches!(trouble(error), Trouble::Lost(_)));
            if !is_lost {
                *connection = Some(session);
            }
            done
        });
        match limited.await {
            Ok(done) => done.map_err(|error| trouble(&error)),
            Err(_elapsed) => Err(Trouble::late(self.hooks.limit)),
        }
    }

    /// The executions that are prepared for this cluster.
    pub(super) async fn executions(&self, cluster: &Cluster) -> Result<Vec<PreparedBranch>, Trouble> {
        self.hooks.ask(self.resource.recover(cluster)).await
    }

    /// How an execution ended.
    pub(super) async fn execution_outcome(
        &self,
        name: &PreparedName,
        evidence: &Evidence,
    ) -> Result<ExecutionOutcome, Trouble> {
        self.hooks.ask(self.resource.execution_outcome(name, evidence)).await
    }

    /// Ends this execution of a branch, and no other.
    pub(super) async fn end(&mut self, branch: &Prepared, end: Decision) -> Result<Ended, Trouble> {
        // The resource looks again by itself. This look only tells the operator what other sessions have done.
        let look = async |connection: &mut PgConnection| {
            evidence::still_prepared_xid(connection, &branch.name).await
        };
        let was_gone = match self.run(look).await {
            Ok(Some(other)) if other != branch.xid => return Ok(Ended::Another(other)),
            found => matches!(found, Ok(None)),
        };
        if was_gone
            && self.execution_outcome(&branch.name, &branch.evidence).await? == ExecutionOutcome::Unprovable
        {
            return Ok(Ended::Gone(ExecutionOutcome::Unprovable));
        }
        let ended = self.hooks.end(&self.resource, branch, end).await?;
        Ok(if was_gone && ended == Ended::Done { Ended::Gone(outcome_of_execution(end)) } else { ended })
    }
}

async fn open(pool: &PgPool) -> Result<PgConnection, sqlx::Error> {
    let mut connection = session::open(&pool.connect_options(), Pooler::Refused).await?;
    connection.execute(SET_UP).await?;
    Ok(connection)
}
