//! Certificates, for measurements in which the coordinator tells its callers apart.

use std::path::{Path, PathBuf};

use pactum::Tls;
use pactum_coordinator::Config;
use pactum_coordinator::config;
use pactum_terminal::{Context as _, Failure};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;
use tonic::transport::{Certificate, ClientTlsConfig, Identity as Own};

const NOT_MADE: &str = "the certificates cannot be made";

/// Who a child is, and where its certificate lies.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Identity {
    directory: PathBuf,
    name: String,
}

impl Identity {
    pub fn new(directory: &Path, name: &str) -> Self {
        Self { directory: directory.to_owned(), name: name.to_owned() }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// The settings of a coordinator with this identity.
    pub fn serving(&self, config: Config) -> Config {
        Config {
            tls: Some(config::Tls {
                certificate: self.file("server.pem"),
                key: self.file("server.key"),
                client_ca: Some(self.file("ca.pem")),
            }),
            identities: Some(self.file("identities.toml")),
            ..config
        }
    }

    /// How the SDK connects.
    pub fn tls(&self) -> Tls {
        let (certificate, key) = (format!("{}.pem", self.name), format!("{}.key", self.name));
        Tls::file(self.file("ca.pem")).identity_files(self.file(&certificate), self.file(&key))
    }

    /// The same without the SDK.
    pub fn client_tls(&self) -> Result<ClientTlsConfig, Failure> {
        let read = |name: String| std::fs::read(self.file(&name)).context(NOT_MADE);
        let own = Own::from_pem(read(format!("{}.pem", self.name))?, read(format!("{}.key", self.name))?);
        Ok(ClientTlsConfig::new().ca_certificate(Certificate::from_pem(read("ca.pem".into())?)).identity(own))
    }
}

/// Makes a certificate for a coordinator, and one for each name with these options of `pactum ca client`. They are
/// removed when this is dropped.
pub fn create(clients: &[(&str, &[&str])]) -> Result<TempDir, Failure> {
    let directory = tempfile::tempdir().context(NOT_MADE)?;
    let ca = |arguments: &[&str]| {
        let mut command = std::process::Command::new(std::env::current_exe().context(NOT_MADE)?);
        command.args(["ca", "--quiet"]).args(arguments).arg("--dir").arg(directory.path());
        let made = command.output().context(NOT_MADE)?;
        if made.status.success() {
            return Ok(());
        }
        Err(Failure::failed(NOT_MADE).cause(String::from_utf8_lossy(&made.stderr).trim().to_owned()))
    };
    ca(&["server", "127.0.0.1"])?;
    let identities = directory.path().join("identities.toml").display().to_string();
    for (name, rights) in clients {
        ca(&[&["client", *name], *rights, &["--identities", &identities]].concat())?;
    }
    Ok(directory)
}
