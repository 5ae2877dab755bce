//! Starts a temporary PostgreSQL server, the coordinator and both services, each as a process of its own.

use std::net::SocketAddr;
use std::os::unix::process::ExitStatusExt as _;

use anyhow::{Context as _, ensure};
use pactum_postgres_server::PostgresServer;
use pactum_process::{Child, Signal, free_address};
use tempfile::TempDir;
use tokio::process::Command;
use tokio::time::timeout;

use crate::PATIENCE;
use crate::books::Books;

/// Everything that was started. Dropping it ends the processes and removes their files, in the order of the fields.
pub(crate) struct Stage {
    pub(crate) inventory: Process,
    pub(crate) ledger: Process,
    pub(crate) coordinator: Process,
    pub(crate) books: Books,
    _postgres: PostgresServer,
    _invoices: TempDir,
}

impl Stage {
    pub(crate) async fn start() -> anyhow::Result<Self> {
        // This server has max_prepared_transactions above zero, which PREPARE TRANSACTION needs.
        let postgres = tokio::task::spawn_blocking(PostgresServer::start).await??;
        let decisions = postgres.create_database("decisions")?;
        let goods = postgres.create_database("inventory")?;
        let money = postgres.create_database("ledger")?;
        let invoices = tempfile::tempdir()?;
        let books = Books::create(&goods, &money, invoices.path()).await?;

        let coordinator = Process::start("coordinator", &[("DATABASE_URL", &decisions)]).await?;
        let url = format!("http://{}", coordinator.address);
        let inventory =
            Process::start("inventory", &[("DATABASE_URL", &goods), ("COORDINATOR", &url)]).await?;
        let directory = invoices.path().to_str().context("the temporary directory's path is not UTF-8")?;
        let settings = [("DATABASE_URL", money.as_str()), ("COORDINATOR", &url), ("INVOICES", directory)];
        let ledger = Process::start("ledger", &settings).await?;
        Ok(Self { inventory, ledger, coordinator, books, _postgres: postgres, _invoices: invoices })
    }
}

/// This program, started again as one of the servers.
pub(crate) struct Process {
    pub(crate) role: &'static str,
    pub(crate) address: SocketAddr,
    command: Command,
    child: Child,
}

impl Process {
    async fn start(role: &'static str, settings: &[(&str, &str)]) -> anyhow::Result<Self> {
        let address = free_address();
        let mut command = Command::new(std::env::current_exe()?);
        command.arg(role).env("LISTEN", address.to_string()).envs(settings.iter().copied());
        let child = Child::start(&mut command)?;
        let mut process = Self { role, address, command, child };
        process.ready().await?;
        Ok(process)
    }

    /// Has the process killed when it next reaches this step.
    pub(crate) async fn set_trap(&mut self, step: &str) -> anyhow::Result<()> {
        self.child.order(&step)?;
        self.ready().await
    }

    /// Waits until the process is killed.
    pub(crate) async fn killed(&mut self) -> anyhow::Result<()> {
        let ended = timeout(PATIENCE, self.child.ended()).await;
        let status = ended.with_context(|| format!("the {} has not reached its trap", self.role))??;
        ensure!(status.signal() == Some(Signal::KILL.as_raw()), "the {} has ended with {status}", self.role);
        Ok(())
    }

    /// Runs the same command again, as a supervisor would.
    pub(crate) async fn restart(&mut self) -> anyhow::Result<()> {
        self.child = Child::start(&mut self.command)?;
        self.ready().await
    }

    async fn ready(&mut self) -> anyhow::Result<()> {
        let heard = timeout(PATIENCE, self.child.hear()).await;
        let line = heard.with_context(|| format!("the {} does not answer", self.role))??;
        ensure!(line.as_deref() == Some("ready"), "the {} has failed", self.role);
        Ok(())
    }
}
