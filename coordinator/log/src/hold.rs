//! A moment in which the log accepts no decision.

use std::time::Duration;

use async_trait::async_trait;
use pactum_core::id::TransactionId;
use pactum_core::outcome::{Decision, LookUpResult};
use pactum_core::snapshot::Standing;
use tokio::sync::{RwLock, RwLockWriteGuard};
use tokio::time::Instant;

use crate::{DecisionLog, DecisionLogError};

/// The longest time for which one hold delays a commit.
pub const HOLD_MAX: Duration = Duration::from_secs(1);

/// After a hold, the next one waits so many times as long. So commits are held for at most a quarter of the time.
pub(crate) const REST: u32 = 3;

/// See [`DecisionLog::hold`]. Dropping it lets commits go on, and lets the next holder in.
#[async_trait]
pub trait Hold: Send + Sync {
    /// Since when commits wait.
    fn began(&self) -> Instant;

    /// As [`DecisionLog::standings`]. The answer stays true while the hold lasts.
    ///
    /// # Errors
    /// The log could not be read.
    async fn standings(&self, ids: &[TransactionId]) -> Result<Vec<Standing>, DecisionLogError>;

    /// Lets commits go on. Success proves that the hold has lasted until this call.
    ///
    /// # Errors
    /// It may have ended earlier.
    async fn release(&mut self) -> Result<(), DecisionLogError>;

    /// After the release: lets the next holder in.
    async fn end(self: Box<Self>) {}
}

pub(crate) fn standing(found: &LookUpResult, is_doubted: bool) -> Standing {
    match found {
        LookUpResult::Stands(record) if record.decision == Decision::Commit => Standing::Committed,
        LookUpResult::Stands(_) | LookUpResult::NoRecord if !is_doubted => Standing::NotCommitted,
        LookUpResult::Stands(_)
        | LookUpResult::NoRecord
        | LookUpResult::Forgotten
        | LookUpResult::Unknown => Standing::Unclear,
    }
}

/// Such a log may be a copy, whose hold binds nobody.
pub(crate) fn in_doubt() -> DecisionLogError {
    DecisionLogError::Refused {
        setting: "the log",
        found: "in doubt, since it went back in time".into(),
        remedy: "`pactum log status` says what to do",
    }
}

/// Holds a log that only this process writes. Each write takes `gate` for reading.
pub(crate) async fn at_gate<'a>(
    log: &'a dyn DecisionLog,
    gate: &'a RwLock<()>,
) -> Result<Box<dyn Hold + 'a>, DecisionLogError> {
    if log.status().await?.incarnations.iter().any(|incarnation| incarnation.doubted) {
        return Err(in_doubt());
    }
    let began = Instant::now();
    Ok(Box::new(AtGate { log, began, closed: Some(gate.write().await) }))
}

struct AtGate<'a> {
    log: &'a dyn DecisionLog,
    began: Instant,
    closed: Option<RwLockWriteGuard<'a, ()>>,
}

#[async_trait]
impl Hold for AtGate<'_> {
    fn began(&self) -> Instant {
        self.began
    }

    async fn standings(&self, ids: &[TransactionId]) -> Result<Vec<Standing>, DecisionLogError> {
        self.log.standings(ids).await
    }

    async fn release(&mut self) -> Result<(), DecisionLogError> {
        drop(self.closed.take());
        Ok(())
    }
}
