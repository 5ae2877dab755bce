//! A child process, as `pactum bench` controls it.

use std::mem::discriminant;
use std::net::SocketAddr;
use std::time::Duration;

use pactum_process::{Child, Signal};
use pactum_terminal::{Context as _, Failure};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::wire::{CoordinatorOrders, Orders, Report};

/// The hidden subcommand that a child runs: [`crate::child`].
pub const SUBCOMMAND: &str = "bench-child";

/// A child that has not stopped by then is killed.
const STOP_WITHIN: Duration = Duration::from_secs(20);

/// A child process. Dropping it kills it.
#[derive(Debug)]
pub struct Process {
    name: String,
    child: Child,
    public: Option<SocketAddr>,
    admin: Option<SocketAddr>,
}

impl Process {
    /// Starts a child, and waits until it is ready.
    pub async fn start(name: impl Into<String>, orders: &Orders) -> Result<Self, Failure> {
        Self::start_as(SUBCOMMAND, name.into(), orders).await
    }

    /// The same for a child that runs another subcommand of this program.
    pub async fn start_as(subcommand: &str, name: String, orders: &impl Serialize) -> Result<Self, Failure> {
        let child = Child::again([subcommand]).context(format!("cannot start {name}"))?;
        let mut process = Self { name, child, public: None, admin: None };
        process.tell(orders)?;
        let said = process.hear().await?;
        let Report::Ready { public, admin } = said else { return Err(process.unexpected(&said)) };
        (process.public, process.admin) = (public, admin);
        Ok(process)
    }

    /// Starts a coordinator with default settings on the log at this URL.
    pub async fn coordinator(log: String) -> Result<Self, Failure> {
        let orders = CoordinatorOrders { log, prepare_record_after: None, identity: None };
        Self::start("coordinator", &Orders::Coordinator(orders)).await
    }

    /// Its name in messages.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Its process id.
    pub fn pid(&self) -> u32 {
        self.child.pid()
    }

    /// The URL at which a coordinator serves applications and participants.
    pub fn url(&self) -> Result<String, Failure> {
        self.url_at(self.public)
    }

    /// The URL at which a coordinator serves operators.
    pub fn admin_url(&self) -> Result<String, Failure> {
        self.url_at(self.admin)
    }

    fn url_at(&self, address: Option<SocketAddr>) -> Result<String, Failure> {
        let address =
            address.ok_or_else(|| Failure::failed(format!("{} did not report its address", self.name)))?;
        Ok(format!("http://{address}"))
    }

    /// Sends an order.
    pub fn tell(&self, order: &impl Serialize) -> Result<(), Failure> {
        self.child.order(order).context(format!("{} has ended", self.name))
    }

    /// Waits for its next report. A report of a failure is returned as an error.
    pub async fn hear(&mut self) -> Result<Report, Failure> {
        let ended = format!("{} has ended", self.name);
        match self.child.report().await.context(&ended)? {
            Some(Report::Failed { error }) => {
                Err(Failure::failed(format!("{} failed", self.name)).cause(error))
            }
            Some(report) => Ok(report),
            None => Err(Failure::failed(ended)),
        }
    }

    /// Waits for the child's next report, which must be of the same kind as `expected`.
    pub async fn expect(&mut self, expected: Report) -> Result<(), Failure> {
        let said = self.hear().await?;
        if discriminant(&said) == discriminant(&expected) { Ok(()) } else { Err(self.unexpected(&said)) }
    }

    /// Waits for the child's next report, which must be [`Report::Results`].
    pub async fn results<T: DeserializeOwned>(&mut self) -> Result<T, Failure> {
        let said = self.hear().await?;
        let Report::Results(results) = said else { return Err(self.unexpected(&said)) };
        serde_json::from_value(results).context(format!("the results of {} cannot be read", self.name))
    }

    /// The error for a report that was not expected.
    pub fn unexpected(&self, report: &Report) -> Failure {
        Failure::failed(format!("unexpected report from {}: {report:?}", self.name))
    }

    /// Stops it cleanly, and waits until it has ended.
    pub async fn stop(self) -> Result<(), Failure> {
        self.child.stop(STOP_WITHIN).await.map(drop).context(format!("{} did not stop", self.name))
    }

    /// Pauses or continues it. The process does not notice.
    pub fn signal(&self, signal: Signal) -> Result<(), Failure> {
        self.child.signal(signal).context(format!("cannot send a signal to {}", self.name))
    }

    /// Kills it with SIGKILL.
    pub async fn kill(mut self) -> Result<(), Failure> {
        self.child.kill().await.context(format!("cannot kill {}", self.name))
    }
}
