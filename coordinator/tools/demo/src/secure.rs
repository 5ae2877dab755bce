//! `--secure`: an authority of the demo's own, a certificate for each process, and the list of what each may do.

use std::path::{Path, PathBuf};

use pactum::Tls;
use pactum_coordinator::Config;
use pactum_coordinator::config;
use pactum_terminal::{Context as _, Failure};
use tempfile::TempDir;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity};

use super::host::{Host, Party};
use super::place::BANKS;

/// The application, which also counts what is open at the end.
const APPLICATION: &str = "transfers";

/// The file of identities.
const IDENTITIES: &str = "identities.toml";

/// Makes all files in a new directory, which is removed when this is dropped.
pub(super) fn create(host: &dyn Host) -> Result<TempDir, Failure> {
    let directory = tempfile::Builder::new().prefix("pactum-demo-certs-").tempdir();
    let directory = directory.context("a directory for the demo's certificates cannot be created")?;
    let parties =
        [Party::Application(APPLICATION), Party::Participant(BANKS[0]), Party::Participant(BANKS[1])];
    host.certify(directory.path(), &parties, &directory.path().join(IDENTITIES))?;
    Ok(directory)
}

/// The settings of the coordinator.
pub(super) fn serving(directory: &Path, config: Config) -> Config {
    let file = |name: &str| directory.join(name);
    Config {
        tls: Some(config::Tls {
            certificate: file("server.pem"),
            key: file("server.key"),
            client_ca: Some(file("ca.pem")),
        }),
        identities: Some(file(IDENTITIES)),
        ..config
    }
}

/// How a bank connects to the coordinator.
pub(super) fn of_bank(directory: &Path, name: &str) -> Tls {
    let (certificate, key) = files(directory, name);
    Tls::file(directory.join("ca.pem")).identity_files(certificate, key)
}

/// How the application connects to the coordinator.
pub(super) fn of_application(directory: &Path) -> Tls {
    of_bank(directory, APPLICATION)
}

/// Connects to an address for operators, with the certificate of the application if there is a directory.
pub(super) async fn operators(url: String, directory: Option<&Path>) -> Result<Channel, tonic::Status> {
    let unreachable = |error: tonic::transport::Error| tonic::Status::from_error(Box::new(error));
    let mut endpoint = Endpoint::from_shared(url).map_err(unreachable)?;
    if let Some(directory) = directory {
        let (certificate, key) = files(directory, APPLICATION);
        let tls = ClientTlsConfig::new()
            .ca_certificate(Certificate::from_pem(std::fs::read(directory.join("ca.pem"))?))
            .identity(Identity::from_pem(std::fs::read(certificate)?, std::fs::read(key)?));
        endpoint = endpoint.tls_config(tls).map_err(unreachable)?;
    }
    endpoint.connect().await.map_err(unreachable)
}

fn files(directory: &Path, name: &str) -> (PathBuf, PathBuf) {
    (directory.join(format!("{name}.pem")), directory.join(format!("{name}.key")))
}
