//! The URL of a log or of a participant's database, from an option, a variable or a file. It may contain a password, so
//! messages name its source but never repeat any part of it.

use std::fmt;
use std::path::Path;

use pactum_coordinator::config::{ConfigError, LogUrl, read_text};
use sqlx::mysql::{MySqlConnectOptions, MySqlSslMode};

use crate::failure::Failure;
use crate::typed::{at_home, unquoted};

/// The log's URL from the option `--log`, which is given once for each server, or from a file. `None` if neither is given.
///
/// # Errors
/// The file cannot be read, or the text is not a URL of a database.
pub(crate) fn of_log(typed: &[String], file: Option<&Path>) -> Result<Option<LogUrl>, Failure> {
    let Some((url, place)) = read("--log", one_text(typed), file)? else { return Ok(None) };
    check(&url, &place)?;
    Ok(Some(url))
}

/// The database to which a log is moved, from the option `--to` or from a file.
///
/// # Errors
/// The file cannot be read, or the text is not the URL of one PostgreSQL database.
pub(crate) fn of_target(typed: Option<String>, file: Option<&Path>) -> Result<LogUrl, Failure> {
    let (url, place) =
        read("--to", typed, file)?.ok_or_else(|| Failure::usage("no target is given: use --to URL"))?;
    check(&url, &place)?;
    if url.servers().is_some() || !url.reveal().starts_with("postgres") {
        return Err(Failure::usage(format!("{place} is not the URL of one PostgreSQL database"))
            .next("write it like postgres://user@host/database; for several servers, run `pactum log found` afterwards"));
    }
    Ok(url)
}

/// The URLs of the servers as one text; `None` if there are none.
pub(crate) fn one_text(typed: &[String]) -> Option<String> {
    (!typed.is_empty()).then(|| typed.join(" "))
}

/// The URL with the name of its source, without checking it.
fn read(
    option: &'static str,
    typed: Option<String>,
    file: Option<&Path>,
) -> Result<Option<(LogUrl, String)>, Failure> {
    Ok(match (typed, file) {
        (Some(text), _) => Some((cleaned(&text), place_of(option, &text))),
        (None, Some(path)) => Some((read_file(path, "the URL")?, path.display().to_string())),
        (None, None) => None,
    })
}

/// The address of a participant's database.
#[derive(Clone)]
pub(crate) enum DatabaseUrl {
    Postgres(LogUrl),
    Mysql(Box<MySqlConnectOptions>),
}

impl fmt::Display for DatabaseUrl {
    /// Without the password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Postgres(url) => url.fmt(f),
            Self::Mysql(options) => {
                let (user, host, port) = (options.get_username(), options.get_host(), options.get_port());
                write!(f, "mysql://{user}@{host}:{port}/{}", options.get_database().unwrap_or_default())
            }
        }
    }
}

/// The participant's database from the option `--database` or from a file. `None` if neither is given.
///
/// # Errors
/// The file cannot be read, or the text is not a URL of a database that can be a participant's.
pub(crate) fn of_database(
    typed: Option<String>,
    file: Option<&Path>,
) -> Result<Option<DatabaseUrl>, Failure> {
    let Some((url, place)) = read("--database", typed, file)? else { return Ok(None) };
    if url.reveal().is_empty() {
        return Err(Failure::usage(format!("{place} is empty"))
            .next("if it is a variable, set that to the database's URL"));
    }
    let malformed = || {
        Failure::usage(format!("{place} is not the URL of a participant's database")).next(
            "write it like postgres://user:password@host/database or mysql://user:password@host/database, and in a user \
             name or password @ as %40, : as %3A, / as %2F, ? as %3F, # as %23 and % as %25",
        )
    };
    let (scheme, rest) = url.reveal().split_once("://").ok_or_else(malformed)?;
    match scheme.to_ascii_lowercase().as_str() {
        "postgres" | "postgresql" => {
            check(&url, &place)?;
            Ok(Some(DatabaseUrl::Postgres(url)))
        }
        // After the host, an @ would be a part of the password, which must not be shown. The parser's error could repeat it.
        "mysql" | "mariadb" if !rest[rest.find(['/', '?', '#']).unwrap_or(rest.len())..].contains('@') => {
            let options: MySqlConnectOptions = url.reveal().parse().map_err(|_secret| malformed())?;
            let verifies = pactum_guards::tls::mysql_verifies(url.reveal())
                .map_err(|refused| Failure::usage(format!("{place} is {refused}")).next(refused.remedy))?;
            let options = if verifies { options.ssl_mode(MySqlSslMode::VerifyIdentity) } else { options };
            Ok(Some(DatabaseUrl::Mysql(Box::new(options))))
        }
        _ => Err(malformed()),
    }
}

/// Reads the URL from a file, without checking it.
///
/// # Errors
/// The file cannot be read.
pub(crate) fn read_file(path: &Path, what: &str) -> Result<LogUrl, Failure> {
    let text = read_text(path).map_err(|error| {
        Failure::usage(format!("the file {} with {what} cannot be read", path.display())).because(&error)
    })?;
    Ok(cleaned(&text))
}

/// Checks the URL. The error names its source and the correct format.
pub(crate) fn check(url: &LogUrl, place: &str) -> Result<(), Failure> {
    url.check("log").map_err(|error| match error {
        ConfigError::OutOfRange { found, remedy, .. } => {
            Failure::usage(format!("{place} is {found}")).next(remedy)
        }
        error @ (ConfigError::Plaintext { .. }
        | ConfigError::Strangers { .. }
        | ConfigError::AdminOpen { .. }) => Failure::usage(format!("{place} cannot be used")).because(&error),
    })
}

/// Removes surrounding whitespace and quotes, and replaces `~/`.
fn cleaned(text: &str) -> LogUrl {
    let text = unquoted(text);
    LogUrl::new(match text.strip_prefix("sqlite:") {
        Some(path) => format!("sqlite:{}", at_home(path)),
        None => text.to_owned(),
    })
}

/// The source of the text: the option, or the variable that clap reads if the option is not given.
fn place_of(option: &str, text: &str) -> String {
    let variable = format!("PACTUM_{}", option.trim_start_matches('-').to_uppercase());
    if std::env::var(&variable).is_ok_and(|set| set == text) { variable } else { option.to_owned() }
}
