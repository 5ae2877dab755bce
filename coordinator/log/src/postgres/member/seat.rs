//! Which database may answer at each address of a log on several servers.
//!
//! A majority is counted by addresses. That is right only if no database answers at two of them. So each new connection
//! shows who it has reached, before anything is written or remembered. A database is known by two *names*:
//!
//! * where it is: the system identifier, the object ids, and when its tables were made. Copies of a server's files have the
//!   same. Servers from one machine image differ in the time only.
//! * where its rows come from: when its tables were made, and the numbers of its audit. Dumps have the same, too.
//!
//! A name stays with the address at which this process saw it first, since answers from there may still be counted.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use pactum_core::id::Cluster;
use pactum_proto::audit::CHAIN_STEP;
use parking_lot::Mutex;

use crate::DecisionLogError;
use crate::postgres::connections::answer::watch;
use crate::postgres::connections::session::Session;
use crate::postgres::options::PostgresLogOptions;
use crate::postgres::rows::{self, get};
use crate::postgres::{migration, sql};

/// The most chains of audit entries. So their numbers stay below 2^53, and JSON can hold them.
const CHAINS: u64 = 9000;

/// What the addresses of one log have in common.
#[derive(Debug)]
struct Seats {
    addresses: Vec<String>,
    cluster: OnceLock<Cluster>,
    /// The place of each name.
    places: Mutex<BTreeMap<String, usize>>,
    /// The running server that each place has reached last.
    instances: Mutex<BTreeMap<usize, String>>,
    /// The highest chain of the audit that this process knows of.
    last_chain: AtomicU64,
}

/// One of the addresses of a log.
#[derive(Debug)]
pub(crate) struct Seat {
    all: Arc<Seats>,
    place: usize,
    is_refused: AtomicBool,
}

impl Seat {
    /// One for each of these servers.
    pub(crate) fn for_each(servers: &[PostgresLogOptions]) -> Vec<Arc<Self>> {
        let addresses = servers.iter().map(ToString::to_string).collect();
        let all = Arc::new(Seats {
            addresses,
            cluster: OnceLock::new(),
            places: Mutex::default(),
            instances: Mutex::default(),
            last_chain: AtomicU64::new(0),
        });
        let seat =
            |place| Arc::new(Self { all: Arc::clone(&all), place, is_refused: AtomicBool::new(false) });
        (0..servers.len()).map(seat).collect()
    }

    /// How many servers the log has.
    pub(crate) fn count(&self) -> usize {
        self.all.addresses.len()
    }

    /// The name of the log, once enough servers were found. It is the same for all seats.
    pub(crate) fn cluster(&self) -> &OnceLock<Cluster> {
        &self.all.cluster
    }

    /// Whether the latest connection has reached a wrong database. Older ones are then not used either.
    pub(crate) fn is_refused(&self) -> bool {
        self.is_refused.load(Ordering::Relaxed)
    }

    /// Remembers that the chain with this number of the audit is taken.
    pub(crate) fn saw_audit(&self, number: u64) {
        self.all.last_chain.fetch_max(number / CHAIN_STEP, Ordering::Relaxed);
    }

    /// The number before the first entry of a new chain. It is above the others while there is room, so that new entries
    /// are listed as the newest. The gap is random, since another process may admit another server at the same time.
    pub(crate) fn new_audit(&self) -> u64 {
        let gap = rand::random_range(10..60);
        let chain = self.all.last_chain.fetch_add(gap, Ordering::Relaxed) + gap;
        CHAIN_STEP * if chain < CHAINS { chain } else { rand::random_range(10..CHAINS) }
    }

    /// Whether another address leads to another database of the same running server.
    pub(crate) fn shares_its_server(&self) -> bool {
        let instances = self.all.instances.lock();
        let own = instances.get(&self.place);
        instances.iter().any(|(place, instance)| *place != self.place && Some(instance) == own)
    }

    /// Checks the database that a connection has reached.
    pub(crate) async fn check(&self, session: &mut Session) -> Result<(), DecisionLogError> {
        let statement = sqlx::query(sql::OCCUPANT).fetch_optional(&mut session.connection);
        let row = watch(session.limit, statement).await?.ok_or_else(rows::no_state)?;
        let (cluster, is_taken): (String, bool) = (get(&row, "cluster")?, get(&row, "is_taken")?);
        let checked = match self.cluster().get() {
            _ if !get::<bool>(&row, "is_member")? => Err(migration::log_of_its_own()),
            Some(ours) if is_taken && ours.to_string() != cluster => Err(of_another_log(&cluster, ours)),
            Some(_) | None => self.take(get(&row, "names")?),
        };
        self.is_refused.store(checked.is_err(), Ordering::Relaxed);
        checked?;
        self.saw_audit(get::<Option<i64>>(&row, "audit_from")?.unwrap_or(0).unsigned_abs());
        let instance = get(&row, "instance")?;
        self.all.instances.lock().insert(self.place, instance);
        Ok(())
    }

    fn take(&self, names: Vec<String>) -> Result<(), DecisionLogError> {
        let mut places = self.all.places.lock();
        if let Some(other) =
            names.iter().filter_map(|name| places.get(name)).find(|place| **place != self.place)
        {
            return Err(given_twice(&self.all.addresses[self.place], &self.all.addresses[*other]));
        }
        places.extend(names.into_iter().map(|name| (name, self.place)));
        Ok(())
    }
}

const EMPTY: &str = "the database is empty; check its address, then start a coordinator with all addresses, or run \
                     `pactum log migrate` with all of them";

const NOT_ADMITTED: &str =
    "the database is empty, and was not admitted yet; start a coordinator with all addresses";

/// The error of a command that finds no tables at an address, and may not make them.
pub(crate) fn empty() -> DecisionLogError {
    DecisionLogError::SchemaNotReady { problem: EMPTY.into() }
}

/// The error of a command that finds a new server, and only reads.
pub(crate) fn not_admitted_by_a_reader() -> DecisionLogError {
    DecisionLogError::SchemaNotReady { problem: NOT_ADMITTED.into() }
}

/// Whether it is one of these two errors.
pub(crate) fn is_empty(error: &DecisionLogError) -> bool {
    matches!(error, DecisionLogError::SchemaNotReady { problem } if [EMPTY, NOT_ADMITTED].contains(&problem.as_str()))
}

pub(crate) fn given_twice(this: &str, other: &str) -> DecisionLogError {
    let found = format!("given twice: {this} and {other} are one database, or either is a copy of the other");
    DecisionLogError::Refused { setting: "a server of the log", found, remedy: "give independent servers" }
}

pub(crate) fn of_another_log(found: &str, ours: &Cluster) -> DecisionLogError {
    refused(format!("one of the log {found}, and the others are of {ours}"), "give the servers of one log")
}

pub(crate) fn refused(found: String, remedy: &'static str) -> DecisionLogError {
    DecisionLogError::Refused { setting: "the log's servers", found, remedy }
}
