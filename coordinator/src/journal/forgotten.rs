//! Keeps heuristic outcomes that an operator has forgotten from coming back.
//!
//! Several coordinators may drive one commit, and each finds its heuristic outcomes by itself. A slow one finds them after the
//! data was corrected. Only the audit still has them then.

use pactum_core::id::Gid;
use pactum_core::outcome::HeuristicOutcome;
use serde_json::Value;

use crate::decision_log::{AuditDraft, AuditKind, AuditPage, DecisionLog, HeuristicRecord};

/// How many of the newest entries of the audit are searched.
const RECENT: u32 = 1000;

/// Drops the outcomes that were forgotten. If the audit cannot be read, all stay: a second report is better than none.
pub(super) async fn drop_from(records: &mut Vec<HeuristicRecord>, log: &dyn DecisionLog) {
    if !records.is_empty()
        && let Ok(entries) = log.audit(AuditPage::Before(None), RECENT).await
    {
        for entry in
            entries.iter().filter(|entry| entry.draft.kind == AuditKind::Done && entry.draft.act == "forget")
        {
            records.retain(|record| !has_shown(&entry.draft, record));
        }
    }
}

/// Whether the state before this act had the same outcome of the same branch.
fn has_shown(act: &AuditDraft, record: &HeuristicRecord) -> bool {
    if act.target.parse::<Gid>().ok() != Some(record.id.gid) {
        return false;
    }
    let before: Value = serde_json::from_str(&act.before).unwrap_or_default();
    let id = record.branch.id.to_string();
    let mut branches = before["branches"].as_array().into_iter().flatten();
    branches.any(|branch| branch["branch"] == id && branch["heuristic"] == heuristic_name(record.outcome))
}

/// How the audit spells it.
pub(crate) fn heuristic_name(outcome: HeuristicOutcome) -> &'static str {
    match outcome {
        HeuristicOutcome::Committed => "committed",
        HeuristicOutcome::Aborted => "aborted",
        HeuristicOutcome::Mixed => "mixed",
        HeuristicOutcome::Hazard => "hazard",
    }
}
