//! State that outlives the hosts: the banks' stores, all transfers, and the last report of each process.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use pactum::{Branch, TransactionId};
use parking_lot::{Mutex, MutexGuard};

use crate::bank::{Change, Store};
use crate::plan::Plan;

/// Accounts in each bank: few, so that transfers compete for them.
pub const ACCOUNTS: u32 = 24;

/// The first balance of each account.
pub const BALANCE: i64 = 1_000;

/// How an application was answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// There is no answer yet, or the application has ended.
    None,
    /// The transfer has committed.
    Committed,
    /// It has not committed, and never will.
    Aborted(String),
    /// It may have committed.
    Unknown(String),
}

/// One transfer.
#[derive(Clone, Debug)]
pub struct Transfer {
    /// Its number.
    pub number: u64,
    /// Its changes, each with the index of the bank.
    pub legs: Vec<(usize, Change)>,
    /// Its transaction, if the application knows it.
    pub id: Option<TransactionId>,
    /// The branches that the request to commit named.
    pub branches: Vec<Branch>,
    /// The answer.
    pub answer: Answer,
    /// Whether the application requested the commit.
    pub should_commit: bool,
}

/// The report of a running process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Unfinished transactions of a coordinator.
    pub open: usize,
    /// Violations of the protocol that the process has noticed.
    pub violations: u64,
    /// Coordinators to which a bank is attached.
    pub attached: usize,
    /// How often the process has been started.
    pub run: u64,
    /// Whether an application has finished all its transfers.
    pub idle: bool,
}

/// The parts of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Transfers with faults.
    Faults,
    /// No faults and no new transfers.
    Healed,
    /// New transfers, which must commit.
    AsNew,
}

/// The state that all hosts share.
#[derive(Debug)]
pub struct World {
    /// The plan of the run.
    pub plan: Plan,
    /// The banks.
    pub banks: Vec<Arc<Mutex<Store>>>,
    inner: Mutex<Inner>,
    /// How often each step of the protocol was reached.
    steps: Mutex<BTreeMap<String, u64>>,
    violations: AtomicU64,
}

#[derive(Debug)]
struct Inner {
    phase: Phase,
    transfers: Vec<Transfer>,
    /// Transfers that each application has begun in this phase.
    begun: BTreeMap<usize, u32>,
    reports: BTreeMap<String, Report>,
    runs: BTreeMap<String, u64>,
    told_to_stop: Vec<String>,
    /// The bank and the session of each participant's process.
    sessions: BTreeMap<String, (usize, u64)>,
}

/// Locks a mutex, also after another thread has panicked. The run has failed then anyway.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

impl World {
    /// The state at the start of a run.
    pub fn new(plan: Plan) -> Arc<Self> {
        let bank = |_| Arc::new(Mutex::new(Store::new(ACCOUNTS as usize, BALANCE, plan.flaw)));
        let inner = Inner {
            phase: Phase::Faults,
            transfers: Vec::new(),
            begun: BTreeMap::new(),
            reports: BTreeMap::new(),
            runs: BTreeMap::new(),
            told_to_stop: Vec::new(),
            sessions: BTreeMap::new(),
        };
        Arc::new(Self {
            banks: (0..plan.banks).map(bank).collect(),
            inner: Mutex::new(inner),
            steps: Mutex::default(),
            violations: AtomicU64::new(0),
            plan,
        })
    }

    /// A process starts on this host. Returns how often that has happened.
    pub fn started(&self, host: &str) -> u64 {
        let mut inner = lock(&self.inner);
        let run = inner.runs.entry(host.to_owned()).or_default();
        *run += 1;
        *run
    }

    /// A participant's process opened a session at its bank.
    pub fn connected(&self, host: &str, bank: usize, session: u64) {
        lock(&self.inner).sessions.insert(host.to_owned(), (bank, session));
    }

    /// The process of this host has ended.
    pub fn gone(&self, host: &str) {
        let mut inner = lock(&self.inner);
        inner.reports.remove(host);
        inner.told_to_stop.retain(|told| told != host);
        if let Some((bank, session)) = inner.sessions.remove(host) {
            lock(&self.banks[bank]).disconnect(session);
        }
    }

    /// Stores the report of a process.
    pub fn report(&self, host: &str, report: Report) {
        self.violations.fetch_max(report.violations, Ordering::Relaxed);
        lock(&self.inner).reports.insert(host.to_owned(), report);
    }

    /// The last report of the process on this host.
    pub fn reported(&self, host: &str) -> Option<Report> {
        lock(&self.inner).reports.get(host).cloned()
    }

    /// The most violations that one process has noticed.
    pub fn violations(&self) -> u64 {
        self.violations.load(Ordering::Relaxed)
    }

    /// Asks the process of this host to stop.
    pub fn tell_to_stop(&self, host: &str) {
        lock(&self.inner).told_to_stop.push(host.to_owned());
    }

    /// Whether this process was asked to stop.
    pub fn is_told_to_stop(&self, host: &str) -> bool {
        lock(&self.inner).told_to_stop.iter().any(|told| told == host)
    }

    /// The current part of the run.
    pub fn phase(&self) -> Phase {
        lock(&self.inner).phase
    }

    /// Begins the next part of the run.
    pub fn set_phase(&self, phase: Phase) {
        let mut inner = lock(&self.inner);
        inner.phase = phase;
        inner.begun.clear();
        for report in inner.reports.values_mut() {
            report.idle = false;
        }
    }

    /// Begins another transfer of this application and returns its number. `None` if it has made `most` already.
    pub fn may_begin(&self, application: usize, most: u32) -> Option<u64> {
        let mut inner = lock(&self.inner);
        let number = inner.transfers.len() as u64;
        let begun = inner.begun.entry(application).or_default();
        if *begun >= most {
            return None;
        }
        *begun += 1;
        inner.transfers.push(Transfer {
            number,
            legs: Vec::new(),
            id: None,
            branches: Vec::new(),
            answer: Answer::None,
            should_commit: false,
        });
        Some(number)
    }

    /// Changes the record of a transfer.
    pub fn note(&self, number: u64, note: impl FnOnce(&mut Transfer)) {
        let mut inner = lock(&self.inner);
        let place = usize::try_from(number).unwrap_or(usize::MAX);
        if let Some(transfer) = inner.transfers.get_mut(place) {
            note(transfer);
        }
    }

    /// All transfers so far.
    pub fn transfers(&self) -> Vec<Transfer> {
        lock(&self.inner).transfers.clone()
    }

    /// Counts a step of the protocol.
    pub fn step(&self, side: &str, name: &str) {
        *lock(&self.steps).entry(format!("{side}@{name}")).or_default() += 1;
    }

    /// How often a step, `side@name`, was reached.
    pub fn steps(&self, name: &str) -> u64 {
        lock(&self.steps).get(name).copied().unwrap_or(0)
    }
}
