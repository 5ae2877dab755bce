//! A decision log in memory, for tests. It passes the same contract tests as the others.
//!
//! Clones share one log, so a test can restart a coordinator by starting another one on a clone. The log is lost when
//! the process ends, so never use it in production.
//!
//! With [`MemoryLog::faults`] a test can lose the answers of writes, pause writes and refuse connections. With
//! [`MemoryLog::go_back`] the log loses its newest records, as after a restore (`memory/past.rs`).

mod faults;
mod operators;
mod past;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use pactum_core::id::{BranchId, Cluster, Gid, Incarnation};
use pactum_core::outcome::{Decision, DecisionRecord, LookUpResult, ProposalResult};
use pactum_core::proof::History;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;
use uuid::Uuid;

pub use self::faults::MemoryFaults;
use self::operators::HeuristicRow;
use self::past::Past;
use super::notes::{Note, NoteChanges, Notes, REMOVED_KEPT};
use super::{
    AuditDraft, AuditEntry, AuditPage, DecisionLog, DecisionLogError, DecisionWriter, FinishUpdate,
    HeuristicRecord, Hold, IncarnationView, ListPage, LogEventKind, LogStatus, LogView, NumberedCommit,
    Proposal, Release, StoredHeuristic, StoredState, StoredTransaction, UndecidedRecord, codec,
};

/// A decision log in memory. Clones share it.
#[derive(Clone, Debug)]
pub struct MemoryLog {
    cluster: Cluster,
    shared: Arc<MemoryStore>,
}

#[derive(Debug, Default)]
struct MemoryStore {
    state: Mutex<MemoryTables>,
    faults: MemoryFaults,
    /// Closed by a hold.
    gate: tokio::sync::RwLock<()>,
}

// The gate has no data that a panic could leave half changed.
impl std::panic::RefUnwindSafe for MemoryStore {}

#[derive(Debug, Default)]
struct MemoryTables {
    floor: Floor,
    incarnations: BTreeMap<Incarnation, Run>,
    decisions: BTreeMap<Gid, DecisionRow>,
    stragglers: BTreeMap<Gid, Incarnation>,
    undecided: BTreeMap<Gid, (UndecidedRecord, SystemTime)>,
    heuristics: BTreeMap<(Gid, BranchId), HeuristicRow>,
    audit: Vec<AuditEntry>,
    /// The content of each, and when it was written.
    notes: BTreeMap<String, (Vec<u8>, Instant)>,
    past: Past,
}

/// The floor; it starts below every gid.
#[derive(Clone, Copy, Debug)]
struct Floor(Gid);

impl Default for Floor {
    fn default() -> Self {
        Self(Gid::NIL)
    }
}

#[derive(Debug)]
struct DecisionRow {
    record: DecisionRecord,
    number: u64,
    decided_at: SystemTime,
    /// The position in the order of all writes; see [`Past`].
    written: u64,
}

#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "the columns of a row; they are independent")]
struct Run {
    address: String,
    started_at: Option<SystemTime>,
    ended_at: Option<SystemTime>,
    beats: u64,
    ended: bool,
    recovered: bool,
    finished_through: u64,
    doubted: bool,
    /// Some of its records were lost, so its coordinator cannot vouch for it.
    lost: bool,
}

impl Default for MemoryLog {
    fn default() -> Self {
        Self::new()
    }
}

impl MemoryLog {
    /// An empty log with a new cluster name.
    ///
    /// # Panics
    /// Never: twelve hexadecimal digits are a cluster name.
    pub fn new() -> Self {
        let digits = format!("{:012x}", Uuid::new_v4().as_u128() & 0xffff_ffff_ffff);
        Self {
            cluster: Cluster::new(&digits).expect("twelve hexadecimal digits are a cluster name"),
            shared: Arc::default(),
        }
    }

    /// Injects faults.
    pub fn faults(&self) -> &MemoryFaults {
        &self.shared.faults
    }

    fn state(&self) -> Result<MutexGuard<'_, MemoryTables>, DecisionLogError> {
        self.shared.faults.check()?;
        Ok(self.shared.state())
    }
}

