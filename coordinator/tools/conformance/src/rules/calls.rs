//! Calls whose work could be lost, or done twice, without a sign.

use std::collections::BTreeMap;
use std::time::Duration;

use pactum_core::id::BranchId;
use pactum_proto::v1;
use pactum_proto::v1::participant_message::Message;

use super::work::refuse_enlist;
use super::{Needs, Rule};
use crate::journal::{Entry, Event};
use crate::problem::{Checked, Problem, broken, expect};
use crate::stage::Stage;
use crate::transaction::{TIME, Transaction};
use crate::work::Done;

const SECTION: &str = "Work";

/// The time of a second call. In a local transaction of its own, it may wait so long for the locks of the first.
const SHORT: Duration = Duration::from_secs(3);

pub(super) const RULES: &[Rule] = &[
    Rule {
        name: "branch-ids",
        meaning: "The number of a branch does not come again, also after a start",
        section: SECTION,
        needs: Needs::Nothing,
        check: |stage| Box::pin(branch_ids(stage)),
    },
    Rule {
        name: "second-call",
        meaning: "A second call in a transaction enlists a new branch, or fails",
        section: SECTION,
        needs: Needs::Nothing,
        check: |stage| Box::pin(second_call(stage)),
    },
    Rule {
        name: "refused-call",
        meaning: "If the answer to Enlist is an error, the call fails or makes the transaction abort",
        section: SECTION,
        needs: Needs::Nothing,
        check: |stage| Box::pin(refused_call(stage)),
    },
    Rule {
        name: "abandoned-work",
        meaning: "Work that was begun and not handed over makes the transaction abort",
        section: SECTION,
        needs: Needs::AbandonedWork,
        check: |stage| Box::pin(abandoned_work(stage)),
    },
];

async fn branch_ids(stage: &Stage) -> Checked {
    // Each start is followed by the same work, in which a generator with a fixed seed repeats itself.
    stage.restart().await?;
    stage.ready().await.map_err(|failure| Problem::NotChecked(failure.line()))?;
    Transaction::begin(stage).work().await?;
    let enlisted = stage.journal().all(0, |entry: &Entry| {
        let Event::Heard { message: Message::Enlist(enlist), .. } = &entry.event else { return None };
        Some((enlist.branch.as_ref()?.id, entry.gid?))
    });
    let mut known = BTreeMap::new();
    for (id, gid) in enlisted {
        // An Enlist may be repeated.
        let first = *known.entry(id).or_insert(gid);
        let seen = format!("{} in the transactions {first} and {gid}", BranchId::new(id));
        expect(first == gid, "a random number for each branch", seen)?;
    }
    Ok(())
}

async fn second_call(stage: &Stage) -> Checked {
    let transaction = Transaction::begin(stage);
    let first = transaction.work().await?;
    let start = stage.journal().len();
    let done = transaction.run(&stage.work, SHORT).await?;
    let another = |message: &Message| {
        let Message::Enlist(enlist) = message else { return None };
        enlist.branch.clone().filter(|branch| branch.id != first.id)
    };
    let within = if done.refused { Duration::ZERO } else { stage.patience };
    match transaction.hear(start, within, another).await {
        Some((_, (_, second))) => stage.opened(&transaction.id.into(), Some(&second)),
        None if done.refused => {}
        None => return broken("an Enlist of a new branch", "the call has succeeded without one"),
    }
    Ok(())
}

async fn refused_call(stage: &Stage) -> Checked {
    let transaction = Transaction::begin(stage);
    let (done, branch) = refuse_enlist(&transaction).await?;
    if done.refused { Ok(()) } else { aborts(&transaction, &done, &branch).await }
}

async fn abandoned_work(stage: &Stage) -> Checked {
    let transaction = Transaction::begin(stage);
    let done = transaction.run(stage.abandoned_work.as_deref().unwrap_or_default(), TIME).await?;
    aborts(&transaction, &done, &transaction.must_enlist().await?).await
}

/// Checks that an application which believes the response cannot commit.
async fn aborts(transaction: &Transaction<'_>, done: &Done, branch: &v1::Branch) -> Checked {
    match &done.enlisted {
        Ok(header) if header.too_many => Ok(()),
        Ok(header) if header.branches.iter().any(|named| named.id.number() == branch.id) => {
            transaction.no(branch).await
        }
        Ok(_) | Err(_) => broken("a header pactum-enlisted with the branch, or with too-many", &done.output),
    }
}
