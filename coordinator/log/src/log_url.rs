//! The address of a decision log, which may hold a password. A log on several servers has an address for each, separated
//! by white space.
//!
//! Text that is not a valid address is never shown, not even in part. In `postgres://u:a/b@host/db`, a parser takes a
//! part of the password for the host.

use std::fmt;

use pactum_guards::address::Address;
use pactum_guards::tls::Protection;
use serde::{Deserialize, Serialize};

use crate::config_error::ConfigError;

/// The URL of a decision log. `Display`, `Debug` and the serialised form leave out the password, and show nothing of an
/// invalid address.
#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(from = "WrittenUrls")]
pub struct LogUrl(String);

/// How a log is written in a settings file: one address, or a list.
#[derive(Deserialize)]
#[serde(untagged)]
enum WrittenUrls {
    One(String),
    Several(Vec<String>),
}

impl From<WrittenUrls> for LogUrl {
    fn from(written: WrittenUrls) -> Self {
        match written {
            WrittenUrls::One(url) => Self(url),
            WrittenUrls::Several(urls) => Self::of_servers(&urls),
        }
    }
}

/// Shown instead of an invalid address.
const HIDDEN: &str = "(address not shown)";

/// How to write an address; for error messages.
const FORM: &str = "write it like postgres://user:password@host:5432/database or sqlite:path/to/log.db";

/// The same, for an address whose password may contain a character that must be escaped.
const ESCAPE: &str = "write it like postgres://user:password@host:5432/database, and in a user name or password @ as %40, \
                      : as %3A, / as %2F, ? as %3F, # as %23 and % as %25";

impl LogUrl {
    /// Wraps a URL without checking it: see [`check`](Self::check).
    pub fn new(url: impl Into<String>) -> Self {
        Self(url.into())
    }

    /// The URL of a log on several servers, given by one for each.
    pub fn of_servers(urls: &[String]) -> Self {
        Self(urls.join(" "))
    }

    /// The address of each server, if this is a log on several.
    pub fn servers(&self) -> Option<Vec<Self>> {
        let urls: Vec<&str> = self.0.split_whitespace().collect();
        let are_several = urls.len() > 1 && urls.iter().all(|url| postgres(url).is_some());
        are_several.then(|| urls.into_iter().map(Self::new).collect())
    }

    /// The URL as it was given, password included.
    pub fn reveal(&self) -> &str {
        &self.0
    }

    /// Checks that this can be the address of a log. Does not connect.
    ///
    /// # Errors
    /// Says what is wrong with the setting or option `key`, and how to write an address. It repeats nothing of the
    /// text.
    pub fn check(&self, key: &'static str) -> Result<(), ConfigError> {
        if let Some(servers) = self.servers() {
            return servers.iter().try_for_each(|server| server.check(key));
        }
        let text = self.0.as_str();
        let (found, remedy) = if text.trim().is_empty() {
            ("empty", FORM)
        } else if let Some((_, rest)) = postgres(text) {
            let (_, path, end) = parts(rest);
            let is_one = !text.trim().contains(char::is_whitespace);
            if let (true, Err(refused)) = (is_one, Protection::of(text)) {
                return Err(ConfigError::OutOfRange {
                    key,
                    found: refused.to_string(),
                    remedy: refused.remedy,
                });
            }
            if is_one && !path.contains('@') && !(end.starts_with('#') && end.contains('@')) {
                return Address::parse(text).map(drop).map_err(|error| {
                    let found = format!("not a URL that can be read ({})", error.problem());
                    ConfigError::OutOfRange { key, found, remedy: ESCAPE }
                });
            }
            ("not a URL that can be read", ESCAPE)
        } else if let Some(path) = text.strip_prefix("sqlite:") {
            if !path.trim_start_matches("//").is_empty() {
                return Ok(());
            }
            ("an address without a file", FORM)
        } else if text.starts_with("memory:") {
            return Ok(());
        } else if !text.contains("://") && KEYWORDS.iter().any(|keyword| text.contains(keyword)) {
            ("a list of keywords, and a URL is needed", FORM)
        } else {
            ("not an address that begins with postgres://, sqlite: or memory:", FORM)
        };
        Err(ConfigError::OutOfRange { key, found: found.to_owned(), remedy })
    }

    /// The part that may be shown; `None` if any part could contain the password.
    fn shown(&self) -> Option<String> {
        if let Some(servers) = self.servers() {
            let shown: Option<Vec<String>> = servers.iter().map(Self::shown).collect();
            return Some(shown?.join(", "));
        }
        let text = self.0.as_str();
        let mysql = text.split_once("://").filter(|(scheme, _)| matches!(*scheme, "mysql" | "mariadb"));
        let Some((scheme, rest)) = postgres(text).or(mysql) else {
            let known = text.starts_with("sqlite:") || text.starts_with("memory:");
            let (place, query) = text.split_once('?').map_or((text, ""), |(place, _)| (place, "?…"));
            return known.then(|| format!("{place}{query}"));
        };
        // The gateway keeps the URLs of its databases in this type too.
        let is_valid = match mysql {
            Some(_) => sqlx_core::Url::parse(text).is_ok(),
            None => self.check("").is_ok(),
        };
        if !is_valid || is_ambiguous(rest) {
            return None;
        }
        let (authority, path, query) = parts(rest);
        let (user, hosts) = authority.rsplit_once('@').map_or(("", authority), |(user, hosts)| (user, hosts));
        let user = user.split_once(':').map_or(user, |(user, _)| user);
        let at = if authority.contains('@') { "@" } else { "" };
        let query = if query.is_empty() { "" } else { "?…" };
        Some(format!("{scheme}://{user}{at}{hosts}{path}{query}"))
    }
}

