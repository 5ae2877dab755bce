//! TLS: certificates and handshakes, for both ports.
//!
//! tonic's own TLS reads the files only once, refuses clients that speak only HTTP/1.1, as many scripts and probes do,
//! and does not say why it refused someone. So the handshakes are made here.
//!
//! Files that have changed are read again. Open connections are not affected; new ones get the new certificate.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use pactum_access::saved_text::Stamp;
use pactum_timers::coordinator::{TLS_ALERT, TLS_FILES_PERIOD};
use parking_lot::RwLock;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, TrustAnchor};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio_rustls::TlsAcceptor;

use super::ServeError;
use super::connection::{Connection, Connections};
use crate::certificate::{self, Certificate, Purpose};
use crate::config::{Config, Tls, to_text};
use crate::decision_log::causes::chain;
use crate::metrics::{Metrics, OF_GATEWAY};
use crate::rate_limit::RateLimit;
use crate::service::http::Authorities;

/// How often to warn again of certificates that expire soon, in looks: once a day.
const WARN_AGAIN: u32 = 24 * 60 * 60;

/// The content of the TLS files, checked.
pub(super) struct Files {
    certificates: Vec<(&'static str, Purpose, Certificate)>,
    server: Arc<ServerConfig>,
    /// Those that signed our own certificate. The other coordinators' are expected to have the same.
    authorities: Vec<TrustAnchor<'static>>,
}

impl Files {
    /// Reads the configured files, and checks that a server can use them.
    pub(super) fn read(config: &Config) -> Result<Option<Self>, ServeError> {
        config.tls.as_ref().map(|files| Self::of(files, config.identities.is_some())).transpose()
    }

    /// `tokens` tells whether clients may have a token instead of a certificate.
    fn of(files: &Tls, tokens: bool) -> Result<Self, ServeError> {
        let certificate = read_pem(&files.certificate)?;
        let key = read_pem(&files.key)?;
        let client_ca = files.client_ca.as_deref().map(read_pem).transpose()?;
        let mut server = server(files, &certificate, &key, client_ca.as_deref(), tokens)?;
        server.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        let certificates = certificates(&certificate, client_ca.as_deref());
        let authorities = certificate::authorities(&certificate, client_ca.as_deref());
        Ok(Self { certificates, server: Arc::new(server), authorities })
    }
}

/// All certificates by setting: the server's own, and those that must have signed the clients'.
fn certificates(own: &str, client_ca: Option<&str>) -> Vec<(&'static str, Purpose, Certificate)> {
    let of = |key, purpose, pem: Option<&str>| {
        let all = pem.and_then(|pem| certificate::read(pem).ok()).unwrap_or_default();
        all.into_iter().map(move |certificate| (key, purpose, certificate)).collect::<Vec<_>>()
    };
    let mut shown = of("tls.certificate", Purpose::Shown, Some(own));
    // The first is the server's own. Its authorities follow.
    shown.iter_mut().skip(1).for_each(|(_, purpose, _)| *purpose = Purpose::Authority);
    shown.extend(of("tls.client_ca", Purpose::Authority, client_ca));
    shown
}

/// TLS as the files say now. Clones share it.
#[derive(Clone)]
pub(super) struct Current {
    files: Tls,
    tokens: bool,
    timeout: Duration,
    now: Arc<RwLock<Arc<Files>>>,
    warnings: Arc<RateLimit>,
}

impl Current {
    /// Starts with files that were just read.
    pub(super) fn new(config: &Config, read: Option<Files>) -> Option<Self> {
        Some(Self {
            files: config.tls.clone()?,
            tokens: config.identities.is_some(),
            timeout: config.handshake_timeout,
            now: Arc::new(RwLock::new(Arc::new(read?))),
            warnings: Arc::default(),
        })
    }

    fn now(&self) -> Arc<Files> {
        Arc::clone(&self.now.read())
    }

    /// The authorities for connections to other coordinators, as the files say at that time.
    pub(super) fn authorities(&self) -> Authorities {
        let this = self.clone();
        Arc::new(move || this.now().authorities.clone())
    }

    fn stamps(&self) -> [Option<Stamp>; 3] {
        let Tls { certificate, key, client_ca } = &self.files;
        [Some(certificate), Some(key), client_ca.as_ref()].map(|path| Stamp::of(path?).ok())
    }

