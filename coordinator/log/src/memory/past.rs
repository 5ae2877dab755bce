//! A log in memory that loses its newest records, and the doubts that follow.
//!
//! The rules are those of the other logs (`lib.rs`): if the end of an incarnation is still recorded, none of
//! its records was lost.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use pactum_core::id::{Cluster, Gid, Incarnation};
use pactum_core::proof::History;

use super::{MemoryLog, MemoryTables, Run};
use crate::history::Stored;
use crate::status::EVENTS_MAX;
use crate::{IncarnationStatus, LogEvent, LogEventKind, LogStatus, Release};

/// What a log knows about lost records.
#[derive(Debug, Default)]
pub(super) struct Past {
    /// How many records and ends were written so far.
    written: u64,
    /// The position of the newest end among them.
    newest_end: u64,
    switches: u64,
    /// Whether an owner without a row is in doubt.
    pub(super) absent_doubted: bool,
    events: Vec<LogEvent>,
    released: BTreeSet<Incarnation>,
}

impl Past {
    pub(super) fn next(&mut self) -> u64 {
        self.written += 1;
        self.written
    }

    pub(super) fn ended(&mut self) {
        self.newest_end = self.next();
    }

    pub(super) fn note(&mut self, kind: LogEventKind, incarnation: Option<Incarnation>, detail: &str) {
        let (at, who) = (SystemTime::now(), String::from("memory"));
        self.events.push(LogEvent { at, kind, incarnation, who, detail: detail.to_owned() });
    }
}

impl MemoryLog {
    /// Loses the newest records, as after a restore from an older copy. Drops up to `records` of them, but none older
    /// than the last end of an incarnation. Then ends every live incarnation and puts it in doubt. Returns the dropped
    /// gids, newest first.
    ///
    /// A running coordinator vouches for its incarnation at the next heartbeat, unless one of its commits was dropped.
    /// Connections stay open.
    pub fn go_back(&self, records: usize) -> Vec<Gid> {
        let mut state = self.shared.state();
        let newest_end = state.past.newest_end;
        let mut newest: Vec<(u64, Gid)> =
            state.decisions.iter().map(|(gid, row)| (row.written, *gid)).collect();
        newest.retain(|(written, _)| *written > newest_end);
        newest.sort_unstable_by(|a, b| b.cmp(a));
        newest.truncate(records);
        let dropped: Vec<Gid> = newest.into_iter().map(|(_, gid)| gid).collect();
        let rows: Vec<_> = dropped.iter().filter_map(|gid| state.decisions.remove(gid)).collect();
        state.doubt_all();
        for row in rows.iter().filter(|row| row.number > 0) {
            if let Some(run) = state.incarnations.get_mut(&row.record.id.incarnation) {
                run.lost = true;
            }
        }
        state.past.note(LogEventKind::Doubted, None, &format!("went back by {} records", dropped.len()));
        dropped
    }
}

impl MemoryTables {
    pub(super) fn is_doubted(&self, owner: Incarnation) -> bool {
        self.incarnations.get(&owner).map_or(self.past.absent_doubted, |run| run.doubted)
    }

    pub(super) fn histories(&self, owners: &[Incarnation]) -> BTreeMap<Incarnation, History> {
        // No times are needed, since the releases are known.
        let released =
            self.past.released.iter().map(|id| (LogEventKind::Released, Some(*id), SystemTime::UNIX_EPOCH));
        let events: Vec<_> = released.collect();
        let stored = |id| Stored {
            heartbeat: 0,
            id,
            has_row: self.incarnations.contains_key(&id),
            is_doubted: self.is_doubted(id),
            ended_at: None,
        };
        owners.iter().map(|id| stored(*id).history(&events)).collect()
    }

    /// Ends every live incarnation and puts it in doubt.
    pub(super) fn doubt_all(&mut self) {
        self.past.switches += 1;
        self.past.absent_doubted = true;
        for run in self.incarnations.values_mut().filter(|run| !run.ended) {
            (run.ended, run.doubted) = (true, true);
            run.ended_at = Some(SystemTime::now());
        }
        self.past.ended();
    }

    /// Lifts the doubt of a running coordinator's incarnation, if none of its records was lost.
    pub(super) fn vouch(&mut self, incarnation: Incarnation) {
        if let Some(run) = self.incarnations.get_mut(&incarnation)
            && run.doubted
            && !run.lost
        {
            run.doubted = false;
            self.past.note(
                LogEventKind::Vouched,
                Some(incarnation),
                "all acknowledged decisions are in the log",
            );
        }
    }

    pub(super) fn release(&mut self, which: Release, reason: &str) -> u64 {
        let mut released = BTreeSet::new();
        match which {
            Release::One(incarnation) => {
                let missing = || Run { ended: true, doubted: true, ..Run::default() };
                if self.past.absent_doubted {
                    self.incarnations.entry(incarnation).or_insert_with(missing);
                }
                if self.incarnations.get_mut(&incarnation).is_some_and(|run| std::mem::take(&mut run.doubted))
                {
                    released.insert(incarnation);
                }
            }
            Release::All => {
                self.past.absent_doubted = false;
                for (incarnation, run) in &mut self.incarnations {
                    if std::mem::take(&mut run.doubted) {
                        released.insert(*incarnation);
                    }
                }
            }
        }
        let of = match which {
            Release::One(incarnation) => Some(incarnation),
            Release::All => None,
        };
        self.past.note(LogEventKind::Released, of, reason);
        self.past.released.extend(&released);
        released.len() as u64
    }

    pub(super) fn status(&self, cluster: &Cluster) -> LogStatus {
        let incarnations = self.incarnations.iter().map(|(incarnation, run)| IncarnationStatus {
            incarnation: *incarnation,
            address: run.address.clone(),
            started_at: run.started_at.unwrap_or(SystemTime::UNIX_EPOCH),
            ended_at: run.ended_at,
            live: !run.ended,
            recovered: run.recovered,
            doubted: run.doubted,
        });
        LogStatus {
            kind: "memory",
            cluster: cluster.clone(),
            floor: self.floor.0,
            server: None,
            switches: self.past.switches,
            absent_doubted: self.past.absent_doubted,
            replication: None,
            incarnations: incarnations.filter(|seen| seen.live || seen.doubted || !seen.recovered).collect(),
            events: self.past.events.iter().rev().take(EVENTS_MAX as usize).cloned().collect(),
        }
    }
}
