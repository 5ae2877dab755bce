//! Prepared transactions that a participant finds in its database, and did not vote yes for.

use std::time::Duration;

use pactum_core::id::{Cluster, PreparedName};
use pactum_proto::v1::coordinator_message::Message as ToParticipant;
use pactum_proto::v1::inquiry_answer::Answer;
use pactum_proto::v1::participant_message::Message;
use pactum_proto::v1::vote::Vote;
use tokio::time::Instant;

use super::{Needs, Rule};
use crate::blocked;
use crate::cluster::Site;
use crate::problem::{Checked, Problem, broken, expect};
use crate::stage::{POLL, Stage};
use crate::transaction::{Transaction, vote_of};
use crate::words;

const WORK: &str = "Work";
const SECTION: &str = "Recover";

pub(super) const RULES: &[Rule] = &[
    Rule {
        name: "found-prepared",
        meaning: "A branch that is only found prepared is no reason to vote yes",
        section: WORK,
        needs: Needs::Database,
        check: |stage| Box::pin(found_prepared(stage)),
    },
    Rule {
        name: "no-stays-no",
        meaning: "A branch that voted no and is found prepared votes no again",
        section: WORK,
        needs: Needs::Database,
        check: |stage| Box::pin(no_stays_no(stage)),
    },
    Rule {
        name: "other-cluster",
        meaning: "What another cluster has prepared is left alone",
        section: SECTION,
        needs: Needs::Database,
        check: |stage| Box::pin(other_cluster(stage)),
    },
];

fn inquiry(message: &Message) -> Option<()> {
    matches!(message, Message::Inquiry(_)).then_some(())
}

/// Prepares a transaction under this name, and waits until the participant asks about it or has ended it.
async fn let_find(transaction: &Transaction<'_>, name: &PreparedName) -> Checked {
    let stage = transaction.stage;
    transaction.answer(Answer::Wait(true));
    let start = stage.journal().len();
    transaction.prepare_elsewhere(name).await?;
    // Participants list the prepared branches soon after each attach.
    stage.lose(&[Site::Second], POLL).await;
    let until = Instant::now() + stage.patience;
    while transaction.hear(start, POLL * 5, inquiry).await.is_none() && transaction.is_prepared(name).await? {
        if Instant::now() > until {
            let within = pactum_terminal::table::age(stage.patience);
            return broken("an Inquiry about the prepared branch", format!("there was none within {within}"));
        }
    }
    Ok(())
}

async fn found_prepared(stage: &Stage) -> Checked {
    let transaction = Transaction::begin(stage);
    let branch = transaction.foreign_branch().await?;
    let_find(&transaction, &transaction.name(&branch)?).await?;
    // Not by `transaction.no`, which compares all fields of the answer: a list of the database has no instance.
    let (start, stream) = (stage.journal().len(), stage.attached_to(Site::First).await?);
    let prepare = ToParticipant::Prepare(transaction.prepare_message(&branch));
    stream.send(stage.journal(), Some(transaction.id.gid), vec![prepare]).await;
    match transaction.hear(start, stage.patience, vote_of).await {
        Some((_, (_, vote))) => expect(matches!(vote, Vote::Abort(_)), "a no", words::vote(&vote)),
        None => broken("a no", "there was no vote"),
    }
}

async fn no_stays_no(stage: &Stage) -> Checked {
    let transaction = Transaction::begin(stage);
    let (_, branch) = blocked::fail(&transaction).await?;
    transaction.no(&branch).await.map_err(|problem| problem.of("failed-work"))?;
    // As if its PREPARE had succeeded, and its rollback had not.
    let_find(&transaction, &transaction.name(&branch)?).await?;
    transaction.no(&branch).await
}

async fn other_cluster(stage: &Stage) -> Checked {
    let (other, own) = (Transaction::begin(stage), Transaction::begin(stage));
    // Its name begins with ours.
    let cluster = Cluster::new(&format!("{}-2", stage.cluster.name()));
    let cluster = cluster.map_err(|error| Problem::NotChecked(error.to_string()))?;
    let name = PreparedName { cluster, ..other.name(&other.foreign_branch().await?)? };
    let start = stage.journal().len();
    other.prepare_elsewhere(&name).await?;
    // A list that has this one has the other, too.
    let_find(&own, &own.name(&own.foreign_branch().await?)?).await?;
    let is_asked = other.hear(start, Duration::from_millis(300), inquiry).await.is_some();
    expect(!is_asked, "no Inquiry about it: this cluster would answer abort", "there was one")?;
    expect(other.is_prepared(&name).await?, "it stays prepared", "it has ended")
}
