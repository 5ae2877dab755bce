//! `pactum demo`: starts a complete system. This is the system of `demo transfer`:
//!
//! ```text
//!  pactum demo transfer (the application)        child processes, which run this program as well
//!   run ── workload ── HTTP with context ──────▶ bank-a ─┐ attach   each with its own database
//!     │                └────────────────────────▶ bank-b ─┤
//!     └─ SDK: begin, commit, outcome ──── gRPC ──▶ coordinator        with the decision log
//! ```
//!
//! * [`options`]: the command line. [`run`]: the sequence of events. [`place`]: the files or databases, and the final
//!   count of the money.
//! * [`process`]: starts children, reads their reports, and restarts killed ones. [`wire`]: the messages between parent
//!   and children. [`child`]: the main functions of the children. [`reporter`]: their reports. [`bank`]: the banks.
//! * [`workload`]: the transfers. [`steps`]: the log of each transaction's steps. [`summary`]: the results.
//! * [`secure`]: certificates and identities for `--secure`.
//! * [`outage`]: `demo outage`, in which operators can practise on transactions in trouble.
//!
//! A child ends when its stdin is closed. So no child outlives the command, even if the command is killed.

mod bank;
pub(crate) mod child;
mod options;
mod outage;
mod place;
mod process;
mod reporter;
mod run;
mod secure;
mod steps;
mod summary;
mod wire;
mod workload;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;

pub(crate) use options::Demo;

impl Demo {
    /// Runs the demo.
    pub(crate) async fn run(self, output: &Output) -> Result<Exit, Failure> {
        match self {
            Self::Transfer(transfer) => run::run(transfer, output).await,
            Self::Outage(outage) => outage::run(outage, output).await,
        }
    }
}
