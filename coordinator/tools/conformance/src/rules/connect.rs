//! The streams to the coordinators.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{Needs, Rule};
use crate::cluster::Site;
use crate::problem::{Checked, broken, expect};
use crate::stage::{POLL, Stage};
use crate::transaction::Transaction;

const SECTION: &str = "Connect";

/// How long a coordinator is away.
const AWAY: Duration = Duration::from_millis(1500);

/// The time between two pings, with what a timer may be late.
const PING_WITHIN: Duration = Duration::from_secs(12);

pub(super) const RULES: &[Rule] = &[
    Rule {
        name: "hello",
        meaning: "The first message on each stream is a valid Hello",
        section: SECTION,
        needs: Needs::Nothing,
        check: |stage| Box::pin(hello(stage)),
    },
    Rule {
        name: "valid-messages",
        meaning: "A coordinator refuses no message of the participant",
        section: SECTION,
        needs: Needs::Nothing,
        check: |stage| Box::pin(valid_messages(stage)),
    },
    Rule {
        name: "instance",
        meaning: "A process keeps its instance number, and each start draws a new one",
        section: SECTION,
        needs: Needs::Nothing,
        check: |stage| Box::pin(instance(stage)),
    },
    Rule {
        name: "follow-coordinators",
        meaning: "The participant attaches to each coordinator that a Welcome names",
        section: SECTION,
        needs: Needs::Nothing,
        check: |stage| Box::pin(follow(stage)),
    },
    Rule {
        name: "attach-again",
        meaning: "If a coordinator was away, the participant attaches again by itself",
        section: SECTION,
        needs: Needs::Nothing,
        check: |stage| Box::pin(attach_again(stage)),
    },
    Rule {
        name: "pings",
        meaning: "The participant sends HTTP/2 pings every 10 s, also on a quiet connection",
        section: SECTION,
        needs: Needs::Nothing,
        check: |stage| Box::pin(pings(stage)),
    },
];

/// Every Hello is checked when it arrives.
async fn hello(stage: &Stage) -> Checked {
    stage.attached_to(Site::First).await.map(drop)
}

/// Every message is checked when it arrives. These are the usual ones.
async fn valid_messages(stage: &Stage) -> Checked {
    for commits in [true, false] {
        let transaction = Transaction::begin(stage);
        let branch = transaction.work().await?;
        let evidence = transaction.yes(&branch).await?;
        if commits {
            transaction.committed(&branch, &evidence).await?;
        } else {
            transaction.aborted(&branch).await?;
        }
    }
    Ok(())
}

async fn instance(stage: &Stage) -> Checked {
    let instance = async || stage.attached_to(Site::First).await.map(|stream| stream.hello.instance);
    let first = instance().await?;
    stage.lose(&[Site::First], AWAY).await;
    expect(instance().await? == first, "the same instance on the next stream", "another one")?;
    stage.restart().await?;
    expect(instance().await? != first, "another instance after a start", "the same one")
}

async fn follow(stage: &Stage) -> Checked {
    stage.attached_to(Site::Second).await.map(drop)
}

async fn attach_again(stage: &Stage) -> Checked {
    stage.lose(&[Site::First], AWAY).await;
    let transaction = Transaction::begin(stage);
    let branch = transaction.foreign_branch().await?;
    transaction.prepare(&branch).await.map(drop)
}

async fn pings(stage: &Stage) -> Checked {
    stage.attached_to(Site::Second).await?;
    let until = Instant::now() + PING_WITHIN + stage.patience;
    while stage.cluster.pings(Site::Second) == 0 {
        if Instant::now() > until {
            return broken("a ping on the connection to coordinator 2", "there was none");
        }
        sleep(POLL).await;
    }
    Ok(())
}
