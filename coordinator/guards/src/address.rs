//! Converts the address of a PostgreSQL database into connection options.
//!
//! Used for every address that Pactum reads as text: the log's, and those of databases that the SDK, the gateway or
//! the command connects to. An address may contain a password, so errors never repeat any part of it.

use std::net::Ipv6Addr;

use sqlx::postgres::PgConnectOptions;
use url::Url;

use crate::parameters;
use crate::tls::{Protection, Unsupported};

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

/// Reads `postgres://user:password@host:port/database?sslmode=…`, with one host. Does not connect.
///
/// # Errors
/// The address is malformed, or asks for [protection](crate::tls) that cannot be given.
pub fn connect_options(address: &str) -> Result<PgConnectOptions, AddressError> {
    let refused = AddressError::new;
    // These errors have fixed texts, without any part of the address.
    let url = Url::parse(address).map_err(|error| refused(&error.to_string()))?;
    if !matches!(url.scheme(), "postgres" | "postgresql") {
        return Err(refused("it does not begin with postgres://"));
    }
    let protection = Protection::of(address)?;
    for parameter in parameters::known(address).1 {
        tracing::warn!(parameter, "a parameter of a database's address is not known and is ignored");
    }
    // These errors may repeat a value from the address, so their text is dropped.
    let options: PgConnectOptions = parameters::for_sqlx(address)
        .parse()
        .map_err(|_may_hold_a_secret: sqlx::Error| refused("a parameter after the ? is not valid"))?;
    // sqlx keeps the brackets of an IPv6 address, but they are not part of the host name.
    let unbracketed = options.get_host().strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    let options = match unbracketed.filter(|host| host.parse::<Ipv6Addr>().is_ok()).map(str::to_owned) {
        Some(host) => options.host(&host),
        None => options,
    };
    // PgBouncer refuses this startup parameter by default. Supported servers (14 or newer) print floating-point numbers
    // exactly without it.
    Ok(protection.apply(options).extra_float_digits(None))
}

/// Returns one address for each host. Hosts are listed as for libpq: `postgres://a:5432,b:5433/database`, or
/// `postgres:///database?host=a,b&port=5432,5433`.
pub fn one_each(url: &str) -> Vec<String> {
    let Some((scheme, rest)) = url.split_once("://") else { return vec![url.to_owned()] };
    // In a password, `@` and `/` must be escaped.
    let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    let (user, hosts) = authority.rsplit_once('@').unwrap_or(("", authority));
    let at = if user.is_empty() { "" } else { "@" };
    if !hosts.contains(',') {
        return by_parameters(url).unwrap_or_else(|| vec![url.to_owned()]);
    }
    hosts.split(',').map(|host| format!("{scheme}://{user}{at}{host}{path}")).collect()
}

/// The same for lists in the parameters. A list of ports that has another length is left for the parser to refuse.
fn by_parameters(url: &str) -> Option<Vec<String>> {
    let (place, query) = url.split_once('?')?;
    let count = query.split('&').find_map(|pair| pair.strip_prefix("host="))?.split(',').count();
    let of_host = |number: usize| {
        let pairs = query.split('&').map(|pair| match pair.split_once('=') {
            Some((name @ ("host" | "port"), list)) if list.split(',').count() == count => {
                format!("{name}={}", list.split(',').nth(number).unwrap_or_default())
            }
            Some(_) | None => pair.to_owned(),
        });
        format!("{place}?{}", pairs.collect::<Vec<_>>().join("&"))
    };
    Some((0..count).map(of_host).collect())
}
