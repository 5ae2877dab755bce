//! How to connect to a coordinator: address, TLS, keep-alive. Used by applications and participants.

use std::borrow::Cow;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use http::HeaderValue;
use pactum_proto::port::{Heard, Tcp, refused_certificate};
use pactum_timers::sdk::{KEEP_ALIVE_INTERVAL, KEEP_ALIVE_TIMEOUT};
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity};

use super::here::{Calls, Connection};
use crate::error::{ConnectError, chain};
use crate::transport::connector::Connector;

/// The most coordinator addresses that can be given. Each costs a connection and a task.
pub(crate) const ADDRESSES_MAX: usize = 16;

/// TLS settings for connections to coordinators, and how this process proves who it is: by a certificate or by a
/// token. Addresses must then begin with `https://`.
///
/// Files are read again for each connection. So a certificate or token is renewed by replacing its file.
#[derive(Clone, Default)]
pub struct Tls {
    ca: Option<TlsSource>,
    identity: Option<(TlsSource, TlsSource)>,
    token: Option<TlsSource>,
    domain: Option<String>,
}

/// Where a setting comes from.
#[derive(Clone)]
enum TlsSource {
    Given(Vec<u8>),
    File(PathBuf),
}

impl TlsSource {
    fn read(&self) -> Result<Cow<'_, [u8]>, ConnectError> {
        match self {
            Self::Given(bytes) => Ok(bytes.into()),
            Self::File(path) => std::fs::read(path).map(Into::into).map_err(|error| {
                ConnectError::InvalidTls { problem: format!("{} cannot be read: {error}", path.display()) }
            }),
        }
    }
}

impl Tls {
    /// Trusts servers whose certificate was issued by one of these authorities (PEM). The system's own
    /// authorities are not trusted.
    pub fn new(ca_pem: impl Into<Vec<u8>>) -> Self {
        Self { ca: Some(TlsSource::Given(ca_pem.into())), ..Self::default() }
    }

    /// The same with the authorities in a file.
    pub fn file(ca_pem: impl Into<PathBuf>) -> Self {
        Self { ca: Some(TlsSource::File(ca_pem.into())), ..Self::default() }
    }

    /// Presents this certificate (or chain) and its key, both in PEM, to coordinators that ask for one.
    #[must_use]
    pub fn identity(mut self, certificate_pem: impl Into<Vec<u8>>, key_pem: impl Into<Vec<u8>>) -> Self {
        self.identity = Some((TlsSource::Given(certificate_pem.into()), TlsSource::Given(key_pem.into())));
        self
    }

    /// The same with the certificate and the key in files.
    #[must_use]
    pub fn identity_files(
        mut self,
        certificate_pem: impl Into<PathBuf>,
        key_pem: impl Into<PathBuf>,
    ) -> Self {
        self.identity = Some((TlsSource::File(certificate_pem.into()), TlsSource::File(key_pem.into())));
        self
    }

    /// Sends this token with each call. It counts instead of a certificate.
    #[must_use]
    pub fn token(mut self, token: impl Into<String>) -> Self {
        self.token = Some(TlsSource::Given(token.into().into_bytes()));
        self
    }

    /// The same with the token in a file.
    #[must_use]
    pub fn token_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.token = Some(TlsSource::File(path.into()));
        self
    }

    /// Expects the server's certificate to be for `name`, not for the host in the address.
    #[must_use]
    pub fn domain(mut self, domain: impl Into<String>) -> Self {
        self.domain = Some(domain.into());
        self
    }

    fn config(&self) -> Result<ClientTlsConfig, ConnectError> {
        let mut config = ClientTlsConfig::new();
        if let Some(ca) = &self.ca {
            config = config.ca_certificate(Certificate::from_pem(ca.read()?));
        }
        if let Some((certificate, key)) = &self.identity {
            config = config.identity(Identity::from_pem(certificate.read()?, key.read()?));
        }
        if let Some(domain) = &self.domain {
            config = config.domain_name(domain);
        }
        Ok(config)
    }

    /// The header that proves who we are, if there is a token.
    fn authorization(&self) -> Result<Option<HeaderValue>, ConnectError> {
        let Some(token) = &self.token else { return Ok(None) };
        let token = token.read()?;
        let mut value = b"Bearer ".to_vec();
        value.extend_from_slice(token.trim_ascii());
        // The error must not show the token.
        let mut value =
            HeaderValue::from_bytes(&value).ok().filter(|_| !token.trim_ascii().is_empty()).ok_or_else(
                || ConnectError::InvalidTls { problem: "the token is not one line of text".into() },
            )?;
        value.set_sensitive(true);
        Ok(Some(value))
    }
}

/// Shows which settings are set, but never the key or the token.
impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls")
            .field("identity", &self.identity.is_some())
            .field("token", &self.token.is_some())
            .field("domain", &self.domain)
            .finish_non_exhaustive()
    }
}

/// One coordinator, and how to connect to it.
#[derive(Clone, Debug)]
pub(crate) enum Target {
    Remote(Box<Remote>),
    /// It runs in this process.
    Here(Calls),
}

/// A coordinator's address, checked.
#[derive(Clone, Debug)]
pub(crate) struct Remote {
    endpoint: Endpoint,
    /// Their files are read for each connection.
    tls: Option<Tls>,
    connect_timeout: Duration,
    connector: Option<Connector>,
    heard: Heard,
}

impl Target {
    /// Whether this process has asked the coordinator to stop.
    pub(crate) fn is_stopping(&self) -> bool {
        matches!(self, Self::Here(calls) if calls.stopping.load(std::sync::atomic::Ordering::Acquire))
    }

