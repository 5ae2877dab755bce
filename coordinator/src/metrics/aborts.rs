//! Counts recent aborts by reason.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use pactum_core::vote::AbortReason;
use pactum_proto::failure::sqlstate;
use pactum_proto::v1;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::resources::ResourceMeter;
use super::shards::label;

/// Aborts are counted in periods of this length, and a period is dropped when it is an hour old.
const PERIOD: Duration = Duration::from_mins(5);
const RECENT: Duration = Duration::from_hours(1);

/// The limit on the number of groups of aborts with the same reason. An abort that would need a further group is
/// counted only in the metrics.
const GROUPS_MAX: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct Aborts {
    /// The recent aborts, grouped by reason, resource and SQLSTATE.
    groups: Mutex<BTreeMap<GroupKey, Group>>,
}

type GroupKey = (&'static str, Option<Arc<str>>, String);

#[derive(Debug)]
struct Group {
    /// The start of each period, and the number of aborts in it.
    periods: VecDeque<(Instant, u64)>,
    last_at: SystemTime,
    message: Arc<str>,
}

impl Aborts {
    /// Counts an aborted transaction. `at` is the resource whose branch caused the abort, if any.
    pub(crate) fn aborted(&self, reason: &AbortReason, at: Option<&ResourceMeter>) {
        let key = (
            label(reason),
            at.map(|meter| Arc::clone(&meter.name)),
            sqlstate(reason).unwrap_or_default().to_owned(),
        );
        let mut groups = self.groups.lock();
        if groups.len() >= GROUPS_MAX && !groups.contains_key(&key) {
            return;
        }

        let (now, last_at, message) = (Instant::now(), SystemTime::now(), Arc::clone(&reason.message));
        let mut periods = groups.remove(&key).map_or_default(|group| group.periods);
        match periods.back_mut() {
            Some((start, count)) if now - *start < PERIOD => *count += 1,
            Some(_) | None => periods.push_back((now, 1)),
        }
        groups.insert(key, Group { periods, last_at, message });
    }

    /// The aborts of the last hour.
    pub(crate) fn recent(&self) -> Vec<v1::AbortGroup> {
        let mut groups = self.groups.lock();
        groups.retain(|_, group| {
            group.periods.retain(|(start, _)| start.elapsed() < RECENT);
            !group.periods.is_empty()
        });

        let shown = |((reason, resource, sqlstate), group): (&GroupKey, &Group)| v1::AbortGroup {
            reason: (*reason).to_owned(),
            resource: resource.as_deref().unwrap_or_default().to_owned(),
            sqlstate: sqlstate.clone(),
            count: group.periods.iter().map(|(_, count)| count).sum(),
            last_at: Some(group.last_at.into()),
            message: group.message.replace(char::is_control, " "),
        };
        groups.iter().map(shown).collect()
    }
}

#[cfg(test)]
mod tests {
    use pactum_core::vote::AbortKind;
    use tokio::time::advance;

    use super::*;

    fn refusal(sqlstate: &str) -> AbortReason {
        AbortReason::of_statement(AbortKind::VotedNo, sqlstate, None, "refused")
    }

    #[tokio::test(start_paused = true)]
    async fn aborts_are_counted_for_an_hour() {
        let aborts = Aborts::default();
        let counts = || aborts.recent().iter().map(|group| group.count).collect::<Vec<_>>();
        aborts.aborted(&refusal("23505"), None);
        advance(RECENT / 2).await;
        aborts.aborted(&refusal("23505"), None);
        aborts.aborted(&refusal("23514"), None);
        assert_eq!(counts(), [2, 1]);

        advance(RECENT / 2).await;
        assert_eq!(counts(), [1, 1]);
    }
}
