//! Counts the faults of a run, and collects violations.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use pactum::Incarnation;
use parking_lot::{Mutex, MutexGuard};

use super::journal::now;
use super::targets::Counters;

/// The kill of a coordinator, with all incarnations that it had.
#[derive(Clone, Debug)]
pub(crate) struct Death {
    pub(crate) coordinator: String,
    pub(crate) at: Instant,
    pub(crate) incarnations: Vec<Incarnation>,
}

/// A fault of one of the log's servers. Times are in milliseconds since 1970.
#[derive(Clone, Debug)]
pub(crate) struct LogFault {
    pub(crate) harm: &'static str,
    pub(crate) server: &'static str,
    pub(crate) from: u64,
    /// When it was given back.
    pub(crate) to: u64,
    /// When it voted again on the transactions of all coordinators.
    pub(crate) until: u64,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Counts {
    /// Commits that applications were told of.
    pub(crate) committed: u64,
    /// Commits that a branch has written together with its work.
    pub(crate) last_branches: u64,
    /// Transfers that were refused for their flaw, by the sort of application, the way and the flaw.
    pub(crate) refusals: BTreeMap<String, u64>,
    /// Sums over all banks, in a snapshot.
    pub(crate) right_sums: u64,
    pub(crate) refused_sums: u64,
    /// SIGKILLs of coordinators, banks and applications.
    pub(crate) kills: u64,
    /// The same by crash point. `random`: at no crash point.
    pub(crate) kills_at: BTreeMap<String, u64>,
    /// Kills of processes with a transaction between its first Prepare and its last acknowledgement.
    pub(crate) kills_mid_commit: BTreeMap<String, u64>,
    pub(crate) postgres_kills: u64,
    pub(crate) mariadb_kills: u64,
    /// Kills of the banks' servers, by server and by the step at which a process of the bank was stopped.
    pub(crate) server_kills_at: BTreeMap<String, u64>,
    /// SIGSTOPs, each longer than the lease.
    pub(crate) pauses: u64,
    pub(crate) network_faults: u64,
    /// Wrong addresses of a bank's server at which a process has connected.
    pub(crate) wrong_bank_addresses: u64,
    /// The same for the log's servers, if it has several.
    pub(crate) wrong_log_addresses: u64,
    /// Faults of the log's servers, if it has several.
    pub(crate) log_faults: Vec<LogFault>,
    /// Times without other faults or their effects, each with its begin and end.
    pub(crate) calm: Vec<(u64, u64)>,
    /// Descriptions of violations during the run.
    pub(crate) violations: Vec<String>,
    /// Kills of coordinators whose recovery is not measured yet.
    pub(crate) deaths: Vec<Death>,
    /// Unexpected events that are no violation.
    pub(crate) notes: Vec<String>,
}

impl Counts {
    /// The counters of a run with these faults and so many transfers.
    pub(super) fn counters(&self, transactions: u64, committed: u64) -> Counters {
        let servers = |harm: &str| self.log_faults.iter().filter(|fault| fault.harm == harm).count() as u64;
        Counters::from([
            ("transactions", transactions),
            ("committed", committed),
            ("last_branches", self.last_branches),
            ("refusals", self.refusals.values().sum()),
            ("refusal_kinds", self.refusals.len() as u64),
            ("right_sums", self.right_sums),
            ("refused_sums", self.refused_sums),
            ("kills", self.kills),
            ("kills_mid_commit", self.kills_mid_commit.values().sum()),
            ("crash_points", self.kills_mid_commit.values().filter(|met| **met > 0).count() as u64),
            ("postgres_kills", self.postgres_kills),
            ("mariadb_kills", self.mariadb_kills),
            ("pauses", self.pauses),
            ("network_faults", self.network_faults),
            ("wrong_bank_addresses", self.wrong_bank_addresses),
            ("wrong_log_addresses", self.wrong_log_addresses),
            ("server_faults", self.log_faults.len() as u64),
            ("servers_killed", servers("killed")),
            ("servers_paused", servers("paused")),
            ("servers_cut_off", servers("cut off")),
            ("servers_replaced", servers("replaced")),
        ])
    }
}

/// The counts, and a file that lists all faults.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    counts: Mutex<Counts>,
    list: Mutex<Option<File>>,
}

impl Tally {
    /// Lists every fault in this file, with the time of day as in the processes' logs.
    pub(crate) fn listing(path: &Path) -> std::io::Result<Self> {
        Ok(Self { list: Mutex::new(Some(File::create(path)?)), ..Self::default() })
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock()
    }

    /// Lists a fault.
    pub(crate) fn list(&self, text: &str) {
        let day = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() % 86_400_000;
        let (seconds, milliseconds) = (day / 1000, day % 1000);
        let (hour, minute, second) = (seconds / 3600, seconds / 60 % 60, seconds % 60);
        if let Some(file) = self.list.lock().as_mut() {
            // The list is only for people, so failures are ignored.
            drop(writeln!(file, "{hour:02}:{minute:02}:{second:02}.{milliseconds:03} {text}"));
        }
    }

    /// Only servers of the log have failed for this time until now.
    pub(crate) fn calm(&self, time: Duration) {
        let now = now();
        let time = u64::try_from(time.as_millis()).unwrap_or(0);
        self.lock().calm.push((now.saturating_sub(time), now));
    }

    /// A process was killed at this crash point.
    pub(crate) fn killed(&self, name: &str, point: &str, mid_commit: bool) {
        self.list(&format!("{name} was killed at {point}"));
        let mut counts = self.lock();
        counts.kills += 1;
        *counts.kills_at.entry(point.to_owned()).or_default() += 1;
        let met = counts.kills_mid_commit.entry(point.to_owned()).or_default();
        *met += u64::from(mid_commit);
    }

    /// A database server was killed while a process of its bank was at this step.
    pub(crate) fn server_killed(&self, server: &str, is_mariadb: bool, step: &str) {
        let mut counts = self.lock();
        if is_mariadb {
            counts.mariadb_kills += 1;
        } else {
            counts.postgres_kills += 1;
        }
        *counts.server_kills_at.entry(format!("{server}@{step}")).or_default() += 1;
    }

    pub(crate) fn violation(&self, text: impl Into<String>) {
        self.lock().violations.push(text.into());
    }

    pub(crate) fn note(&self, text: impl Into<String>) {
        self.lock().notes.push(text.into());
    }
}
