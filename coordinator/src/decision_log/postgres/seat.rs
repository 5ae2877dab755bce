//! Which database may answer at each address of a log on several servers.
//!
//! A majority is counted by addresses. That is right only if no database answers at two of them. So each new connection
//! shows who it has reached, before anything is written or remembered. A database is known by two *names*:
//!
//! * where it is: the system identifier and the object ids. Copies of a server's files have the same.
//! * where its rows come from: when its tables were made, and the numbers of its audit. Dumps have the same, too.
//!
//! A name stays with the address at which this process saw it first, since answers from there may still be counted.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use pactum_core::id::Cluster;

use super::rows::{self, get};
use super::session::Session;
use super::{PostgresLogOptions, migration, sql};
use crate::decision_log::DecisionLogError;

/// What the addresses of one log have in common.
#[derive(Debug)]
struct Seats {
    addresses: Vec<String>,
    cluster: OnceLock<Cluster>,
    /// The place of each name.
    places: Mutex<BTreeMap<String, usize>>,
}

/// One of the addresses of a log.
#[derive(Debug)]
pub(in crate::decision_log) struct Seat {
    all: Arc<Seats>,
    place: usize,
    is_refused: AtomicBool,
}

impl Seat {
    /// One for each of these servers.
    pub(in crate::decision_log) fn for_each(servers: &[PostgresLogOptions]) -> Vec<Arc<Self>> {
        let addresses = servers.iter().map(ToString::to_string).collect();
        let all = Arc::new(Seats { addresses, cluster: OnceLock::new(), places: Mutex::default() });
        let seat =
            |place| Arc::new(Self { all: Arc::clone(&all), place, is_refused: AtomicBool::new(false) });
        (0..servers.len()).map(seat).collect()
    }

    /// How many servers the log has.
    pub(in crate::decision_log) fn count(&self) -> usize {
        self.all.addresses.len()
    }

    /// The name of the log, once enough servers were found. It is the same for all seats.
    pub(in crate::decision_log) fn cluster(&self) -> &OnceLock<Cluster> {
        &self.all.cluster
    }

    /// Whether the latest connection has reached a wrong database. Older ones are then not used either.
    pub(in crate::decision_log) fn is_refused(&self) -> bool {
        self.is_refused.load(Ordering::Relaxed)
    }

    /// Checks the database that a connection has reached.
    pub(super) async fn check(&self, session: &mut Session) -> Result<(), DecisionLogError> {
        let statement = sqlx::query(sql::OCCUPANT).fetch_optional(&mut session.connection);
        let row = session.notices.watch(session.limit, statement).await?.ok_or_else(rows::no_state)?;
        let (cluster, is_taken): (String, bool) = (get(&row, "cluster")?, get(&row, "is_taken")?);
        let checked = match self.cluster().get() {
            _ if !get::<bool>(&row, "is_member")? => Err(migration::log_of_its_own()),
            Some(ours) if is_taken && ours.to_string() != cluster => Err(of_another_log(&cluster, ours)),
            Some(_) | None => self.take(get(&row, "names")?),
        };
        self.is_refused.store(checked.is_err(), Ordering::Relaxed);
        checked
    }

    fn take(&self, names: Vec<String>) -> Result<(), DecisionLogError> {
        let mut places = self.all.places.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(other) =
            names.iter().filter_map(|name| places.get(name)).find(|place| **place != self.place)
        {
            let (this, other) = (&self.all.addresses[self.place], &self.all.addresses[*other]);
            let found =
                format!("given twice: {this} and {other} are one database, or either is a copy of the other");
            let remedy = "give independent servers";
            return Err(DecisionLogError::Refused { setting: "a server of the log", found, remedy });
        }
        places.extend(names.into_iter().map(|name| (name, self.place)));
        Ok(())
    }
}

pub(in crate::decision_log) fn of_another_log(found: &str, ours: &Cluster) -> DecisionLogError {
    refused(format!("one of the log {found}, and the others are of {ours}"), "give the servers of one log")
}

pub(in crate::decision_log) fn refused(found: String, remedy: &'static str) -> DecisionLogError {
    DecisionLogError::Refused { setting: "the log's servers", found, remedy }
}
