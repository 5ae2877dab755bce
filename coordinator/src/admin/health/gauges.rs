//! The gauges that describe the cluster's problems. The alerting rules are based on these gauges.

use std::fmt;
use std::time::Duration;

use pactum_proto::v1;

use crate::admin::health::list::age;
use crate::metrics::exposition::{Label, Page};
use crate::metrics::histogram::to_float;
use crate::metrics::resources::RESOURCES_MAX;

/// How many problems get their own time series. Critical problems come first in the list, so they are the last to be
/// left out.
const PROBLEMS_MAX: usize = 256;

fn labels(problem: &v1::Problem) -> [Label<'_>; 4] {
    let severity = if problem.concern() == v1::Concern::Critical { "page" } else { "ticket" };
    [("kind", &problem.kind), ("part", &problem.part), ("host", &problem.host), ("severity", severity)]
}

pub(in crate::admin) fn write(problems: &[v1::Problem], page: &mut Page<'_>) -> fmt::Result {
    page.gauge(
        "pactum_problems",
        "The problems of the whole cluster, as `pactum problem list` shows them.",
        to_float(problems.len() as u64),
    )?;

    let listed = || problems.iter().take(PROBLEMS_MAX);
    page.gauges(
        "pactum_problem_age_seconds",
        "For how long each problem has lasted.",
        listed().map(|problem| (labels(problem), to_float(age(problem).as_secs()))),
    )?;
    page.gauges(
        "pactum_problem_transactions",
        "How many transactions each problem affects.",
        listed().map(|problem| (labels(problem), to_float(problem.transactions_affected))),
    )
}

pub(in crate::admin) fn write_prepared(totals: &[v1::PreparedTotal], page: &mut Page<'_>) -> fmt::Result {
    let prepared = || totals.iter().take(RESOURCES_MAX);
    let oldest = |total: &v1::PreparedTotal| {
        total.oldest.and_then(|age| Duration::try_from(age).ok()).unwrap_or_default()
    };
    page.gauges(
        "pactum_branches_prepared",
        "Branches that the resource's database holds prepared, whatever the state of their transactions; at most 256.",
        prepared().map(|total| ([("resource", total.resource.as_str())], to_float(total.count))),
    )?;
    page.gauges(
        "pactum_branches_prepared_oldest_age_seconds",
        "For how long the oldest of these has been prepared; 0 if there is none.",
        prepared().map(|total| ([("resource", total.resource.as_str())], oldest(total).as_secs_f64())),
    )
}
