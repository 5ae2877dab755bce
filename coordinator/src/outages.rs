//! Detects and declares [outages](pactum_core::outage). There are three kinds: the log is down, a participant cannot
//! reach its resource, or a resource has no participant left.
//!
//! An outage is declared once the trouble has lasted for the *patience*. That time is counted in ticks, so a pause of
//! this process counts as only one tick, and is not mistaken for an outage.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use pactum_core::id::{InstanceId, ResourceName};
use pactum_core::outage::Outages;
use pactum_proto::headers::PATIENCE_HEADER;
use pactum_timers::coordinator::{ABSENCE_KEPT, OUTAGE_REPORT_KEPT, PATIENCE_MIN};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::sleep;
use tonic::Response;

const TICK: Duration = Duration::from_millis(100);

/// The limit on stored outage reports, and on tracked resources without a participant. Beyond this limit, no further
/// outage is declared, so requests keep waiting.
const ENTRIES_MAX: usize = 4096;

#[derive(Debug)]
pub(crate) struct OutageDetector {
    patience: Duration,
    troubles: Mutex<Troubles>,
    declared: watch::Sender<Outages>,
}

#[derive(Debug, Default)]
struct Troubles {
    log: Option<Trouble>,
    /// The participants' reports that they cannot reach a resource. A report counts at once, because its participant
    /// has already waited for the patience. Its age is the time since it was last repeated.
    reports: BTreeMap<(ResourceName, InstanceId), Trouble>,
    /// The resources that every one of their attached participants has reported as unreachable.
    unreachable: BTreeSet<ResourceName>,
    /// For each resource that has no participant, how long it has been without one.
    absences: BTreeMap<ResourceName, Duration>,
}

#[derive(Debug)]
struct Trouble {
    problem: String,
    age: Duration,
    /// When the trouble began. This is only shown to operators.
    since: SystemTime,
}

impl Trouble {
    fn new(problem: &str) -> Self {
        Self { problem: problem.to_owned(), age: Duration::ZERO, since: SystemTime::now() }
    }
}

impl OutageDetector {
    pub(crate) fn new(unknown_bound: Duration) -> Self {
        let patience = unknown_bound.max(PATIENCE_MIN.get());
        Self { patience, troubles: Mutex::default(), declared: watch::Sender::default() }
    }

