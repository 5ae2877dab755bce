//! The work of a branch, until the vote.

use std::time::Duration;

use pactum_proto::v1;
use pactum_proto::v1::coordinator_message::Message as ToParticipant;
use pactum_proto::v1::participant_message::Message;
use pactum_proto::v1::vote::Vote;
use tokio::time::{Instant, sleep};

use super::{Needs, Rule};
use crate::blocked;
use crate::cluster::Site;
use crate::problem::{Checked, Problem, broken, expect};
use crate::stage::{POLL, Stage};
use crate::transaction::{TIME, Transaction, vote_of};
use crate::words;
use crate::work::Done;

const SECTION: &str = "Work";

/// How long to look for a message that must not come.
const SILENCE: Duration = Duration::from_secs(2);

/// How long a participant may take to vote while it waits for the answer to Enlist. It may also vote later.
const EARLY_VOTE: Duration = Duration::from_secs(3);

/// The time of a transaction whose deadline passes during the rule.
const SHORT: Duration = Duration::from_secs(2);

pub(super) const RULES: &[Rule] = &[
    Rule {
        name: "enlist",
        meaning: "Work with a context enlists a branch",
        section: SECTION,
        needs: Needs::Nothing,
        check: |stage| Box::pin(enlist(stage)),
    },
    Rule {
        name: "enlist-at-owner",
        meaning: "Enlist goes to the coordinator that the context names",
        section: SECTION,
        needs: Needs::Nothing,
        check: |stage| Box::pin(enlist_at_owner(stage)),
    },
    Rule {
        name: "yes-vote",
        meaning: "If the work is done, the answer to Prepare is yes",
        section: SECTION,
        needs: Needs::Nothing,
        check: |stage| Box::pin(yes(stage)),
    },
    Rule {
        name: "early-prepare",
        meaning: "Prepare may come before the answer to Enlist, and a no is final",
        section: SECTION,
        needs: Needs::Nothing,
        check: |stage| Box::pin(early_prepare(stage)),
    },
    Rule {
        name: "refused-enlist",
        meaning: "If the answer to Enlist is an error, the work does not take part",
        section: SECTION,
        needs: Needs::Nothing,
        check: |stage| Box::pin(refused_enlist(stage)),
    },
    Rule {
        name: "no-vote-before-prepare",
        meaning: "There is no vote before Prepare, also if the work fails",
        section: SECTION,
        needs: Needs::Database,
        check: |stage| Box::pin(no_vote_before_prepare(stage)),
    },
    Rule {
        name: "failed-work",
        meaning: "If the work fails, the answer to Prepare is no",
        section: SECTION,
        needs: Needs::Database,
        check: |stage| Box::pin(failed_work(stage)),
    },
    Rule {
        name: "prepare-during-work",
        meaning: "If Prepare comes during the work, the answer is no",
        section: SECTION,
        needs: Needs::Database,
        check: |stage| Box::pin(prepare_during_work(stage)),
    },
    Rule {
        name: "unknown-branch",
        meaning: "Prepare for a branch that is not in memory is answered no",
        section: SECTION,
        needs: Needs::Nothing,
        check: |stage| Box::pin(unknown_branch(stage)),
    },
    Rule {
        name: "unknown-operation",
        meaning: "Prepare with an unknown operation is answered no",
        section: SECTION,
        needs: Needs::Nothing,
        check: |stage| Box::pin(unknown_operation(stage)),
    },
    Rule {
        name: "application-name",
        meaning: "The session of the work has the transaction and the branch in its application_name, or in its locks",
        section: SECTION,
        needs: Needs::Database,
        check: |stage| Box::pin(application_name(stage)),
    },
    Rule {
        name: "time-limit",
        meaning: "Work that is never prepared is rolled back soon after the deadline",
        section: SECTION,
        needs: Needs::Database,
        check: |stage| Box::pin(time_limit(stage)),
    },
];

async fn enlist(stage: &Stage) -> Checked {
    Transaction::begin(stage).work().await.map(drop)
}

async fn enlist_at_owner(stage: &Stage) -> Checked {
    stage.attached_to(Site::Second).await?;
    let transaction = Transaction::begin_at(stage, Site::Second);
    let start = stage.journal().len();
    transaction.run(&stage.work, TIME).await?;
    transaction.must_enlist().await?;
    let enlist = |message: &Message| matches!(message, Message::Enlist(_)).then_some(());
    let site = transaction.hear(start, stage.patience, enlist).await.map(|(_, (site, ()))| site);
    expect(site == Some(Site::Second), "an Enlist at coordinator 2", "an Enlist at coordinator 1")
}

async fn yes(stage: &Stage) -> Checked {
    let transaction = Transaction::begin(stage);
    let branch = transaction.work().await?;
    transaction.yes(&branch).await.map(drop)
}

