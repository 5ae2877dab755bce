//! Commit and Abort, also for branches that were ended by hand or are somewhere else.

use pactum_proto::v1;
use pactum_proto::v1::BranchOutcome;

use super::{Needs, Rule};
use crate::database::Anchor;
use crate::problem::{Checked, expect};
use crate::stage::Stage;
use crate::transaction::{Ended, Transaction};

const SECTION: &str = "End a branch";

pub(super) const RULES: &[Rule] = &[
    Rule {
        name: "commit",
        meaning: "After Commit the branch is committed, and only then Finished is sent",
        section: SECTION,
        needs: Needs::Nothing,
        check: |stage| Box::pin(commit(stage)),
    },
    Rule {
        name: "abort",
        meaning: "After Abort the branch is rolled back",
        section: SECTION,
        needs: Needs::Nothing,
        check: |stage| Box::pin(abort(stage)),
    },
    Rule {
        name: "commit-anywhere",
        meaning: "Commit works in a process that did not prepare the branch",
        section: SECTION,
        needs: Needs::Database,
        check: |stage| Box::pin(commit_anywhere(stage)),
    },
    Rule {
        name: "abort-anywhere",
        meaning: "Abort works in a process that did not prepare the branch",
        section: SECTION,
        needs: Needs::Database,
        check: |stage| Box::pin(abort_anywhere(stage)),
    },
    Rule {
        name: "abort-unknown",
        meaning: "Abort of a branch that nobody knows is answered ABORTED",
        section: SECTION,
        needs: Needs::Nothing,
        check: |stage| Box::pin(abort_unknown(stage)),
    },
    Rule {
        name: "other-execution",
        meaning: "If another transaction is prepared under the name, Commit does not end it",
        section: SECTION,
        needs: Needs::Database,
        check: |stage| Box::pin(other_execution(stage)),
    },
    Rule {
        name: "committed-before",
        meaning: "Commit of a branch that is committed already is answered COMMITTED",
        section: SECTION,
        needs: Needs::Database,
        check: |stage| Box::pin(committed_before(stage)),
    },
    Rule {
        name: "aborted-by-hand",
        meaning: "Commit of a branch that was rolled back by hand is answered HEURISTIC_ABORTED",
        section: SECTION,
        needs: Needs::Database,
        check: |stage| Box::pin(aborted_by_hand(stage)),
    },
    Rule {
        name: "committed-by-hand",
        meaning: "Abort of a branch that was committed by hand is answered HEURISTIC_COMMITTED",
        section: SECTION,
        needs: Needs::Database,
        check: |stage| Box::pin(committed_by_hand(stage)),
    },
    Rule {
        name: "in-progress",
        meaning: "If the transaction is not prepared here and in progress, the answer to Commit is Failed",
        section: SECTION,
        needs: Needs::Database,
        check: |stage| Box::pin(in_progress(stage)),
    },
    Rule {
        name: "other-server",
        meaning: "If the branch was prepared on another server, the answer to Commit is Failed",
        section: SECTION,
        needs: Needs::Database,
        check: |stage| Box::pin(other_server(stage)),
    },
    Rule {
        name: "restored-server",
        meaning: "If the server went back in time since the vote, the answer is HEURISTIC_HAZARD",
        section: SECTION,
        needs: Needs::Database,
        check: |stage| Box::pin(restored_server(stage)),
    },
    Rule {
        name: "unknown-xid",
        meaning: "If the server does not know the xid, the answer to Commit is HEURISTIC_HAZARD",
        section: SECTION,
        needs: Needs::Database,
        check: |stage| Box::pin(unknown_xid(stage)),
    },
];

/// How a transaction that voted yes has really ended.
async fn has_ended(stage: &Stage, evidence: &v1::Evidence, expected: &str) -> Checked {
    let Some(database) = &stage.database else { return Ok(()) };
    let status = database.status(&evidence.execution).await?;
    let seen = format!("pg_xact_status({}) is {status}", evidence.execution);
    expect(status == expected, format!("the transaction is {expected} when Finished arrives"), seen)
}

async fn commit(stage: &Stage) -> Checked {
    let transaction = Transaction::begin(stage);
    let branch = transaction.work().await?;
    let evidence = transaction.yes(&branch).await?;
    transaction.committed(&branch, &evidence).await?;
    has_ended(stage, &evidence, "committed").await
}

async fn abort(stage: &Stage) -> Checked {
    let transaction = Transaction::begin(stage);
    let branch = transaction.work().await?;
    let evidence = transaction.yes(&branch).await?;
    transaction.aborted(&branch).await?;
    has_ended(stage, &evidence, "aborted").await
}

/// Prepares a branch as another process of the service would, with the names and the role that it uses.
async fn foreign(transaction: &Transaction<'_>) -> Checked<(v1::Branch, v1::Evidence)> {
    let branch = transaction.foreign_branch().await?;
    let xid = transaction.prepare_elsewhere(&transaction.name(&branch)?).await?;
    Ok((branch, evidence(transaction.stage, xid).await?))
}