    /// Returns a receiver that holds the declared outages, and is notified when they change.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Outages> {
        self.declared.subscribe()
    }

    /// Waits until an outage of the log is declared, and returns its message.
    pub(crate) async fn log_is_down(&self) -> Arc<str> {
        let mut declared = self.subscribe();
        let outages = declared.wait_for(|outages| outages.of_log().is_some()).await;
        outages.ok().and_then(|outages| outages.of_log().cloned()).unwrap_or_default()
    }

    /// Wraps a stream in a gRPC response whose header tells the client the patience. So the coordinator's setting
    /// applies to all processes.
    pub(crate) fn with_patience<T>(&self, stream: T) -> Response<T> {
        let mut response = Response::new(stream);
        let millis = u64::try_from(self.patience.as_millis()).unwrap_or(u64::MAX);
        response.metadata_mut().insert(PATIENCE_HEADER, millis.into());
        response
    }

    /// Notes that a heartbeat is being sent to the log. If the log does not answer, the patience counts from now.
    pub(crate) fn log_asked(&self) {
        self.troubles.lock().log.get_or_insert_with(|| Trouble::new("it does not answer"));
    }

    /// Notes the result of a heartbeat. `problem` says why the log cannot be written, and is `None` if it can.
    pub(crate) fn log_answered(&self, problem: Option<&str>) {
        self.change(|troubles| {
            let age = troubles.log.as_ref().map_or(Duration::ZERO, |trouble| trouble.age);
            troubles.log = problem.map(|problem| Trouble { age, ..Trouble::new(problem) });
        });
    }

    /// For how long the log has not been usable.
    pub(crate) fn log_away_for(&self) -> Duration {
        self.troubles.lock().log.as_ref().map_or(Duration::ZERO, |trouble| trouble.age)
    }

    pub(crate) fn patience(&self) -> Duration {
        self.patience
    }

    /// Records a participant's report that it cannot reach its resource. If `problem` is `None`, the participant can
    /// reach the resource again.
    pub(crate) fn reported(&self, resource: ResourceName, instance: InstanceId, problem: Option<&str>) {
        let key = (resource, instance);
        if let (Some(problem), Some(repeated)) = (problem, self.troubles.lock().reports.get_mut(&key)) {
            *repeated = Trouble { since: repeated.since, ..Trouble::new(problem) };
            return;
        }
        self.change(|Troubles { reports, unreachable, .. }| {
            unreachable.remove(&key.0);
            reports.remove(&key);
            if let Some(problem) = problem.filter(|_| reports.len() < ENTRIES_MAX) {
                reports.insert(key, Trouble::new(problem));
            }
        });
    }

    /// Lists the resources that participants cannot reach. Each report has the participant, its error message, and the
    /// time of its first report.
    pub(crate) fn reports(&self) -> BTreeMap<ResourceName, Vec<(InstanceId, String, SystemTime)>> {
        let mut all = BTreeMap::<_, Vec<_>>::new();
        for ((resource, instance), report) in &self.troubles.lock().reports {
            all.entry(resource.clone()).or_default().push((*instance, report.problem.clone(), report.since));
        }
        all
    }

    /// Records that a participant of the resource has left or cannot connect. The next tick checks whether the resource
    /// has another participant.
    pub(crate) fn may_be_absent(&self, resource: &ResourceName) {
        let absences = &mut self.troubles.lock().absences;
        if absences.len() < ENTRIES_MAX {
            absences.entry(resource.clone()).or_default();
        }
    }

    pub(crate) fn attached(&self, resource: &ResourceName) {
        self.change(|troubles| {
            troubles.absences.remove(resource);
            troubles.unreachable.remove(resource);
        });
    }

    /// Adds one tick at a time to the age of each trouble, for as long as the coordinator runs. `attached` lists the
    /// connected participants of a resource.
    pub(crate) async fn run(&self, attached: impl Fn(&ResourceName) -> Vec<InstanceId>) {
        loop {
            sleep(TICK).await;
            self.change(|Troubles { log, reports, unreachable, absences }| {
                let troubles = log.iter_mut().chain(reports.values_mut());
                for age in troubles.map(|trouble| &mut trouble.age).chain(absences.values_mut()) {
                    *age += TICK;
                }
                reports.retain(|_, report| report.age < OUTAGE_REPORT_KEPT.get());
                absences.retain(|resource, age| *age < ABSENCE_KEPT.get() && attached(resource).is_empty());

                let have_all_reported = |resource: &ResourceName| {
                    attached(resource)
                        .into_iter()
                        .all(|instance| reports.contains_key(&(resource.clone(), instance)))
                };
                *unreachable =
                    reports.keys().map(|(resource, _)| resource.clone()).filter(have_all_reported).collect();
            });
        }
    }

    /// Applies `change` to the troubles, and then publishes the outages that follow from them.
    fn change(&self, change: impl FnOnce(&mut Troubles)) {
        let mut troubles = self.troubles.lock();
        change(&mut troubles);

        let mut outages = Outages::default();
        if let Some(log) = troubles.log.as_ref().filter(|log| log.age >= self.patience) {
            outages.add_log(&log.problem);
        }
        for ((resource, instance), report) in &troubles.reports {
            outages.add_resource(resource, *instance, &report.problem);
            if troubles.unreachable.contains(resource) {
                outages.add_resource(resource, InstanceId::NIL, &report.problem);
            }
        }
        for (resource, _) in troubles.absences.iter().filter(|(_, age)| **age >= self.patience) {
            outages.add_resource(resource, InstanceId::NIL, "no participant is attached for it");
        }

        self.declared.send_if_modified(|declared| {
            let before = std::mem::replace(declared, outages);
            before != *declared
        });
    }
}

#[cfg(test)]
mod tests {
    use pactum_core::id::{Branch, BranchId};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_resource_is_down_for_other_branches_only_if_no_copy_reaches_it() {
        let (detector, stock) = (OutageDetector::new(Duration::ZERO), ResourceName::new("stock").unwrap());
        let [one, two, gone] = [1, 2, 3].map(|byte| InstanceId::from_slice(&[byte; 16]).unwrap());
        let stalled_after = async |time, attached: &[InstanceId]| {
            tokio::time::timeout(time, detector.run(|_| attached.to_vec())).await.unwrap_err();
            let branch =
                |instance| Branch { id: BranchId::new(1), resource: stock.clone(), instance, marker: false };
            [one, two, gone]
                .map(|instance| detector.subscribe().borrow().of_branch(&branch(instance)).is_some())
        };

        detector.reported(stock.clone(), one, Some("no answer"));
        assert_eq!(stalled_after(2 * TICK, &[one, two]).await, [true, false, false]);
        detector.reported(stock.clone(), two, Some("no answer"));
        assert_eq!(stalled_after(2 * TICK, &[one, two]).await, [true; 3]);
        assert_eq!(stalled_after(2 * OUTAGE_REPORT_KEPT.get(), &[one, two]).await, [false; 3]);

        detector.may_be_absent(&stock);
        assert_eq!(stalled_after(detector.patience() / 2, &[]).await, [false; 3]);
        assert_eq!(stalled_after(detector.patience(), &[]).await, [true; 3]);
    }
}
