//! The problems that participants have reported of their databases.

use std::collections::BTreeMap;
use std::time::Instant;

use pactum_core::id::{InstanceId, ResourceName};
use pactum_proto::v1;
use pactum_timers::coordinator::REPORT_KEPT;
use parking_lot::Mutex;

const REPORTS_MAX: usize = 1024;

/// The newest report of each resource, and the newest of an instance at which that is not attached.
#[derive(Debug, Default)]
pub(crate) struct Reported(Mutex<BTreeMap<(ResourceName, bool), Report>>);

#[derive(Debug)]
struct Report {
    instance: InstanceId,
    at: Instant,
    problems: Vec<v1::Waiting>,
}

impl Reported {
    pub(crate) fn keep(
        &self,
        resource: ResourceName,
        instance: InstanceId,
        is_attached: bool,
        problems: Vec<v1::Waiting>,
    ) {
        let mut all = self.0.lock();
        all.retain(|_, report| report.at.elapsed() < REPORT_KEPT.get());
        if all.len() < REPORTS_MAX {
            all.insert((resource, is_attached), Report { instance, at: Instant::now(), problems });
        }
    }

    /// What attached resources have reported since they were asked, and what others have that are still not attached.
    pub(crate) fn current(
        &self,
        asked_at: Instant,
        is_attached: impl Fn(InstanceId, &ResourceName) -> bool,
    ) -> Vec<v1::Waiting> {
        let all = self.0.lock();
        let current = all.iter().filter(|((resource, was_attached), report)| {
            if *was_attached {
                report.at >= asked_at
            } else {
                report.at.elapsed() < REPORT_KEPT.get() && !is_attached(report.instance, resource)
            }
        });
        current.flat_map(|(_, report)| report.problems.clone()).collect()
    }
}
