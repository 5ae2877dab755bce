//! The audit entries of an act. The beginning is durable before anything is done. Writing the end is repeated until the
//! log accepts it.
//!
//! A lost answer of the log can leave things to correct. A beginning that was written after all gets the end *refused:
//! nothing was done*. Before an end is written again, the log is searched for it. An act can have two ends if its
//! coordinator was taken for dead while it performed the act. Both are true for the time when they were written, and
//! the first one counts.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use pactum_timers::coordinator::ACT_END;
use parking_lot::{Mutex, MutexGuard};

use crate::decision_log::causes::chain;
use crate::decision_log::{AuditDraft, AuditEntry, AuditKind, AuditPage, DecisionLog, DecisionLogError};
use crate::tasks::Tasks;

/// Pause between attempts to write an end.
const RETRY: Duration = Duration::from_millis(250);

/// How often to look for a beginning whose answer was lost, after the log is available again. That is long enough for
/// any statement that the log still runs for us.
const LOOKS: u32 = 40;

/// Entries read at once.
const PAGE: u32 = 1000;

/// Writes the audit of one coordinator's acts.
#[derive(Clone, Debug)]
pub(crate) struct Trail {
    log: Arc<dyn DecisionLog>,
    tasks: Tasks,
    /// The beginnings of acts that this process is performing. No other coordinator may complete them, even if the
    /// incarnation has ended since.
    under_way: Arc<Mutex<BTreeSet<u64>>>,
}

/// An act whose end is not written yet.
#[derive(Debug)]
pub(super) struct Begun {
    pub(super) entry: AuditEntry,
    /// The newest entry before the act was planned.
    pub(super) head: u64,
}

impl Trail {
    pub(crate) fn new(log: Arc<dyn DecisionLog>, tasks: Tasks) -> Self {
        Self { log, tasks, under_way: Arc::default() }
    }

    fn under_way(&self) -> MutexGuard<'_, BTreeSet<u64>> {
        self.under_way.lock()
    }

    /// Whether this process is performing the act with that beginning.
    pub(super) fn is_under_way(&self, number: u64) -> bool {
        self.under_way().contains(&number)
    }

    /// The number of the newest entry.
    pub(super) async fn head(&self) -> Result<u64, DecisionLogError> {
        let newest = self.log.audit(AuditPage::Before(None), 1).await?;
        Ok(newest.first().map_or(0, |entry| entry.number))
    }

    /// Writes a beginning. Durable on return. After an error, the act must not be done.
    pub(super) async fn begin(&self, draft: AuditDraft, head: u64) -> Result<Begun, DecisionLogError> {
        match self.log.append_audit(&draft).await {
            Ok(entry) => {
                self.under_way().insert(entry.number);
                Ok(Begun { entry, head })
            }
            Err(error) => {
                // The entry may have been written all the same.
                self.tasks.spawn(self.clone().end_if_begun(draft, head));
                Err(error)
            }
        }
    }

    /// Writes the end of an act. Returns its number, or `None` if the log does not accept it yet. Then the attempts
    /// continue as long as this process runs.
    pub(super) async fn end(&self, begun: &Begun, draft: AuditDraft) -> Option<u64> {
        let number = begun.entry.number;
        let this = self.clone();
        let written = self.tasks.spawn(async move {
            let entry = this.write_end(number, draft).await;
            this.under_way().remove(&number);
            entry
        });
        match tokio::time::timeout(ACT_END.get(), written).await {
            Ok(Ok(Some(number))) => Some(number),
            Ok(Ok(None) | Err(_)) | Err(_) => None,
        }
    }

    async fn write_end(&self, begun: u64, draft: AuditDraft) -> u64 {
        let mut again = false;
        loop {
            // Only after a lost answer can it be there already.
            let stands = if again { self.end_of(begun).await } else { Ok(None) };
            let written = match stands {
                Ok(Some(entry)) => Ok(entry),
                Ok(None) => self.log.append_audit(&draft).await,
                Err(error) => Err(error),
            };
            match written {
                Ok(entry) => return entry.number,
                Err(error) => {
                    let error = chain(&error);
                    tracing::warn!(target: "pactum::audit", begun, error, "the end of an act could not be written yet");
                }
            }
            again = true;
            tokio::time::sleep(RETRY).await;
        }
    }

    /// The stored end of an act.
    async fn end_of(&self, begun: u64) -> Result<Option<AuditEntry>, DecisionLogError> {
        let mut after = begun;
        loop {
            let page = self.log.audit(AuditPage::After(after), PAGE).await?;
            let Some(last) = page.last() else { return Ok(None) };
            after = last.number;
            if let Some(end) = page.into_iter().find(|entry| entry.draft.begun == Some(begun)) {
                return Ok(Some(end));
            }
        }
    }

    /// Writes the end for a beginning whose answer was lost, if it is in the log. The act was not done.
    async fn end_if_begun(self, draft: AuditDraft, head: u64) {
        let mut looks = 0;
        while looks < LOOKS {
            tokio::time::sleep(RETRY).await;
            match self.begun_since(&draft, head).await {
                Ok(Some(number)) => {
                    let result = "nothing was done: the log did not answer when this was written".to_owned();
                    let end = AuditDraft {
                        kind: AuditKind::Refused,
                        begun: Some(number),
                        after: draft.before.clone(),
                        result,
                        ..draft
                    };
                    self.write_end(number, end).await;
                    return;
                }
                Ok(None) => looks += 1,
                Err(_) => {}
            }
        }
    }

    /// A beginning like this one that we wrote, and whose act is not being performed.
    async fn begun_since(&self, draft: &AuditDraft, head: u64) -> Result<Option<u64>, DecisionLogError> {
        let mut after = head;
        loop {
            let page = self.log.audit(AuditPage::After(after), PAGE).await?;
            let Some(last) = page.last() else { return Ok(None) };
            after = last.number;
            for entry in page.iter().filter(|entry| entry.draft == *draft) {
                if !self.is_under_way(entry.number) && self.end_of(entry.number).await?.is_none() {
                    return Ok(Some(entry.number));
                }
            }
        }
    }

    /// Entries before this one, newest first.
    pub(super) async fn before(&self, number: u64, limit: u32) -> Result<Vec<AuditEntry>, DecisionLogError> {
        self.log.audit(AuditPage::Before(Some(number)), limit).await
    }

    /// Writes the result of an act whose coordinator died.
    pub(super) async fn found(&self, draft: &AuditDraft) -> Result<(), DecisionLogError> {
        let begun = draft.begun.unwrap_or_default();
        // Another coordinator may have written it already.
        if self.end_of(begun).await?.is_none() {
            self.log.append_audit(draft).await?;
        }
        Ok(())
    }
}
