//! The hooks that are also called while a database is idle. A tenant answers them from an overview if it can.

use pactum_core::id::PreparedName;
use pactum_timers::sdk::{DIRECT_QUERY_QUEUE_MAX, DIRECT_QUERY_QUEUE_OF_OPERATOR, SCAN_TIMEOUT};
use tokio::time::Instant;

use super::orphans;
use crate::participant::examine::PreparedFindings;
use crate::participant::hook_error::HookError;
use crate::participant::resource::{PreparedBranch, Registration};
use crate::postgres::recovery::{examine, listing, lost_commits};
use crate::postgres::sessions::checks;
use crate::postgres::state::PostgresDatabase;

/// The hook `check`. It runs before each attach to each coordinator, so its result holds for the run of the server.
pub(crate) async fn check(inner: &PostgresDatabase) -> Result<Registration, HookError> {
    let checking = || Box::pin(checks::check(inner));
    let Some(tenant) = inner.tenant.get() else { return checking().await };
    let checked = tenant.state().checked.clone();
    if let Some((then, registration)) = checked
        && tenant.overview().await.is_some_and(|(home, _)| home == then)
    {
        return Ok(registration);
    }
    tenant.state().checked = None;
    let turn = tenant.turn_within(DIRECT_QUERY_QUEUE_MAX.get(), false).await?;
    let registration = tenant.query_directly(turn, checking()).await?;
    let checked = tenant.home().map(|home| (home, registration.clone()));
    let mut state = tenant.state();
    (state.checked, state.found_fit) = (checked, Some(Instant::now()));
    Ok(registration)
}

/// The hook `why_unfit`. One of many databases is checked again only after a direct query: because it has work, because the overview
/// shows a change, or in rotation.
pub(crate) async fn why_unfit(inner: &PostgresDatabase) -> Result<Option<String>, HookError> {
    let checking = || Box::pin(checks::why_unfit(inner));
    let Some(tenant) = inner.tenant.get().filter(|tenant| tenant.is_one_of_many()) else {
        return checking().await;
    };
    let queried_at = tenant.state().queried_at;
    if tenant.state().found_fit >= queried_at {
        return Ok(None);
    }

    let _turn = tenant.turn(false).await;
    let began = Instant::now();
    let problem = checking().await?;
    tenant.state().found_fit = problem.is_none().then_some(began);
    Ok(problem)
}

/// Keeps a session for this branch until it has ended, or a later scan does not find it.
pub(crate) fn may_be_prepared(inner: &PostgresDatabase, name: &PreparedName) {
    if let Some(tenant) = inner.tenant.get() {
        tenant.state().prepared.insert(name.clone(), Instant::now());
    }
}

pub(crate) fn has_ended(inner: &PostgresDatabase, name: &PreparedName) {
    if let Some(tenant) = inner.tenant.get() {
        tenant.state().prepared.remove(name);
    }
}

/// The hook `recover`.
pub(crate) async fn recover(
    inner: &PostgresDatabase,
    prefix: &str,
) -> Result<Vec<PreparedBranch>, HookError> {
    let began = Instant::now();
    let found = scan_if_needed(inner, prefix).await?;
    for branch in &found {
        may_be_prepared(inner, &branch.name);
    }
    if let Some(tenant) = inner.tenant.get() {
        tenant.state().prepared.retain(|_, learned| *learned >= began);
    }
    lost_commits::report(inner).await;
    Ok(found)
}

async fn scan_if_needed(inner: &PostgresDatabase, prefix: &str) -> Result<Vec<PreparedBranch>, HookError> {
    Box::pin(lost_commits::ask_log(inner)).await;
    let Some(tenant) = inner.tenant.get() else { return Box::pin(scan(inner, prefix)).await };
    let overview = tenant.overview().await;
    let has_branches = overview.map(|(home, overview)| overview.prepared.contains(&home.database));
    let place = tenant.place();
    let has_commits = inner.commits.has_any();
    let is_compared =
        !inner.commits.has_news() && (!has_commits || tenant.state().compared.as_ref() == Some(&place));
    if has_branches == Some(false) && is_compared {
        tenant.state().compared = Some(place);
        return Ok(Vec::new());
    }
    let turn = tenant.turn_within(SCAN_TIMEOUT.get() * 2 / 3, has_branches == Some(true)).await?;
    tenant.query_directly(turn, Box::pin(scan(inner, prefix))).await
}

async fn scan(inner: &PostgresDatabase, prefix: &str) -> Result<Vec<PreparedBranch>, HookError> {
    let found = listing::recover(inner, prefix).await?;
    let tenant = inner.tenant.get().map(|tenant| (tenant, tenant.place()));
    if lost_commits::look(inner).await
        && let Some((tenant, place)) = tenant
    {
        tenant.state().compared = Some(place);
    }
    Ok(found)
}

/// The hook `examine_all`.
pub(crate) async fn examine_all(
    inner: &PostgresDatabase,
    prefix: &str,
    limit: usize,
) -> Result<PreparedFindings, HookError> {
    let mut found = examine_if_needed(inner, prefix, limit).await?;
    if let Some(tenant) = inner.tenant.get() {
        let told = tenant.server().orphans_told_by(tenant);
        found.problems.extend(told.iter().map(|stray| orphans::problem(&inner.name, stray)));
    }
    Ok(found)
}

async fn examine_if_needed(
    inner: &PostgresDatabase,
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
        let turn = tenant.turn_within(DIRECT_QUERY_QUEUE_OF_OPERATOR.get(), false).await?;
        tenant.query_directly(turn, examining()).await?
    };
    if wants_problems {
        let outbox = &mut tenant.state().outbox;
        outbox.read = Some(Instant::now());
        outbox.problems.clone_from(&found.problems);
    }
    Ok(found)
}
