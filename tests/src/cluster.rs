//! A coordinator inside this process, with its own log, and the banks and applications that connect to it.
//!
//! Tests that kill processes use [`process`](crate::process).

use std::time::Duration;

use pactum::Pactum;
use pactum_coordinator::{Config, Coordinator, Listeners, open_log};
use pactum_postgres_server::PostgresServer;
use pactum_test_kit::Proxy;
use pactum_test_kit::postgres;

use crate::bank::{self, Bank, Books};

/// A coordinator with its log.
#[derive(Debug)]
pub struct Cluster {
    /// The coordinator.
    pub coordinator: Coordinator,
    /// The URL of its log.
    pub log_url: String,
}

/// The settings for tests: loopback addresses, free ports, and defaults for everything else.
pub fn config() -> Config {
    Config {
        listen: ([127, 0, 0, 1], 0).into(),
        admin_listen: ([127, 0, 0, 1], 0).into(),
        finished_bound: Duration::from_secs(30),
        // The record of an undecided transaction also contains the gid. It would meet faults that wait for the gid.
        prepare_record_after: Duration::from_mins(10),
        ..Config::default()
    }
}

/// Creates an empty database for a log on the shared server, and returns its URL.
pub fn new_log() -> String {
    postgres::database(postgres::shared(), "log")
}

impl Cluster {
    /// A coordinator on a fresh log on the shared server.
    pub async fn start() -> Self {
        Self::start_on(&new_log(), config()).await
    }

    /// A coordinator on the log at this URL.
    ///
    /// # Panics
    /// The coordinator does not start.
    pub async fn start_on(log_url: &str, mut config: Config) -> Self {
        if config.listen.port() == 0 {
            // Its clients call again when it is gone, and must not reach another test.
            config.listen.set_port(pactum_process::free_port());
        }
        let log = open_log(log_url).await.expect("the log opens");
        let listeners = Listeners::bind(&config).await.expect("loopback ports can be had");
        let coordinator = Coordinator::start(listeners, log, config).expect("the coordinator starts");
        coordinator.ready().await;
        Self { coordinator, log_url: log_url.to_owned() }
    }

    /// A bank with this name and a new database on the shared server.
    pub async fn bank(&self, name: &str) -> Bank {
        self.bank_on(postgres::shared(), name, false).await
    }

    /// A bank whose participant reaches its database through the returned proxy. Its books are read directly.
    pub async fn bank_behind_proxy(&self, name: &str, markers: bool) -> (Bank, Proxy) {
        let server = postgres::shared();
        let url = bank::database(server, name).await;
        let proxy = Proxy::start(server.port()).await;
        let coordinator = self.coordinator.public_url();
        let mut bank = Bank::start(name, &proxy.url(&url), &coordinator, markers).await;
        bank.books = Books::open(&url);
        (bank, proxy)
    }

    /// A bank whose participant reaches this coordinator through the returned proxy.
    pub async fn bank_behind_stream(&self, name: &str) -> (Bank, Proxy) {
        let stream = Proxy::start(self.coordinator.public_addr().port()).await;
        let url = bank::database(postgres::shared(), name).await;
        (Bank::start(name, &url, &format!("http://{}", stream.address()), false).await, stream)
    }

    /// A bank with marker tables.
    pub async fn bank_with_markers(&self, name: &str) -> Bank {
        self.bank_on(postgres::shared(), name, true).await
    }

    /// A bank with this name and a new database on this server.
    pub async fn bank_on(&self, server: &PostgresServer, name: &str, markers: bool) -> Bank {
        let url = bank::database(server, name).await;
        Bank::start(name, &url, &self.coordinator.public_url(), markers).await
    }

    /// An application that stops asking for an outcome soon after the transaction's deadline.
    ///
    /// # Panics
    /// It cannot connect.
    pub async fn impatient_application(&self) -> Pactum {
        let builder =
            Pactum::builder_strict([self.coordinator.public_url()]).grace(Duration::from_millis(500));
        builder.connect().await.expect("the application connects")
    }

    /// An application.
    ///
    /// # Panics
    /// It cannot connect.
    pub async fn application(&self) -> Pactum {
        Pactum::connect_strict(self.coordinator.public_url()).await.expect("the application connects")
    }
}
