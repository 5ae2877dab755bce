//! Crashes of the participant and of the coordinators.

use std::time::Duration;

use pactum_proto::v1;
use pactum_proto::v1::BranchOutcome;
use pactum_proto::v1::inquiry_answer::Answer;
use pactum_proto::v1::participant_message::Message;
use tokio::time::{Instant, sleep};

use super::{Needs, Rule};
use crate::cluster::Site;
use crate::problem::{Checked, Problem, broken, expect};
use crate::stage::{POLL, Stage};
use crate::transaction::Transaction;

const SECTION: &str = "Recover";

/// How long the coordinators are away.
const AWAY: Duration = Duration::from_secs(1);

/// The time of a transaction whose deadline passes during the rule.
const SHORT: Duration = Duration::from_secs(3);

pub(super) const RULES: &[Rule] = &[
    Rule {
        name: "killed-during-work",
        meaning: "If the process is killed during the work, the answer to Prepare is no",
        section: SECTION,
        needs: Needs::Nothing,
        check: |stage| Box::pin(killed_during_work(stage)),
    },
    Rule {
        name: "killed-after-vote",
        meaning: "After a start, the participant asks about prepared branches, and ends them as answered",
        section: SECTION,
        needs: Needs::Nothing,
        check: |stage| Box::pin(killed_after_vote(stage)),
    },
    Rule {
        name: "killed-after-commit",
        meaning: "After a start, Commit of a committed branch is answered COMMITTED",
        section: SECTION,
        needs: Needs::Nothing,
        check: |stage| Box::pin(killed_after_commit(stage)),
    },
    Rule {
        name: "wait",
        meaning: "If the answer is wait, the branch stays prepared, and the participant asks again",
        section: SECTION,
        needs: Needs::Nothing,
        check: |stage| Box::pin(wait(stage)),
    },
    Rule {
        name: "quarantine",
        meaning: "If the answer is quarantine, the branch stays prepared",
        section: SECTION,
        needs: Needs::Database,
        check: |stage| Box::pin(quarantine(stage)),
    },
    Rule {
        name: "lost-after-vote",
        meaning: "If all coordinators were away since the vote, the participant asks them",
        section: SECTION,
        needs: Needs::Nothing,
        check: |stage| Box::pin(lost_after_vote(stage)),
    },
    Rule {
        name: "lost-during-commit",
        meaning: "If the coordinator is lost during Commit, another Commit is answered COMMITTED",
        section: SECTION,
        needs: Needs::Nothing,
        check: |stage| Box::pin(lost_during_commit(stage)),
    },
    Rule {
        name: "no-time-limit",
        meaning: "A branch that voted yes stays prepared after the deadline",
        section: SECTION,
        needs: Needs::Nothing,
        check: |stage| Box::pin(no_time_limit(stage)),
    },
    Rule {
        name: "gone-branch",
        meaning: "The participant asks about a branch that voted yes and is no longer prepared",
        section: SECTION,
        needs: Needs::Database,
        check: |stage| Box::pin(gone_branch(stage)),
    },
];

async fn killed_during_work(stage: &Stage) -> Checked {
    let transaction = Transaction::begin(stage);
    let branch = transaction.work().await?;
    stage.restart().await?;
    transaction.no(&branch).await
}

/// Waits for a question about the branch, from this entry of the journal on. Returns the number of the next entry.
async fn inquired(transaction: &Transaction<'_>, from: usize, evidence: &v1::Evidence) -> Checked<usize> {
    let inquiry =
        |message: &Message| if let Message::Inquiry(it) = message { it.evidence.clone() } else { None };
    let Some((next, (_, asked))) = transaction.hear(from, transaction.stage.patience, inquiry).await else {
        let within = pactum_terminal::table::age(transaction.stage.patience);
        return broken("an Inquiry about the branch", format!("there was none within {within}"));
    };
    let seen = format!("execution {:?}", asked.execution);
    expect(asked.execution == evidence.execution, format!("execution {:?}", evidence.execution), seen)?;
    Ok(next)
}

