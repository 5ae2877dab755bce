//! One database of a backup, with a session on its primary.

use std::collections::BTreeMap;

use pactum::ResourceName;
use pactum_coordinator::config::LogUrl;
use pactum_coordinator::decision_log::snapshots::SnapshotError;
use pactum_guards::address::{Address, explain};
use pactum_guards::primary::locate_with_rivals;
use pactum_guards::restore;
use pactum_guards::session::{self, POOLER_CURE, Pooler, SharedSessions};
use pactum_timers::command::BACKUP_CONNECT;
use sqlx::postgres::{PgConnectOptions, PgRow};
use sqlx::{AssertSqlSafe, ConnectOptions as _, Executor as _, PgConnection, Row as _};

use super::folder::{Origin, Source};
use crate::exit::Exit;
use crate::failure::{Context as _, Failure};

const IDENTITY: &str = "\
SELECT system_identifier || '/' || extract(epoch FROM pg_postmaster_start_time()), current_database()::text, pg_is_in_recovery()
FROM pg_control_system()";

/// A restore creates the tables again, also where it keeps the database. Renaming and failovers change nothing here.
const SOURCE: &str = "\
SELECT concat_ws('/', system_identifier, (SELECT oid FROM pg_database WHERE datname = current_database()), (
           SELECT concat(c.oid, '/', t.xmin) FROM pg_class c JOIN pg_type t ON t.oid = c.reltype
           WHERE c.relkind = 'r' AND c.relpersistence <> 't' AND c.oid >= 16384 ORDER BY c.oid LIMIT 1)),
       current_setting('server_encoding'), current_setting('bytea_output')
FROM pg_control_system()";

/// Providers put tables of their extensions into new databases.
pub(super) const A_TABLE: &str = "\
SELECT 'the table ' || c.oid::regclass FROM pg_class c
WHERE c.relkind IN ('r', 'p') AND c.relpersistence <> 't' AND c.oid >= 16384
  AND NOT EXISTS (SELECT FROM pg_depend d WHERE d.classid = c.tableoid AND d.objid = c.oid AND d.deptype = 'e')
LIMIT 1";

pub(super) struct Database {
    pub(super) name: ResourceName,
    pub(super) session: PgConnection,
    pub(super) options: PgConnectOptions,
    /// For programs of libpq.
    pub(super) variables: BTreeMap<String, String>,
    /// Names its running server, at whatever address.
    pub(super) server: String,
    name_at_server: String,
}

impl Database {
    pub(super) async fn connect(name: &str, url: &LogUrl) -> Result<Self, Failure> {
        let invalid = |error: &(dyn std::error::Error + 'static)| {
            Failure::usage(format!("{name} is invalid")).because(error)
        };
        let address = Address::parse(url.reveal()).map_err(|error| invalid(&error))?;
        let name = ResourceName::new(name).map_err(|error| invalid(&error))?;
        let connecting = async {
            let (options, rivals) = locate_with_rivals(url.reveal()).await?;
            let mut session = open(&options).await?;
            let variables = session::variables(&address, &options, &mut session).await?;
            let row = session.fetch_one(IDENTITY).await?;
            let (server, name_at_server) = (row.try_get(0)?, row.try_get(1)?);
            let standby =
                row.try_get::<bool, _>(2)?.then(|| String::from("it is a standby, which may lack commits"));
            Ok((
                Self { name: name.clone(), session, options, variables, server, name_at_server },
                standby.or(rivals),
            ))
        };
        match in_time(connecting).await {
            Ok((database, None)) => Ok(database),
            Ok((_, Some(problem))) => {
                Err(Failure::new(Exit::Refused, format!("{name} at {url} cannot be used"))
                    .cause(problem)
                    .next("give the URL of its primary"))
            }
            Err(error) if SharedSessions::caused(&error) => {
                Err(Failure::new(Exit::Refused, format!("{name} at {url} is a pooler that shares sessions"))
                    .next(POOLER_CURE))
            }
            Err(error) => {
                let error = error.to_string();
                Err(Failure::new(Exit::CannotConnect, format!("cannot connect to {name} at {url}"))
                    .cause(explain(&error).unwrap_or(error)))
            }
        }
    }

    /// Replaces its session.
    pub(super) async fn reconnect(&mut self) -> Result<(), Failure> {
        *self = self.again().await?;
        Ok(())
    }

