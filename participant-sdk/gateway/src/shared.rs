//! What all connections of a gateway share.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use pactum::observe::Observer;
use pactum::{Pactum, Participant, TransactionId};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::database::{Cancel, Database};
use crate::escapes::Escapes;
use crate::exporter::Exporters;
use crate::metrics::{DatabaseMetrics, Metrics};
use crate::neighbours::{Neighbour, Neighbours};
use crate::protocol::Report;
use crate::watch::Watch;

/// Added to the name of a database, it gives a session in which only branches may write.
const STRICT: &[u8] = b"_strict";

/// The settings of a gateway. Change those of [`Options::default`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Options {
    /// The timeout of `pactum.begin()` without an argument.
    pub timeout: Duration,
    /// The most clients at once.
    pub connections_max: usize,
    /// How long a [stop](crate::Gateway::stop) waits for its clients.
    pub drain: Duration,
    /// Lets clients in for which the database asks no password. Everyone who reaches the gateway can then use these logins.
    pub unsafe_trust: bool,
    /// Gets each step of the participants, for tests.
    pub observer: Observer,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            timeout: Duration::from_secs(30),
            connections_max: 4096,
            drain: Duration::from_secs(10),
            unsafe_trust: false,
            observer: Observer::default(),
        }
    }
}

/// One database of a running gateway.
#[derive(Debug)]
pub(crate) struct Served {
    pub(crate) database: Database,
    pub(crate) metrics: DatabaseMetrics,
    pub(crate) watch: Watch,
    pub(crate) escapes: Escapes,
    pub(crate) exporters: Exporters,
}

impl Served {
    pub(crate) fn name(&self) -> &str {
        self.database.name()
    }
}

#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) pactum: Pactum,
    pub(crate) options: Options,
    pub(crate) databases: Vec<Arc<Served>>,
    /// One for each database, in their order.
    pub(crate) participants: Mutex<Vec<Participant>>,
    /// Why no coordinator took transactions when they were last asked.
    pub(crate) coordinators_not_ready: tokio::sync::watch::Sender<Vec<String>>,
    pub(crate) neighbours: Neighbours,
    pub(crate) metrics: Metrics,
    /// One permit for each client.
    pub(crate) places: Semaphore,
    /// One permit for each request to cancel a statement at another gateway.
    pub(crate) foreign_cancels: Semaphore,
    /// Set if a task has panicked that all clients need.
    pub(crate) failure: OnceLock<String>,
    /// The open branches from before the stop, which closes this.
    pub(crate) branches: TaskTracker,
    /// No connection is accepted, and sessions end when a pool checks them.
    pub(crate) leaving: CancellationToken,
    /// Sessions end when they are idle.
    pub(crate) closing: CancellationToken,
    /// The sessions, by the key that their server gave them.
    pub(crate) keys: Mutex<HashMap<Vec<u8>, Cancel>>,
}

impl Shared {
    /// The database that a client means by this name.
    pub(crate) fn database(&self, name: &[u8]) -> Result<&Arc<Served>, Report> {
        let find = |name| self.databases.iter().find(|served| served.name().as_bytes() == name);
        find(name).or_else(|| find(name.strip_suffix(STRICT)?)).ok_or_else(|| {
            let problem =
                format!("the gateway has no database \"{}\"", name[..name.len().min(64)].escape_ascii());
            Report::error("3D000", &problem).hint("Use the name before the = in its option --database.")
        })
    }

    /// The other gateway on this machine at which the transaction has begun.
    pub(crate) async fn neighbour(&self, id: TransactionId) -> Option<Neighbour> {
        self.pactum.embedded_services()?;
        self.neighbours.find(id.incarnation, self.pactum.cluster(), &self.participants).await
    }

    pub(crate) async fn report_escapes(&self) {
        let report = |(served, participant): (&Arc<Served>, &Participant)| {
            served.escapes.report(&served.database, participant)
        };
        let reports: Vec<_> = self.databases.iter().zip(&*self.participants()).filter_map(report).collect();
        futures::future::join_all(reports).await;
    }

    /// No panic is possible while the lock is held.
    pub(crate) fn participants(&self) -> MutexGuard<'_, Vec<Participant>> {
        self.participants.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// No panic is possible while the lock is held.
    pub(crate) fn keys(&self) -> MutexGuard<'_, HashMap<Vec<u8>, Cancel>> {
        self.keys.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
