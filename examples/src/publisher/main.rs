//! Two services with mutual TLS, each a process of its own:
//!
//! * `publisher attach NAME COORDINATOR CERTS` is a participant. Its resource is a directory of files, both
//!   with this name.
//! * `publisher publish NAME COORDINATOR CERTS TEXT RESOURCE...` is an application. It publishes a text in
//!   all of these directories, or in none.
//!
//! Each proves who it is with the certificate `CERTS/NAME.pem`. docs/operations/security.md makes the certificates and
//! starts all processes.

#![allow(clippy::print_stdout, reason = "the example prints its results")]

use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use pactum::{Pactum, Participant, Tls};
use pactum_examples::full_resource::FileResource;

/// The file that is published.
const FILE: &str = "menu.txt";

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    match arguments.as_slice() {
        ["attach", name, coordinator, certs] => attach(name, coordinator, Path::new(certs)).await,
        ["publish", name, coordinator, certs, text, resources @ ..] => {
            publish(coordinator, identity(Path::new(certs), name), text, resources).await
        }
        _ => bail!(
            "usage: publisher attach NAME COORDINATOR CERTS, or publish NAME COORDINATOR CERTS TEXT RESOURCE..."
        ),
    }
}

/// The files are read again for each connection, so they can be renewed while the process runs.
fn identity(certs: &Path, name: &str) -> Tls {
    let file = |ending| certs.join(format!("{name}.{ending}"));
    Tls::file(certs.join("ca.pem")).identity_files(file("pem"), file("key"))
}

async fn attach(name: &str, coordinator: &str, certs: &Path) -> anyhow::Result<()> {
    let files = FileResource::open(name, Path::new(name), 64 * 1024)?;
    let builder = Participant::builder_strict([coordinator]).tls(identity(certs, name));
    let participant = builder.resource(files).start().await?;
    participant.attached().await;
    println!("{name} is attached");
    tokio::signal::ctrl_c().await.context("no signal can be received")?;
    participant.shutdown().await;
    Ok(())
}

async fn publish(coordinator: &str, identity: Tls, text: &str, resources: &[&str]) -> anyhow::Result<()> {
    let pactum = Pactum::builder_strict([coordinator]).tls(identity).connect().await?;
    let payload = format!("{FILE}\n{text}");
    let submit = resources
        .iter()
        .fold(pactum.submit(), |submit, resource| submit.operation(*resource, "publish", payload.clone()));
    let outcome = submit.outcome().await?;
    println!("{outcome:?}");
    ensure!(outcome.is_committed(), "nothing was published");
    Ok(())
}
