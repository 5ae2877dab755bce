//! Phase 2: ends a prepared branch, and finds out how a missing one ended.
//!
//! ```text
//! order to end the branch ─▶ done
//!                         └▶ missing ─▶ the evidence decides (D3):
//!                              committed    ─▶ committed
//!                              aborted      ─▶ heuristic: aborted
//!                              unprovable   ─▶ hazard
//!                              in progress  ─▶ ask again
//!                              elsewhere    ─▶ nothing is acknowledged: ask again
//! ```
//! "Not found" never counts as success (law 8). If the connection is lost (D2), one attempt on a new connection
//! follows, based on evidence.

use std::fmt;
use std::future::Future;
use std::time::{Duration, Instant};

use pactum_core::id::PreparedName;
use pactum_core::outcome::{BranchOutcome, HeuristicOutcome};
use pactum_core::vote::{AbortReason, Evidence};
use pactum_timers::sdk::PURSUIT_GRACE;

use crate::participant::examine::BranchPresence;
use crate::participant::hook_error::HookError;
use crate::participant::resource::{BranchContext, Prepared};

/// A database that ends prepared branches by their names.
pub(crate) trait Phase2: Send + Sync {
    /// The database's state when an execution was prepared.
    type Anchor: fmt::Debug + Send + Sync;

    /// What operators call this kind of database.
    const KIND: &'static str;

    /// Reads the number of an execution, and its anchor.
    fn read(evidence: &Evidence) -> Option<(u64, Self::Anchor)>;

    /// Orders the database to end what is prepared under this name.
    fn attempt(&self, name: &PreparedName, verb: Verb) -> impl Future<Output = Result<Ended, Failed>> + Send;

    /// The same for the execution that a decision commits.
    fn attempt_commit(
        &self,
        name: &PreparedName,
        _decided: &Evidence,
    ) -> impl Future<Output = Result<Ended, Failed>> + Send {
        self.attempt(name, Verb::Commit)
    }

    /// Which execution is prepared under this name.
    fn prepared(&self, name: &PreparedName) -> impl Future<Output = Result<Option<u64>, HookError>> + Send;

    /// The same for an operator. Look twice if a single look can show a wrong number.
    fn surely_prepared(
        &self,
        name: &PreparedName,
    ) -> impl Future<Output = Result<Option<u64>, HookError>> + Send {
        self.prepared(name)
    }

    /// How an execution ended that is no longer prepared. A reported commit is durable.
    fn execution_outcome(
        &self,
        name: &PreparedName,
        execution: u64,
        anchor: &Self::Anchor,
    ) -> impl Future<Output = Result<EvidenceOutcome, HookError>> + Send;

    /// The error if a branch was prepared in another database than the one that this resource leads to.
    fn elsewhere(&self, name: &PreparedName, anchor: &Self::Anchor) -> HookError;

    /// The error if an execution has not ended and is not prepared in this database.
    fn in_progress(&self, name: &PreparedName, execution: u64) -> HookError;
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Verb {
    Commit,
    RollBack,
}

/// The result of one attempt to end a branch by its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ended {
    /// The branch was prepared, and has ended as ordered.
    Done,
    /// Nothing of that name is prepared.
    Missing,
}

/// Why an attempt failed.
#[derive(Debug)]
pub(crate) enum Failed {
    /// The server refused, or could not be reached. This attempt did nothing.
    Refused(HookError),
    /// The branch may have ended (law 5).
    Lost(HookError),
}

impl Failed {
    /// The answer of the hook `why_unfit` after this failure. Only a refusal says something about the database.
    pub(crate) fn into_unfit(self) -> Result<Option<String>, HookError> {
        if let Self::Refused(error) = self { Ok(Some(error.to_string())) } else { Err(self.into()) }
    }
}

impl From<Failed> for HookError {
    fn from(failed: Failed) -> Self {
        match failed {
            Failed::Refused(error) | Failed::Lost(error) => error,
        }
    }
}

/// How an execution ended that is no longer prepared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EvidenceOutcome {
    Committed,
    Aborted,
    InProgress,
    /// The database no longer knows.
    Unprovable,
    /// The branch was prepared on another server, or on a later primary.
    Elsewhere,
}

/// The hook `commit`.
pub(crate) async fn commit<D: Phase2>(
    database: &D,
    branch: &BranchContext,
    decided: &Evidence,
    prepared: Option<&Evidence>,
) -> Result<BranchOutcome, HookError> {
    let Some((execution, anchor)) = D::read(decided) else {
        return Err(HookError::new(unreadable::<D>(decided)));
    };
    if prepared.is_some_and(|prepared| prepared.same_execution(decided)) {
        // This process prepared the execution itself, so no look-up is needed.
        match database.attempt_commit(&branch.name, decided).await {
            Ok(Ended::Done) => return Ok(BranchOutcome::Committed),
            Ok(Ended::Missing) => {}
            Err(Failed::Lost(error)) => {
                tracing::debug!(branch = %branch.name, %error, "the order to commit was not answered");
            }
            Err(Failed::Refused(error)) => return Err(error),
        }
    }
    commit_by_evidence(database, &branch.name, decided, execution, &anchor).await
}