/// Evidence of a transaction on this server.
async fn evidence(stage: &Stage, xid: String) -> Checked<v1::Evidence> {
    Ok(v1::Evidence { execution: xid, anchor: stage.database()?.anchor().await?.to_string() })
}

async fn commit_anywhere(stage: &Stage) -> Checked {
    let transaction = Transaction::begin(stage);
    let (branch, evidence) = foreign(&transaction).await?;
    transaction
        .ends(&branch, transaction.commit_message(&branch, &evidence), BranchOutcome::Committed)
        .await?;
    has_ended(stage, &evidence, "committed").await
}

async fn abort_anywhere(stage: &Stage) -> Checked {
    let transaction = Transaction::begin(stage);
    let (branch, evidence) = foreign(&transaction).await?;
    transaction.ends(&branch, transaction.abort_message(&branch), BranchOutcome::Aborted).await?;
    has_ended(stage, &evidence, "aborted").await
}

async fn abort_unknown(stage: &Stage) -> Checked {
    let transaction = Transaction::begin(stage);
    let branch = transaction.foreign_branch().await?;
    transaction.ends(&branch, transaction.abort_message(&branch), BranchOutcome::Aborted).await
}

async fn other_execution(stage: &Stage) -> Checked {
    let transaction = Transaction::begin(stage);
    let (branch, prepared) = foreign(&transaction).await?;
    let decided = evidence(stage, stage.database()?.ended(false).await?).await?;
    transaction.did(format!("transaction {} was rolled back; the decision names it", decided.execution));
    let ended = transaction.commit(&branch, &decided).await?;
    has_ended(stage, &prepared, "in progress").await?;
    let expected = Ended::Finished(BranchOutcome::HeuristicAborted);
    expect(ended == expected, &expected, &ended)
}

/// Sends Commit for a branch that is not prepared, with this evidence.
async fn commit_gone(stage: &Stage, evidence: v1::Evidence) -> Checked<Ended> {
    let transaction = Transaction::begin(stage);
    let branch = transaction.foreign_branch().await?;
    transaction.commit(&branch, &evidence).await
}

async fn committed_before(stage: &Stage) -> Checked {
    let evidence = evidence(stage, stage.database()?.ended(true).await?).await?;
    let ended = commit_gone(stage, evidence).await?;
    let expected = Ended::Finished(BranchOutcome::Committed);
    expect(ended == expected, &expected, &ended)
}

async fn aborted_by_hand(stage: &Stage) -> Checked {
    by_hand(stage, false, BranchOutcome::HeuristicAborted).await
}

async fn committed_by_hand(stage: &Stage) -> Checked {
    by_hand(stage, true, BranchOutcome::HeuristicCommitted).await
}

/// Somebody ends a prepared branch, and then the opposite is decided.
async fn by_hand(stage: &Stage, commits: bool, expected: BranchOutcome) -> Checked {
    let transaction = Transaction::begin(stage);
    let branch = transaction.work().await?;
    let evidence = transaction.yes(&branch).await?;
    let name = transaction.prepared(&evidence).await?.name;
    transaction
        .did(format!("somebody sends {} PREPARED '{name}'", if commits { "COMMIT" } else { "ROLLBACK" }));
    stage.database()?.end(&name, commits).await?;
    let decision = if commits {
        transaction.abort_message(&branch)
    } else {
        transaction.commit_message(&branch, &evidence)
    };
    transaction.ends(&branch, decision, expected).await
}

async fn in_progress(stage: &Stage) -> Checked {
    let (_open, xid) = stage.database()?.begin("").await?;
    let ended = commit_gone(stage, evidence(stage, xid).await?).await?;
    expect(matches!(ended, Ended::Failed(_)), "Failed, because the transaction has not ended", &ended)
}

async fn other_server(stage: &Stage) -> Checked {
    let database = stage.database()?;
    let xid = database.ended(true).await?;
    let anchor = Anchor { system: "1".into(), ..database.anchor().await? }.to_string();
    let ended = commit_gone(stage, v1::Evidence { execution: xid, anchor }).await?;
    expect(matches!(ended, Ended::Failed(_)), "Failed, because this is not the branch's server", &ended)
}

async fn restored_server(stage: &Stage) -> Checked {
    let database = stage.database()?;
    let xid = database.ended(true).await?;
    let now = database.anchor().await?;
    let later = Anchor { position: now.position + (1 << 40), ..now };
    let evidence = v1::Evidence { execution: xid, anchor: later.to_string() };
    is_hazard(&commit_gone(stage, evidence).await?)
}

async fn unknown_xid(stage: &Stage) -> Checked {
    let xid = stage.database()?.ended(true).await?;
    let later = xid.parse::<u64>().unwrap_or_default() + 1_000_000_000;
    is_hazard(&commit_gone(stage, evidence(stage, later.to_string()).await?).await?)
}

fn is_hazard(ended: &Ended) -> Checked {
    let expected = Ended::Finished(BranchOutcome::HeuristicHazard);
    expect(*ended == expected, &expected, ended)
}
