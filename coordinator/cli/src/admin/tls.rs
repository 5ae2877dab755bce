//! The command's TLS files, and why a coordinator refuses its certificate.

use std::path::Path;

use jiff::Timestamp;
use pactum_coordinator::certificate::{self, Purpose};
use pactum_coordinator::config::read_text;
use pactum_proto::error::ErrorCode;
use pactum_proto::port::refused_certificate;
use tonic::transport::{Certificate, ClientTlsConfig, Identity};

use crate::exit::Exit;
use crate::failure::Failure;
use crate::global::Global;
use crate::typed::meant;

pub(super) async fn client_tls(global: &Global) -> Result<ClientTlsConfig, Failure> {
    let Some(ca) = &global.tls_ca else {
        return Err(Failure::usage("an https server needs --tls-ca")
            .next("give the CA certificates (PEM) to verify the server with, by --tls-ca or PACTUM_TLS_CA"));
    };
    let mut tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(pem(ca).await?));
    if let (Some(cert), Some(key)) = (&global.tls_cert, &global.tls_key) {
        tls = tls.identity(Identity::from_pem(pem(cert).await?, pem(key).await?));
    }
    Ok(tls)
}

async fn pem(path: &Path) -> Result<Vec<u8>, Failure> {
    tokio::fs::read(meant(path))
        .await
        .map_err(|error| Failure::usage(format!("{} cannot be read", path.display())).because(&error))
}

/// What is wrong with the command's own certificate, if it is not valid now.
pub(super) fn invalid_now(global: &Global) -> Option<String> {
    let pem = read_text(&meant(global.tls_cert.as_deref()?)).ok()?;
    let own = certificate::read(&pem).ok()?.into_iter().next()?;
    let now = Timestamp::now().as_second();
    let problem = own.problem(Purpose::Shown, now).filter(|_| !(own.begins..=own.ends).contains(&now))?;
    Some(format!("the client certificate {}", problem.found))
}

/// The error instead of `lost`, if the connection ended because our certificate was refused. The coordinator's alert
/// comes after our handshake, and is lost if a write fails first. Then only `invalid` tells the cause.
pub(super) fn refused(lost: Failure, invalid: Option<&str>) -> Failure {
    let sentence = match (refused_certificate(&lost.line()), invalid) {
        (Some(alert), Some(invalid)) => format!("{alert} ({invalid})"),
        (Some(alert), None) => alert.to_owned(),
        // Without an alert, a change may have been made.
        (None, Some(invalid)) if lost.exit() != Exit::Unknown => format!("{}: {invalid}", lost.sentence()),
        (None, _) => return lost,
    };
    Failure::new(Exit::Auth, sentence)
        .code(ErrorCode::Unauthenticated)
        .next("give a valid client certificate with --tls-cert and --tls-key; `pactum ca client` renews one")
}
