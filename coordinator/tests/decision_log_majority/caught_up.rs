//! The fixture for the contract, whose claims name exact pages and counts.
//!
//! A commit returns when a majority has it, and those numbers rightly differ while the last server is behind. So after each write
//! the test waits until all servers have the new rows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use pactum_coordinator::decision_log::majority::MajorityLog;
use pactum_coordinator::decision_log::{
    AuditDraft, AuditEntry, AuditPage, DecisionLog, DecisionLogError, DecisionWriter, FinishUpdate,
    HeuristicRecord, ListPage, LogProbe, LogStatus, LogView, NumberedCommit, Proposal, Release,
    StoredHeuristic, StoredTransaction, UndecidedRecord,
};
use pactum_core::id::{Gid, Incarnation, TransactionId};
use pactum_core::outcome::{Decision, DecisionRecord, LookUpResult, ProposalResult};
use pactum_core::proof::History;
use pactum_core::snapshot::Standing;
use pactum_test_kit::wait::eventually;

use super::fixture::{ALL, open};
use super::servers::{Sessions, migrated_databases};
use crate::common::pass_on::pass_on;

/// It lists no [servers](DecisionLog::servers), so the contract expects each answer at the first question.
#[derive(Debug)]
pub(crate) struct CaughtUp {
    log: MajorityLog,
    sessions: Sessions,
}

impl CaughtUp {
    pub(crate) async fn new() -> Self {
        let (name, urls) = migrated_databases().await;
        Self { log: open(&urls).await.unwrap(), sessions: Sessions::to(&name) }
    }

    pub(crate) fn log(self) -> Arc<dyn DecisionLog> {
        Arc::new(self)
    }
}

#[derive(Debug)]
struct Writer {
    inner: Box<dyn DecisionWriter>,
    sessions: Sessions,
}

#[async_trait]
impl DecisionWriter for Writer {
    async fn write(&mut self, incarnation: Incarnation, proposals: &[Proposal]) -> Vec<ProposalResult> {
        let results = self.inner.write(incarnation, proposals).await;
        let mut gids = Vec::new();
        for (Proposal { record, .. }, result) in proposals.iter().zip(&results) {
            if record.decision == Decision::Commit && *result == ProposalResult::Won {
                gids.push(format!("'{}'", record.id.gid));
            }
        }
        if !gids.is_empty() {
            let query = format!(
                "SELECT count(*) = {} FROM pactum.decisions WHERE gid IN ({})",
                gids.len(),
                gids.join(", ")
            );
            let sessions = &self.sessions;
            let all_have_them = || async { sessions.is_true(ALL, &query).await.then_some(()) };
            eventually("the commits on the last server", all_have_them).await;
        }
        results
    }
}

pass_on! {
    impl DecisionLog for CaughtUp {
        async fn open_writer(&self) -> Result<Box<dyn DecisionWriter>, DecisionLogError> {
            Ok(Box::new(Writer { inner: self.log.open_writer().await?, sessions: self.sessions.clone() }))
        }
    }

    start_incarnation(address: &str) -> Incarnation;
    heartbeat(incarnation: Incarnation) -> LogView;
    end_incarnation(incarnation: Incarnation) -> ();
    standings(ids: &[TransactionId]) -> Vec<Standing>;
    look_up(gids: &[Gid]) -> Vec<LookUpResult>;
    look_up_owned(ids: &[TransactionId]) -> Vec<LookUpResult>;
    histories(incarnations: &[Incarnation]) -> BTreeMap<Incarnation, History>;
    doubted_of(incarnations: &[Incarnation]) -> BTreeSet<Incarnation>;
    surviving_commits(ids: &[TransactionId]) -> BTreeSet<TransactionId>;
    unsettled(gids: &[Gid]) -> Vec<DecisionRecord>;
    unrecovered_incarnations() -> Vec<Incarnation>;
    unfinished_commits(incarnation: Incarnation, after: Option<u64>, limit: u32) -> Vec<NumberedCommit>;
    mark_recovered(incarnation: Incarnation) -> ();
    record_finished(update: &FinishUpdate) -> ();
    hear_committed(told: &[TransactionId], by: &str) -> Vec<TransactionId>;
    newest_older_than(age: Duration) -> Option<Gid>;
    raise_floor(to: Gid) -> Gid;
    delete_below_floor(limit: u32) -> u64;
    status() -> LogStatus;
    list(page: &ListPage) -> Vec<StoredTransaction>;
    record_undecided(add: &[UndecidedRecord], remove: &[Gid]) -> ();
    record_heuristics(heuristics: &[HeuristicRecord]) -> ();
    heuristics(gids: &[Gid]) -> Vec<HeuristicRecord>;
    list_heuristics(before: Option<Gid>, limit: u32) -> Vec<StoredHeuristic>;
    audit(page: AuditPage, limit: u32) -> Vec<AuditEntry>;
    whole_audit(after: u64, limit: u32) -> Vec<AuditEntry>;
    unended_audits() -> Vec<AuditEntry>;
    probe() -> LogProbe;
    doubt_all(reason: &str) -> ();
    release(which: Release, reason: &str) -> u64;
    commits_of_release(which: Release) -> BTreeSet<TransactionId>;
    forget_heuristics(gid: Gid) -> u64;
    clear_agreeing_heuristics() -> Vec<HeuristicRecord>;
    append_audit(draft: &AuditDraft) -> AuditEntry;
}
