//! `pactum demo`: what the crate `pactum-demo` needs from the other subcommands.

use std::path::Path;

use futures::future::LocalBoxFuture;
use jiff::Timestamp;
use pactum_coordinator::{Config, Coordinator};
use pactum_demo::Party;
use pactum_documents::TransactionView;

use crate::authority::{Authority, Of};
use crate::failure::Failure;
use crate::identities::{Identities, Proof, Rights, Role};
use crate::output::transaction;
use crate::server::Running;

/// This command, as the host of a demo.
#[derive(Debug)]
pub(crate) struct Host;

impl pactum_demo::Host for Host {
    fn serve(&self, config: Config) -> LocalBoxFuture<'_, Result<Coordinator, Failure>> {
        Box::pin(async { Running::start(config).await.map(Running::into_coordinator) })
    }

    fn certify(&self, directory: &Path, parties: &[Party], file: &Path) -> Result<(), Failure> {
        let authority = Authority::open_or_create(directory)?;
        authority.issue("server", &["127.0.0.1".to_owned()], Of::Server)?;
        let mut identities = Identities::read_or_empty(file)?;
        for party in parties {
            let (name, rights) = match *party {
                Party::Application(name) => {
                    (name, Rights { role: Some(Role::Viewer), application: true, ..Rights::default() })
                }
                Party::Participant(name) => {
                    (name, Rights { resources: vec![name.to_owned()], ..Rights::default() })
                }
            };
            authority.issue(name, &[name.to_owned()], Of::Client)?;
            identities.add(name, &rights, Proof::Certificate(name), Timestamp::now());
        }
        identities.write(file)
    }

    fn describe(&self, transaction: &TransactionView) -> String {
        transaction::watch_line(transaction)
    }
}
