//! The settings of `pactum gateway` that a coordinator does not have: the table `gateway`.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use pactum_coordinator::config::{LogUrl, read_text};
use serde_json::Value;

use super::value;
use crate::address;
use crate::failure::Failure;
use crate::typed::{at_home, unquoted};

/// How their keys begin.
pub(crate) const TABLE: &str = "gateway.";

const KEYS: &str = "databases, database_file, coordinators, socket, listen_cert, listen_key, \
    monitor_listen, peer_listen, branch_owner, unsafe_trust";

/// The name that clients use, and the URL.
pub(crate) type Named = (String, LogUrl);

/// See `docs/gateway.md`.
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
    pub(crate) unsafe_trust: bool,
}

impl Settings {
    /// A list may also be a text, with blanks or line ends between its items. No error repeats a value.
    pub(super) fn set(&mut self, key: &str, given: &Value, place: &str) -> Result<(), Failure> {
        let wrong = |needed: &str| Failure::usage(format!("{place}: {key} is not {needed}"));
        let text = match given {
            Value::String(text) => Some(text.trim().to_owned()),
            Value::Bool(flag) => Some(flag.to_string()),
            Value::Array(items) => {
                items.iter().map(Value::as_str).collect::<Option<Vec<_>>>().map(|all| all.join("\n"))
            }
            Value::Null | Value::Number(_) | Value::Object(_) => None,
        };
        let text = text.filter(|text| !text.is_empty()).ok_or_else(|| wrong("text, or is empty"))?;
        let address = || {
            value::listen(&text).map_err(|problem| {
                Failure::usage(format!("{place}: {key} is {}", problem.found)).next(problem.form)
            })
        };
        match key.strip_prefix(TABLE).unwrap_or(key) {
            "databases" => {
                self.databases =
                    text.split_whitespace().map(|it| named(it, place)).collect::<Result<_, _>>()?;
            }
            "database_file" => self.database_file = Some(at_home(&text).into()),
            "coordinators" => {
                let all = text.split(|c: char| c == ',' || c.is_whitespace());
                self.coordinators = all.filter(|url| !url.is_empty()).map(str::to_owned).collect();
            }
            "socket" => self.socket = Some(at_home(&text).into()),
            "listen_cert" => self.listen_cert = Some(at_home(&text).into()),
            "listen_key" => self.listen_key = Some(at_home(&text).into()),
            "monitor_listen" => self.monitor_listen = Some(address()?),
            "peer_listen" => self.peer_listen = Some(address()?),
            "branch_owner" => self.branch_owner = Some(text),
            "unsafe_trust" => self.unsafe_trust = value::flag(&text).ok_or_else(|| wrong("true or false"))?,
            _ => {
                return Err(Failure::usage(format!("{place}: the table gateway has no such setting"))
                    .next(format!("its settings are: {KEYS}")));
            }
        }
        Ok(())
    }
}

/// Reads a file with a line `NAME=URL` for each database. Empty lines and those that begin with `#` do not count.
pub(crate) fn read_databases(path: &Path) -> Result<Vec<Named>, Failure> {
    let text = read_text(path).map_err(|error| {
        Failure::usage(format!("the file {} with the databases cannot be read", path.display()))
            .because(&error)
    })?;
    let lines =
        (1..).zip(text.lines().map(str::trim)).filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    lines.map(|(number, line)| named(line, &format!("{}, line {number}", path.display()))).collect()
}

fn named(text: &str, place: &str) -> Result<Named, Failure> {
    let form = "write it like orders=postgres://user:password@host/database";
    // Without a name, the first = may be in the URL.
    let parts = unquoted(text).split_once('=').map(|(name, url)| (name.trim(), LogUrl::new(unquoted(url))));
    let Some((name, url)) = parts.filter(|(name, _)| !name.contains([':', '/', '@'])) else {
        return Err(Failure::usage(format!("{place}: a database has no name")).next(form));
    };
    pactum::ResourceName::new(name).map_err(|error| {
        Failure::usage(format!("{place}: the name of a database is invalid")).because(&error).next(form)
    })?;
    if !["postgres://", "postgresql://"].iter().any(|scheme| url.reveal().starts_with(scheme)) {
        return Err(Failure::usage(format!("{place}: database {name} has no URL of PostgreSQL")).next(form));
    }
    address::check(&url, &format!("{place}: the URL of database {name}"))?;
    Ok((name.to_owned(), url))
}
