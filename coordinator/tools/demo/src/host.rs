//! What a demo leaves to the command, so that it is done as in the other subcommands.

use std::path::Path;

use futures::future::LocalBoxFuture;
use pactum_coordinator::{Config, Coordinator};
use pactum_documents::TransactionView;
use pactum_terminal::Failure;

/// The program that runs a demo.
pub trait Host {
    /// Starts a coordinator, and returns when it accepts transactions.
    fn serve(&self, config: Config) -> LocalBoxFuture<'_, Result<Coordinator, Failure>>;

    /// Makes an authority in the directory (`ca.pem`), a certificate for a server on 127.0.0.1 (`server.pem` and
    /// `server.key`), and one for each party (`NAME.pem` and `NAME.key`). Writes the parties' rights to `identities`.
    ///
    /// # Errors
    /// A file cannot be written.
    fn certify(&self, directory: &Path, parties: &[Party], identities: &Path) -> Result<(), Failure>;

    /// One line about a transaction.
    fn describe(&self, transaction: &TransactionView) -> String;
}

/// A client of the demo's coordinator, with its name.
#[derive(Clone, Copy, Debug)]
pub enum Party {
    /// Commits transactions, and may view them on the admin address.
    Application(&'static str),
    /// Answers for the resource of its own name.
    Participant(&'static str),
}
