//! What all connections of a gateway share.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use pactum::__private::Servers;
use pactum::observe::Observer;
use pactum::{Pactum, Participant, TransactionId};
use pactum_core::vote::{AbortKind, AbortReason};
use pactum_proto::v1::FailureKind;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::database::Database;
use crate::database::postgres::{Cancel, Postgres};
use crate::escapes::Escapes;
use crate::exporter::Exporters;
use crate::metrics::{DatabaseMetrics, Metrics};
use crate::neighbours::{Neighbour, Neighbours, Way};
use crate::protocol::Report;
use crate::protocol::message::Field;
use crate::watch::Watch;

/// Added to the name of a database, it gives a session in which only branches may write.
pub(crate) const STRICT: &str = "_strict";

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

/// Who a client is.
#[derive(Clone, Debug, Default)]
pub(crate) struct Peer {
    /// The role as which it logs in. Empty until it has said that.
    pub(crate) login: Box<str>,
    /// `None` at a Unix socket.
    pub(crate) address: Option<IpAddr>,
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &*self.login {
            "" => f.write_str("a client")?,
            login => write!(f, "login {}", &login[..login.floor_char_boundary(64)])?,
        }
        self.address.map_or(Ok(()), |address| write!(f, " from {address}"))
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
    /// The logins that have had a branch here.
    pub(crate) takers: Mutex<BTreeSet<Box<str>>>,
}

impl Served {
    pub(crate) fn takers(&self) -> MutexGuard<'_, BTreeSet<Box<str>>> {
        self.takers.lock()
    }

    /// Tells the coordinators of an error that `client` has got. They hear its code only for a login that has had a branch
    /// here, so a report that meets its own connection limit pages nobody.
    pub(crate) fn note_failure(&self, kind: FailureKind, client: &Peer, error: &Report) {
        let [sqlstate, message] =
            [Field::Sqlstate, Field::Message].map(|field| error.field(field).unwrap_or_default());
        let text = format!("{client} at the gateway {}: {message}", pactum_guards::process::name());
        let reason = if self.takers().contains(&client.login) {
            AbortReason::of_statement(AbortKind::LocalFailure, &sqlstate, None, &text)
        } else {
            AbortReason::new(AbortKind::LocalFailure, &text)
        };
        self.database.resource().note_failure(kind, &reason);
    }

    /// For what only PostgreSQL can do.
    pub(crate) fn postgres(&self) -> Result<&Postgres, Report> {
        self.database.postgres().ok_or_else(|| {
            Report::error("0A000", &format!("this needs PostgreSQL, and {} is MySQL or MariaDB", self.name()))
                .hint("It has a port of its own, for Spring, SQLAlchemy and Go, and it has no snapshots.")
        })
    }

    pub(crate) fn name(&self) -> &str {
        self.database.name()
    }
}

/// A database with its participant.
#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) served: Arc<Served>,
    pub(crate) participant: Participant,
    /// It takes no new branches, and goes when it has none.
    pub(crate) is_leaving: bool,
}

#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) pactum: Pactum,
    pub(crate) options: Options,
    /// By their names.
    pub(crate) members: Mutex<BTreeMap<String, Member>>,
    pub(crate) servers: Servers,
    /// What is wrong in the list of databases.
    pub(crate) faults: tokio::sync::watch::Sender<Vec<String>>,
    /// Why no coordinator took transactions when they were last asked.
    pub(crate) coordinators_not_ready: tokio::sync::watch::Sender<Vec<String>>,
    pub(crate) neighbours: Neighbours,
    pub(crate) metrics: Metrics,
    /// One permit for each client.
    pub(crate) places: Semaphore,
    /// One permit for each request to cancel a statement at another gateway.
    pub(crate) foreign_cancels: Semaphore,
    /// One permit for each look at a database that leaves without ever having been attached.
    pub(crate) last_looks: Semaphore,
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
    pub(crate) fn database(&self, name: &[u8]) -> Result<Arc<Served>, Report> {
        let find =
            |name: &[u8]| Some(Arc::clone(&self.members().get(std::str::from_utf8(name).ok()?)?.served));
        find(name).or_else(|| find(name.strip_suffix(STRICT.as_bytes())?)).ok_or_else(|| {
            let problem =
                format!("the gateway has no database \"{}\"", name[..name.len().min(64)].escape_ascii());
            Report::error("3D000", &problem).hint("Use the name before the = in its option --database.")
        })
    }

    /// The other gateway on this machine at which the transaction has begun.
    pub(crate) async fn neighbour(&self, id: TransactionId) -> Option<Neighbour> {
        self.pactum.embedded_services()?;
        let attach_all = |way: &Way| self.members().values().all(|member| way.attach(&member.participant));
        self.neighbours.find(id.incarnation, self.pactum.cluster(), attach_all).await
    }

    pub(crate) async fn report_escapes(&self) {
        let report = |it: &Member| it.served.escapes.report(&it.served.database, &it.participant);
        let reports: Vec<_> = self.members().values().filter_map(report).collect();
        futures::future::join_all(reports).await;
    }

    pub(crate) fn databases(&self) -> Vec<Arc<Served>> {
        self.members().values().map(|member| Arc::clone(&member.served)).collect()
    }

    /// One database of PostgreSQL for each host and port.
    pub(crate) fn one_of_each_host(&self) -> Vec<Postgres> {
        let databases = self.databases().into_iter().filter_map(|served| served.database.postgres().cloned());
        databases.map(|it| (it.server().address(), it)).collect::<BTreeMap<_, _>>().into_values().collect()
    }

    pub(crate) fn members(&self) -> MutexGuard<'_, BTreeMap<String, Member>> {
        self.members.lock()
    }

    pub(crate) fn keys(&self) -> MutexGuard<'_, HashMap<Vec<u8>, Cancel>> {
        self.keys.lock()
    }
}
