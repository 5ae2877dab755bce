//! What a yes means at PostgreSQL, and its evidence.

use super::{Needs, Rule};
use crate::cluster::Site;
use crate::database::Anchor;
use crate::problem::{Checked, Problem, expect};
use crate::stage::Stage;
use crate::transaction::{TIME, Transaction};

const SECTION: &str = "Prepare at PostgreSQL";
const EVIDENCE: &str = "Evidence";

pub(super) const RULES: &[Rule] = &[
    Rule {
        name: "identity",
        meaning: "The identity of the database is postgresql:<system identifier>/<database>",
        section: SECTION,
        needs: Needs::Database,
        check: |stage| Box::pin(identity(stage)),
    },
    Rule {
        name: "yes-is-prepared",
        meaning: "A branch that voted yes is prepared",
        section: SECTION,
        needs: Needs::Database,
        check: |stage| Box::pin(yes_is_prepared(stage)),
    },
    Rule {
        name: "branch-name",
        meaning: "It is prepared as pactum:<cluster>:<incarnation>:<gid>:<branch>",
        section: SECTION,
        needs: Needs::Database,
        check: |stage| Box::pin(branch_name(stage)),
    },
    Rule {
        name: "failed-transaction",
        meaning: "If a statement has failed, the vote is no, even if the service ignored the error",
        section: SECTION,
        needs: Needs::FailingWork,
        check: |stage| Box::pin(failed_transaction(stage)),
    },
    Rule {
        name: "ended-transaction",
        meaning: "If the service has ended the local transaction itself, the vote is no",
        section: SECTION,
        needs: Needs::EndingWork,
        check: |stage| Box::pin(ended_transaction(stage)),
    },
    Rule {
        name: "failed-prepare",
        meaning: "If PREPARE TRANSACTION fails, the vote is no, even if something is prepared under the name",
        section: SECTION,
        needs: Needs::Database,
        check: |stage| Box::pin(failed_prepare(stage)),
    },
    Rule {
        name: "lost-session",
        meaning: "If the session of the work has ended before Prepare, the vote is no",
        section: SECTION,
        needs: Needs::Database,
        check: |stage| Box::pin(lost_session(stage)),
    },
    Rule {
        name: "execution",
        meaning: "The vote's evidence has the xid of the prepared transaction",
        section: EVIDENCE,
        needs: Needs::Database,
        check: |stage| Box::pin(execution(stage)),
    },
    Rule {
        name: "anchor",
        meaning: "The evidence has the server, its timeline, and a position after the PREPARE",
        section: EVIDENCE,
        needs: Needs::Database,
        check: |stage| Box::pin(anchor(stage)),
    },
];

async fn identity(stage: &Stage) -> Checked {
    let (expected, seen) = (stage.database()?.identity(), stage.resource(Site::First).await?.identity);
    expect(seen == expected, &expected, format!("{seen:?}"))
}

async fn yes_is_prepared(stage: &Stage) -> Checked {
    let transaction = Transaction::begin(stage);
    let branch = transaction.work().await?;
    let evidence = transaction.yes(&branch).await?;
    transaction.prepared(&evidence).await.map(drop)
}

async fn branch_name(stage: &Stage) -> Checked {
    let transaction = Transaction::begin(stage);
    let branch = transaction.work().await?;
    let evidence = transaction.yes(&branch).await?;
    let (expected, prepared) =
        (transaction.name(&branch)?.to_string(), transaction.prepared(&evidence).await?);
    expect(prepared.name == expected, expected, prepared.name)
}

async fn failed_transaction(stage: &Stage) -> Checked {
    is_refused(stage, stage.failing_work.as_deref()).await
}

async fn ended_transaction(stage: &Stage) -> Checked {
    is_refused(stage, stage.ending_work.as_deref()).await
}

/// Runs a command after which the vote must be no.
async fn is_refused(stage: &Stage, command: Option<&str>) -> Checked {
    let transaction = Transaction::begin(stage);
    transaction.run(command.unwrap_or_default(), TIME).await?;
    let branch = transaction.must_enlist().await?;
    transaction.no(&branch).await
}

async fn failed_prepare(stage: &Stage) -> Checked {
    // This does work too, which could wait for the locks of the branch below.
    stage.habits().await?;
    let transaction = Transaction::begin(stage);
    let branch = transaction.open_work().await?;
    transaction.prepare_elsewhere(&transaction.name(&branch)?).await?;
    transaction.no(&branch).await
}

async fn lost_session(stage: &Stage) -> Checked {
    let transaction = Transaction::begin(stage);
    let branch = transaction.open_work().await?;
    if !stage.database()?.terminate(&transaction.application_name(&branch)).await? {
        return Err(Problem::NotChecked("the session of the work was not found by its name".into()));
    }
    transaction.did("the session of the work is terminated");
    transaction.no(&branch).await
}

async fn execution(stage: &Stage) -> Checked {
    let transaction = Transaction::begin(stage);
    let branch = transaction.work().await?;
    let evidence = transaction.yes(&branch).await?;
    let prepared = transaction.prepared(&evidence).await?;
    let xid = stage.database()?.full_xid(prepared.xid).await?.to_string();
    expect(
        evidence.execution == xid,
        format!("execution {xid:?}"),
        format!("execution {:?}", evidence.execution),
    )
}

async fn anchor(stage: &Stage) -> Checked {
    let database = stage.database()?;
    let transaction = Transaction::begin(stage);
    let before_work = database.anchor().await?;
    let branch = transaction.work().await?;
    // A gateway has prepared by now, and the server may have written more since.
    let before = if transaction.is_prepared(&transaction.name(&branch)?).await? {
        Anchor { position: before_work.position + 1, ..before_work }
    } else {
        database.anchor().await?
    };
    let evidence = transaction.yes(&branch).await?;
    let after = database.anchor().await?;
    let holds = Anchor::parse(&evidence.anchor).is_some_and(|anchor| {
        let same_server = (&anchor.system, anchor.timeline) == (&after.system, after.timeline);
        same_server && (before.position..=after.position).contains(&anchor.position)
    });
    let expected = format!("an anchor between {before}, before the PREPARE, and {after}");
    expect(holds, expected, format!("anchor {:?}", evidence.anchor))
}