fn unreadable<D: Phase2>(evidence: &Evidence) -> String {
    format!("the evidence {evidence:?} was not written by this version for {}", D::KIND)
}

/// Commits this execution if it is prepared. Otherwise finds out how it ended.
async fn commit_by_evidence<D: Phase2>(
    database: &D,
    name: &PreparedName,
    decided: &Evidence,
    execution: u64,
    anchor: &D::Anchor,
) -> Result<BranchOutcome, HookError> {
    let found = database.prepared(name).await?;
    if found == Some(execution) && database.attempt_commit(name, decided).await? == Ended::Done {
        return Ok(BranchOutcome::Committed);
    }
    // In a box, since this rare case needs a large future.
    let execution_outcome = Box::pin(database.execution_outcome(name, execution, anchor)).await?;
    let outcome = match execution_outcome {
        EvidenceOutcome::Committed => BranchOutcome::Committed,
        EvidenceOutcome::Aborted => BranchOutcome::Heuristic(HeuristicOutcome::Aborted),
        EvidenceOutcome::Unprovable => BranchOutcome::Heuristic(HeuristicOutcome::Hazard),
        // An order that reached another database than the branch's is never acknowledged.
        EvidenceOutcome::Elsewhere => return Err(database.elsewhere(name, anchor)),
        EvidenceOutcome::InProgress => return Err(database.in_progress(name, execution)),
    };
    if let Some(other) = found
        && other != execution
    {
        if outcome == BranchOutcome::Committed {
            // H3: a second execution exists under the name of a committed one. It is rolled back only after
            // the decided one is known to be committed. Otherwise it may be all that is left of the work.
            tracing::warn!(branch = %name, decided = execution, other, "rolling back the second execution");
            database.attempt(name, Verb::RollBack).await?;
        } else {
            tracing::error!(
                branch = %name, decided = execution, other, ?outcome,
                "the decision was to commit one execution, but another is prepared, and the first is not \
                 known to have committed: an operator must decide"
            );
        }
    }
    Ok(outcome)
}

/// The hook `abort`, for a branch that is not open here.
pub(crate) async fn abort<D: Phase2>(
    database: &D,
    branch: &BranchContext,
    prepared: Option<&Evidence>,
) -> Result<BranchOutcome, HookError> {
    let name = &branch.name;
    let ended = match database.attempt(name, Verb::RollBack).await {
        Ok(ended) => ended,
        Err(Failed::Refused(error)) => return Err(error),
        Err(Failed::Lost(error)) => {
            tracing::debug!(branch = %name, %error, "the order to roll back was not answered");
            database.attempt(name, Verb::RollBack).await?
        }
    };
    let (Ended::Missing, Some((execution, anchor))) = (ended, prepared.and_then(D::read)) else {
        return Ok(BranchOutcome::Aborted);
    };
    // It was prepared and is gone. We ended it and lost the answer, or someone ended it by hand.
    match database.execution_outcome(name, execution, &anchor).await? {
        EvidenceOutcome::Committed => Ok(BranchOutcome::Heuristic(HeuristicOutcome::Committed)),
        // If it is prepared elsewhere, the next scan there finds it and it is rolled back then.
        EvidenceOutcome::Aborted | EvidenceOutcome::Unprovable | EvidenceOutcome::Elsewhere => {
            Ok(BranchOutcome::Aborted)
        }
        EvidenceOutcome::InProgress => Err(database.in_progress(name, execution)),
    }
}

/// The same for the branch of a lent session, given what came of its COMMIT.
pub(crate) async fn abort_proxied<D: Phase2>(
    database: &D,
    branch: &BranchContext,
    vote: Option<Result<Prepared, AbortReason>>,
) -> Result<BranchOutcome, HookError> {
    match vote {
        Some(Ok(Prepared::Yes(evidence))) => abort(database, branch, Some(&evidence)).await,
        Some(Err(_)) => abort(database, branch, None).await,
        // The session's program rolls it back.
        Some(Ok(Prepared::ReadOnly)) | None => Ok(BranchOutcome::Aborted),
    }
}

/// The first and the longest pause between looks.
const LOOK_AGAIN: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(500));

