//! The parameters after the `?` of an address.
//!
//! sqlx logs each parameter that it does not know, with its value. That may be a secret, such as libpq's `sslpassword`.
//! So unknown parameters are removed before sqlx sees them.

use crate::tls;

/// The parameters that sqlx reads (sqlx-postgres, `options/parse.rs`), besides `options[NAME]`.
const KNOWN: [&str; 13] = [
    "sslcert",
    "ssl-cert",
    "sslkey",
    "ssl-key",
    "statement-cache-capacity",
    "host",
    "hostaddr",
    "port",
    "dbname",
    "user",
    "password",
    "application_name",
    "options",
];

/// What libpq may be asked for and a primary gives. Pactum always needs the primary, so other values count as unknown.
const SESSIONS: [&str; 3] = ["target_session_attrs=any", "target_session_attrs=primary", READ_WRITE];
const READ_WRITE: &str = "target_session_attrs=read-write";

/// Whether the address asks for a server whose sessions may write by default.
pub(crate) fn asks_for_read_write(address: &str) -> bool {
    address.split_once('?').is_some_and(|(_, query)| query.split('&').any(|pair| pair == READ_WRITE))
}

fn name<'a>(pair: &&'a str) -> &'a str {
    pair.split_once('=').map_or("", |(name, _)| name)
}

fn is_for_sqlx(pair: &&str) -> bool {
    KNOWN.contains(&name(pair)) || name(pair).starts_with("options")
}

/// Returns the address with only the parameters that sqlx reads.
pub(crate) fn for_sqlx(address: &str) -> String {
    let Some((place, query)) = address.split_once('?') else { return address.to_owned() };
    format!("{place}?{}", query.split('&').filter(is_for_sqlx).collect::<Vec<_>>().join("&"))
}

/// Returns the address with the parameters that sqlx or [`tls`] reads, and the names of those that are ignored. Names
/// that may be part of a password are replaced: if there is an `@` after the `?`, all of them may be.
pub fn known(address: &str) -> (String, Vec<&str>) {
    let Some((place, query)) = address.split_once('?') else { return (address.to_owned(), Vec::new()) };
    let is_known = |pair: &&str| is_for_sqlx(pair) || tls::matters(pair);
    let (known, unknown): (Vec<&str>, Vec<&str>) =
        query.split('&').filter(|pair| !SESSIONS.contains(pair)).partition(is_known);
    let may_be_password = query.contains('@');
    let is_word = |name: &&str| {
        let mut letters = name.chars();
        !may_be_password && !name.is_empty() && letters.all(|c| c.is_ascii_lowercase() || "_-".contains(c))
    };
    let names =
        unknown.iter().map(name).map(|name| if is_word(&name) { name } else { "(not shown)" }).collect();
    let mark = if known.is_empty() { "" } else { "?" };
    (format!("{place}{mark}{}", known.join("&")), names)
}
