//! Settings from variables: `PACTUM_LEASE` is `lease`, `PACTUM_TLS__KEY` is `tls.key`.

use std::collections::{BTreeMap, HashMap};

use super::value::is_setting;
use super::{Given, unknown};
use crate::failure::Failure;
use crate::typed::unquoted;

/// Variables that begin with `PACTUM_` and are not settings of a coordinator: options of the commands, and paths of
/// tools.
pub(super) const OTHERS: &[&str] = &[
    "PACTUM_SERVER",
    "PACTUM_OUTPUT",
    "PACTUM_TIMEOUT",
    "PACTUM_CONNECT_TIMEOUT",
    "PACTUM_COLOR",
    "PACTUM_TLS_CA",
    "PACTUM_TLS_CERT",
    "PACTUM_TLS_KEY",
    "PACTUM_TOKEN_FILE",
    "PACTUM_TOKENS_FILE",
    "PACTUM_TIME",
    "PACTUM_NO_INPUT",
    "PACTUM_QUIET",
    "PACTUM_VERBOSE",
    "PACTUM_LOG_LEVEL",
    "PACTUM_LOG_FORMAT",
    "PACTUM_LOG_FILE",
    "PACTUM_CONFIG",
    "PACTUM_READY_FILE",
    "PACTUM_DATA",
    "PACTUM_DATABASE",
    "PACTUM_DATABASE_FILE",
    "PACTUM_CHECK_FORMAT",
    "PACTUM_WHO",
    "PACTUM_YES",
    "PACTUM_POSTGRES_BIN",
    "PACTUM_MARIADB_BIN",
    "PACTUM_MYSQL_BIN",
    "PACTUM_CONFORMANCE_DATABASE",
    // `pactum conformance` sets these for the programs that it starts.
    "PACTUM_COORDINATOR",
    "PACTUM_CONTEXT",
];

/// The prefix of variables for tests.
const TEST_PREFIX: &str = "PACTUM_TEST_";

/// Reads the settings among these variables.
pub(super) fn read(environment: &HashMap<String, String>) -> Result<Vec<Given>, Failure> {
    let mut settings = Vec::new();
    // Sorted, so that the same one of several mistakes is always reported.
    for (name, value) in environment.iter().collect::<BTreeMap<_, _>>() {
        let key = key_of(name);
        if OTHERS.contains(&name.as_str()) || name.starts_with(TEST_PREFIX) {
            continue;
        }
        if !is_setting(&key) && !key.starts_with(super::gateway::TABLE) {
            if is_service_link(name, value) {
                continue;
            }
            return Err(unknown(name, &key));
        }
        settings.push(Given {
            key,
            value: unquoted(value).into(),
            place: name.clone(),
            origin: format!("environment {name}"),
        });
    }
    Ok(settings)
}

/// The key that a variable sets.
pub(super) fn key_of(variable: &str) -> String {
    variable.strip_prefix("PACTUM_").unwrap_or(variable).to_lowercase().replace("__", ".")
}

/// Whether Kubernetes made this variable. It describes each Service of the namespace to every container by variables.
/// If a Service's name is `pactum` or begins with `pactum-`, their names begin with `PACTUM_`.
///
/// For a port 7600 named `grpc` these are `PACTUM_SERVICE_HOST`, `PACTUM_SERVICE_PORT`, `PACTUM_SERVICE_PORT_GRPC`,
/// `PACTUM_PORT`, `PACTUM_PORT_7600_TCP`, and the latter with `_PROTO`, `_PORT` and `_ADDR` (Kubernetes' manual,
/// *Service, Environment variables*).
fn is_service_link(name: &str, value: &str) -> bool {
    const PROTOCOLS: [&str; 3] = ["tcp", "udp", "sctp"];
    let is_url = || value.split_once("://").is_some_and(|(scheme, _)| PROTOCOLS.contains(&scheme));
    if name.ends_with("_SERVICE_HOST") || name.ends_with("_SERVICE_PORT") || name.contains("_SERVICE_PORT_") {
        return true;
    }
    if name.ends_with("_PORT") && is_url() {
        return true;
    }
    let Some((_, port)) = name.rsplit_once("_PORT_") else { return false };
    let mut parts = port.split('_');
    parts.next().is_some_and(|number| number.parse::<u16>().is_ok())
        && parts.next().is_some_and(|protocol| PROTOCOLS.contains(&protocol.to_lowercase().as_str()))
        && matches!(parts.next(), None | Some("PROTO" | "PORT" | "ADDR"))
        && parts.next().is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_kubernetes_says_of_a_service_is_no_setting_and_a_slip_of_the_pen_is_refused() {
        for service in ["PACTUM", "PACTUM_COORDINATOR", "PACTUM_LOG", "PACTUM_SERVICE", "PACTUM_PORT"] {
            for (rest, value) in [
                ("SERVICE_HOST", "10.96.3.4"),
                ("SERVICE_PORT", "7600"),
                ("SERVICE_PORT_GRPC", "7600"),
                ("SERVICE_PORT_ADMIN_HTTP", "7601"),
                ("PORT", "tcp://10.96.3.4:7600"),
                ("PORT_7600_TCP", "tcp://10.96.3.4:7600"),
                ("PORT_7600_TCP_PROTO", "tcp"),
                ("PORT_7600_TCP_PORT", "7600"),
                ("PORT_7600_TCP_ADDR", "10.96.3.4"),
                ("PORT_53_UDP_ADDR", "fd00::1"),
            ] {
                let variables = HashMap::from([(format!("{service}_{rest}"), value.to_owned())]);
                assert_eq!(read(&variables).unwrap().len(), 0, "{variables:?}");
            }
        }
        for (name, value) in [
            ("PACTUM_PORT", "7600"),
            ("PACTUM_LISTEN_PORT", "7600"),
            ("PACTUM_LEESE", "3s"),
            ("PACTUM_SERVICE", "x"),
            ("PACTUM_PORT_X", "1"),
            ("PACTUM_PORT_7600", "1"),
        ] {
            let variables = HashMap::from([(name.to_owned(), value.to_owned())]);
            let text = read(&variables).err().unwrap().to_string();
            assert!(text.contains(name), "{text}");
        }
    }
}