/// Does the work, and calls `answer` instead of answering Enlist.
async fn enlisted_by<T>(
    transaction: &Transaction<'_>,
    answer: impl AsyncFnOnce(usize, v1::Enlist, v1::Branch) -> Checked<T>,
) -> Checked<(Done, T)> {
    let stage = transaction.stage;
    stage.cluster.shared().hold(transaction.id.gid);
    let start = stage.journal().len();
    let answered = async {
        let enlist =
            |message: &Message| if let Message::Enlist(it) = message { Some(it.clone()) } else { None };
        let heard = transaction.hear(start, stage.patience, enlist).await;
        let Some((next, (_, enlist @ v1::Enlist { branch: Some(_), .. }))) = heard else {
            return broken("an Enlist", "there was none").map_err(|problem: Problem| problem.of("enlist"));
        };
        let branch = enlist.branch.clone().unwrap_or_default();
        stage.opened(&transaction.id.into(), Some(&branch));
        answer(next, enlist, branch).await
    };
    let (done, answered) = tokio::join!(transaction.run(&stage.work, TIME), answered);
    Ok((done?, answered?))
}

async fn early_prepare(stage: &Stage) -> Checked {
    let transaction = Transaction::begin(stage);
    let early = enlisted_by(&transaction, async |next, enlist, branch| {
        let prepare = ToParticipant::Prepare(transaction.prepare_message(&branch));
        transaction.send(Site::First, &branch, prepare).await?;
        let vote = transaction.hear(next, EARLY_VOTE, vote_of).await.map(|(_, (_, vote))| vote);
        let answer = v1::EnlistAnswer { call_id: enlist.call_id, error: None };
        transaction.send(Site::First, &branch, ToParticipant::EnlistAnswer(answer)).await?;
        Ok((branch, vote))
    });
    let (_, (branch, first)) = early.await?;
    let second = transaction.prepare(&branch).await?;
    let changed = matches!(first, Some(Vote::Abort(_))) && !matches!(second, Vote::Abort(_));
    expect(!changed, "a no, as before the answer to Enlist", words::vote(&second))
}

/// Does the work, and answers Enlist with an error.
pub(super) async fn refuse_enlist(transaction: &Transaction<'_>) -> Checked<(Done, v1::Branch)> {
    let refused = enlisted_by(transaction, async |_, enlist, branch| {
        let error = v1::CallError {
            code: tonic::Code::Aborted.into(),
            message: "the transaction has ended".into(),
            ..v1::CallError::default()
        };
        let answer = v1::EnlistAnswer { call_id: enlist.call_id, error: Some(error) };
        transaction.send(Site::First, &branch, ToParticipant::EnlistAnswer(answer)).await?;
        Ok(branch)
    });
    refused.await
}

async fn refused_enlist(stage: &Stage) -> Checked {
    let transaction = Transaction::begin(stage);
    let (_, branch) = refuse_enlist(&transaction).await?;
    transaction.no(&branch).await
}

async fn no_vote_before_prepare(stage: &Stage) -> Checked {
    let transaction = Transaction::begin(stage);
    let start = stage.journal().len();
    blocked::fail(&transaction).await?;
    match transaction.hear(start, SILENCE, vote_of).await {
        Some((_, (_, vote))) => broken("no vote before Prepare", words::vote(&vote)),
        None => Ok(()),
    }
}

async fn failed_work(stage: &Stage) -> Checked {
    let transaction = Transaction::begin(stage);
    let (_, branch) = blocked::fail(&transaction).await?;
    transaction.no(&branch).await
}

async fn prepare_during_work(stage: &Stage) -> Checked {
    let transaction = Transaction::begin(stage);
    let (_, branch) = blocked::during(&transaction, async |_, branch| {
        transaction.no(&branch).await?;
        Ok(branch)
    })
    .await?;
    // The work may have ended successfully since then.
    transaction.no(&branch).await
}

async fn unknown_branch(stage: &Stage) -> Checked {
    let transaction = Transaction::begin(stage);
    let branch = transaction.foreign_branch().await?;
    transaction.no(&branch).await
}

async fn unknown_operation(stage: &Stage) -> Checked {
    let transaction = Transaction::begin(stage);
    let branch = transaction.foreign_branch().await?;
    let operation = v1::Operation {
        branch: branch.id,
        resource: branch.resource.clone(),
        name: "unknown-to-everyone".into(),
        payload: Vec::new(),
    };
    let prepare = v1::Prepare { operation: Some(operation), ..transaction.prepare_message(&branch) };
    let vote = transaction.prepare_with(&branch, prepare).await?;
    expect(matches!(vote, Vote::Abort(_)), "a no", words::vote(&vote))
}

async fn application_name(stage: &Stage) -> Checked {
    let transaction = Transaction::begin(stage);
    let branch = transaction.open_work().await?;
    let expected = transaction.application_name(&branch);
    let names = stage.database()?.session_names().await?;
    let seen = format!("the sessions of this database have the names {names:?}");
    expect(names.contains(&expected), format!("a session with the name {expected:?}"), seen)
}

async fn time_limit(stage: &Stage) -> Checked {
    let database = stage.database()?;
    let tables = &stage.habits().await?.tables;
    let transaction = Transaction::begin(stage);
    transaction.work_for(SHORT).await?;
    let begun = database.writers(tables).await?;
    let until = Instant::now() + SHORT + stage.patience;
    while database.writers(tables).await?.iter().any(|writer| begun.contains(writer)) {
        if Instant::now() > until {
            let within = pactum_terminal::table::age(SHORT + stage.patience);
            return broken(
                "the local transaction ends after the deadline",
                format!("it is still open after {within}"),
            );
        }
        sleep(POLL).await;
    }
    Ok(())
}