impl MemoryStore {
    fn state(&self) -> MutexGuard<'_, MemoryTables> {
        self.state.lock()
    }
}

impl MemoryTables {
    fn write(&mut self, incarnation: Incarnation, proposal: &Proposal) -> ProposalResult {
        let DecisionRecord { id, decision, .. } = proposal.record;
        if let Err(problem) = codec::DecisionColumns::of(proposal) {
            tracing::error!(%id, problem, "contract broken: a proposal cannot be written");
            return ProposalResult::Unknown;
        }
        if decision == Decision::Commit && id.incarnation != incarnation {
            tracing::error!(%id, %incarnation, "contract broken: only the owner proposes commit");
            return ProposalResult::Unknown;
        }
        if id.gid <= self.floor.0 {
            return ProposalResult::Forgotten;
        }
        if let Some(row) = self.decisions.get(&id.gid) {
            return ProposalResult::Lost(Box::new(row.record.clone()));
        }
        let is_live = self.incarnations.get(&incarnation).is_some_and(|run| !run.ended);
        if decision == Decision::Commit && !is_live {
            return ProposalResult::Fenced;
        }
        if decision == Decision::Abort && self.is_doubted(id.incarnation) {
            return ProposalResult::Doubted;
        }
        let row = DecisionRow {
            record: proposal.record.clone(),
            number: proposal.number,
            decided_at: SystemTime::now(),
            written: self.past.next(),
        };
        self.decisions.insert(id.gid, row);
        ProposalResult::Won
    }

    fn is_finished(&self, row: &DecisionRow) -> bool {
        let run = self.incarnations.get(&row.record.id.incarnation);
        let is_passed = run.is_some_and(|run| run.recovered || row.number <= run.finished_through);
        (row.number == 0 || is_passed) && !self.stragglers.contains_key(&row.record.id.gid)
    }
}