    /// Opens a connection, within the connect timeout that the target was made with.
    ///
    /// # Errors
    /// Why there is none, as text.
    pub(crate) async fn connect(&self) -> Result<Connection, String> {
        let remote = match self {
            Self::Remote(remote) => remote,
            Self::Here(calls) => return Ok(Connection::Here(calls.clone())),
        };
        let heard = remote.heard.clone();
        let secured = remote.tls.as_ref().map(|tls| secured(remote.endpoint.clone(), tls));
        let (endpoint, authorization) = match secured {
            Some(secured) => secured.map_err(|error| chain(&error))?,
            None => (remote.endpoint.clone(), None),
        };
        heard.forget();
        let channel = match &remote.connector {
            None => endpoint.connect_with_connector(Tcp::new(remote.connect_timeout, heard)).await,
            Some(connector) => endpoint.connect_with_connector(connector.service(heard)).await,
        };
        let channel = channel.map_err(|error| chain(&error))?;
        Ok(Connection::Remote { channel, authorization })
    }

    /// Describes why a connection or its first call failed. Says so if only one side speaks TLS, or if the coordinator
    /// refused our certificate.
    pub(crate) fn why(&self, problem: String) -> String {
        let Self::Remote(remote) = self else { return problem };
        match remote.heard.mismatch().or_else(|| refused_certificate(&problem)) {
            Some(known) => known.to_owned(),
            None => problem,
        }
    }
}

/// Checks an address. Connects over TCP unless there is a connector.
///
/// # Errors
/// The address is not `http://host:port` (with `tls`: `https://host:port`), or a certificate cannot be read.
pub(crate) fn target(
    address: &str,
    tls: Option<&Tls>,
    connect_timeout: Duration,
    connector: Option<&Connector>,
) -> Result<Target, ConnectError> {
    let endpoint = endpoint(address, tls, connect_timeout)?;
    if let Some(tls) = tls {
        // Mistakes are found at once.
        secured(endpoint.clone(), tls)?;
    }
    let (tls, connector, heard) = (tls.cloned(), connector.cloned(), Heard::default());
    Ok(Target::Remote(Box::new(Remote { endpoint, tls, connect_timeout, connector, heard })))
}

fn endpoint(address: &str, tls: Option<&Tls>, connect_timeout: Duration) -> Result<Endpoint, ConnectError> {
    let invalid = |problem: &str| ConnectError::InvalidAddress {
        // It may be a database's address, given by mistake, with a password in it.
        address: if address.contains('@') { "(not shown)".to_owned() } else { address.to_owned() },
        problem: problem.to_owned(),
    };
    let uri: http::Uri =
        address.parse().map_err(|error: http::uri::InvalidUri| invalid(&error.to_string()))?;
    match (uri.scheme_str(), tls) {
        (Some("http"), None) | (Some("https"), Some(_)) => {}
        (Some("https"), None) => {
            return Err(invalid("https requires TLS settings: name the authority to trust"));
        }
        (Some("http"), Some(_)) => {
            return Err(invalid("TLS settings require an address that begins with https://"));
        }
        _ => return Err(invalid("it must have the form http://host:port")),
    }
    if uri.host().is_none_or(str::is_empty) || uri.port_u16().is_none() {
        return Err(invalid("it must have a host and a port"));
    }
    if !matches!(uri.path(), "" | "/") || uri.query().is_some() {
        return Err(invalid("no path may follow the port"));
    }
    Ok(Endpoint::from(uri)
        .connect_timeout(connect_timeout)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL.get())
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT.get())
        .keep_alive_while_idle(true))
}

/// The endpoint with TLS, and the header that proves who we are. Reads the files.
fn secured(endpoint: Endpoint, tls: &Tls) -> Result<(Endpoint, Option<HeaderValue>), ConnectError> {
    let endpoint = endpoint
        .tls_config(tls.config()?)
        .map_err(|error| ConnectError::InvalidTls { problem: chain(&error) })?;
    Ok((endpoint, tls.authorization()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_checked_with_a_reason() {
        let timeout = Duration::from_secs(1);
        for good in ["http://127.0.0.1:7600", "http://[::1]:7600/", "http://pactum:1"] {
            assert!(endpoint(good, None, timeout).is_ok(), "{good}");
        }
        let tls = Tls::new("");
        for (bad, tls) in [
            ("", None),
            ("127.0.0.1:7600", None),
            ("127.0.0.1", None),
            ("http://127.0.0.1", None),
            ("http://:7600", None),
            ("http://127.0.0.1:7600/x", None),
            ("http://127.0.0.1:7600?x", None),
            ("http://127.0.0.1:70000", None),
            ("ftp://127.0.0.1:7600", None),
            ("https://127.0.0.1:7600", None),
            ("http://127.0.0.1:7600", Some(&tls)),
        ] {
            let error = endpoint(bad, tls, timeout).unwrap_err();
            assert!(matches!(error, ConnectError::InvalidAddress { .. }), "{bad}: {error}");
        }
        let error = endpoint("postgres://u:canary@h/db", None, timeout).unwrap_err();
        assert!(!format!("{error} {error:?}").contains("canary"), "{error}");
    }

    #[test]
    fn a_key_or_token_is_never_shown() {
        let tls = Tls::new("ca").identity("certificate", "secret").token("secret\nsecret");
        assert!(!format!("{tls:?}").contains("secret"));
        let error = tls.authorization().unwrap_err();
        assert!(!format!("{error:?} {error}").contains("secret"), "{error}");
        let sent = Tls::new("ca").token("secret\n").authorization().unwrap().unwrap();
        assert!(!format!("{sent:?}").contains("secret"));
        assert_eq!(sent.as_bytes(), b"Bearer secret");
    }
}
