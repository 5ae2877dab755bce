//! Phase 2 at PostgreSQL, and how a branch ended that is no longer prepared.
//!
//! ```text
//! COMMIT PREPARED ─▶ done ─▶ committed
//!                 ├▶ 55000 ─▶ another session is ending it: ask again        (D4)
//!                 └▶ 42704 ─▶ the evidence decides:                          (D3)
//!                      another server   ─▶ elsewhere
//!                      anchor void (H6) ─▶ witness row, else unprovable
//!                      xid committed    ─▶ committed
//!                      xid aborted      ─▶ aborted
//!                      xid in progress  ─▶ wrong database, or still ending
//!                      too old, unknown ─▶ witness row, else unprovable
//! ```

use pactum_core::id::PreparedName;
use pactum_core::vote::Evidence;
use sqlx::PgConnection;

use super::{end_command, marker};
use crate::participant::hook_error::HookError;
use crate::postgres::recovery::evidence::{self, Anchor, XidStatus};
use crate::postgres::recovery::lookup;
use crate::postgres::sessions::sql::{SYNCHRONOUS, Sql, is_lost, simple};
use crate::postgres::sessions::warnings::unwarned;
use crate::postgres::state::PostgresDatabase;
use crate::sql::ending::{Ended, EvidenceOutcome, Failed, Phase2, Verb};
use crate::sql::limits::bounded;

impl Phase2 for PostgresDatabase {
    type Anchor = Anchor;

    const KIND: &'static str = "PostgreSQL";

    fn read(evidence: &Evidence) -> Option<(u64, Anchor)> {
        evidence::read(evidence)
    }

    async fn attempt(&self, name: &PreparedName, verb: Verb) -> Result<Ended, Failed> {
        Ok(end_command::attempt(self, name, verb).await?.0)
    }

    async fn attempt_commit(&self, name: &PreparedName, decided: &Evidence) -> Result<Ended, Failed> {
        let (ended, place) = end_command::attempt(self, name, Verb::Commit).await?;
        if ended == Ended::Done {
            self.commits.remember(place, name, decided);
        }
        Ok(ended)
    }

    async fn prepared(&self, name: &PreparedName) -> Result<Option<u64>, HookError> {
        self.look_ups.ask(name, |names| lookup::prepared_xids(self.phase_two(), names)).await
    }

    async fn surely_prepared(&self, name: &PreparedName) -> Result<Option<u64>, HookError> {
        let mut control = self.control().await?;
        let found = bounded(evidence::still_prepared_xid(control.session(), name)).await;
        control.conclude(found, "looking for the prepared branch").map_err(HookError::from)
    }

    async fn execution_outcome(
        &self,
        name: &PreparedName,
        xid: u64,
        anchor: &Anchor,
    ) -> Result<EvidenceOutcome, HookError> {
        let mut control = self.control().await?;
        let looked = async {
            let ObservedOutcome { execution_outcome, holds } =
                read_outcome(self, control.session(), name, xid, anchor).await?;
            if !holds && execution_outcome != EvidenceOutcome::Elsewhere {
                tracing::error!(
                    branch = %name, xid, ?anchor,
                    "the database was replaced or went back in time since the vote: the transaction id proves nothing"
                );
            }
            if execution_outcome == EvidenceOutcome::Committed {
                make_durable(control.session()).await?;
            }
            Ok(execution_outcome)
        };
        let execution_outcome = bounded(looked).await;
        control.conclude(execution_outcome, "finding out how the branch ended").map_err(HookError::from)
    }

    fn elsewhere(&self, name: &PreparedName, anchor: &Anchor) -> HookError {
        let (resource, system) = (&self.name, &anchor.system);
        let cure = if self.settings().is_lent {
            format!("restart the gateways with --replaces {system}")
        } else {
            format!("call PostgresResource::replaces({system})")
        };
        // Operators see the first 512 bytes.
        HookError::new(format!(
            "branch {} is not prepared here. It was prepared on another server (system identifier {system}, timeline {}). If \
             this database has replaced the other for good, {cure}. If two databases share the name {resource}, give each its \
             own. If a failover is under way, the address still leads to the old primary",
            name.branch, anchor.timeline
        ))
    }

    fn in_progress(&self, name: &PreparedName, xid: u64) -> HookError {
        HookError::new(format!(
            "{name} is not prepared in this database, but its transaction {xid} has not ended: \
             it may be prepared in another database of the same server"
        ))
    }
}

/// What a session sees of an execution that is no longer prepared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ObservedOutcome {
    pub(crate) execution_outcome: EvidenceOutcome,
    /// Whether the xid is still valid.
    pub(crate) holds: bool,
}

/// Finds out how an execution ended. A commit that is visible may not be durable yet.
pub(crate) async fn read_outcome(
    inner: &PostgresDatabase,
    session: &mut PgConnection,
    name: &PreparedName,
    xid: u64,
    anchor: &Anchor,
) -> Result<ObservedOutcome, sqlx::Error> {
    let (status, now) = evidence::look_up(&mut *session, xid).await?;
    let holds = match &now {
        Some(now) => anchor.still_holds(now) || anchor.was_streamed(now, session).await?,
        None => false,
    };
    let elsewhere = now.is_some_and(|now| anchor.is_elsewhere(&now)) && !inner.replaces(&anchor.system);
    let execution_outcome = match status {
        XidStatus::Committed if holds => EvidenceOutcome::Committed,
        XidStatus::Aborted if holds => EvidenceOutcome::Aborted,
        XidStatus::InProgress if holds => EvidenceOutcome::InProgress,
        XidStatus::Committed
        | XidStatus::Aborted
        | XidStatus::InProgress
        | XidStatus::TooOld
        | XidStatus::NeverAssigned => match marker::witness(session, name, inner.keeps_witness()).await? {
            // The marker row was committed together with the data.
            Some(true) => EvidenceOutcome::Committed,
            Some(false) | None if elsewhere => EvidenceOutcome::Elsewhere,
            Some(false) => EvidenceOutcome::Aborted,
            None => EvidenceOutcome::Unprovable,
        },
    };
    Ok(ObservedOutcome { execution_outcome, holds })
}

/// Waits until a visible commit by another session cannot be lost.
///
/// If its wait for the standby was cancelled, it is visible but not replicated. Once a later write of our own
/// is replicated, everything before it is, too. A WAL message is such a write and needs no table.
pub(crate) async fn make_durable(session: &mut PgConnection) -> Result<(), sqlx::Error> {
    let sql = Sql::default()
        .text("BEGIN; SELECT ")
        .text(SYNCHRONOUS)
        .text("; SELECT pg_catalog.pg_logical_emit_message(true, 'pactum', ''); COMMIT");
    let written = unwarned(session, sql).await.map(drop);
    if written.as_ref().is_err_and(|error| !is_lost(error)) {
        // Otherwise the session would stay in the failed transaction.
        simple(session, Sql::default().text("ROLLBACK")).await?;
    }
    written
}
