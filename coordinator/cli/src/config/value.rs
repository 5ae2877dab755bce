//! Checks and converts the values of settings, which may come from a file, a variable or the command line.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use pactum_coordinator::Config;
use pactum_coordinator::config::LogUrl;
use serde_json::{Map, Value};

use crate::typed::at_home;

/// The type of a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Flag,
    Count,
    Time,
    Listen,
    List,
    File,
    Log,
    Text,
}

impl Kind {
    /// What a value of this type is, and an example.
    const fn form(self) -> (&'static str, &'static str) {
        match self {
            Self::Flag => ("true or false", "true"),
            Self::Count => ("a whole number", "64"),
            Self::Time => ("a duration", "\"3s\", \"250ms\" or \"7days\""),
            Self::Listen => ("an address to listen on", "\"127.0.0.1:7600\""),
            Self::List => ("a list", "[\"one\", \"two\"]; in a variable or an option like one,two"),
            Self::File => ("the path of a file", "\"/etc/pactum/file.pem\""),
            Self::Log => ("the URL of a log", "\"postgres://user@host/database\""),
            Self::Text => ("text", "\"text\""),
        }
    }
}

/// Why a value cannot be used, and the correct format. It never contains a value that may be secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct InvalidValue {
    pub(super) found: String,
    pub(super) form: String,
}

/// Keys of settings in the table `tls`.
const NESTED: [&str; 3] = ["tls.certificate", "tls.key", "tls.client_ca"];

/// All settings with their serialised defaults. Those of `tls` have no default.
pub(super) fn defaults() -> Map<String, Value> {
    let defaults = serde_json::to_value(Config::default()).ok();
    let mut all = defaults.and_then(|value| value.as_object().cloned()).unwrap_or_default();
    all.remove("tls");
    all.extend(NESTED.map(|key| (key.to_owned(), Value::Null)));
    all
}

/// Whether a setting has this key.
pub(super) fn is_setting(key: &str) -> bool {
    defaults().contains_key(field_of(key))
}

/// The field of `Config` that a key sets.
pub(super) fn field_of(key: &str) -> &str {
    if key == "patience" { "unknown_bound" } else { key }
}

fn kind(key: &str) -> Kind {
    match key {
        "log" => Kind::Log,
        "listen" | "admin_listen" => Kind::Listen,
        "identities" | "admin_tokens" | "tls.certificate" | "tls.key" | "tls.client_ca" => Kind::File,
        _ => match defaults().get(key) {
            Some(Value::Bool(_)) => Kind::Flag,
            Some(Value::Number(_)) => Kind::Count,
            Some(Value::Array(_)) => Kind::List,
            // Durations serialise as text.
            Some(Value::String(_)) => Kind::Time,
            Some(Value::Null | Value::Object(_)) | None => Kind::Text,
        },
    }
}

/// What a value of this setting is, for the reference.
#[cfg(test)]
pub(super) fn type_of(key: &str) -> &'static str {
    kind(key).form().0
}

/// Converts the value of a setting into the form that [`Config`] is deserialised from.
///
/// # Errors
/// The value is wrong for this setting.
pub(super) fn read(key: &str, given: &Value) -> Result<Value, InvalidValue> {
    let kind = kind(key);
    let read = match (kind, given) {
        (Kind::List, Value::Array(items)) => items.iter().all(Value::is_string).then(|| given.clone()),
        (Kind::Log, Value::Array(items)) => {
            let urls: Option<Vec<String>> = items.iter().map(|url| url.as_str().map(str::to_owned)).collect();
            urls.map(|urls| LogUrl::of_servers(&urls).reveal().into())
        }
        (Kind::List, Value::String(text)) => Some(
            text.split(',')
                .map(str::trim)
                .filter(|item| !item.is_empty())
                .map(Value::from)
                .collect::<Value>(),
        ),
        (_, Value::String(text)) if text.trim().is_empty() => {
            return Err(problem("empty", "give it a value, or leave it out"));
        }
        (_, Value::String(text)) => of_text(kind, text.trim())?,
        (Kind::Flag, Value::Bool(_)) | (Kind::Count, Value::Number(_)) => Some(given.clone()),
        (Kind::Flag, Value::Number(number)) => Some(Value::Bool(number.as_f64() != Some(0.0))),
        (Kind::Time | Kind::Listen, Value::Number(number)) => of_text(kind, &number.to_string())?,
        _ => None,
    };
    let (needed, example) = kind.form();
    let not_taken = || problem(format!("not {needed}"), format!("write it like {example}"));
    let read = read.ok_or_else(not_taken)?;
    // Only `Config` knows the other limits, such as the range of a number.
    if !key.contains('.') {
        let alone = Value::Object(Map::from_iter([(key.to_owned(), read.clone())]));
        serde_json::from_value::<Config>(alone).map_err(|_may_repeat_it| not_taken())?;
    }
    Ok(read)
}

fn of_text(kind: Kind, text: &str) -> Result<Option<Value>, InvalidValue> {
    Ok(match kind {
        Kind::Flag => flag(text).map(Value::from),
        Kind::Count => text.parse::<u64>().ok().map(Value::from),
        Kind::Time if text.parse::<f64>().is_ok_and(|number| number != 0.0) => {
            return Err(problem(
                format!("{text}, which has no unit"),
                format!("write it like \"{text}s\", \"{text}ms\" or \"{text}min\""),
            ));
        }
        Kind::Time if humantime::parse_duration(text).is_err() => None,
        Kind::Time => {
            pactum_terminal::duration(text).map_err(|remedy| problem("not a usable duration", remedy))?;
            Some(text.into())
        }
        Kind::Listen => Some(listen(text)?.to_string().into()),
        Kind::File => Some(at_home(text).into()),
        Kind::Log => Some(match text.strip_prefix("sqlite:") {
            Some(path) => format!("sqlite:{}", at_home(path)).into(),
            None => text.into(),
        }),
        Kind::List | Kind::Text => Some(text.into()),
    })
}