/// Waits until the branch has ended. Without a database, a decision must find it ended so.
async fn has_ended(transaction: &Transaction<'_>, branch: &v1::Branch, evidence: &v1::Evidence) -> Checked {
    let stage = transaction.stage;
    if let Some(database) = &stage.database {
        let until = Instant::now() + stage.patience;
        while database.status(&evidence.execution).await? != "committed" {
            if Instant::now() > until {
                return broken("the branch is committed, as answered", "it is not");
            }
            sleep(POLL).await;
        }
    }
    transaction.ends(branch, transaction.commit_message(branch, evidence), BranchOutcome::Committed).await
}

/// A branch that has voted yes, and whose process was killed then.
async fn killed(stage: &Stage) -> Checked<(Transaction<'_>, v1::Branch, v1::Evidence, usize)> {
    let transaction = Transaction::begin(stage);
    let branch = transaction.work().await?;
    let evidence = transaction.yes(&branch).await?;
    let start = stage.journal().len();
    stage.restart().await?;
    Ok((transaction, branch, evidence, start))
}

async fn killed_after_vote(stage: &Stage) -> Checked {
    let (transaction, branch, evidence, start) = killed(stage).await?;
    transaction.answer(Answer::Commit(evidence.clone()));
    inquired(&transaction, start, &evidence).await?;
    has_ended(&transaction, &branch, &evidence).await
}

async fn killed_after_commit(stage: &Stage) -> Checked {
    let transaction = Transaction::begin(stage);
    let branch = transaction.work().await?;
    let evidence = transaction.yes(&branch).await?;
    transaction.committed(&branch, &evidence).await?;
    stage.restart().await?;
    transaction.ends(&branch, transaction.commit_message(&branch, &evidence), BranchOutcome::Committed).await
}

async fn wait(stage: &Stage) -> Checked {
    let (transaction, branch, evidence, start) = killed(stage).await?;
    transaction.answer(Answer::Wait(true));
    let next = inquired(&transaction, start, &evidence).await?;
    inquired(&transaction, next, &evidence).await?;
    transaction.ends(&branch, transaction.commit_message(&branch, &evidence), BranchOutcome::Committed).await
}

async fn quarantine(stage: &Stage) -> Checked {
    let (transaction, _, evidence, start) = killed(stage).await?;
    transaction.answer(Answer::Quarantine(true));
    inquired(&transaction, start, &evidence).await?;
    sleep(Duration::from_secs(2)).await;
    let prepared = transaction.prepared(&evidence).await.map_err(Problem::own);
    prepared.map(drop)
}

async fn lost_after_vote(stage: &Stage) -> Checked {
    let transaction = Transaction::begin(stage);
    let branch = transaction.work().await?;
    let evidence = transaction.yes(&branch).await?;
    let start = stage.journal().len();
    transaction.answer(Answer::Commit(evidence.clone()));
    stage.lose(&[Site::First, Site::Second], AWAY).await;
    inquired(&transaction, start, &evidence).await?;
    has_ended(&transaction, &branch, &evidence).await
}

async fn lost_during_commit(stage: &Stage) -> Checked {
    let transaction = Transaction::begin(stage);
    let branch = transaction.work().await?;
    let evidence = transaction.yes(&branch).await?;
    transaction.committed(&branch, &evidence).await?;
    transaction.did("coordinator 1 stops before it has read the answer");
    stage.lose(&[Site::First], AWAY).await;
    transaction.ends(&branch, transaction.commit_message(&branch, &evidence), BranchOutcome::Committed).await
}

async fn no_time_limit(stage: &Stage) -> Checked {
    let transaction = Transaction::begin(stage);
    let branch = transaction.work_for(SHORT).await?;
    let evidence = transaction.yes(&branch).await?;
    sleep(SHORT * 2).await;
    transaction.did("the deadline has passed");
    transaction.ends(&branch, transaction.commit_message(&branch, &evidence), BranchOutcome::Committed).await
}

async fn gone_branch(stage: &Stage) -> Checked {
    let transaction = Transaction::begin(stage);
    let branch = transaction.work().await?;
    let evidence = transaction.yes(&branch).await?;
    let name = transaction.prepared(&evidence).await?.name;
    transaction.did(format!("somebody sends ROLLBACK PREPARED '{name}'"));
    stage.database()?.end(&name, false).await?;
    // A question from before may still be on its way.
    sleep(Duration::from_millis(500)).await;
    let start = stage.journal().len();
    inquired(&transaction, start, &evidence).await.map(drop)
}
