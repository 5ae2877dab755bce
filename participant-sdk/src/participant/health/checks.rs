//! Checks before each attach whether the resources can take part.
//!
//! A resource that hangs or fails does not delay the others. They attach without it, and it is checked again
//! until it passes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use pactum_core::id::ResourceName;
use pactum_proto::settings::DATABASE_HOST;
use pactum_proto::v1;
use pactum_timers::sdk::{CHECK_TIMEOUT, RECHECK_INTERVAL, STRAGGLER_WAIT};
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::reports::of_database;
use crate::participant::erased::DynResource;
use crate::participant::hooks::caught;
use crate::participant::resource::Registration;

/// Checks one resource.
pub(crate) async fn check(resource: &dyn DynResource) -> Result<Registration, String> {
    match timeout(CHECK_TIMEOUT.get(), caught(resource.check())).await {
        Ok(Ok(Ok(registration))) => Ok(match resource.database_host() {
            Some(host) => registration.with_setting(DATABASE_HOST, host),
            None => registration,
        }),
        Ok(Ok(Err(error))) => Err(error.to_string()),
        Ok(Err(panic)) => Err(format!("the check hook panicked: {panic}")),
        Err(_elapsed) => Err(String::from("it did not answer in time")),
    }
}

/// The result of checking all resources.
pub(in crate::participant) struct Checked {
    pub(in crate::participant) passed: BTreeMap<ResourceName, Registration>,
    pub(in crate::participant) left_out: Vec<Arc<dyn DynResource>>,
    /// The problem of the last resource that failed.
    pub(in crate::participant) problem: String,
    /// Those of all that were left out, for operators.
    pub(in crate::participant) reports: Vec<v1::Waiting>,
}

/// The text names the host, since a coordinator has no registration of a resource that cannot attach.
pub(in crate::participant) fn cannot_take_part(resource: &dyn DynResource, problem: &str) -> v1::Waiting {
    let name = resource.name();
    let at = resource.database_host().map_or_default(|host| format!(" at {host}"));
    let problem = problem.strip_prefix(&format!("resource {name}: ")).unwrap_or(problem);

    let next = "remove the cause that the error names: the service or gateway then goes on by itself";
    of_database(name, format!("{name} cannot take part{at}: {problem}"), next)
}

/// Checks all resources at once, except those that have just passed.
pub(in crate::participant) async fn check_all(
    resources: &[Arc<dyn DynResource>],
    just_passed: BTreeMap<ResourceName, Registration>,
) -> Checked {
    let mut passed = just_passed;
    let mut failed: BTreeMap<ResourceName, String> = BTreeMap::new();
    let asked = resources.iter().filter(|resource| !passed.contains_key(resource.name()));
    let mut checks: FuturesUnordered<_> =
        asked.map(|resource| async { (resource.name().clone(), check(&**resource).await) }).collect();
    // A resource that was left out before will be checked again soon, so do not wait for it.
    let straggler_wait = if passed.is_empty() { STRAGGLER_WAIT.get() } else { Duration::ZERO };
    let patience =
        |passed: &BTreeMap<_, _>| if passed.is_empty() { CHECK_TIMEOUT.get() } else { straggler_wait };
    while let Ok(Some((name, result))) = timeout(patience(&passed), checks.next()).await {
        match result {
            Ok(registration) => drop(passed.insert(name, registration)),
            Err(problem) => drop(failed.insert(name, problem)),
        }
    }
    drop(checks);
    let mut checked = Checked { passed, left_out: Vec::new(), problem: String::new(), reports: Vec::new() };
    for resource in resources.iter().filter(|resource| !checked.passed.contains_key(resource.name())) {
        let problem = failed.remove(resource.name());
        let problem = problem.unwrap_or_else(|| String::from("its check has not finished yet"));
        warn!(resource = %resource.name(), problem, "the resource cannot take part now");
        checked.problem = format!("resource {}: {problem}", resource.name());
        checked.reports.push(cannot_take_part(&**resource, &problem));
        checked.left_out.push(Arc::clone(resource));
    }
    checked
}

/// Returns when one of them passes its check. Never returns if there are none.
pub(in crate::participant) async fn recheck<F: Future>(
    left_out: Vec<Arc<dyn DynResource>>,
    report: impl Fn(v1::Waiting) -> F,
) -> (ResourceName, Registration) {
    let report = &report;
    let rechecks = left_out.into_iter().map(|resource| async move {
        loop {
            match check(&*resource).await {
                Ok(registration) => return (resource.name().clone(), registration),
                Err(problem) => drop(report(cannot_take_part(&*resource, &problem)).await),
            }
            sleep(RECHECK_INTERVAL.get()).await;
        }
    });
    let mut rechecks: FuturesUnordered<_> = rechecks.collect();
    match rechecks.next().await {
        Some(passed) => passed,
        None => std::future::pending().await,
    }
}
