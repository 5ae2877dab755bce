//! The arguments of `pactum conformance`.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::time::Duration;

use clap::Args;

const EXAMPLE: &str = "\
Example:
  pactum conformance --database postgres://me:secret@localhost/shop \\
    --work 'curl -si -X POST -H \"pactum-context: $PACTUM_CONTEXT\" localhost:8000/buy' -- python service.py

It prints held, broken or not checked for each rule, and what happened if one is broken. Exits with 1 if one is broken.";

/// The participant, and what to check.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLE)]
pub struct Conformance {
    /// Shell command that does work in one branch. It gets the transaction in `PACTUM_CONTEXT`, and prints the headers
    /// of the response
    #[arg(long, value_name = "COMMAND", required_unless_present = "list")]
    pub(crate) work: Option<String>,
    /// The same for work in which a statement fails, and the service ignores the error
    #[arg(long, value_name = "COMMAND")]
    pub(crate) failing_work: Option<String>,
    /// The same for work that commits the local transaction itself, and then goes on in a new one
    #[arg(long, value_name = "COMMAND")]
    pub(crate) ending_work: Option<String>,
    /// The same for work that writes in a branch and never hands it over, while the service answers with success
    #[arg(long, value_name = "COMMAND")]
    pub(crate) abandoned_work: Option<String>,
    /// URL of the participant's PostgreSQL database. Many rules cannot be checked without it
    #[arg(long, value_name = "URL", env = "PACTUM_CONFORMANCE_DATABASE", hide_env_values = true)]
    pub(crate) database: Option<String>,
    /// Address of the coordinator, for programs that do not read it from `PACTUM_COORDINATOR`
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:0")]
    pub(crate) listen: SocketAddr,
    /// How long to wait for something that the participant must do
    #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = pactum_terminal::duration)]
    pub(crate) patience: Duration,
    /// Check only this rule; can be repeated
    #[arg(long, value_name = "NAME")]
    pub(crate) rule: Vec<String>,
    /// Print the rules, and check nothing
    #[arg(long)]
    pub(crate) list: bool,
    /// Command that starts the participant, with its arguments
    #[arg(last = true, value_name = "PROGRAM", required_unless_present = "list")]
    pub(crate) program: Vec<OsString>,
}
