//! The branches of a transaction that an operator has resolved. The record of an abort names none, but the audit does.

use pactum_core::id::{BranchId, Gid};
use pactum_proto::v1;
use serde_json::Value;

use crate::admin::Admin;
use crate::decision_log::{AuditDraft, AuditPage};

/// How many of the newest entries of the audit are searched.
const RECENT: u32 = 1000;

impl Admin {
    /// Adds them if it has none. Without the audit, the rest is still right.
    pub(in crate::admin) async fn add_resolved_branches(&self, gid: Gid, shown: &mut v1::Transaction) {
        let is_resolved =
            shown.reason.as_ref().is_some_and(|reason| reason.kind() == v1::AbortKind::Resolved);
        if is_resolved && shown.branches.is_empty() {
            let entries = self.log.audit(AuditPage::Before(None), RECENT).await.unwrap_or_default();
            let gid = gid.to_string();
            shown.branches = entries
                .iter()
                .map(|entry| branches(&entry.draft, &gid))
                .find(|all| !all.is_empty())
                .unwrap_or_default();
            for status in &mut shown.branches {
                let resource = status.branch.as_ref().and_then(|branch| branch.resource.parse().ok());
                status.attached =
                    resource.is_some_and(|resource| self.registry.sessions().is_attached(&resource));
            }
        }
    }
}

fn branches(entry: &AuditDraft, gid: &str) -> Vec<v1::BranchStatus> {
    let json = |text: &str| serde_json::from_str::<Value>(text).unwrap_or_default();
    let listed = match entry.act.as_str() {
        "resolve" if entry.target == gid => json(&entry.before)["branches"].take(),
        "resolve-all" => json(&entry.before)["branches"][gid].take(),
        _ => return Vec::new(),
    };
    let status = |one: &Value| {
        let id = one["branch"].as_str()?.parse::<BranchId>().ok()?.number();
        let branch =
            v1::Branch { id, resource: one["resource"].as_str()?.to_owned(), ..v1::Branch::default() };
        Some(v1::BranchStatus { branch: Some(branch), ..v1::BranchStatus::default() })
    };
    listed.as_array().into_iter().flatten().filter_map(status).collect()
}
