//! The parameters after the `?` of an address.
//!
//! sqlx logs each parameter that it does not know, with its value. That may be a secret, such as libpq's `sslpassword`.
//! So unknown parameters are removed before sqlx sees them.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;

use crate::tls;

/// The parameters that are handed to sqlx (sqlx-postgres, `options/parse.rs`), besides `options[NAME]`.
const FOR_SQLX: [&str; 10] = [
    "sslcert",
    "ssl-cert",
    "sslkey",
    "ssl-key",
    "statement-cache-capacity",
    "dbname",
    "user",
    "password",
    "application_name",
    "options",
];

/// Those that are read in this crate, besides those of [`tls`].
const OURS: [&str; 5] = ["host", "hostaddr", "port", "passfile", "fallback_application_name"];

/// The variables of libpq that are read here. sqlx reads those for the user, the database, the options and the certificate.
const VARIABLES: [(&str, &str); 7] = [
    ("host", "PGHOST"),
    ("hostaddr", "PGHOSTADDR"),
    ("port", "PGPORT"),
    ("password", "PGPASSWORD"),
    ("passfile", "PGPASSFILE"),
    ("application_name", "PGAPPNAME"),
    ("target_session_attrs", "PGTARGETSESSIONATTRS"),
];

/// What libpq may be asked for and a primary gives. Pactum always needs the primary, so other values count as unknown.
const SESSIONS: [&str; 3] =
    ["target_session_attrs=any", "target_session_attrs=primary", "target_session_attrs=read-write"];

/// The beginnings of parameters that [`tls`] accepts, and that have only a part of libpq's meaning.
const IN_PART: [&str; 4] = ["service=", "sslmode=allow", "sslcertmode=disable", "sslnegotiation=direct"];

/// A `+` stays what it is.
pub(crate) fn decode(text: &str) -> String {
    percent_encoding::percent_decode_str(text).decode_utf8_lossy().into_owned()
}

/// Reads `name=value`. Where no server could use a `+`, it was written for a space, as in a web form.
pub(crate) fn pair(text: &str) -> (String, String) {
    let (name, value) = text.split_once('=').unwrap_or((text, ""));
    let is_form = name == "options" && (value.contains("-c+") || value.contains("+-"))
        || value.starts_with("-----BEGIN+");
    (decode(name), if is_form { decode(&value.replace('+', " ")) } else { decode(value) })
}

pub(crate) fn add_variables(values: &mut BTreeMap<String, String>) {
    for (name, variable) in VARIABLES {
        if let Some(value) = std::env::var(variable).ok().filter(|value| !value.is_empty()) {
            values.entry(name.to_owned()).or_insert(value);
        }
    }
    if let Some(fallback) = values.remove("fallback_application_name") {
        values.entry(String::from("application_name")).or_insert(fallback);
    }
}

fn name<'a>(pair: &&'a str) -> &'a str {
    pair.split_once('=').map_or("", |(name, _)| name)
}

fn is_for_sqlx(name: &str) -> bool {
    FOR_SQLX.contains(&name) || name.starts_with("options[")
}

/// An address without a host. The empty password keeps sqlx from reading the password file for its default host.
pub(crate) fn for_sqlx(values: &BTreeMap<String, String>) -> String {
    let handed_on = values.iter().filter(|(name, _)| is_for_sqlx(name));
    format!(
        "postgres://?password=&{}",
        url::form_urlencoded::Serializer::new(String::new()).extend_pairs(handed_on).finish()
    )
}

/// The parameters that lack libpq's meaning.
pub(crate) fn ignored(address: &str) -> Vec<String> {
    let pairs = || address.split_once('?').unwrap_or_default().1.split('&');
    let in_part = IN_PART.into_iter().filter(|start| pairs().any(|pair| pair.starts_with(start)));
    known(address).1.into_iter().chain(in_part).map(|name| name.trim_end_matches('=').to_owned()).collect()
}

/// Addresses are read again for new logins.
pub(crate) fn warn_once(ignored: &[String]) {
    static WARNED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    for parameter in ignored {
        if WARNED.lock().insert(parameter.clone()) {
            tracing::warn!(
                parameter,
                "a parameter of a database's address is ignored: it has not the meaning that libpq gives it"
            );
        }
    }
}

/// Returns the address with the parameters that are read, and the names of those that are ignored. Names
/// that may be part of a password are replaced: if there is an `@` after the `?`, all of them may be.
pub fn known(address: &str) -> (String, Vec<&str>) {
    let Some((place, query)) = address.split_once('?') else { return (address.to_owned(), Vec::new()) };
    let is_known = |pair: &&str| {
        let name = decode(name(pair));
        is_for_sqlx(&name) || OURS.contains(&&*name) || tls::matters(pair)
    };
    let (known, unknown): (Vec<&str>, Vec<&str>) =
        query.split('&').filter(|pair| !pair.is_empty() && !SESSIONS.contains(pair)).partition(is_known);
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
