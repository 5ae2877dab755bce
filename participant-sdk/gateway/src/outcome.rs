//! Receipts, and questions about the outcome of a transaction.

use std::time::Duration;

use futures::future::join_all;
use pactum::resource::PreparedBranch;
use pactum::{Branch, Context, Outcome, OutcomeError, Resource as _, Standing, TransactionId};
use pactum_proto::headers::{self, EnlistedHeader};
use pactum_timers::gateway::{REASON_WITHIN, VISIBLE_WITHIN};
use tokio::time::{sleep, timeout};

use crate::neighbours::Neighbour;
use crate::protocol::Report;
use crate::refusals;
use crate::shared::Shared;

pub(crate) const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// The error for a branch that a hook has taken before its COMMIT. Only the coordinator knows whether repeating may help.
pub(crate) async fn why_aborted(shared: &Shared, context: &Context) -> Report {
    match timeout(REASON_WITHIN.get(), ask(shared, context.id(), &[])).await {
        Ok(Ok(Standing::Decided(Outcome::Aborted { reason, .. }))) => refusals::aborted(&reason),
        Ok(_) | Err(_) if context.time_left().is_zero() => refusals::too_late(),
        Ok(_) | Err(_) => refusals::aborted_for("it has ended before this branch had committed", false),
    }
}

pub(crate) async fn outcome(shared: &Shared, receipt: Option<&str>) -> Result<String, Report> {
    let Some((id, branches)) = receipt.and_then(read_receipt) else {
        return Err(refusals::invalid(
            "pactum.outcome needs a receipt",
            "Pass the last result of pactum.include.",
        ));
    };
    let standing = ask(shared, id, &branches).await.map_err(|error| refusals::no_outcome(&error))?;
    Ok(String::from(match standing {
        Standing::Decided(outcome) if outcome.heuristic().is_some() => "heuristic",
        Standing::Decided(Outcome::Committed { .. }) => {
            timeout(VISIBLE_WITHIN.get(), visible(shared, id, &branches)).await.ok();
            "committed"
        }
        Standing::Decided(Outcome::Aborted { .. }) => "aborted",
        Standing::Pending => "pending",
        Standing::Unknown => "unknown",
        Standing::NoRecord => "no_record",
        Standing::Forgotten => "forgotten",
    }))
}

/// Asks the owner if that is a neighbour. Our own coordinator would not know why it has aborted.
async fn ask(shared: &Shared, id: TransactionId, branches: &[Branch]) -> Result<Standing, OutcomeError> {
    if let Some(Neighbour::Running(owner)) = shared.neighbour(id).await
        && let Ok(standing) = owner.outcome(id, branches.to_vec()).await
        && owner.cluster() == shared.cluster()
    {
        return Ok(standing);
    }
    shared.pactum.outcome(id, branches.to_vec()).await
}

/// Returns when our databases have no prepared branch of the transaction. A client that is told `committed` goes on as after
/// its COMMIT, and expects to find its rows.
async fn visible(shared: &Shared, id: TransactionId, branches: &[Branch]) {
    let Some(cluster) = &shared.cluster() else { return };
    let has_it = move |listed: Vec<PreparedBranch>| listed.iter().any(|it| it.name.id == id);
    let takes_part =
        |name: &str| branches.is_empty() || branches.iter().any(|it| it.resource.as_str() == name);
    let databases = shared.databases();
    let mut waits = Vec::new();
    for served in databases.iter().filter(|served| takes_part(served.name())) {
        // It keeps a connection for this, also while clients have all others.
        let resource = served.database.resource();
        waits.push(async move {
            while shared.pactum.stalled_by(id).await.is_none()
                && resource.recover(cluster).await.is_ok_and(has_it)
            {
                sleep(LOOK_AGAIN).await;
            }
        });
    }
    join_all(waits).await;
}

pub(crate) fn list(branches: Vec<Branch>) -> String {
    headers::format_enlisted(&EnlistedHeader { branches, ..EnlistedHeader::default() }).unwrap_or_default()
}

/// The transaction and its branches. With these, any coordinator gives a definite answer (law 9).
pub(crate) fn receipt(context: &Context) -> String {
    // Calls can add thousands of branches. A question needs only enough of them to tell the register.
    let mut branches = context.enlisted();
    branches.sort_by_key(|branch| branch.id.is_for_call());
    branches.truncate(headers::BRANCHES_MAX);
    format!("{}/{}", headers::format_context(&context.id(), Duration::ZERO), list(branches))
}

/// A context alone is a receipt without branches.
pub(crate) fn read_receipt(text: &str) -> Option<(TransactionId, Vec<Branch>)> {
    let (context, branches) =
        text.split_once('/').map_or((text, None), |(context, list)| (context, Some(list)));
    let branches = branches.map(headers::parse_enlisted).transpose().ok()?.unwrap_or_default().branches;
    Some((headers::parse_context(context).ok()?.0, branches))
}
