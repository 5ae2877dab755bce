//! The parameters after the `?` of an address.
//!
//! sqlx logs each parameter that it does not know, with its value. That may be a secret, such as libpq's `sslpassword`.
//! So unknown parameters are removed before sqlx sees them.

/// The parameters that sqlx knows (sqlx-postgres, `options/parse.rs`), besides `options[NAME]`.
const KNOWN: [&str; 18] = [
    "sslmode",
    "ssl-mode",
    "sslrootcert",
    "ssl-root-cert",
    "ssl-ca",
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

/// Returns the address with the parameters that sqlx knows, and the names of those that Pactum does not know either. Names
/// that may be part of a password are replaced: if there is an `@` after the `?`, all of them may be.
pub fn known(address: &str) -> (String, Vec<&str>) {
    let Some((place, query)) = address.split_once('?') else { return (address.to_owned(), Vec::new()) };
    let is_known = |pair: &&str| KNOWN.contains(&name(pair)) || name(pair).starts_with("options");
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