/// Keywords of libpq's other form of an address.
const KEYWORDS: [&str; 5] = ["host=", "hostaddr=", "dbname=", "user=", "password="];

/// Splits a PostgreSQL URL into its scheme and the rest.
fn postgres(text: &str) -> Option<(&str, &str)> {
    text.split_once("://").filter(|(scheme, _)| matches!(*scheme, "postgres" | "postgresql"))
}

/// Splits what follows the scheme into authority, path, and the rest.
fn parts(rest: &str) -> (&str, &str, &str) {
    let (place, query) = rest.split_at(rest.find(['?', '#']).unwrap_or(rest.len()));
    let (authority, path) = place.split_at(place.find('/').unwrap_or(place.len()));
    (authority, path, query)
}

/// Whether a parser might take a part of the password for the host, the database or the query.
fn is_ambiguous(rest: &str) -> bool {
    let (_, path, query) = parts(rest);
    query.contains('@') || path.contains(|c: char| c.is_whitespace() || matches!(c, '@' | ';' | '='))
}

impl fmt::Display for LogUrl {
    /// The URL without its password and its query, which can also hold a password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.shown().as_deref().unwrap_or(HIDDEN))
    }
}

impl fmt::Debug for LogUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Serialize for LogUrl {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_shown_without_its_password() {
        for (url, shown) in [
            ("postgres://u:canary@h/db", "postgres://u@h/db"),
            ("postgres://u:can@ary@h/db", "postgres://u@h/db"),
            ("postgresql://h:5433/db?password=canary", "postgresql://h:5433/db?…"),
            ("postgres://u:canary@one:1,two:2/db", "postgres://u@one:1,two:2/db"),
            ("postgres:///db?host=/run", "postgres:///db?…"),
            ("sqlite:path/to/log.db", "sqlite:path/to/log.db"),
            ("memory:", "memory:"),
            ("postgres://u:canary@a/db\n postgres://b/db", "postgres://u@a/db, postgres://b/db"),
        ] {
            let url = LogUrl::new(url);
            assert_eq!(url.check("log"), Ok(()), "{url}");
            assert_eq!((url.to_string(), format!("{url:?}")), (shown.to_owned(), shown.to_owned()));
        }
    }

    #[test]
    fn nothing_is_shown_of_what_is_no_address_and_the_form_is_said() {
        for (text, said) in [
            ("", "is empty"),
            ("host=h user=u password=canary", "list of keywords"),
            ("host=h password=canary:x", "list of keywords"),
            ("canary", "begins with postgres://"),
            ("canary:x", "begins with postgres://"),
            ("jdbc:postgresql://h/db?user=u&password=canary", "begins with postgres://"),
            ("mysql://u:canary@h/db", "begins with postgres://"),
            ("\"postgres://u:canary@h/db\"", "begins with postgres://"),
            ("postgres://u:canary/x@h/db", "%2F"),
            ("postgres://u:12/canary@h/db", "%2F"),
            ("postgres://u:canary#x@h/db", "%23"),
            ("postgres://u:x@canary#y@h/db", "%23"),
            ("postgres://u:canary@h:port/db", "%3A"),
            ("postgres://host=h password=canary", "can be read"),
            ("sqlite:", "without a file"),
            ("postgres://u:canary@a/db postgres://u:12/canary@h/db", "%2F"),
            ("postgres://u:canary@a/db sqlite:log.db", "can be read"),
        ] {
            let url = LogUrl::new(text);
            let problem = url.check("log").unwrap_err().to_string();
            assert!(problem.contains(said) && problem.contains("postgres://user:password@host"), "{problem}");
            let all = format!("{problem} {url} {url:?} {}", serde_json::to_string(&url).unwrap());
            assert!(!all.contains("canary"), "{all}");
        }
    }

    /// These texts may be addresses in which a parser ends the password too early.
    #[test]
    fn nothing_is_shown_where_a_part_of_the_password_may_be_taken_for_another() {
        for text in [
            "postgres://u:12?canary@h/db",
            "postgres://u:a@canary?x@h/db",
            "postgres://u@h/db password=canary",
            "postgres://h/db;password=canary",
        ] {
            let shown = LogUrl::new(text).to_string();
            assert!(!shown.contains("canary"), "{text}: {shown}");
        }
    }
}
