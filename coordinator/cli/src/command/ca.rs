//! `pactum ca`: certificates for trying out TLS, without other tools. It needs no coordinator.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use jiff::Timestamp;
use pactum_coordinator::identities::name::read;

use super::token;
use crate::authority::{Authority, Issued, Of, VALID_DAYS};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::identities::{Identities, Proof, Rights};
use crate::output::Output;

/// Subcommands of `pactum ca`.
#[derive(Debug, Subcommand)]
pub(crate) enum Ca {
    /// Create or renew the certificate of coordinators: server.pem and server.key
    Server(ServerCertificate),
    /// Create or renew the certificate of an application, a participant or an operator, and list its owner
    Client(Client),
}

#[derive(Debug, Args)]
pub(crate) struct ServerCertificate {
    /// Host names and addresses under which clients connect
    #[arg(required = true, value_name = "HOST", value_parser = host)]
    hosts: Vec<String>,
    #[command(flatten)]
    place: InDirectory,
}

#[derive(Debug, Args)]
pub(crate) struct Client {
    /// Name of the owner: of its files, in the certificate, and in the list of identities
    #[arg(value_name = "NAME", value_parser = token::name)]
    name: String,
    #[command(flatten)]
    rights: Rights,
    /// File of identities to add the owner to (TOML, readable only by its owner)
    #[arg(long, value_name = "FILE", default_value = "identities.toml")]
    identities: PathBuf,
    #[command(flatten)]
    place: InDirectory,
}

#[derive(Debug, Args)]
pub(crate) struct InDirectory {
    /// Directory of the authority, which is created if it does not exist, and of the certificates
    #[arg(long, value_name = "DIRECTORY", default_value = "certs")]
    dir: PathBuf,
}

impl Ca {
    pub(crate) fn run(self, output: &Output) -> Result<Exit, Failure> {
        match self {
            Self::Server(server) => server.run(output),
            Self::Client(client) => client.run(output),
        }
    }
}

impl ServerCertificate {
    fn run(self, output: &Output) -> Result<Exit, Failure> {
        let authority = open(&self.place.dir, output)?;
        let issued = authority.issue("server", &self.hosts, Of::Server)?;
        told(output, &authority.certificate(), &issued)?;
        output.hint("next: pactum ca client NAME, for each application and participant; docs/operations/security.md has all steps");
        Ok(Exit::Ok)
    }
}

impl Client {
    fn run(self, output: &Output) -> Result<Exit, Failure> {
        let Self { name, rights, identities: file, place } = self;
        if ["ca", "server"].contains(&name.as_str()) {
            return Err(Failure::usage(format!(
                "{name}.pem is a file of the authority's own: choose another name"
            )));
        }
        let mut identities = Identities::read_or_empty(&file)?;
        let listed = identities.listed().into_iter().find(|listed| listed.name == name);
        let is_new = listed.is_none();
        let in_certificate = match listed {
            Some(_) if rights.check().is_ok() => {
                let shown = file.display();
                return Err(Failure::new(Exit::Refused, format!("{name} is listed in {shown} already"))
                    .next("change its rights there, or leave them out here to renew only its certificate"));
            }
            Some(listed) if listed.certificate.is_empty() => {
                return Err(Failure::new(Exit::Refused, format!("{name} has a token, and no certificate"))
                    .next(format!("add certificate = \"{name}\" to its table in {}", file.display())));
            }
            Some(listed) => listed.certificate,
            None => {
                rights.check()?;
                let checked =
                    read(&name).map_err(|problem| Failure::usage(problem).next("choose another name"))?;
                identities.add(&name, &rights, Proof::Certificate(&checked), Timestamp::now());
                checked
            }
        };
        let authority = open(&place.dir, output)?;
        let issued = authority.issue(&name, &[in_certificate], Of::Client)?;
        if is_new {
            identities.write(&file)?;
        }
        told(output, &authority.certificate(), &issued)?;
        if is_new {
            output.hint(format_args!("{name} is in {}: set identities to that file", file.display()));
        }
        Ok(Exit::Ok)
    }
}

/// Opens the authority, and says if it is a new one: what another authority has signed is worth nothing here.
fn open(directory: &Path, output: &Output) -> Result<Authority, Failure> {
    let is_new = !directory.join("ca.key").exists();
    let authority = Authority::open_or_create(directory)?;
    if is_new {
        output.note(format_args!("made a new authority in {}", directory.display()));
    }
    Ok(authority)
}

/// Accepts a host name or an address, without a scheme or a port.
fn host(text: &str) -> Result<String, String> {
    let is_host = text.parse::<IpAddr>().is_ok() || (!text.contains("://") && read(text).is_ok());
    if is_host {
        Ok(text.to_owned())
    } else {
        Err("give a host name or an address, without a port".to_owned())
    }
}

fn told(output: &Output, ca: &Path, issued: &Issued) -> Result<(), Failure> {
    let Issued { certificate, key } = issued;
    if output.for_people() {
        let (certificate, key) = (certificate.display(), key.display());
        output.text(format_args!("{certificate} and {key}, valid for {VALID_DAYS} days"))
    } else {
        output.document(&serde_json::json!({ "ca": ca, "certificate": certificate, "key": key }))
    }
}
