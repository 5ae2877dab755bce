//! Finds the address and the TLS settings of the trace collector, from the command line and OpenTelemetry's environment
//! variables.

use tonic::transport::{Certificate, ClientTlsConfig, Identity};

use crate::failure::Failure;

/// The URL of the collector, or `None` if no spans are to be sent.
///
/// `option` is the value from the command line. clap also fills it from `OTEL_EXPORTER_OTLP_ENDPOINT`. In that case the more
/// specific `OTEL_EXPORTER_OTLP_TRACES_ENDPOINT` takes precedence.
pub(super) fn url(option: Option<&str>) -> Option<String> {
    if is_true(variable("OTEL_SDK_DISABLED")) || variable("OTEL_TRACES_EXPORTER").as_deref() == Some("none") {
        return None;
    }

    let general = variable("OTEL_EXPORTER_OTLP_ENDPOINT");
    let address = match option.filter(|option| Some(*option) != general.as_deref()) {
        Some("") => variable("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT")?,
        None => setting("ENDPOINT")?,
        Some(option) => option.to_owned(),
    };
    if address.contains("://") {
        return Some(address);
    }

    let scheme = if is_true(setting("INSECURE")) { "http" } else { "https" };
    Some(format!("{scheme}://{address}"))
}

/// The TLS settings for the collector. If no CA certificate is configured, the system's root certificates are trusted.
pub(super) fn tls() -> Result<ClientTlsConfig, Failure> {
    let tls = match file("CERTIFICATE")? {
        Some(authority) => ClientTlsConfig::new().ca_certificate(Certificate::from_pem(authority)),
        None => ClientTlsConfig::new().with_native_roots(),
    };

    match (file("CLIENT_CERTIFICATE")?, file("CLIENT_KEY")?) {
        (Some(certificate), Some(key)) => Ok(tls.identity(Identity::from_pem(certificate, key))),
        (None, None) => Ok(tls),
        _ => Err(Failure::usage("a client certificate for the collector needs its key")
            .next("set both OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE and OTEL_EXPORTER_OTLP_CLIENT_KEY")),
    }
}

/// Reads the file whose path is in the exporter's setting `name`. Returns `None` if the setting is not set.
fn file(name: &str) -> Result<Option<Vec<u8>>, Failure> {
    let Some(path) = setting(name) else { return Ok(None) };
    std::fs::read(&path).map(Some).map_err(|error| {
        Failure::usage(format!("cannot read {path}, which the TLS of the collector needs"))
            .because(&error)
            .next(format!("check OTEL_EXPORTER_OTLP_{name}"))
    })
}

/// Reads a setting of the exporter from `OTEL_EXPORTER_OTLP_TRACES_<name>`, or else from `OTEL_EXPORTER_OTLP_<name>`.
fn setting(name: &str) -> Option<String> {
    variable(&format!("OTEL_EXPORTER_OTLP_TRACES_{name}"))
        .or_else(|| variable(&format!("OTEL_EXPORTER_OTLP_{name}")))
}

/// Reads an environment variable. An empty one counts as not set, as OpenTelemetry specifies.
pub(super) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|text| !text.is_empty())
}

fn is_true(value: Option<String>) -> bool {
    value.is_some_and(|value| value.eq_ignore_ascii_case("true"))
}
