//! Records in the audit that a branch had already committed when `branch finish` came, and names those that it has not found.
//!
//! A participant may die between its commit and its acknowledgement. Nothing is prepared then, but a coordinator waits for that
//! branch until the audit names it.

use std::collections::BTreeSet;
use std::sync::Arc;

use pactum_coordinator::decision_log::{AuditKind, AuditPage, ListPage, StoredState};
use pactum_core::id::PreparedName;
use pactum_core::verdict::ExecutionOutcome;
use pactum_proto::audit::finished_by_hand;
use pactum_timers::coordinator::FINISHED_WITHIN;

use super::Site;
use super::act::state;
use super::log::LogReader;
use super::record::{self, Actor};
use super::select::Meant;
use crate::failure::{Context as _, Failure};
use crate::output::Output;

/// How many of the newest unfinished transactions and entries of the audit are read.
const READ_MAX: u32 = 1000;

impl Site {
    /// Handles the unfinished commits that fit one of `meant`. If that is empty, all that should have finished by now.
    pub(super) async fn confirm_committed(&mut self, actor: &Actor, meant: &[Meant], output: &Output) {
        if let Err(failure) = self.confirm(actor, meant, output).await {
            output.note(format_args!(
                "coordinators may still wait for a branch that has committed: {}",
                failure.line()
            ));
        }
    }

    async fn confirm(&mut self, actor: &Actor, meant: &[Meant], output: &Output) -> Result<(), Failure> {
        let LogReader::Open { url, log } = &self.log else { return Ok(()) };
        let (url, log) = (url.clone(), Arc::clone(log));
        let page = ListPage { limit: READ_MAX, unfinished_only: true, ..ListPage::default() };
        let unfinished = log.list(&page).await.context("the log cannot be read")?;
        let audit = log.audit(AuditPage::Before(None), READ_MAX).await.context("the audit cannot be read")?;
        let ended = audit.iter().filter_map(|entry| finished_by_hand(&entry.draft));
        let ended: BTreeSet<_> = ended.map(|(gid, branch, _)| (gid, branch)).collect();

        let here: Vec<_> = self.look().await?.into_iter().map(|(branch, _)| branch.name).collect();

        for stored in unfinished {
            let StoredState::Decided { record, decided_at, .. } = stored.state else { continue };
            let is_late =
                meant.is_empty() && decided_at.elapsed().is_ok_and(|age| age >= FINISHED_WITHIN.get());
            for decided in record.branches.iter().filter(|it| !ended.contains(&(record.id.gid, it.branch.id)))
            {
                let name =
                    PreparedName { cluster: log.cluster().clone(), id: record.id, branch: decided.branch.id };
                if !is_late && !meant.iter().any(|meant| meant.fits(&name)) {
                    continue;
                }
                let execution_outcome = self.execution_outcome(&name, &decided.evidence).await?;
                if matches!(execution_outcome, ExecutionOutcome::Unprovable | ExecutionOutcome::InProgress)
                    && !here.contains(&name)
                {
                    output.note(format_args!(
                        "{} has a branch in {} too, which may still be prepared: add the --database for it",
                        record.id.gid, decided.branch.resource
                    ));
                } else if execution_outcome == ExecutionOutcome::Committed {
                    let plan = String::from("record that it has committed already");
                    let begun =
                        record::begin(&log, &url, actor, (&name, "finish"), plan, state("committed")).await?;
                    let result = format!("{name}: it had committed already");
                    begun
                        .end(&log, AuditKind::Done, state("committed"), result)
                        .await
                        .map_err(Failure::failed)?;
                }
            }
        }
        Ok(())
    }
}
