//! Past events that may have left wrong rows in a database. Each becomes a mark in the log, and so a problem until an operator
//! dismisses it. Among the things that wait, it is listed for an hour at most.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use pactum_core::id::{Gid, ResourceName, TransactionId};
use pactum_proto::v1;
use tokio::time::Instant;

use crate::problems::kind::ROWS_SUSPECT;
use crate::problems::list::causes::began;
use crate::problems::note::MARK;

/// Long enough for a monitor that runs `pactum check` seldom, and for the person whom it calls.
const LISTED_FOR: Duration = Duration::from_hours(1);

const INCIDENTS_MAX: usize = 1024;

/// The newest incident of each resource and source, with the time until which it is listed. Logs and metrics have the others.
#[derive(Debug, Default)]
pub(crate) struct Incidents {
    listed: Mutex<Listed>,
    /// The marks that are not in the log yet, by the name of their note.
    unmarked: Mutex<BTreeMap<String, v1::Problem>>,
}

type Listed = BTreeMap<(ResourceName, Source), (Instant, v1::Waiting)>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Source {
    Coordinator,
    Participant,
}

impl Incidents {
    /// A transaction has stopped waiting for its branch at this resource.
    pub(crate) fn out_of_order(&self, id: TransactionId, resource: &ResourceName) {
        let incident = v1::Waiting {
            kind: v1::ReportKind::Database.into(),
            concern: v1::Concern::Warning.into(),
            id: Some(id.into()),
            resources: vec![resource.to_string()],
            count: 1,
            text: format!(
                "transaction {} has committed out of order, without waiting for {resource}: an update there may be lost",
                id.gid
            ),
            next: format!(
                "check the rows in {resource} that a lock in another database guards: docs/guides/order.md"
            ),
            ..v1::Waiting::default()
        };
        self.keep((resource.clone(), Source::Coordinator), incident);
    }

    /// A participant reports one, perhaps not for the first time.
    pub(crate) fn reported(&self, resource: &ResourceName, incident: v1::Waiting) {
        self.keep((resource.clone(), Source::Participant), incident);
    }

    fn keep(&self, key: (ResourceName, Source), incident: v1::Waiting) {
        self.mark(&key.0, &incident);

        let age = incident.age.and_then(|age| age.try_into().ok()).unwrap_or_default();
        let until = Instant::now() + LISTED_FOR.saturating_sub(age);
        let mut all = self.listed();
        if all.get(&key).map_or(all.len() < INCIDENTS_MAX, |(other, _)| *other <= until) {
            // With an age or an id, it would be shown as a transaction that waits.
            let text = format!("within the last hour, {}", incident.text);
            all.insert(key, (until, v1::Waiting { age: None, id: None, text, ..incident }));
        }
    }

    fn mark(&self, resource: &ResourceName, incident: &v1::Waiting) {
        let Some(gid) = incident.id.as_ref().and_then(|id| Gid::from_slice(&id.gid).ok()) else { return };
        let mark = v1::Problem {
            since: Some(began(incident).into()),
            transactions_affected: 1,
            transactions: vec![v1::AffectedTransaction { id: incident.id.clone(), ..Default::default() }],
            ..ROWS_SUSPECT.at(resource.as_str(), &incident.text)
        };
        let mut unmarked = self.unmarked.lock().unwrap_or_else(PoisonError::into_inner);
        if unmarked.len() < INCIDENTS_MAX {
            unmarked.insert(format!("{MARK}{}/{gid}", mark.id), mark);
        }
    }

    pub(crate) fn unmarked(&self) -> BTreeMap<String, v1::Problem> {
        self.unmarked.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// These are in the log now.
    pub(crate) fn marked(&self, marked: &BTreeMap<String, v1::Problem>) {
        self.unmarked
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .retain(|name, _| !marked.contains_key(name));
    }

    pub(crate) fn current(&self) -> Vec<v1::Waiting> {
        self.listed().values().map(|(_, incident)| incident.clone()).collect()
    }

    fn listed(&self) -> MutexGuard<'_, Listed> {
        let mut all = self.listed.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        all.retain(|_, (until, _)| now < *until);
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_incident_is_listed_until_it_is_an_hour_old() {
        let incidents = Incidents::default();
        let report = |text: &str, minutes| {
            let age = Duration::from_mins(minutes).try_into().ok();
            let incident = v1::Waiting { text: text.to_owned(), age, ..v1::Waiting::default() };
            incidents.reported(&ResourceName::new("stock").unwrap(), incident);
            incidents.current().into_iter().map(|one| one.text).collect::<Vec<_>>()
        };
        assert_eq!(report("a", 60), [""; 0]);
        assert_eq!(report("b", 20), ["within the last hour, b"]);
        assert_eq!(report("c", 40), ["within the last hour, b"]);
        assert_eq!(report("d", 0), ["within the last hour, d"]);
    }
}
