//! Opens a decision log by its URL.

use std::sync::Arc;

use futures::future::BoxFuture;

use crate::config::{Config, LogUrl};
use crate::decision_log::majority::MajorityLog;
use crate::decision_log::memory::MemoryLog;
use crate::decision_log::postgres::{Credentials, PostgresLog, PostgresLogOptions};
use crate::decision_log::{Access, DecisionLog, DecisionLogError};

/// The log could not be opened by its URL. Nothing happened, or its schema was created.
#[derive(Debug, thiserror::Error)]
pub enum OpenLogError {
    /// The URL's scheme is not supported.
    #[error("{url} is not the URL of a log: write postgres://…, sqlite:PATH or memory:")]
    UnknownScheme {
        /// A placeholder for the URL, which may hold a password and is not shown.
        url: String,
    },
    /// The log could not be opened.
    #[error(transparent)]
    Log(#[from] DecisionLogError),
}

/// Opens a decision log: `postgres://…` (of several hosts, separated by commas, it uses the primary), `sqlite:PATH`, or
/// `memory:` (lost when the process ends: for tests and benchmarks). Several `postgres://…` with blanks between them are
/// one log on independent servers, of which a majority is enough. It creates or migrates the schema if the database
/// role may.
///
/// # Errors
/// The kind of log is unknown; or the log is unreachable, in use, of another version, or has settings under which an
/// acknowledged commit could be lost.
pub async fn open_log(url: &str) -> Result<Arc<dyn DecisionLog>, OpenLogError> {
    open_log_with(url, &Config::default()).await
}

/// As [`open_log`], with the settings of a coordinator: [`Config::log_standbys_min`] and
/// [`Config::log_answer_limit`].
///
/// # Errors
/// As [`open_log`].
pub async fn open_log_with(url: &str, config: &Config) -> Result<Arc<dyn DecisionLog>, OpenLogError> {
    open_log_for(url, config, Access::Serve).await
}

/// As [`open_log_with`], for a given purpose. Programs that only read a log, or act on it as an operator, must not
/// create a new one if the address is wrong.
///
/// # Errors
/// As [`open_log`]; or there is no log at that address, and none may be created.
pub async fn open_log_for(
    url: &str,
    config: &Config,
    access: Access,
) -> Result<Arc<dyn DecisionLog>, OpenLogError> {
    open(url, config, access, None).await
}

/// As [`open_log_with`], for a log in PostgreSQL whose user or password may change: `credentials` are asked before each
/// new connection. Other kinds of log have none.
///
/// # Errors
/// As [`open_log`].
pub async fn open_log_with_credentials(
    url: &str,
    config: &Config,
    credentials: Credentials,
) -> Result<Arc<dyn DecisionLog>, OpenLogError> {
    open(url, config, Access::Serve, Some(credentials)).await
}

/// As [`open_log_with_credentials`], for a program that only reads the log.
///
/// # Errors
/// As [`open_log_for`].
pub async fn read_log_with_credentials(
    url: &str,
    credentials: Credentials,
) -> Result<Arc<dyn DecisionLog>, OpenLogError> {
    open(url, &Config::default(), Access::Read, Some(credentials)).await
}

/// Not `async`, so that the future is compiled here and not in each crate that awaits it.
fn open<'a>(
    url: &'a str,
    config: &'a Config,
    access: Access,
    credentials: Option<Credentials>,
) -> BoxFuture<'a, Result<Arc<dyn DecisionLog>, OpenLogError>> {
    Box::pin(by_scheme(url, config, access, credentials))
}

async fn by_scheme(
    url: &str,
    config: &Config,
    access: Access,
    credentials: Option<Credentials>,
) -> Result<Arc<dyn DecisionLog>, OpenLogError> {
    let options = |url: &str| {
        PostgresLogOptions::from_url(url).map(|options| {
            let options = options
                .with_answer_limit(config.log_answer_limit)
                .with_standbys_min(config.log_standbys_min)
                .with_access(access);
            match credentials.clone() {
                Some(credentials) => options.with_credentials(credentials),
                None => options,
            }
        })
    };
    if let Some(servers) = LogUrl::new(url).servers() {
        let servers = servers.iter().map(|server| options(server.reveal())).collect::<Result<_, _>>()?;
        return Ok(Arc::new(MajorityLog::open(servers).await?));
    }
    match url.split_once(':') {
        Some(("postgres" | "postgresql", _)) => Ok(Arc::new(PostgresLog::open(options(url)?).await?)),
        #[cfg(feature = "sqlite")]
        Some(("sqlite", path)) => {
            let path = path.strip_prefix("//").unwrap_or(path);
            Ok(Arc::new(pactum_log::sqlite::SqliteLog::open_for(path.as_ref(), access).await?))
        }
        #[cfg(not(feature = "sqlite"))]
        Some(("sqlite", _)) => Err(OpenLogError::Log(DecisionLogError::Refused {
            setting: "the log",
            found: "a SQLite file, and this program was built without SQLite".into(),
            remedy: "use a log in PostgreSQL, or the feature `embedded` of pactum instead of `embedded-lean` (`sqlite` \
                     of pactum-coordinator)",
        })),
        Some(("memory", _)) => Ok(Arc::new(MemoryLog::new())),
        _ => Err(OpenLogError::UnknownScheme { url: LogUrl::new(url).to_string() }),
    }
}
