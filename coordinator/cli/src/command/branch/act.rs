//! Ends one branch as planned: writes an audit entry, closes the transaction in the log if it is undecided, ends the
//! branch, and checks the result by evidence.

use std::sync::Arc;

use pactum_coordinator::config::LogUrl;
use pactum_coordinator::decision_log::{AuditKind, DecisionLog};
use pactum_core::outcome::Decision;
use pactum_core::verdict::{ExecutionOutcome, Wish};
use pactum_proto::error::ErrorCode;
use serde::Serialize;

use super::Site;
use super::database::{Ended, Trouble, outcome_of_execution, unknown};
use super::log::{LogAnswer, LogReader};
use super::plan::{self, Known, Plan, Refusal};
use super::record::{self, Actor, Begun};
use super::scan::Prepared;
use super::view::BranchView;
use crate::exit::Exit;
use crate::failure::Failure;

/// How one branch was ended.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Done {
    pub(super) name: String,
    pub(super) gid: String,
    /// The name of its database.
    pub(super) database: String,
    /// `committed` or `rolled-back`.
    pub(super) did: &'static str,
    /// Whether its transaction was closed in the log first.
    pub(super) closed: bool,
    /// The heuristic outcome, if the branch was ended against the decision or before it.
    pub(super) heuristic: Option<&'static str>,
    /// The number of the audit entry with the result; `None` if it could not be written.
    pub(super) audit_number: Option<u64>,
    /// The row in the participant's own database that records the act if the log could not be reached.
    pub(super) overruled_row: Option<i64>,
    /// More information for the operator.
    pub(super) notes: Vec<String>,
}

impl Refusal {
    /// Turns the refusal into a failure of the command.
    pub(super) fn failure(&self, branch: &Prepared) -> Failure {
        let exit = if self.code == ErrorCode::LogUnreachable {
            Exit::CannotConnect
        } else if self.code == ErrorCode::LogCorrupt {
            Exit::Failed
        } else if self.code == ErrorCode::TransactionNotFound {
            Exit::NotFound
        } else {
            Exit::Refused
        };
        Failure::new(exit, format!("{} stays prepared", branch.name))
            .cause(self.why.clone())
            .code(self.code)
            .next(self.next.clone())
    }
}

impl Site {
    /// Ends one branch as planned.
    pub(super) async fn act(
        &mut self,
        actor: &Actor,
        wish: Wish,
        branch: &Prepared,
        known: Known,
        plan: Plan,
    ) -> Result<Done, Failure> {
        if let Plan::Leave(refusal) = &plan {
            return Err(refusal.failure(branch));
        }
        let log = match &self.log {
            LogReader::Open { url, log } => Some((url.clone(), Arc::clone(log))),
            LogReader::NotNamed | LogReader::Closed { .. } => None,
        };
        match (log, &plan) {
            (Some((url, log)), _) => self.act_with_log(&url, &log, actor, wish, branch, known, plan).await,
            (None, Plan::ByHand { end, .. }) => self.act_blindly(actor, branch, *end).await,
            (None, _) => Err(self.no_log()),
        }
    }

    #[expect(clippy::too_many_arguments, reason = "one act with all its inputs")]
    async fn act_with_log(
        &mut self,
        url: &LogUrl,
        log: &Arc<dyn DecisionLog>,
        actor: &Actor,
        wish: Wish,
        branch: &Prepared,
        known: Known,
        plan: Plan,
    ) -> Result<Done, Failure> {
        let act = match &plan {
            Plan::ByHand { end: Decision::Commit, .. } => "overrule-commit",
            Plan::ByHand { end: Decision::Abort, .. } => "overrule-rollback",
            Plan::AsDecided(_) | Plan::Close | Plan::Leave(_) => "finish",
        };
        let before = BranchView::new(self.database(branch).name(), branch, &known, &plan).state();
        let begun = record::begin(log, url, actor, (&branch.name, act), plan.sentence(), before).await?;
        let (plan, closed) = match plan {
            Plan::Close => match self.close(actor, wish, branch, &begun).await {
                Ok(plan) => (plan, true),
                Err(failure) => {
                    let kind =
                        if failure.exit() == Exit::Refused { AuditKind::Refused } else { AuditKind::Failed };
                    let told = failure.sentence().to_owned();
                    self.told(begun.end(log, kind, state("prepared"), told).await)?;
                    return Err(failure);
                }
            },
            plan @ (Plan::AsDecided(_) | Plan::ByHand { .. } | Plan::Leave(_)) => (plan, false),
        };
        let (end, outcome) = match &plan {
            Plan::AsDecided(decision) => (*decision, None),
            Plan::ByHand { end, outcome } => (*end, *outcome),
            Plan::Close | Plan::Leave(_) => return Err(self.no_log()),
        };
        let ended = self.databases[branch.database].end(branch, end).await;
        let mut done = match self.settled(branch, end, ended) {
            Ok(done) => done,
            Err(failure) => {
                let kind =
                    if failure.exit() == Exit::Unknown { AuditKind::Failed } else { AuditKind::Refused };
                let told = failure.sentence().to_owned();
                self.told(begun.end(log, kind, state("unknown"), told).await)?;
                return Err(failure);
            }
        };
        done.closed = closed;
        if let Some(outcome) = outcome {
            done.heuristic = Some(plan::heuristic(outcome));
            if let Err(error) =
                record::heuristic(log, &branch.name, self.database(branch).name(), outcome).await
            {
                done.notes.push(format!(
                    "the heuristic outcome could not be stored in the log ({error}); coordinators detect it by evidence"
                ));
            }
        }
        let result = format!("{}: {}", branch.name, done.did);
        match begun.end(log, AuditKind::Done, state(done.did), result).await {
            Ok(number) => done.audit_number = Some(number),
            Err(error) => done.notes.push(format!("the result could not be written to the audit: {error}")),
        }
        Ok(done)
    }

