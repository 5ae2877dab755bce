//! Reads the URL of a PostgreSQL database as libpq does.
//!
//! Used for every address that Pactum reads as text: the log's, and those of databases that the SDK, the gateway or
//! the command connects to. An address may contain a password, so errors never repeat any part of it.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, Ipv6Addr};

use sqlx::postgres::PgConnectOptions;

use crate::parameters::{self, decode};
use crate::passfile;
use crate::tls::{self, Protection, Unsupported};

/// The most hosts in one address: a primary, its standbys, and room for a move.
pub const HOSTS_MAX: usize = 16;

/// An address that cannot be used. The error text repeats nothing of the address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{problem}; {remedy}")]
pub struct AddressError {
    problem: String,
    remedy: &'static str,
}

impl AddressError {
    /// What is wrong, without the remedy.
    pub fn problem(&self) -> &str {
        self.problem.split_once(": ").map_or(&self.problem, |(_, problem)| problem)
    }

    pub(crate) fn new(problem: &str) -> Self {
        Self {
            problem: format!("the database's address cannot be read: {problem}"),
            remedy: "write it like postgres://user:password@host:5432/database, with %40 for an @ in the password",
        }
    }
}

impl From<Unsupported> for AddressError {
    fn from(error: Unsupported) -> Self {
        Self { problem: format!("the database has {error}"), remedy: error.remedy }
    }
}

/// One host of a database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Host {
    /// Its name or address, or the directory of its socket.
    pub name: String,
    /// Where connections go instead. The name is then only that of the certificate.
    pub hostaddr: Option<IpAddr>,
    /// Its port.
    pub port: u16,
}

impl Host {
    /// Whether these options lead here.
    pub fn is_in(&self, options: &PgConnectOptions) -> bool {
        options.get_host() == self.name && options.get_port() == self.port
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.name, self.port)
    }
}

/// A URL that was read, together with libpq's variables.
#[derive(Clone)]
pub struct Address {
    hosts: Vec<Host>,
    values: Values,
    ignored: Vec<String>,
    protection: Protection,
    /// Without a host.
    options: PgConnectOptions,
}

/// Leaves out the password.
impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Address").field("hosts", &self.hosts).finish_non_exhaustive()
    }
}

/// The parts of a URL, by libpq's names for them. None is empty.
type Values = BTreeMap<String, String>;

impl Address {
    /// Reads `postgres://user:password@host:port,host:port/database?name=value&…`. Each part may be missing.
    ///
    /// # Errors
    /// It is malformed, or asks for [protection](crate::tls) that cannot be given.
    pub fn parse(url: &str) -> Result<Self, AddressError> {
        let url = url.trim();
        let (values, protection) = (values(url)?, Protection::of(url)?);
        // These errors may repeat a value from the address, so their text is dropped.
        let options: PgConnectOptions =
            parameters::for_sqlx(&values).parse().map_err(|_may_hold_a_secret: sqlx::Error| {
                AddressError::new("a parameter after the ? is not valid")
            })?;
        // PgBouncer refuses this startup parameter by default. Supported servers (14 or newer) print floating-point numbers
        // exactly without it.
        let options = protection.clone().apply(options).extra_float_digits(None);
        Ok(Self {
            hosts: hosts(&values, options.get_host())?,
            ignored: parameters::ignored(url),
            values,
            protection,
            options,
        })
    }

    /// Logs each parameter that lacks libpq's meaning, once in this process.
    pub fn warn(&self) {
        parameters::warn_once(&self.ignored);
    }

    /// At least one.
    pub fn hosts(&self) -> &[Host] {
        &self.hosts
    }

    /// Whether it asks for a server whose sessions may write by default.
    pub fn asks_for_read_write(&self) -> bool {
        self.values.get("target_session_attrs").is_some_and(|asked| asked == "read-write")
    }

    /// The options for one of its hosts. The password file is read each time.
    pub fn options(&self, host: &Host) -> PgConnectOptions {
        self.lead(self.options.clone(), host)
    }

    /// The variables that lead a program of libpq to one of its hosts. Unlike arguments, other users cannot read them.
    pub fn variables(&self, host: &Host) -> Vec<(String, String)> {
        let user = self.options.get_username();
        let mut variables = vec![
            (String::from("PGHOST"), host.name.clone()),
            (String::from("PGHOSTADDR"), host.hostaddr.map_or_default(|address| address.to_string())),
            (String::from("PGPORT"), host.port.to_string()),
            (String::from("PGUSER"), user.to_owned()),
            (String::from("PGDATABASE"), self.options.get_database().unwrap_or(user).to_owned()),
            (String::from("PGOPTIONS"), self.options.get_options().unwrap_or_default().to_owned()),
            // The host is chosen already.
            (String::from("PGTARGETSESSIONATTRS"), String::from("any")),
        ];
        variables.extend(self.protection.variables().map(|(name, value)| (name.to_owned(), value)));
        for (name, value) in &self.values {
            let name = tls::plain(name);
            if ["password", "passfile", "sslcert", "sslkey", "channelbinding"].contains(&&*name) {
                variables.push((format!("PG{}", name.to_ascii_uppercase()), value.clone()));
            }
        }
        variables
    }