    /// Replaces its session if that has ended. A proxy may have closed it while a program worked.
    pub(super) async fn revive(&mut self) -> Result<(), Failure> {
        match in_time(self.session.execute("SELECT")).await {
            Ok(_) => Ok(()),
            Err(_) => self.reconnect().await,
        }
    }

    /// Opens a session in another database of its server, with the same login.
    pub(super) async fn neighbour(&self, name: &str) -> sqlx::Result<PgConnection> {
        in_time(open(&self.options.clone().database(name))).await
    }

    pub(super) async fn is_unfinished(&mut self) -> Result<bool, Failure> {
        restore::is_unfinished(&mut self.session)
            .await
            .context(format!("cannot read the schemas of {}", self.name))
    }

    pub(super) async fn refuse_unfinished(&mut self) -> Result<(), Failure> {
        if self.is_unfinished().await? {
            return Err(Failure::new(Exit::Refused, format!("{}: {}", self.name, restore::UNFINISHED)));
        }
        Ok(())
    }

    /// Runs statements whose names and values are quoted already.
    pub(super) async fn run(&mut self, sql: String) -> Result<(), Failure> {
        let ran = sqlx::raw_sql(AssertSqlSafe(sql)).execute(&mut self.session).await;
        ran.map(drop).context(format!("a statement in {} has failed", self.name))
    }

    pub(super) fn is(&self, other: &Self) -> bool {
        (&self.server, &self.name_at_server) == (&other.server, &other.name_at_server)
    }

    /// The system identifier of its server, which a restart or a failover keeps.
    pub(super) fn system(&self) -> &str {
        self.server.split('/').next().unwrap_or_default()
    }

    pub(super) fn origin(&self) -> Origin {
        Origin { system: self.system().to_owned(), database: self.name_at_server.clone() }
    }

    pub(super) async fn source(&mut self) -> Result<Source, Failure> {
        let row = sqlx::query_as::<_, (String, String, String)>(SOURCE).fetch_one(&mut self.session).await;
        let (identity, encoding, bytea_output) =
            row.context(format!("cannot read the catalog of {}", self.name))?;
        Ok(Source { identity, encoding, bytea_output })
    }

    /// The same database with a session of its own.
    pub(super) async fn again(&self) -> Result<Self, Failure> {
        let opened = in_time(open(&self.options)).await;
        Ok(Self {
            name: self.name.clone(),
            session: opened.cannot_connect(format!("cannot connect to {} again", self.name))?,
            options: self.options.clone(),
            variables: self.variables.clone(),
            server: self.server.clone(),
            name_at_server: self.name_at_server.clone(),
        })
    }

    /// Whether its server has this database, and lets clients into it.
    pub(super) async fn is_beside(&mut self, other: &Origin) -> Result<bool, Failure> {
        if self.system() != other.system {
            return Ok(false);
        }
        let is_open =
            sqlx::query_scalar("SELECT EXISTS (SELECT FROM pg_database WHERE datname = $1 AND datallowconn)");
        let is_open = is_open.bind(&other.database).fetch_one(&mut self.session).await;
        is_open.context(format!("cannot list the databases beside {}", self.name))
    }

    /// Runs statements, and returns the text with which their last row begins.
    pub(super) async fn text(&mut self, sql: &'static str) -> Result<Option<String>, Failure> {
        let rows = sqlx::raw_sql(sql).fetch_all(&mut self.session).await;
        let text = rows.and_then(|rows| rows.last().map_or(Ok(None), |row: &PgRow| row.try_get(0)));
        text.map_err(|error| {
            Failure::failed(format!("a statement in {} has failed", self.name)).because(&error)
        })
    }

    pub(super) fn failed(&self, error: impl std::fmt::Display) -> SnapshotError {
        SnapshotError::Reader(format!("{}: {error}", self.name))
    }
}

pub(super) async fn open(options: &PgConnectOptions) -> sqlx::Result<PgConnection> {
    let mut session = session::open(&options.clone().disable_statement_logging(), Pooler::Refused).await?;
    session.execute("SET search_path = pg_catalog").await?;
    Ok(session)
}

pub(super) async fn in_time<T>(work: impl Future<Output = sqlx::Result<T>>) -> sqlx::Result<T> {
    tokio::time::timeout(BACKUP_CONNECT.get(), work).await.map_err(std::io::Error::from)?
}
