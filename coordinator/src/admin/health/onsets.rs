//! Determines when each problem began. Most causes have no start time of their own, so a problem gets the earliest time
//! at which any coordinator saw it.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use pactum_proto::v1;
use pactum_timers::coordinator::STUCK_AFTER;

use crate::status::kind::{UNANSWERED, time};
use crate::status::note::Cluster;

/// For how long the latest list of problems is taken to be current. This is longer than the usual interval between two
/// scrapes of the metrics.
pub(crate) const LIST_VALID: Duration = Duration::from_secs(90);

/// Sets each problem's start to the earliest known one, in whole seconds, and sorts the list by severity and age.
pub(crate) fn set_starts(problems: &mut [v1::Problem], cluster: &Cluster) {
    let mut earliest: BTreeMap<&str, SystemTime> = BTreeMap::new();
    for listed in cluster.nodes().into_iter().flat_map(|note| &note.listed) {
        let since = time(listed.since);
        earliest.entry(&listed.id).and_modify(|other| *other = since.min(*other)).or_insert(since);
    }

    for problem in problems.iter_mut() {
        let own = time(problem.since);
        let since = earliest.get(problem.id.as_str()).map_or(own, |earliest| own.min(*earliest));
        problem.since = Some(prost_types::Timestamp { nanos: 0, ..since.into() });
        // A participant that stays silent may hide branches that have been prepared for as long.
        if UNANSWERED.includes(problem) && since.elapsed().is_ok_and(|age| age >= STUCK_AFTER.get()) {
            problem.set_concern(v1::Concern::Critical);
        }
    }
    problems.sort_by_cached_key(|problem| (-problem.concern, time(problem.since), problem.id.clone()));
}