    /// Leads other options to one of its hosts.
    pub(crate) fn lead(&self, options: PgConnectOptions, host: &Host) -> PgConnectOptions {
        let options = options.host(&host.name).port(host.port);
        let options = match host.hostaddr {
            Some(address) => options.hostaddr(address),
            // sqlx cannot take a socket out of its options again. It also finds one by the host's name.
            None if host.name.starts_with('/') && self.hosts.len() == 1 => options.socket(&host.name),
            None => options,
        };
        if self.values.contains_key("password") {
            return options;
        }
        match passfile::password(self.values.get("passfile").map(String::as_str), &options) {
            Some(password) => options.password(&password),
            None => options,
        }
    }
}

/// A parameter replaces what stands before it, and a variable stands in for what is missing.
fn values(url: &str) -> Result<Values, AddressError> {
    let is_ours =
        |(scheme, _): &(&str, _)| ["postgres", "postgresql"].contains(&&*scheme.to_ascii_lowercase());
    let (_, rest) = url
        .split_once("://")
        .filter(is_ours)
        .ok_or_else(|| AddressError::new("it does not begin with postgres://"))?;
    let (place, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (authority, database) = place.split_once('/').unwrap_or((place, ""));
    let (login, hosts) = authority.rsplit_once('@').unwrap_or(("", authority));
    // Other parsers end the authority there.
    if authority.contains('#') {
        return Err(AddressError::new("it has a # before the database"));
    }
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let (hosts, ports): (Vec<_>, Vec<_>) = hosts.split(',').map(name_and_port).unzip();
    let ports = if ports.iter().all(|port| port.is_empty()) { String::new() } else { ports.join(",") };
    let named = [
        ("user", user),
        ("password", password),
        ("host", &hosts.join(",")),
        ("port", &ports),
        ("dbname", database),
    ];
    let mut values: Values =
        named.into_iter().map(|(name, value)| (name.to_owned(), decode(value))).collect();
    values.extend(query.split('&').map(parameters::pair));
    values.retain(|_, value| !value.is_empty());
    parameters::add_variables(&mut values);
    Ok(values)
}

fn name_and_port(host: &str) -> (&str, &str) {
    host.rsplit_once(':').filter(|_| !host.ends_with(']')).unwrap_or((host, ""))
}

/// One port, or one `hostaddr`, holds for all hosts. `default` is the host of sqlx, which looks for a socket.
fn hosts(values: &Values, default: &str) -> Result<Vec<Host>, AddressError> {
    let refused = AddressError::new;
    let lists = ["host", "hostaddr", "port"]
        .map(|name| values.get(name).map_or("", String::as_str).split(',').collect::<Vec<_>>());
    let count = lists[0].len().max(lists[1].len());
    if count > HOSTS_MAX {
        return Err(refused("it has more than 16 hosts"));
    }
    if lists.iter().any(|list| ![1, count].contains(&list.len())) {
        return Err(refused("the lists of host, hostaddr and port differ in length"));
    }
    let mut hosts = Vec::<Host>::new();
    for number in 0..count {
        let [name, address, port] =
            lists.each_ref().map(|list| Some(list[number % list.len()].trim()).filter(|it| !it.is_empty()));
        let hostaddr =
            address.map(str::parse).transpose().ok().ok_or_else(|| refused("hostaddr is no IP address"))?;
        let port = port
            .map_or(Ok(5432), str::parse)
            .ok()
            .ok_or_else(|| refused("a port is no number up to 65535"))?;
        let name =
            name.filter(|name| address.is_none() || !name.starts_with('/')).or(address).unwrap_or(default);
        let name = name.strip_prefix('[').and_then(|name| name.strip_suffix(']')).unwrap_or(name);
        let is_name = name.chars().all(|letter| letter.is_alphanumeric() || "-_.".contains(letter));
        if !(is_name || name.starts_with('/') || name.parse::<Ipv6Addr>().is_ok()) {
            return Err(refused("a host is neither a name nor an IP address nor a directory"));
        }
        let is_unclear = |other: &Host| {
            other.hostaddr.is_some() != address.is_some()
                || (&*other.name, other.port) == (name, port) && other.hostaddr != hostaddr
        };
        if hosts.iter().any(is_unclear) {
            return Err(refused(
                "unlike libpq, Pactum needs a hostaddr for all hosts or none, and only one for each",
            ));
        }
        hosts.push(Host { name: name.to_owned(), hostaddr, port });
    }
    Ok(hosts)
}

/// The options for an [`Address`] with one host. Does not connect.
///
/// # Errors
/// It cannot be used, or has several hosts.
pub fn connect_options(address: &str) -> Result<PgConnectOptions, AddressError> {
    let address = Address::parse(address)?;
    address.warn();
    match address.hosts() {
        [host] => Ok(address.options(host)),
        _ => Err(AddressError::new("it has several hosts")),
    }
}

/// A better text for an error of a login, if libpq may not have had it with the same address.
pub fn explain(error: &str) -> Option<String> {
    // That of sqlx quotes a character of the password.
    if error.contains("saslprep") {
        return Some(String::from(
            "unlike libpq, Pactum cannot log in with SCRAM if the user or the password has an emoji or another character that \
             SASLprep forbids: choose a password without it",
        ));
    }
    Some(format!("{error}; {}", tls::remedy(error)?))
}