    /// Reads the files again whenever they change, and warns of certificates that expire.
    pub(super) async fn follow(self, metrics: Metrics) {
        warn_of(&self.now(), &metrics);
        let (mut seen, mut failures, mut looks) = (self.stamps(), 0_u32, 0_u32);
        loop {
            tokio::time::sleep(TLS_FILES_PERIOD.get()).await;
            looks += 1;
            let stamps = self.stamps();
            if stamps == seen {
                // A link may lead to the previous files again.
                failures = 0;
                metrics.reloads().tls_read(None);
            } else {
                match Files::of(&self.files, self.tokens) {
                    Ok(files) => {
                        *self.now.write() = Arc::new(files);
                        tracing::info!("the TLS files were read again");
                        (seen, failures, looks) = (stamps, 0, WARN_AGAIN);
                        metrics.reloads().tls_read(None);
                    }
                    Err(error) => {
                        failures = failures.saturating_add(1);
                        // A certificate and its key are replaced one after the other.
                        if failures >= 3 {
                            metrics.reloads().tls_read(Some(chain(&error)));
                        }
                        if failures == 3 {
                            tracing::error!(
                                error = %chain(&error),
                                "the TLS files have changed and cannot be used: the previous ones stay in use"
                            );
                        }
                    }
                }
            }
            if looks >= WARN_AGAIN {
                looks = 0;
                warn_of(&self.now(), &metrics);
            }
        }
    }

    /// Logs why a handshake failed. Port scans and probes that only connect and leave are not worth a warning.
    fn refused(&self, peer: SocketAddr, error: &io::Error) {
        let is_tls = error.get_ref().and_then(|error| error.downcast_ref::<rustls::Error>()).is_some();
        if let Some(left_out) = is_tls.then(|| self.warnings.next()).flatten() {
            tracing::warn!(%peer, %error, left_out, "a TLS handshake was refused");
        } else {
            tracing::debug!(%peer, %error, "a TLS handshake was not finished");
        }
    }

