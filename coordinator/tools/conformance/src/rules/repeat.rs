//! Messages that come twice, late, or while something else is under way.

use pactum_proto::v1;
use pactum_proto::v1::BranchOutcome;
use pactum_proto::v1::coordinator_message::Message as ToParticipant;
use pactum_proto::v1::inquiry_answer::Answer;
use tokio::time::{Instant, sleep};

use super::{Needs, Rule};
use crate::blocked;
use crate::cluster::Site;
use crate::problem::{Checked, broken, expect};
use crate::stage::{POLL, Stage};
use crate::transaction::Transaction;

const SECTION: &str = "Repeated, late and crossing messages";

pub(super) const RULES: &[Rule] = &[
    Rule {
        name: "repeated-prepare",
        meaning: "A repeated Prepare gets the same vote, and nothing is done twice",
        section: SECTION,
        needs: Needs::Nothing,
        check: |stage| Box::pin(repeated_prepare(stage)),
    },
    Rule {
        name: "repeated-commit",
        meaning: "A repeated Commit gets the same answer",
        section: SECTION,
        needs: Needs::Nothing,
        check: |stage| Box::pin(repeated_commit(stage)),
    },
    Rule {
        name: "repeated-abort",
        meaning: "A repeated Abort gets the same answer",
        section: SECTION,
        needs: Needs::Nothing,
        check: |stage| Box::pin(repeated_abort(stage)),
    },
    Rule {
        name: "prepare-after-abort",
        meaning: "If Abort came first, the answer to Prepare is no",
        section: SECTION,
        needs: Needs::Nothing,
        check: |stage| Box::pin(prepare_after_abort(stage)),
    },
    Rule {
        name: "abort-during-work",
        meaning: "If Abort comes during the work, its statement is cancelled",
        section: SECTION,
        needs: Needs::Database,
        check: |stage| Box::pin(abort_during_work(stage)),
    },
    Rule {
        name: "commit-from-both",
        meaning: "Commit may come from two coordinators at once, and both get an answer",
        section: SECTION,
        needs: Needs::Nothing,
        check: |stage| Box::pin(commit_from_both(stage)),
    },
    Rule {
        name: "branches-at-once",
        meaning: "A branch that must wait does not hold up the messages of others",
        section: SECTION,
        needs: Needs::Database,
        check: |stage| Box::pin(branches_at_once(stage)),
    },
    Rule {
        name: "late-answer",
        meaning: "An InquiryAnswer after the end of the branch changes nothing",
        section: SECTION,
        needs: Needs::Nothing,
        check: |stage| Box::pin(late_answer(stage)),
    },
    Rule {
        name: "unknown-message",
        meaning: "A message of an unknown kind leaves the stream open",
        section: SECTION,
        needs: Needs::Nothing,
        check: |stage| Box::pin(unknown_message(stage)),
    },
];

async fn repeated_prepare(stage: &Stage) -> Checked {
    let transaction = Transaction::begin(stage);
    let branch = transaction.work().await?;
    let first = transaction.yes(&branch).await?;
    let second = transaction.yes(&branch).await.map_err(crate::problem::Problem::own)?;
    let seen = format!("first execution {:?}, and then {:?}", first.execution, second.execution);
    expect(first.execution == second.execution, "the same evidence", seen)?;
    transaction.committed(&branch, &first).await
}

async fn repeated_commit(stage: &Stage) -> Checked {
    let transaction = Transaction::begin(stage);
    let branch = transaction.work().await?;
    let evidence = transaction.yes(&branch).await?;
    transaction.committed(&branch, &evidence).await?;
    transaction.ends(&branch, transaction.commit_message(&branch, &evidence), BranchOutcome::Committed).await
}

async fn repeated_abort(stage: &Stage) -> Checked {
    let transaction = Transaction::begin(stage);
    let branch = transaction.work().await?;
    transaction.yes(&branch).await?;
    transaction.aborted(&branch).await?;
    transaction.ends(&branch, transaction.abort_message(&branch), BranchOutcome::Aborted).await
}

async fn prepare_after_abort(stage: &Stage) -> Checked {
    let transaction = Transaction::begin(stage);
    let branch = transaction.work().await?;
    transaction.aborted(&branch).await?;
    transaction.no(&branch).await
}

async fn abort_during_work(stage: &Stage) -> Checked {
    let transaction = Transaction::begin(stage);
    let ended = blocked::during(&transaction, async |barrier, branch| {
        transaction.send(Site::First, &branch, transaction.abort_message(&branch)).await?;
        let until = Instant::now() + stage.patience;
        while !barrier.waiting().await?.is_empty() {
            if Instant::now() > until {
                return broken("the statement is cancelled", "it still waits for a lock");
            }
            sleep(POLL).await;
        }
        transaction.aborted(&branch).await
    });
    ended.await.map(drop)
}

async fn commit_from_both(stage: &Stage) -> Checked {
    let transaction = Transaction::begin(stage);
    let branch = transaction.work().await?;
    let evidence = transaction.yes(&branch).await?;
    stage.attached_to(Site::Second).await?;
    let commit = || transaction.commit_message(&branch, &evidence);
    let at = |site| transaction.ends_at(site, &branch, commit(), BranchOutcome::Committed);
    let (first, second) = tokio::join!(at(Site::First), at(Site::Second));
    first.and(second)
}

async fn branches_at_once(stage: &Stage) -> Checked {
    let (waiting, other) = (Transaction::begin(stage), Transaction::begin(stage));
    let foreign = other.foreign_branch().await?;
    let ended = blocked::during(&waiting, async |_, branch| {
        // A participant that waits for the end of the work here must still read the next message.
        waiting.send(Site::First, &branch, ToParticipant::Prepare(waiting.prepare_message(&branch))).await?;
        other.prepare(&foreign).await.map(drop)
    });
    ended.await.map(drop)
}

async fn late_answer(stage: &Stage) -> Checked {
    let transaction = Transaction::begin(stage);
    let branch = transaction.work().await?;
    let evidence = transaction.yes(&branch).await?;
    transaction.committed(&branch, &evidence).await?;
    let (id, answer) = (Some(transaction.id.into()), Some(Answer::Abort(true)));
    let late = v1::InquiryAnswer { id, branch: branch.id, answer };
    transaction.send(Site::First, &branch, ToParticipant::InquiryAnswer(late)).await?;
    transaction.ends(&branch, transaction.commit_message(&branch, &evidence), BranchOutcome::Committed).await
}

async fn unknown_message(stage: &Stage) -> Checked {
    let stream = stage.attached_to(Site::First).await?;
    stage.journal().did(None, "coordinator 1 to participant: a message of an unknown kind");
    stream.send_raw(vec![None]).await;
    let transaction = Transaction::begin(stage);
    let branch = transaction.foreign_branch().await?;
    transaction.prepare(&branch).await?;
    let now = stage.attached_to(Site::First).await?;
    expect(now.number == stream.number, "the stream stays open", "the participant has opened another one")
}