#[async_trait]
impl DecisionLog for MemoryLog {
    fn kind(&self) -> &'static str {
        "memory"
    }

    fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    async fn start_incarnation(&self, address: &str) -> Result<Incarnation, DecisionLogError> {
        let incarnation = Incarnation::from_uuid(Uuid::now_v7());
        let started_at = Some(SystemTime::now());
        let run = Run { address: address.to_owned(), started_at, ..Run::default() };
        self.state()?.incarnations.insert(incarnation, run);
        Ok(incarnation)
    }

    async fn heartbeat(&self, incarnation: Incarnation) -> Result<LogView, DecisionLogError> {
        let mut state = self.state()?;
        if let Some(run) = state.incarnations.get_mut(&incarnation) {
            run.beats += 1;
        }
        state.vouch(incarnation);
        let live = state.incarnations.iter().filter(|(_, run)| !run.ended);
        let incarnations: Vec<IncarnationView> = live
            .map(|(incarnation, run)| IncarnationView {
                incarnation: *incarnation,
                beats: run.beats,
                address: run.address.clone(),
            })
            .collect();
        let live = incarnations.iter().any(|view| view.incarnation == incarnation);
        let doubted = state.incarnations.values().filter(|run| run.doubted).count() as u64;
        Ok(LogView {
            live,
            incarnations,
            floor: state.floor.0,
            doubted,
            replication: None,
            clock: SystemTime::now(),
            heartbeat: None,
        })
    }

    async fn end_incarnation(&self, incarnation: Incarnation) -> Result<(), DecisionLogError> {
        let mut state = self.state()?;
        if let Some(run) = state.incarnations.get_mut(&incarnation)
            && !std::mem::replace(&mut run.ended, true)
        {
            run.ended_at = Some(SystemTime::now());
            state.past.ended();
        }
        Ok(())
    }

    async fn hold<'a>(&'a self) -> Result<Box<dyn Hold + 'a>, DecisionLogError> {
        crate::hold::at_gate(self, &self.shared.gate).await
    }

    async fn open_writer(&self) -> Result<Box<dyn DecisionWriter>, DecisionLogError> {
        self.shared.faults.check()?;
        Ok(Box::new(MemoryWriter { shared: Arc::clone(&self.shared), spent: false }))
    }

    async fn look_up(&self, gids: &[Gid]) -> Result<Vec<LookUpResult>, DecisionLogError> {
        let state = self.state()?;
        let result = |gid: &Gid| match state.decisions.get(gid) {
            _ if *gid <= state.floor.0 => LookUpResult::Forgotten,
            Some(row) => LookUpResult::Stands(Box::new(row.record.clone())),
            None => LookUpResult::NoRecord,
        };
        Ok(gids.iter().map(result).collect())
    }

    async fn unrecovered_incarnations(&self) -> Result<Vec<Incarnation>, DecisionLogError> {
        let state = self.state()?;
        // A listed straggler without a record leaves nothing to drive.
        let has_record = |gid: &Gid| state.decisions.contains_key(gid);
        let has_straggler =
            |id: &Incarnation| state.stragglers.iter().any(|(gid, owner)| owner == id && has_record(gid));
        let ended = state.incarnations.iter().filter(|(_, run)| run.ended);
        let left = ended.filter(|(id, run)| !run.recovered || has_straggler(id)).map(|(id, _)| *id);
        let owners = state.decisions.values().filter(|row| row.number > 0);
        let without_row =
            owners.map(|row| row.record.id.incarnation).filter(|id| !state.incarnations.contains_key(id));
        Ok(left.chain(without_row).collect::<BTreeSet<_>>().into_iter().collect())
    }

    async fn unfinished_commits(
        &self,
        incarnation: Incarnation,
        after: Option<u64>,
        limit: u32,
    ) -> Result<Vec<NumberedCommit>, DecisionLogError> {
        let state = self.state()?;
        let own = state.decisions.values().filter(|row| row.record.id.incarnation == incarnation);
        let left = own.filter(|row| row.number > after.unwrap_or(0) && !state.is_finished(row));
        let mut rows: Vec<_> = left.collect();
        rows.sort_unstable_by_key(|row| row.number);
        let page = rows.into_iter().take(limit as usize);
        Ok(page.map(|row| NumberedCommit { number: row.number, record: row.record.clone() }).collect())
    }

    async fn mark_recovered(&self, incarnation: Incarnation) -> Result<(), DecisionLogError> {
        let mut state = self.state()?;
        let missing = Run { ended: true, doubted: state.past.absent_doubted, ..Run::default() };
        let run = state.incarnations.entry(incarnation).or_insert(missing);
        run.recovered = run.ended;
        Ok(())
    }

    async fn record_finished(&self, update: &FinishUpdate) -> Result<(), DecisionLogError> {
        let mut state = self.state()?;
        if let Some((incarnation, mark)) = update.mark
            && let Some(run) = state.incarnations.get_mut(&incarnation)
        {
            run.finished_through = run.finished_through.max(mark);
        }
        state.stragglers.extend(update.add_stragglers.iter().map(|id| (id.gid, id.incarnation)));
        for gid in &update.remove_stragglers {
            state.stragglers.remove(gid);
        }
        Ok(())
    }

    async fn notes(&self) -> Result<Option<Notes>, DecisionLogError> {
        let note = |(name, (content, written)): (&String, &(Vec<u8>, Instant))| {
            (name.clone(), Note { content: content.clone(), age: written.elapsed() })
        };
        Ok(Some(self.state()?.notes.iter().map(note).collect()))
    }

    async fn write_notes(&self, changes: &NoteChanges) -> Result<(), DecisionLogError> {
        let notes = &mut self.state()?.notes;
        notes.retain(|_, (content, written)| !content.is_empty() || written.elapsed() < REMOVED_KEPT);
        notes.extend(changes.iter().map(|(name, content)| (name.clone(), (content.clone(), Instant::now()))));
        Ok(())
    }

    async fn record_undecided(
        &self,
        add: &[UndecidedRecord],
        remove: &[Gid],
    ) -> Result<(), DecisionLogError> {
        let mut state = self.state()?;
        let now = SystemTime::now();
        for record in add {
            let began_at = now.checked_sub(record.age).unwrap_or(SystemTime::UNIX_EPOCH);
            state.undecided.insert(record.id.gid, (record.clone(), began_at));
        }
        state.undecided.retain(|gid, _| !remove.contains(gid));
        Ok(())
    }

    async fn heuristics(&self, gids: &[Gid]) -> Result<Vec<HeuristicRecord>, DecisionLogError> {
        let state = self.state()?;
        let kept = state.heuristics.values().map(|kept| &kept.record);
        Ok(kept.filter(|record| gids.contains(&record.id.gid)).cloned().collect())
    }

    async fn record_heuristics(&self, heuristics: &[HeuristicRecord]) -> Result<(), DecisionLogError> {
        self.state()?.record_heuristics(heuristics);
        Ok(())
    }

    async fn raise_floor(&self, to: Gid) -> Result<Gid, DecisionLogError> {
        let mut state = self.state()?;
        let is_barred = state.decisions.range(..=to).any(|(gid, row)| {
            row.number > 0 && !state.is_finished(row) && !state.stragglers.contains_key(gid)
        });
        if !is_barred {
            state.floor.0 = state.floor.0.max(to);
        }
        Ok(state.floor.0)
    }

    async fn delete_below_floor(&self, limit: u32) -> Result<u64, DecisionLogError> {
        let mut state = self.state()?;
        let floor = state.floor.0;
        let is_kept =
            |gid: &Gid| state.stragglers.contains_key(gid) || state.heuristics_of(*gid).next().is_some();
        let passed = state.decisions.range(..=floor).map(|(gid, _)| *gid).filter(|gid| !is_kept(gid));
        let doomed: Vec<Gid> = passed.take(limit as usize).collect();
        for gid in &doomed {
            state.decisions.remove(gid);
        }
        state.undecided.retain(|gid, _| *gid > floor);
        let MemoryTables { stragglers, decisions, .. } = &mut *state;
        stragglers.retain(|gid, _| *gid > floor || decisions.contains_key(gid));
        Ok(doomed.len() as u64)
    }

    async fn newest_older_than(&self, age: Duration) -> Result<Option<Gid>, DecisionLogError> {
        let state = self.state()?;
        let Some(limit) = SystemTime::now().checked_sub(age) else { return Ok(None) };
        let newest = Gid::last_of(
            u64::try_from(limit.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_millis())
                .unwrap_or(u64::MAX),
        );
        let above = state.decisions.iter().filter(|(gid, _)| **gid > state.floor.0 && **gid <= newest);
        Ok(above.take_while(|(_, row)| row.decided_at <= limit).last().map(|(gid, _)| *gid))
    }

    async fn list(&self, page: &ListPage) -> Result<Vec<StoredTransaction>, DecisionLogError> {
        let Some(filter) = super::page_filter(page) else { return Ok(Vec::new()) };
        let state = self.state()?;
        let decided = state.decisions.values().map(|row| StoredTransaction {
            id: row.record.id,
            state: StoredState::Decided {
                record: row.record.clone(),
                decided_at: row.decided_at,
                finished: state.is_finished(row),
            },
            heuristics: Vec::new(),
        });
        let undecided =
            state.undecided.values().filter(|(record, _)| !state.decisions.contains_key(&record.id.gid));
        let undecided = undecided.map(|(record, began_at)| StoredTransaction {
            id: record.id,
            state: StoredState::Undecided {
                record: UndecidedRecord { age: began_at.elapsed().unwrap_or_default(), ..record.clone() },
            },
            heuristics: Vec::new(),
        });
        let is_asked = |stored: &StoredTransaction| {
            let digits = stored.id.gid.as_uuid().simple().to_string();
            let finished = matches!(stored.state, StoredState::Decided { finished: true, .. });
            let gid = *stored.id.gid.as_uuid();
            filter.before.is_none_or(|before| gid < before)
                && filter.exact.is_none_or(|exact| gid == exact)
                && filter.part.as_ref().is_none_or(|part| digits.starts_with(part) || digits.ends_with(part))
                && !(page.unfinished_only && finished)
        };
        let mut found: Vec<StoredTransaction> = decided.chain(undecided).filter(is_asked).collect();
        found.sort_by_key(|stored| std::cmp::Reverse(stored.id.gid));
        found.truncate(page.limit as usize);
        self.shared.faults.pages.fetch_add(1, Ordering::Relaxed);
        self.shared.faults.rows.fetch_add(found.len() as u64, Ordering::Relaxed);
        for stored in &mut found {
            stored.heuristics =
                state.heuristics_of(stored.id.gid).map(|(_, kept)| kept.record.clone()).collect();
        }
        Ok(found)
    }

    async fn status(&self) -> Result<LogStatus, DecisionLogError> {
        Ok(self.state()?.status(&self.cluster))
    }

    async fn release(&self, which: Release, reason: &str) -> Result<u64, DecisionLogError> {
        Ok(self.state()?.release(which, reason))
    }

    async fn doubt_all(&self, reason: &str) -> Result<(), DecisionLogError> {
        let mut state = self.state()?;
        state.doubt_all();
        state.past.note(LogEventKind::Doubted, None, reason);
        Ok(())
    }

    async fn histories(
        &self,
        incarnations: &[Incarnation],
    ) -> Result<BTreeMap<Incarnation, History>, DecisionLogError> {
        Ok(self.state()?.histories(incarnations))
    }

    async fn doubted_of(
        &self,
        incarnations: &[Incarnation],
    ) -> Result<BTreeSet<Incarnation>, DecisionLogError> {
        let state = self.state()?;
        Ok(incarnations.iter().copied().filter(|incarnation| state.is_doubted(*incarnation)).collect())
    }

    async fn list_heuristics(
        &self,
        before: Option<Gid>,
        limit: u32,
    ) -> Result<Vec<StoredHeuristic>, DecisionLogError> {
        Ok(self.state()?.list_heuristics(before, limit))
    }

    async fn forget_heuristics(&self, gid: Gid) -> Result<u64, DecisionLogError> {
        Ok(self.state()?.forget_heuristics(gid))
    }

    async fn clear_agreeing_heuristics(&self) -> Result<Vec<HeuristicRecord>, DecisionLogError> {
        Ok(self.state()?.clear_agreeing_heuristics())
    }

    async fn append_audit(&self, draft: &AuditDraft) -> Result<AuditEntry, DecisionLogError> {
        let draft = super::audit::storable(draft)?;
        let lost = || DecisionLogError::Database("the answer is lost, as ordered".into());
        let lost_answer = self.shared.faults.orders().lost_audits.pop_front();
        if lost_answer == Some(false) {
            return Err(lost());
        }
        let entry = self.state()?.append_audit(draft);
        if lost_answer == Some(true) { Err(lost()) } else { Ok(entry) }
    }

    async fn audit(&self, page: AuditPage, limit: u32) -> Result<Vec<AuditEntry>, DecisionLogError> {
        Ok(self.state()?.audit(page, limit))
    }

    async fn unended_audits(&self) -> Result<Vec<AuditEntry>, DecisionLogError> {
        Ok(self.state()?.unended_audits())
    }
}

#[derive(Debug)]
struct MemoryWriter {
    shared: Arc<MemoryStore>,
    spent: bool,
}

#[async_trait]
impl DecisionWriter for MemoryWriter {
    async fn write(&mut self, incarnation: Incarnation, proposals: &[Proposal]) -> Vec<ProposalResult> {
        let faults = &self.shared.faults;
        faults.writes.fetch_add(1, Ordering::Relaxed);
        let unknown = || vec![ProposalResult::Unknown; proposals.len()];
        if self.spent {
            return unknown();
        }
        let mut paused = faults.paused.subscribe();
        if paused.wait_for(|paused| !paused).await.is_err() {
            return unknown();
        }
        let lost_answer = {
            let mut orders = faults.orders();
            if orders.refuse_connections { Some(false) } else { orders.lost_answers.pop_front() }
        };
        self.spent = lost_answer.is_some();
        if lost_answer == Some(false) {
            return unknown();
        }
        let _open = self.shared.gate.read().await;
        let mut state = self.shared.state();
        let results: Vec<_> = proposals.iter().map(|proposal| state.write(incarnation, proposal)).collect();
        if lost_answer.is_some() { unknown() } else { results }
    }
}