    /// Yields connections after their handshakes. Refused ones are logged and left out. At most `concurrent`
    /// handshakes run at once; further connections wait.
    pub(super) fn handshakes(&self, connections: Connections, concurrent: usize) -> Connections {
        let this = self.clone();
        connections
            .map(move |connection| {
                let this = this.clone();
                async move {
                    let connection = connection?;
                    let peer = connection.peer().address;
                    let files = this.now();
                    // In a task of its own, so that handshakes use all processors, and one cannot harm the port.
                    let shaken =
                        shake_hands(connection, TlsAcceptor::from(Arc::clone(&files.server)), this.timeout);
                    let shaken = tokio::spawn(tokio::time::timeout(this.timeout, shaken)).await?;
                    let shaken = shaken
                        .unwrap_or_else(|elapsed| Err(io::Error::new(io::ErrorKind::TimedOut, elapsed)));
                    if let Err(error) = &shaken {
                        this.refused(peer, error);
                    }
                    shaken
                }
            })
            .buffer_unordered(concurrent)
            .boxed()
    }
}

/// Follows these files for a port with another protocol, as long as the runtime lives. Returns what gives the settings for
/// the next handshake. For the gateway; no part of the interface.
#[doc(hidden)]
pub fn follow_certificate(files: Tls) -> Result<impl Fn() -> ServerConfig + Send + Sync, ServeError> {
    let now = Arc::new(RwLock::new(Arc::new(Files::of(&files, false)?)));
    let current = Current { files, tokens: false, timeout: Duration::ZERO, now, warnings: Arc::default() };
    tokio::spawn(current.clone().follow(OF_GATEWAY.clone()));
    Ok(move || ServerConfig::clone(&current.now().server))
}

/// `within` is the time for the first bytes after the handshake.
async fn shake_hands(
    connection: Connection,
    acceptor: TlsAcceptor,
    within: Duration,
) -> io::Result<Connection> {
    let peer = connection.peer().clone();
    match acceptor.accept(connection).into_fallible().await {
        Ok(stream) => {
            let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
            let holder = certificate.map(|certificate| certificate::holder(certificate));
            Ok(Connection::secured(peer, stream, holder, within))
        }
        Err((error, mut connection)) => {
            let last_word = async move {
                connection.shutdown().await?;
                let mut rest = [0; 1024];
                while connection.read(&mut rest).await? > 0 {}
                io::Result::Ok(())
            };
            tokio::spawn(tokio::time::timeout(TLS_ALERT.get(), last_word));
            Err(error)
        }
    }
}

/// Warns of certificates that clients refuse or soon will, and sets the metric for their expiry.
fn warn_of(files: &Files, metrics: &Metrics) {
    let now = certificate::now();
    metrics.certificates_end(files.certificates.iter().map(|(_, _, certificate)| certificate.ends).min());
    for (setting, purpose, certificate) in &files.certificates {
        if let Some(problem) = certificate.problem(*purpose, now) {
            tracing::warn!(setting, remedy = problem.remedy, "{}", problem.found);
        }
    }
}

/// The error for a file that cannot be used.
fn wrong(path: &Path, problem: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> ServeError {
    ServeError::Tls {
        path: path.display().to_string(),
        source: io::Error::new(io::ErrorKind::InvalidData, problem),
    }
}

/// The start of each block of a PEM file.
const BEGIN: &[u8] = b"-----BEGIN";

fn read_pem(path: &Path) -> Result<String, ServeError> {
    let bytes =
        std::fs::read(path).map_err(|source| ServeError::Tls { path: path.display().to_string(), source })?;
    to_text(&bytes).or_else(|_not_text| {
        // Text between the blocks is a comment, and may have any encoding.
        if bytes.windows(BEGIN.len()).any(|part| part == BEGIN) {
            return Ok(String::from_utf8_lossy(&bytes).into_owned());
        }
        Err(wrong(
            path,
            "it is not PEM, which begins with -----BEGIN: convert it, for instance by openssl x509 -inform der",
        ))
    })
}

fn pem_certificates(path: &Path, pem: &str) -> Result<Vec<CertificateDer<'static>>, ServeError> {
    let all: Vec<_> = CertificateDer::pem_slice_iter(pem.as_bytes())
        .collect::<Result<_, _>>()
        .map_err(|error| wrong(path, error))?;
    if all.is_empty() {
        return Err(wrong(path, "there is no certificate in it (PEM: -----BEGIN CERTIFICATE-----)"));
    }
    Ok(all)
}

fn server(
    files: &Tls,
    certificate: &str,
    key: &str,
    client_ca: Option<&str>,
    tokens: bool,
) -> Result<ServerConfig, ServeError> {
    let own = &files.certificate;
    let certificates = pem_certificates(own, certificate)?;
    // The code below refuses it as well, but with an unhelpful message.
    let first = certificate::read(certificate).ok().and_then(|all| all.into_iter().next());
    if let Some(old) =
        first.filter(|first| first.is_old).and_then(|old| old.problem(Purpose::Shown, old.begins))
    {
        return Err(wrong(own, format!("{}: {}", old.found, old.remedy)));
    }
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|_missing| {
        wrong(
            &files.key,
            if key.contains("ENCRYPTED") {
                "the key in it has a passphrase: write it without one, by openssl pkey -in FILE -out NEW"
            } else {
                "there is no private key in it (PEM: -----BEGIN PRIVATE KEY-----)"
            },
        )
    })?;
    #[expect(deprecated, reason = "the other provider of rustls needs more build tools than ring")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .map_err(|error| wrong(own, error))?;
    let builder = match (client_ca, &files.client_ca) {
        (Some(client_ca), Some(path)) => {
            let mut roots = RootCertStore::empty();
            for authority in pem_certificates(path, client_ca)? {
                roots.add(authority).map_err(|error| wrong(path, error))?;
            }
            let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
            // Who shows no certificate must have a token, which is checked with each call.
            let verifier = if tokens { verifier.allow_unauthenticated() } else { verifier };
            builder.with_client_cert_verifier(verifier.build().map_err(|error| wrong(path, error))?)
        }
        _ => builder.with_no_client_auth(),
    };
    builder.with_single_cert(certificates, key).map_err(|error| {
        if matches!(error, rustls::Error::InconsistentKeys(_)) {
            let other = format!("the key in it does not belong to the certificate in {}", own.display());
            return wrong(&files.key, other);
        }
        wrong(own, error)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pem_file_may_have_comments_in_any_encoding() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("server.pem");
        std::fs::write(&path, b"subject: O=Caf\xe9\n-----BEGIN CERTIFICATE-----\n").unwrap();
        assert!(read_pem(&path).unwrap().ends_with("\n-----BEGIN CERTIFICATE-----\n"));
        std::fs::write(&path, b"\x30\x82\xe9").unwrap();
        assert!(matches!(read_pem(&path), Err(ServeError::Tls { .. })));
    }
}
