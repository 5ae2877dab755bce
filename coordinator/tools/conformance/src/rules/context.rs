//! The two headers that carry a transaction.

use pactum_core::id::Branch;
use pactum_proto::headers::{self, EnlistedHeader};
use pactum_proto::v1;

use super::{Needs, Rule};
use crate::blocked;
use crate::problem::{Checked, expect};
use crate::stage::Stage;
use crate::transaction::{TIME, Transaction};
use crate::work::{self, Done};

const SECTION: &str = "Pass the transaction along";

pub(super) const RULES: &[Rule] = &[
    Rule {
        name: "enlisted-header",
        meaning: "The response names the branch that enlisted during the call",
        section: SECTION,
        needs: Needs::Nothing,
        check: |stage| Box::pin(enlisted(stage)),
    },
    Rule {
        name: "enlisted-on-error",
        meaning: "A response with an error names the branch, too",
        section: SECTION,
        needs: Needs::Database,
        check: |stage| Box::pin(enlisted_on_error(stage)),
    },
    Rule {
        name: "malformed-context",
        meaning: "A request with a malformed pactum-context is refused",
        section: SECTION,
        needs: Needs::Nothing,
        check: |stage| Box::pin(malformed(stage)),
    },
];

async fn enlisted(stage: &Stage) -> Checked {
    let transaction = Transaction::begin(stage);
    let done = transaction.run(&stage.work, TIME).await?;
    names(&done, transaction.must_enlist().await?)
}

async fn enlisted_on_error(stage: &Stage) -> Checked {
    let transaction = Transaction::begin(stage);
    let (done, branch) = blocked::fail(&transaction).await?;
    names(&done, branch)
}

/// Checks that the response names exactly this branch.
fn names(done: &Done, branch: v1::Branch) -> Checked {
    let branches = Branch::try_from(branch).into_iter().collect();
    let expected = EnlistedHeader { branches, ..EnlistedHeader::default() };
    let header = headers::format_enlisted(&expected).unwrap_or_default();
    let seen = match &done.enlisted {
        Ok(enlisted) if *enlisted == EnlistedHeader::default() => format!("no such header; {}", done.output),
        Ok(enlisted) => {
            format!("pactum-enlisted: {}", headers::format_enlisted(enlisted).unwrap_or_default())
        }
        Err(error) => error.clone(),
    };
    expect(done.enlisted.as_ref() == Ok(&expected), format!("the header pactum-enlisted: {header}"), seen)
}

async fn malformed(stage: &Stage) -> Checked {
    let context = Transaction::begin(stage).context();
    for (what, malformed) in work::malformed(&context) {
        stage.journal().did(None, format!("the work runs with a context {what}: {malformed}"));
        let done = work::run(&stage.work, &malformed, stage.patience).await;
        let output = match &done {
            Ok(done) => &done.output,
            Err(error) => error,
        };
        let refused =
            done.as_ref().is_ok_and(|done| done.refused && done.status.is_none_or(|status| status < 500));
        let expected = format!("an error for a context {what}: status 400 or INVALID_ARGUMENT");
        expect(refused, expected, output)?;
    }
    Ok(())
}
