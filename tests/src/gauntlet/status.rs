//! The status of a process, in a file that outlives it.
//!
//! Each change is written with one `pwrite`. So after a SIGKILL the file holds the last status: the page cache belongs to
//! the system and not to the process.

use std::collections::HashMap;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use pactum::Gid;
use parking_lot::Mutex;

/// The file's name, inside the process's directory.
const NAME: &str = "status";
/// Three numbers of up to ten digits, each followed by a space or a line end.
const WIDTH: usize = 33;
/// A transaction whose end was not seen counts as in flight for this long. Counting too few is better than counting kills
/// that met no transaction.
const IN_FLIGHT_MAX: Duration = Duration::from_secs(15);
/// How often such old transactions are removed.
const SWEEP: Duration = Duration::from_secs(1);

/// The contents of the file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Status {
    /// Transactions between their first Prepare and their last acknowledgement here. For an application: between the
    /// request to commit and its answer.
    pub(crate) in_flight: u64,
    /// Unfinished transactions of a coordinator.
    pub(crate) open: u64,
    /// Violations of the protocol that the process has noticed.
    pub(crate) violations: u64,
}

impl Status {
    /// Reads the last status of the process in this directory. All numbers are 0 if there is none.
    pub(crate) fn read(directory: &Path) -> Self {
        let text = fs::read_to_string(directory.join(NAME)).unwrap_or_default();
        let mut numbers = text.split_whitespace().map(|number| number.parse().unwrap_or(0));
        let mut next = || numbers.next().unwrap_or(0);
        Self { in_flight: next(), open: next(), violations: next() }
    }
}

/// Writes the status of this process.
#[derive(Debug)]
pub(crate) struct Reporter {
    file: File,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    status: Status,
    in_flight: HashMap<Gid, InFlight>,
    /// When old transactions were last removed.
    swept: Option<Instant>,
    /// Transactions that recovery has found, and for which no message was sent yet.
    found: u64,
}

#[derive(Debug)]
struct InFlight {
    since: Instant,
    /// Unfinished branches.
    branches: usize,
    /// Whether a branch is prepared here.
    promised: bool,
}

impl Reporter {
    pub(crate) fn create(directory: &Path) -> std::io::Result<Self> {
        let reporter = Self { file: File::create(directory.join(NAME))?, state: Mutex::default() };
        reporter.write(&Status::default());
        Ok(reporter)
    }

    /// A branch of the transaction was sent Prepare, or was found unfinished.
    pub(crate) fn began(&self, gid: Gid) {
        let mut state = self.state.lock();
        let new = || InFlight { since: Instant::now(), branches: 0, promised: false };
        state.in_flight.entry(gid).or_insert_with(new).branches += 1;
        self.refresh(&mut state);
    }

    /// One of the transaction's branches has ended.
    pub(crate) fn branch_ended(&self, gid: Gid) {
        let mut state = self.state.lock();
        if let Some(known) = state.in_flight.get_mut(&gid) {
            known.branches = known.branches.saturating_sub(1);
            if known.branches == 0 {
                state.in_flight.remove(&gid);
            }
        }
        self.refresh(&mut state);
    }

    /// A branch of the transaction is prepared here.
    pub(crate) fn promised(&self, gid: Gid) {
        if let Some(known) = self.state.lock().in_flight.get_mut(&gid) {
            known.promised = true;
        }
    }

    /// The branch has voted. If it is not prepared, it has ended.
    pub(crate) fn ended_unless_promised(&self, gid: Gid) {
        let promised = self.state.lock().in_flight.get(&gid).is_some_and(|known| known.promised);
        if !promised {
            self.ended(gid);
        }
    }

    /// Sets how many transactions recovery has found.
    pub(crate) fn found(&self, count: u64) {
        let mut state = self.state.lock();
        state.found = count;
        self.refresh(&mut state);
    }

    /// The transaction has ended.
    pub(crate) fn ended(&self, gid: Gid) {
        let mut state = self.state.lock();
        state.in_flight.remove(&gid);
        self.refresh(&mut state);
    }

    /// Changes the other numbers.
    pub(crate) fn update(&self, change: impl FnOnce(&mut Status)) {
        let mut state = self.state.lock();
        change(&mut state.status);
        self.refresh(&mut state);
    }

    /// How many transactions are in flight.
    pub(crate) fn in_flight(&self) -> u64 {
        let mut state = self.state.lock();
        self.refresh(&mut state);
        state.status.in_flight
    }

    fn refresh(&self, state: &mut State) {
        let now = Instant::now();
        if state.swept.is_none_or(|swept| now.duration_since(swept) > SWEEP) {
            state.swept = Some(now);
            state.in_flight.retain(|_, known| now.duration_since(known.since) < IN_FLIGHT_MAX);
        }
        state.status.in_flight = state.in_flight.len() as u64 + state.found;
        self.write(&state.status);
    }

    fn write(&self, status: &Status) {
        let Status { in_flight, open, violations } = status;
        let line = format!("{in_flight:>10} {open:>10} {violations:>10}\n");
        debug_assert_eq!(line.len(), WIDTH);
        // If the disk is full, the file keeps the previous status.
        drop(self.file.write_all_at(line.as_bytes(), 0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gid(number: u128) -> Gid {
        Gid::from_uuid(uuid::Uuid::from_u128(number))
    }

    #[test]
    fn what_is_in_flight_is_read_back() {
        let directory = tempfile::tempdir().unwrap();
        let reporter = Reporter::create(directory.path()).unwrap();
        let read = || Status::read(directory.path());
        assert_eq!(read(), Status::default());
        reporter.began(gid(1));
        reporter.began(gid(1));
        reporter.began(gid(2));
        assert_eq!(read().in_flight, 2);
        reporter.branch_ended(gid(1));
        assert_eq!(read().in_flight, 2, "one branch of two");
        reporter.branch_ended(gid(1));
        reporter.ended(gid(2));
        reporter.update(|status| status.violations = 3);
        assert_eq!(read(), Status { violations: 3, ..Status::default() });
    }
}
