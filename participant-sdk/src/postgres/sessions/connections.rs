//! What PostgreSQL sessions are used for, and how they are set up.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use pactum_guards::{no_time_limits, place, session};
use pactum_timers::sdk::LOOKING_IDLE_MAX;
use parking_lot::{Mutex, MutexGuard};
use sqlx::postgres::PgConnectOptions;
use sqlx::{PgConnection, Postgres, Row as _};

use super::notices;
use super::sql::{Identifier, Sql, code, column, is_lost, leads_astray, run, simple, synchronous};
use crate::participant::hook_error::HookError;
use crate::postgres::declared::session_state;
use crate::postgres::owned;
use crate::postgres::owned::statements::Facts;
use crate::sql::connections;
use crate::sql::errors::{describe, local_failure, unsettled};

pub(crate) type Connections = connections::Connections<PostgresSetup>;
pub(crate) type Control = connections::Control<PostgresSetup>;

/// What connections are for.
#[derive(Debug)]
pub(crate) struct PostgresSetup {
    task: SessionPurpose,
    /// The role of the connections, once one was made.
    role: OnceLock<Identifier>,
    is_superuser: AtomicBool,
    is_of_gateway: AtomicBool,
    /// Where the newest connection leads (`branch/same_database.rs`).
    place: Mutex<Arc<str>>,
}

#[derive(Debug)]
pub(crate) enum SessionPurpose {
    /// Ending branches, as the role that owns them if there is one. No time limit of the service may apply: a
    /// commit that is cancelled while it waits for a standby returns success with a warning.
    PhaseTwo { owner: Option<Identifier> },
    /// Answering operators: read-only, with a short time limit.
    Monitoring,
    /// Running the statements of branches, as the service's own role.
    Working,
    /// The work of a service that lets the resource [own](crate::postgres::owned) its sessions.
    Owned,
}

impl From<SessionPurpose> for PostgresSetup {
    fn from(task: SessionPurpose) -> Self {
        Self {
            task,
            role: OnceLock::new(),
            is_superuser: AtomicBool::new(false),
            is_of_gateway: AtomicBool::new(false),
            place: Mutex::default(),
        }
    }
}

impl PostgresSetup {
    /// Whether the role may end the branches of all others.
    pub(crate) fn is_superuser(&self) -> bool {
        self.is_superuser.load(Ordering::Relaxed)
    }

    /// Lets operators tell the sessions from those of a gateway's clients.
    pub(crate) fn name_after_gateway(&self) {
        self.is_of_gateway.store(true, Ordering::Relaxed);
    }

    pub(crate) fn place(&self) -> MutexGuard<'_, Arc<str>> {
        self.place.lock()
    }
}

/// The server process behind a session, and the statements that it knows.
#[derive(Debug)]
pub(crate) struct SessionFacts {
    pid: String,
    standby: bool,
    pub(crate) place: Arc<str>,
    pub(crate) statements: session_state::StatementFacts,
    /// Set for [`SessionPurpose::Owned`].
    pub(crate) owned: Option<Arc<Facts>>,
}

impl SessionFacts {
    /// The server process behind the session.
    pub(crate) fn pid(&self) -> Option<i32> {
        self.pid.parse().ok()
    }
}

/// The server's keepalives stop firewalls from dropping the connection, and end the server's side of a dead one.
/// sqlx cannot set them on our side.
const SET_UP_PHASE_TWO: &str = concat!(
    // In a transaction that the pool's `after_connect` has left open, no branch could be ended.
    "BEGIN; COMMIT; ",
    no_time_limits!(is_local = false),
    "; SELECT set_config('client_min_messages', 'warning', false), \
    set_config('tcp_keepalives_idle', '30', false), \
    set_config('tcp_keepalives_interval', '5', false), \
    set_config('tcp_keepalives_count', '3', false), ",
    synchronous!(is_local = false)
);

/// The server cancels an operator's query after two seconds.
const SET_UP_MONITORING: &str = concat!(
    no_time_limits!(is_local = false),
    "; SET statement_timeout = 2000; SET lock_timeout = 2000; SET default_transaction_read_only = on"
);

const NAME_AFTER_GATEWAY: &str = "; SELECT set_config('application_name', 'pactum-gateway', false) \
    WHERE current_setting('application_name') = ''";

/// Asks which server process answers, after the setup and to test a connection.
const WHO: &str = concat!(
    "SELECT pg_backend_pid()::text, pg_is_in_recovery()::text, current_user::text, ",
    place!(),
    ", current_setting('is_superuser'), "
);

/// The pause between two tries to reach a server that is down, starting or full.
const CONNECT_AGAIN: Duration = Duration::from_millis(200);

fn may_start_soon(error: &sqlx::Error) -> bool {
    matches!(error, sqlx::Error::Io(error) if error.kind() == std::io::ErrorKind::ConnectionRefused)
        || matches!(code(error).as_deref(), Some("53300" | "57P03"))
}

impl connections::SessionSetup for PostgresSetup {
    type Database = Postgres;
    type Known = SessionFacts;

    async fn admit(options: &PgConnectOptions) -> Result<(), sqlx::Error> {
        loop {
            match session::refuse_pooler(options).await {
                // As a pool of sqlx does. The caller has a time limit.
                Err(error) if may_start_soon(&error) => tokio::time::sleep(CONNECT_AGAIN).await,
                checked => return checked,
            }
        }
    }

    async fn ping(options: &PgConnectOptions) -> std::io::Result<()> {
        super::ping::ping(options).await
    }