pub(super) fn flag(text: &str) -> Option<bool> {
    match text.to_lowercase().as_str() {
        "1" | "true" | "on" | "yes" => Some(true),
        "0" | "false" | "off" | "no" => Some(false),
        _ => None,
    }
}

fn problem(found: impl Into<String>, form: impl Into<String>) -> InvalidValue {
    InvalidValue { found: found.into(), form: form.into() }
}

/// An address to listen on: an IP address, or `localhost`, with a port.
pub(super) fn listen(text: &str) -> Result<SocketAddr, InvalidValue> {
    const USUAL_PORT: u16 = 7600;
    if let Ok(address) = text.parse() {
        return Ok(address);
    }
    if let Some(port) = text.strip_prefix("localhost:").and_then(|port| port.parse().ok()) {
        return Ok(SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
    }
    let form = |address: SocketAddr| format!("write it like \"{address}\"");
    // Guesses the intended address for the error message.
    let bare = text.split_once("://").map_or(text, |(_, rest)| rest.trim_end_matches('/'));
    if bare != text
        && let Ok(address) = listen(bare)
    {
        return Err(problem("a URL, and an address to listen on has no scheme", form(address)));
    }
    let everywhere = bare.strip_prefix("*:").or_else(|| bare.strip_prefix(':')).unwrap_or(bare);
    if let Ok(port) = everywhere.parse() {
        let (here, all) =
            (SocketAddr::from((Ipv4Addr::LOCALHOST, port)), SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)));
        return Err(problem(
            "a port without an IP address",
            format!("write \"{here}\" for this machine only, or \"{all}\" for every interface"),
        ));
    }
    if let Ok(ip) = bare.trim_matches(['[', ']']).parse::<IpAddr>() {
        return Err(problem("an IP address without a port", form(SocketAddr::new(ip, USUAL_PORT))));
    }
    Err(problem(
        "not an IP address with a port",
        "write it like \"127.0.0.1:7600\", or \"0.0.0.0:7600\" for every interface; a host name belongs in advertise",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_setting_takes_its_own_default() {
        for (key, value) in defaults().into_iter().filter(|(_, value)| !value.is_null()) {
            assert_eq!(read(&key, &value), Ok(value), "{key}");
        }
    }

    #[test]
    fn values_are_taken_as_people_write_them() {
        for (key, given, taken) in [
            ("lease", Value::from(" 6s "), Value::from("6s")),
            ("prepare_record_after", 0.into(), "0".into()),
            ("shards", "3".into(), 3.into()),
            ("unsafe_admin", "Yes".into(), true.into()),
            ("unsafe_admin", 0.into(), false.into()),
            ("listen", "localhost:7600".into(), "127.0.0.1:7600".into()),
            ("listen", "[::1]:7600".into(), "[::1]:7600".into()),
            ("admin_hosts", "a.example, b.example,".into(), vec!["a.example", "b.example"].into()),
            ("admin_hosts", "".into(), Vec::<Value>::new().into()),
            ("admin_hosts", vec!["a"].into(), vec!["a"].into()),
            ("tls.key", "/k.pem".into(), "/k.pem".into()),
        ] {
            assert_eq!(read(key, &given), Ok(taken), "{key} {given}");
        }
    }

    #[test]
    fn what_is_not_taken_is_told_with_the_right_form() {
        for (key, given, found, form) in [
            ("lease", Value::from(3), "3, which has no unit", "\"3s\""),
            ("lease", "3".into(), "no unit", "\"3s\""),
            ("lease", "soon".into(), "not a duration", "\"3s\""),
            ("lease", "1M 30s".into(), "not a usable duration", "min or months"),
            ("lease", true.into(), "not a duration", "\"3s\""),
            ("lease", "".into(), "empty", "leave it out"),
            ("shards", "-1".into(), "not a whole number", "64"),
            ("log_standbys_min", 5_000_000_000_u64.into(), "not a whole number", "64"),
            ("unsafe_admin", "maybe".into(), "not true or false", "true"),
            ("listen", 7600.into(), "without an IP address", "\"0.0.0.0:7600\" for every interface"),
            ("listen", ":7600".into(), "without an IP address", "\"127.0.0.1:7600\""),
            ("listen", "*:7600".into(), "without an IP address", "\"127.0.0.1:7600\""),
            ("listen", "10.0.0.7".into(), "without a port", "\"10.0.0.7:7600\""),
            ("listen", "::1".into(), "without a port", "\"[::1]:7600\""),
            ("listen", "http://10.0.0.7:7600/".into(), "has no scheme", "\"10.0.0.7:7600\""),
            ("listen", "pactum.example:7600".into(), "not an IP address", "advertise"),
            ("admin_hosts", 5.into(), "not a list", "one,two"),
            ("admin_tokens", 5.into(), "not the path", "file"),
            ("log", 5.into(), "not the URL", "postgres://"),
        ] {
            let problem = read(key, &given).unwrap_err();
            assert!(problem.found.contains(found) && problem.form.contains(form), "{key}: {problem:?}");
        }
    }
}