/// Makes sure that a failed PREPARE left nothing prepared (`docs/evidence/failures.md`, D1). `undo` rolls back what is prepared, and
/// returns true when nothing can be any more.
///
/// Gives up some time after the deadline. The next scan finds what is left.
pub(crate) async fn undo_lost_prepare<F>(branch: &BranchContext, undo: impl Fn() -> F)
where
    F: Future<Output = Result<bool, HookError>>,
{
    let until = branch.deadline.max(Instant::now()) + PURSUIT_GRACE.get();
    let mut pause = LOOK_AGAIN.0;
    loop {
        match undo().await {
            Ok(true) => return,
            Ok(false) => {}
            Err(error) => {
                tracing::debug!(branch = %branch.name, %error, "could not check the result of a lost PREPARE");
            }
        }
        if Instant::now() >= until {
            tracing::warn!(
                branch = %branch.name,
                "it is not known whether a failed PREPARE left the branch prepared; the next scan finds out"
            );
            return;
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(LOOK_AGAIN.1);
    }
}

/// The hook `overrule`, for a branch that is not open here: an operator ends it by hand, whatever was decided.
///
/// Only the named execution is ended. If another one is prepared, nothing is done. The result comes from the
/// server's answer or from evidence; otherwise it is unknown (law 5). Later calls of `commit` and `abort`
/// find the same evidence, and return a heuristic outcome if the decision was different.
pub(crate) async fn overrule<D: Phase2>(
    database: &D,
    name: &PreparedName,
    prepared: &Evidence,
    commit: bool,
) -> Result<BranchPresence, HookError> {
    let Some((execution, anchor)) = D::read(prepared) else {
        return Err(HookError::new(format!("nothing was done: {}", unreadable::<D>(prepared))));
    };
    match database.surely_prepared(name).await? {
        None => return Ok(became(database, name, execution, &anchor).await),
        Some(other) if other != execution => {
            return Err(HookError::new(format!(
                "nothing was done: transaction {other} is prepared under this name, not {execution}"
            )));
        }
        Some(_) => {}
    }
    let verb = if commit { Verb::Commit } else { Verb::RollBack };
    let mut ended = database.attempt(name, verb).await;
    if let Err(Failed::Lost(error)) = ended {
        // It may have ended. If it is still prepared, end it now. Otherwise evidence tells how it ended.
        tracing::warn!(branch = %name, %error, "the answer was lost; trying once more");
        ended = match database.surely_prepared(name).await {
            Ok(Some(still)) if still == execution => database.attempt(name, verb).await,
            Ok(_) => Ok(Ended::Missing),
            Err(error) => Err(Failed::Lost(error)),
        };
        if let Err(error) = &ended {
            tracing::warn!(branch = %name, ?error, "it is not known whether the branch was ended");
            return Ok(BranchPresence::Unknown);
        }
    }
    match ended {
        Ok(Ended::Missing) => Ok(became(database, name, execution, &anchor).await),
        Ok(Ended::Done) => {
            let asked = if commit { BranchPresence::Committed } else { BranchPresence::Aborted };
            Ok(confirmed(name, asked, became(database, name, execution, &anchor).await))
        }
        Err(Failed::Refused(error)) => Err(error.within("nothing was done")),
        Err(Failed::Lost(_)) => Ok(BranchPresence::Unknown),
    }
}

/// Combines the server's answer with the evidence, which may be missing but must not contradict it.
fn confirmed(name: &PreparedName, asked: BranchPresence, evidence: BranchPresence) -> BranchPresence {
    match evidence {
        BranchPresence::Committed | BranchPresence::Aborted if evidence != asked => {
            // Another execution took the name between the look-up and the order, which should never happen.
            tracing::error!(branch = %name, ?asked, ?evidence, "ended another execution than the requested one");
            evidence
        }
        BranchPresence::Open
        | BranchPresence::Prepared
        | BranchPresence::Committed
        | BranchPresence::Aborted
        | BranchPresence::Unknown => asked,
    }
}

/// How an execution that is not prepared has ended. A reported commit is durable.
async fn became<D: Phase2>(
    database: &D,
    name: &PreparedName,
    execution: u64,
    anchor: &D::Anchor,
) -> BranchPresence {
    match database.execution_outcome(name, execution, anchor).await {
        Ok(EvidenceOutcome::Committed) => BranchPresence::Committed,
        Ok(EvidenceOutcome::Aborted) => BranchPresence::Aborted,
        Ok(EvidenceOutcome::InProgress | EvidenceOutcome::Unprovable | EvidenceOutcome::Elsewhere) => {
            BranchPresence::Unknown
        }
        Err(error) => {
            tracing::warn!(branch = %name, %error, "could not find out how the branch ended");
            BranchPresence::Unknown
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_servers_word_stands_unless_the_evidence_contradicts_it() {
        use BranchPresence::{Aborted, Committed, Open, Prepared, Unknown};
        let ids = "00000000000000000000000000000001:00000000000000000000000000000002:0000000000000003";
        let name: PreparedName = format!("pactum:c:{ids}").parse().unwrap();
        for silent in [Open, Prepared, Unknown, Committed] {
            assert_eq!(confirmed(&name, Committed, silent), Committed);
        }
        assert_eq!(confirmed(&name, Committed, Aborted), Aborted);
        assert_eq!(confirmed(&name, Aborted, Committed), Committed);
    }
}