    async fn set_up(&self, connection: &mut PgConnection) -> Result<SessionFacts, sqlx::Error> {
        pactum_guards::statistics::spare(connection).await?;
        let (mut statements, mut owned) = (session_state::StatementFacts::default(), None);
        let sql = match &self.task {
            SessionPurpose::PhaseTwo { owner: None } => Some(Sql::default().text(SET_UP_PHASE_TWO)),
            SessionPurpose::PhaseTwo { owner: Some(role) } => {
                Some(Sql::default().text(SET_UP_PHASE_TWO).text("; SET ROLE ").splice(role))
            }
            SessionPurpose::Monitoring => Some(Sql::default().text(SET_UP_MONITORING)),
            SessionPurpose::Working => {
                let answers = run(connection, Sql::default().text(session_state::SET_UP)).await?;
                statements = session_state::StatementFacts::read(&answers)?;
                None
            }
            SessionPurpose::Owned => {
                owned = Some(Arc::new(owned::statements::set_up(connection).await?));
                None
            }
        };
        if let Some(sql) = sql {
            let naming = if self.is_of_gateway.load(Ordering::Relaxed) { NAME_AFTER_GATEWAY } else { "" };
            simple(connection, sql.text(naming)).await?;
        }
        let Who { pid, standby, role, place, is_superuser } = who(connection).await?;
        if !standby {
            self.role.get_or_init(|| Identifier::new(&role));
            self.is_superuser.store(is_superuser, Ordering::Relaxed);
            *self.place() = Arc::clone(&place);
        }
        Ok(SessionFacts { pid, standby, place, statements, owned })
    }

    fn refuse(&self, known: &SessionFacts) -> Option<HookError> {
        let standby = "no connection to the primary: this server is a standby (pg_is_in_recovery)";
        known.standby.then(|| HookError::new(standby))
    }

    async fn test(&self, connection: &mut PgConnection, known: &SessionFacts) -> Result<(), String> {
        let who = who(connection).await.map_err(|error| format!("has ended: {error}"))?;
        if who.pid != known.pid {
            tracing::warn!(
                "one connection was served by several server processes: a pooler between here and the \
                 database must run in session mode (PgBouncer: pool_mode = session)"
            );
            return Err(String::from("was served by several server processes"));
        }
        if who.standby { Err(String::from("leads to a standby")) } else { Ok(()) }
    }

    fn no_connection(&self, error: &sqlx::Error, options: &PgConnectOptions) -> HookError {
        if let Some(explained) = pactum_guards::address::explain(&error.to_string()) {
            return HookError::new(format!("no connection to the database: {explained}"));
        }
        let refused = matches!(code(error).as_deref(), Some("42501" | "22023"));
        let SessionPurpose::PhaseTwo { owner: Some(owner) } = &self.task else {
            return unsettled("no connection to the database", error);
        };
        if !refused {
            return unsettled("no connection to the database", error);
        }
        let login = Identifier::new(options.get_username());
        HookError::new(format!(
            "role {login} may not act as {owner}, the configured owner of prepared branches: {}. \
             Run CREATE ROLE {owner} if it is missing, and GRANT {owner} TO {login}",
            describe(error)
        ))
        .because(local_failure(error))
    }

    fn is_lost(error: &sqlx::Error) -> bool {
        is_lost(error)
    }

    fn leads_astray(error: &sqlx::Error) -> bool {
        leads_astray(error)
    }

    fn has_moved(then: &PgConnectOptions, now: &PgConnectOptions) -> bool {
        (then.get_host(), then.get_port()) != (now.get_host(), now.get_port())
    }

    fn is_used_up(known: &SessionFacts) -> bool {
        // A session that has found its server read-only lacks the guard against writes after a rollback.
        known.statements.is_full()
            || known.owned.as_ref().is_some_and(|facts| !facts.before.writes_by_default)
    }

    fn may_log_statements(&self) -> bool {
        matches!(self.task, SessionPurpose::Owned)
    }

    fn idle_max(&self) -> Option<Duration> {
        // A gateway lets no transaction join while it cannot look at the database.
        let is_needed =
            !matches!(self.task, SessionPurpose::Monitoring) || self.is_of_gateway.load(Ordering::Relaxed);
        (!is_needed).then_some(LOOKING_IDLE_MAX.get())
    }
}

impl Connections {
    /// The role of the connections. Makes a connection if the role is not known yet.
    ///
    /// # Errors
    /// No connection could be made.
    pub(crate) async fn role(&self) -> Result<&Identifier, HookError> {
        if self.known_role().is_none() {
            self.acquire().await?.answered();
        }
        self.known_role().ok_or_else(|| HookError::new("the server did not name the session's role"))
    }

    /// The role, if it is known.
    pub(crate) fn known_role(&self) -> Option<&Identifier> {
        self.purpose().role.get()
    }
}

/// The server process behind a connection.
struct Who {
    pid: String,
    standby: bool,
    role: String,
    place: Arc<str>,
    is_superuser: bool,
}

async fn who(connection: &mut PgConnection) -> Result<Who, sqlx::Error> {
    let rows = simple(connection, Sql::default().text(WHO).text(notices::WAITS_FOR_STANDBY)).await?;
    let row = rows.last().ok_or(sqlx::Error::RowNotFound)?;
    notices::saw(&column(row, 5)?);
    Ok(Who {
        pid: column(row, 0)?,
        standby: row.try_get::<String, _>(1)? == "true",
        role: column(row, 2)?,
        place: column(row, 3)?.into(),
        is_superuser: column(row, 4)? == "on",
    })
}
