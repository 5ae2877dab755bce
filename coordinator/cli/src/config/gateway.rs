//! The settings of `pactum gateway` that a coordinator does not have: the table `gateway`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use pactum_coordinator::config::{LogUrl, Setting, read_text};
use pactum_gateway::Database;
use serde_json::Value;

use super::value;
use crate::address;
use crate::failure::Failure;
use crate::typed::{at_home, unquoted};

/// How their keys begin.
pub(crate) const TABLE: &str = "gateway.";

const KEYS: &str = "databases, database_file, coordinators, socket, listen_cert, listen_key, \
    monitor_listen, peer_listen, branch_owner, replaces, unsafe_trust";

/// The name that clients use, and the URL.
pub(crate) type Named = (String, LogUrl);

/// See `docs/reference/gateway.md`.
#[derive(Debug, Default)]
pub(crate) struct Settings {
    pub(crate) databases: Vec<Named>,
    pub(crate) database_file: Option<PathBuf>,
    pub(crate) coordinators: Vec<String>,
    pub(crate) socket: Option<PathBuf>,
    pub(crate) listen_cert: Option<PathBuf>,
    pub(crate) listen_key: Option<PathBuf>,
    pub(crate) peer_listen: Option<SocketAddr>,
    pub(crate) monitor_listen: Option<SocketAddr>,
    pub(crate) branch_owner: Option<String>,
    pub(crate) replaces: Vec<u64>,
    pub(crate) unsafe_trust: bool,
    /// Those that were given, by key and without passwords.
    pub(crate) shown: BTreeMap<String, Setting>,
}

impl Settings {
    /// A list may also be a text, with blanks or line ends between its items. No error repeats a value.
    pub(super) fn set(&mut self, key: &str, given: &Value, place: &str, origin: &str) -> Result<(), Failure> {
        let wrong = |needed: &str| Failure::usage(format!("{place}: {key} is not {needed}"));
        let one = |value: &Value| match value {
            Value::String(text) => Some(text.trim().to_owned()),
            Value::Bool(_) => Some(value.to_string()),
            Value::Number(_) if key.ends_with(".replaces") => Some(value.to_string()),
            Value::Null | Value::Number(_) | Value::Array(_) | Value::Object(_) => None,
        };
        let text = match given.as_array() {
            Some(items) => items.iter().map(one).collect::<Option<Vec<_>>>().map(|all| all.join("\n")),
            None => one(given),
        };
        let text = text.filter(|text| !text.is_empty()).ok_or_else(|| wrong("text, or is empty"))?;
        let address = || {
            value::listen(&text).map_err(|problem| {
                Failure::usage(format!("{place}: {key} is {}", problem.found)).next(problem.form)
            })
        };
        let items = || text.split(|c: char| c == ',' || c.is_whitespace()).filter(|item| !item.is_empty());
        let mut value = text.replace('\n', ", ");
        match key.strip_prefix(TABLE).unwrap_or(key) {
            "databases" => {
                self.databases =
                    text.split_whitespace().map(|it| named(it, place)).collect::<Result<_, _>>()?;
                value = shown(&self.databases);
            }
            "database_file" => self.database_file = Some(at_home(&text).into()),
            "coordinators" => self.coordinators = items().map(str::to_owned).collect(),
            "replaces" => {
                let numbers = items().map(|item| item.parse().ok()).collect::<Option<_>>();
                self.replaces =
                    numbers.ok_or_else(|| wrong("a system identifier, as `pactum tx show` names it"))?;
            }
            "socket" => self.socket = Some(at_home(&text).into()),
            "listen_cert" => self.listen_cert = Some(at_home(&text).into()),
            "listen_key" => self.listen_key = Some(at_home(&text).into()),
            "monitor_listen" => self.monitor_listen = Some(address()?),
            "peer_listen" => self.peer_listen = Some(address()?),
            "branch_owner" => self.branch_owner = Some(text.clone()),
            "unsafe_trust" => self.unsafe_trust = value::flag(&text).ok_or_else(|| wrong("true or false"))?,
            _ => {
                return Err(Failure::usage(format!("{place}: the table gateway has no such setting"))
                    .next(format!("its settings are: {KEYS}")));
            }
        }
        self.shown.insert(key.to_owned(), Setting { key: key.to_owned(), value, origin: origin.to_owned() });
        Ok(())
    }
}

/// Without passwords.
pub(crate) fn shown(databases: &[Named]) -> String {
    databases.iter().map(|(name, url)| format!("{name}={url}")).collect::<Vec<_>>().join(", ")
}

/// Reads a file with a line `NAME=URL` for each database. A `#` at the start of a line or after a blank begins a comment.
pub(crate) fn read_databases(path: &Path) -> Result<Vec<Named>, Failure> {
    read_lines(path)?.into_iter().collect()
}

/// Like [`read_databases`], with a result for each line.
pub(crate) fn read_lines(path: &Path) -> Result<Vec<Result<Named, Failure>>, Failure> {
    let text = read_text(path).map_err(|error| {
        Failure::usage(format!("the file {} with the databases cannot be read", path.display()))
            .because(&error)
    })?;
    let text = text.replace("\r\n", "\n").replace('\t', " ");
    let lines =
        text.split(['\n', '\r']).map(|line| line.split_once(" #").map_or(line, |(line, _)| line).trim());
    let lines = (1..).zip(lines).filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    Ok(lines.map(|(number, line)| named(line, &format!("{}, line {number}", path.display()))).collect())
}

pub(crate) fn named(text: &str, place: &str) -> Result<Named, Failure> {
    let form = "write it like orders=postgres://user:password@host/database";
    // Without a name, the first = may be in the URL.
    let parts = unquoted(text).split_once('=').map(|(name, url)| (name.trim(), LogUrl::new(unquoted(url))));
    let Some((name, url)) = parts.filter(|(name, _)| !name.contains([':', '/', '@'])) else {
        return Err(Failure::usage(format!("{place}: a database has no name")).next(form));
    };
    pactum::ResourceName::new(name).map_err(|error| {
        Failure::usage(format!("{place}: the name of a database is invalid")).because(&error).next(form)
    })?;
    // The gateway checks the rest of such a URL.
    if Database::is_mysql(url.reveal()) {
        return Ok((name.to_owned(), url));
    }
    if !["postgres://", "postgresql://"].iter().any(|scheme| url.reveal().starts_with(scheme)) {
        return Err(Failure::usage(format!(
            "{place}: database {name} has no URL of PostgreSQL, MySQL or MariaDB"
        ))
        .next(form));
    }
    address::check(&url, &format!("{place}: the URL of database {name}"))?;
    Ok((name.to_owned(), url))
}
