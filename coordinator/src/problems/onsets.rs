//! When each problem began. Most states do not tell that, so a problem keeps the earliest time at which any coordinator saw it.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use pactum_proto::v1;

use super::kind::{UNANSWERED, time};
use super::list::age;
use super::note::Cluster;

/// For so long a list counts as the present state. It covers the usual intervals between scrapes.
pub(crate) const LIST_VALID: Duration = Duration::from_secs(90);

/// A missing answer may be bad luck. After this time it is an outage, such as that of a server without a free connection.
const UNANSWERED_MAX: Duration = Duration::from_secs(30);

/// Gives each problem its earliest known start, in whole seconds, and the concern that its age calls for. Sorts the list.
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

        if UNANSWERED.includes(problem) && age(problem) >= UNANSWERED_MAX {
            problem.concern = v1::Concern::Critical.into();
        }
    }
    problems.sort_by_cached_key(|problem| (-problem.concern, time(problem.since), problem.id.clone()));
}