    /// Closes the transaction in the log, and plans again from the decision that the log then has.
    async fn close(
        &mut self,
        actor: &Actor,
        wish: Wish,
        branch: &Prepared,
        begun: &Begun,
    ) -> Result<Plan, Failure> {
        let reason = format!(
            "aborted by {} without a coordinator (audit {}): {}",
            actor.who, begun.number, actor.reason
        );
        let answer = self.log.close(&branch.name, &reason).await;
        if let LogAnswer::Unreachable { problem } = &answer {
            return Err(Failure::new(
                Exit::Unknown,
                format!("it is unknown whether the transaction of {} was aborted in the log", branch.name),
            )
            .cause(problem.clone())
            .code(ErrorCode::OutcomeUnknown)
            .next("the branch was not changed; it is safe to run the same command again"));
        }
        let known = self.known(branch, answer).await?;
        match known.plan(wish) {
            plan @ (Plan::AsDecided(_) | Plan::ByHand { .. }) => Ok(plan),
            Plan::Leave(refusal) => Err(refusal.failure(branch)),
            Plan::Close => {
                Err(Failure::new(Exit::Failed, "the log did not accept an abort, and has no other decision"))
            }
        }
    }

    /// Overrules without the log. A row in the participant's own database records it first.
    async fn act_blindly(
        &mut self,
        actor: &Actor,
        branch: &Prepared,
        end: Decision,
    ) -> Result<Done, Failure> {
        let table = self.database(branch).overruled_table();
        let row = self.databases[branch.database].begin_record(actor, branch, end).await.map_err(|trouble| {
            let next = if matches!(&trouble, Trouble::Refused { code, .. } if code == pactum_guards::publications::REFUSED) {
                "prepare the subscribers, and run the command again"
            } else {
                "run the command once as a user who may create the table, or grant this one SELECT, INSERT and \
                 UPDATE on it (PostgreSQL: and USAGE on its schema)"
            };
            Failure::new(Exit::Failed, format!("nothing was done: the act could not be recorded in {table}"))
                .cause(trouble.text())
                .next(next)
        })?;
        let ended = self.databases[branch.database].end(branch, end).await;
        let settled = self.settled(branch, end, ended);
        let told = match &settled {
            Ok(done) => done.did.to_owned(),
            Err(failure) => failure.sentence().to_owned(),
        };
        let kept = self.databases[branch.database].end_record(row, &told).await;
        let mut done = settled?;
        done.overruled_row = Some(row);
        done.notes.push(format!(
            "the log has no record of this yet: coordinators detect it by evidence when they run again, and store a \
             heuristic outcome if the decision differs; see {table}, row {row}, in {}",
            self.database(branch).name()
        ));
        if let Err(trouble) = kept {
            done.notes.push(format!("the result could not be written there: {}", trouble.text()));
        }
        Ok(done)
    }

    /// Turns the database's answer into a result. Evidence tells how the branch ended, also if another session did it.
    fn settled(
        &self,
        branch: &Prepared,
        end: Decision,
        ended: Result<Ended, Trouble>,
    ) -> Result<Done, Failure> {
        let mut notes = Vec::new();
        match ended {
            Ok(Ended::Done) => {}
            Ok(Ended::Gone(execution_outcome)) if execution_outcome == outcome_of_execution(end) => {
                notes.push("another session had already ended it the same way".to_owned());
            }
            Ok(Ended::Gone(execution_outcome)) => {
                let how = match execution_outcome {
                    ExecutionOutcome::Committed => "it was committed",
                    ExecutionOutcome::Aborted => "it was rolled back",
                    ExecutionOutcome::InProgress | ExecutionOutcome::Unprovable => {
                        "the database can no longer tell how"
                    }
                };
                return Err(Failure::new(
                    Exit::Refused,
                    format!("{} was ended by another session: {how}", branch.name),
                )
                .code(ErrorCode::BranchNotPrepared)
                .next("when a coordinator runs, compare it with the decision: pactum tx show"));
            }
            Ok(Ended::Another(xid)) => {
                return Err(Failure::new(
                    Exit::Refused,
                    format!("another execution of {} is prepared now", branch.name),
                )
                .cause(format!("expected xid {}, found xid {xid}", branch.xid))
                .code(ErrorCode::BranchNotPrepared)
                .next("list the branches again: pactum branch list"));
            }
            Err(trouble @ Trouble::Refused { .. }) => {
                let (exit, next) = self.database(branch).refused(branch);
                return Err(Failure::new(exit, format!("the database did not end {}", branch.name))
                    .cause(trouble.text())
                    .next(next));
            }
            Err(trouble @ Trouble::Lost(_)) => return Err(unknown(&branch.name, &trouble)),
        }
        Ok(Done {
            name: branch.name.to_string(),
            gid: branch.name.id.gid.to_string(),
            database: self.database(branch).name().to_owned(),
            did: match end {
                Decision::Commit => "committed",
                Decision::Abort => "rolled-back",
            },
            closed: false,
            heuristic: None,
            audit_number: None,
            overruled_row: None,
            notes,
        })
    }

    /// Turns a failure to write the last audit entry into a failure of the command.
    fn told(&self, written: Result<u64, String>) -> Result<(), Failure> {
        written.map(drop).map_err(|error| {
            let log = self.log_url.as_ref().map_or_default(LogUrl::to_string);
            Failure::new(Exit::Unknown, format!("the result could not be written to the audit of {log}"))
                .cause(error)
                .next("it is safe to run the same command again")
        })
    }
}

pub(super) fn state(state: &str) -> String {
    serde_json::json!({ "state": state }).to_string()
}
