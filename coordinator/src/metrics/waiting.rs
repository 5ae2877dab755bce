//! Gauges for what waits: the same numbers as in `pactum status` and on the console's first page.

use std::fmt;
use std::time::Duration;

use pactum_proto::v1;

use super::exposition::Page;
use super::histogram::to_float;
use super::resources::RESOURCES_MAX;
use crate::service::admin::waiting::judge::LABELS;

fn seconds(length: Option<prost_types::Duration>) -> f64 {
    length.and_then(|length| Duration::try_from(length).ok()).unwrap_or_default().as_secs_f64()
}

pub(super) fn write(latest: &v1::GetWaitingResponse, page: &mut Page<'_>) -> fmt::Result {
    let labelled = |total: &v1::WaitingTotal| {
        let label = LABELS.iter().find(|(kind, _)| *kind == total.kind).map_or("", |(_, label)| *label);
        [("kind", label)]
    };
    page.gauges(
        "pactum_waiting",
        "What waits for longer than a second, by kind, as `pactum status` lists it.",
        latest.totals.iter().map(|total| (labelled(total), to_float(total.count))),
    )?;
    page.gauges(
        "pactum_waiting_oldest_age_seconds",
        "For how long the oldest of these has waited; 0 if there is none.",
        latest.totals.iter().map(|total| (labelled(total), seconds(total.oldest))),
    )?;
    let prepared = || latest.prepared.iter().take(RESOURCES_MAX);
    page.gauges(
        "pactum_branches_prepared",
        "Branches that the resource's database holds prepared, whatever the state of their transactions; at most 256.",
        prepared().map(|total| ([("resource", total.resource.as_str())], to_float(total.count))),
    )?;
    page.gauges(
        "pactum_branches_prepared_oldest_age_seconds",
        "For how long the oldest of these has been prepared; 0 if there is none.",
        prepared().map(|total| ([("resource", total.resource.as_str())], seconds(total.oldest))),
    )
}
