//! The hooks that are also called while a database is idle. A tenant answers them from an overview if it can.

use pactum_timers::sdk::{SCAN_TIMEOUT, VISIT_QUEUE_MAX, VISIT_QUEUE_OF_OPERATOR};
use tokio::time::Instant;

use crate::resource::examine::PreparedFindings;
use crate::resource::hooks::{HookError, PreparedBranch, Registration};
use crate::resource::postgres::recovery::{examine, listing, lost_commits};
use crate::resource::postgres::sessions::checks;
use crate::resource::postgres::state::Inner;

/// The hook `check`. It runs before each attach to each coordinator, so its result holds for the run of the server.
pub(crate) async fn check(inner: &Inner) -> Result<Registration, HookError> {
    let checking = || Box::pin(checks::check(inner));
    let Some(tenant) = inner.tenant.get() else { return checking().await };
    let checked = tenant.state().checked.clone();
    if let Some((then, registration)) = checked
        && tenant.overview().await.is_some_and(|(home, overview)| home == then && overview.run == home.run)
    {
        return Ok(registration);
    }
    tenant.state().checked = None;
    let turn = tenant.turn_within(VISIT_QUEUE_MAX.get(), false).await?;
    let registration = tenant.visit(turn, checking()).await?;
    let checked = tenant.home().map(|home| (home, registration.clone()));
    tenant.state().checked = checked;
    Ok(registration)
}

/// The hook `recover`.
pub(crate) async fn recover(inner: &Inner, prefix: &str) -> Result<Vec<PreparedBranch>, HookError> {
    let found = scan_if_needed(inner, prefix).await?;
    lost_commits::report(inner).await;
    Ok(found)
}

async fn scan_if_needed(inner: &Inner, prefix: &str) -> Result<Vec<PreparedBranch>, HookError> {
    let Some(tenant) = inner.tenant.get() else { return Box::pin(scan(inner, prefix)).await };
    let overview = tenant.overview().await.filter(|(home, overview)| overview.run == home.run);
    let has_branches = overview.map(|(home, overview)| overview.prepared.contains(&home.database));
    let place = tenant.place();
    let has_commits = inner.commits.has_any();
    if has_branches == Some(false) && (!has_commits || tenant.state().compared.as_ref() == Some(&place)) {
        tenant.state().compared = Some(place);
        return Ok(Vec::new());
    }
    let turn = tenant.turn_within(SCAN_TIMEOUT.get() * 2 / 3, has_branches == Some(true)).await?;
    tenant.visit(turn, Box::pin(scan(inner, prefix))).await
}

async fn scan(inner: &Inner, prefix: &str) -> Result<Vec<PreparedBranch>, HookError> {
    let found = listing::recover(inner, prefix).await?;
    let tenant = inner.tenant.get().map(|tenant| (tenant, tenant.place()));
    if lost_commits::look(inner).await
        && let Some((tenant, place)) = tenant
    {
        tenant.state().compared = Some(place);
    }
    Ok(found)
}

/// The hook `examine_all`. Unlike a scan, it does not wait until the database was visited after a restart.
pub(crate) async fn examine_all(
    inner: &Inner,
    prefix: &str,
    limit: usize,
) -> Result<PreparedFindings, HookError> {
    let examining = || Box::pin(examine::all(inner, prefix, limit));
    let Some(tenant) = inner.tenant.get().filter(|tenant| tenant.server().has_many()) else {
        return examining().await;
    };
    let wants_problems = limit > 0;
    let found = if let Some((home, overview)) = tenant.overview().await {
        let is_next = wants_problems && std::mem::take(&mut tenant.state().outbox.is_next);
        if !(overview.prepared.contains(&home.database) || is_next) {
            let problems = tenant.state().outbox.problems.clone();
            return Ok(PreparedFindings { problems, ..PreparedFindings::default() });
        }
        examining().await?
    } else {
        let turn = tenant.turn_within(VISIT_QUEUE_OF_OPERATOR.get(), false).await?;
        tenant.visit(turn, examining()).await?
    };
    if wants_problems {
        let outbox = &mut tenant.state().outbox;
        outbox.read = Some(Instant::now());
        outbox.problems.clone_from(&found.problems);
    }
    Ok(found)
}
