//! Regularly asks one resource for its prepared branches, and checks it.
//!
//! The core asks a coordinator about every branch that it finds and has no decision for (`docs/evidence/failures.md`,
//! C2, C3, C10). A prepared branch does not count as a vote, and a missing one not as an acknowledgement.

use std::sync::Arc;
use std::time::Duration;

use pactum_core::id::{Branch, Cluster, InstanceId};
use pactum_core::participant::{BranchKey, Event};
use pactum_timers::sdk::{SCAN_TIMEOUT, TOLD_WITHIN};
use tokio::time::{sleep, timeout};
use tracing::{debug, warn};

use crate::observe::{Observer, Step};
use crate::participant::erased::DynResource;
use crate::participant::hooks::caught;
use crate::participant::resource::PreparedBranch;
use crate::participant::state::{Input, ParticipantState};

/// The most branches in one input, so that a long list does not hold up the driver's messages.
const FOUND_MAX: usize = 256;

/// Scans after each attach, and then once in each interval, until the participant stops.
pub(crate) async fn run(
    resource: Arc<dyn DynResource>,
    shared: Arc<ParticipantState>,
    interval: Duration,
    observer: Observer,
) {
    let mut attached = shared.attached.subscribe();
    // Before the first attach there is no coordinator to ask, and the cluster's name is not known.
    tokio::select! {
        () = shared.stop.cancelled() => return,
        _ = attached.wait_for(|times| *times > 0) => {}
    }
    let told_within = TOLD_WITHIN.get().min(interval);
    let mut has_attached = true;
    loop {
        if has_attached {
            tokio::select! {
                () = shared.stop.cancelled() => return,
                () = sleep(told_within) => {}
            }
        }
        attached.borrow_and_update();
        let inputs = tokio::select! {
            () = shared.stop.cancelled() => return,
            inputs = scan(&*resource, &shared, &observer) => inputs,
        };
        for input in inputs {
            if shared.inputs.send(input).await.is_err() {
                return;
            }
        }
        has_attached = tokio::select! {
            () = shared.stop.cancelled() => return,
            () = sleep(interval) => false,
            // Scan again soon.
            _ = attached.changed() => true,
        };
    }
}

/// The resource's prepared branches of this cluster.
pub(crate) async fn list(
    resource: &dyn DynResource,
    cluster: &Cluster,
) -> Result<Vec<PreparedBranch>, String> {
    match timeout(SCAN_TIMEOUT.get(), caught(resource.recover(cluster))).await {
        Ok(Ok(Ok(found))) => Ok(found.into_iter().filter(|found| found.name.cluster == *cluster).collect()),
        Ok(Ok(Err(error))) => Err(format!("prepared branches could not be listed: {error}")),
        Ok(Err(panic)) => Err(format!("the recover hook panicked: {panic}")),
        Err(_elapsed) => Err(String::from("the resource did not list its prepared branches in time")),
    }
}

async fn scan(resource: &dyn DynResource, shared: &ParticipantState, observer: &Observer) -> Vec<Input> {
    let name = resource.name();
    let Some(cluster) = shared.cluster() else { return Vec::new() };
    let found = match list(resource, &cluster).await {
        Ok(found) => found,
        Err(problem) => {
            warn!(resource = %name, "{problem}; trying again");
            return Vec::new();
        }
    };
    let marker = shared.has_marker(name).unwrap_or(false);
    let keys = found.iter().map(|found| BranchKey { id: found.name.id, branch: found.name.branch }).collect();
    let events: Vec<Event> = found
        .into_iter()
        .map(|found| Event::FoundPrepared {
            id: found.name.id,
            branch: Branch {
                id: found.name.branch,
                resource: name.clone(),
                instance: InstanceId::NIL,
                marker,
            },
            evidence: found.evidence,
        })
        .collect();
    debug!(resource = %name, found = events.len(), "scanned for prepared branches");
    if observer.looks() {
        observer.see(&Step::RecoveryScanned { resource: name.clone(), found: events.len() });
    }

    let found = events.chunks(FOUND_MAX).map(|some| Input::Found(some.to_vec()));
    found.chain([Input::Listed { resource: name.clone(), keys }]).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::atomic::AtomicU64;

    use pactum_core::coordinator::Operation;
    use pactum_core::id::ResourceName;
    use pactum_core::outcome::BranchOutcome;
    use pactum_core::vote::{AbortReason, Evidence};
    use tokio::sync::{mpsc, watch};
    use tokio::time::{Instant, timeout};
    use tokio_util::sync::CancellationToken;

    use parking_lot::Mutex;

    use super::*;
    use crate::participant::hook_error::HookError;
    use crate::participant::resource::{BranchContext, Prepared, Registration, Resource};

    /// A resource without prepared branches.
    struct Empty(ResourceName);

    impl Resource for Empty {
        fn name(&self) -> &ResourceName {
            &self.0
        }

        async fn check(&self) -> Result<Registration, HookError> {
            unreachable!("a scan checks nothing")
        }

        async fn prepare(&self, _: &BranchContext, _: Option<&Operation>) -> Result<Prepared, AbortReason> {
            unreachable!("a scan prepares nothing")
        }

        async fn commit(
            &self,
            _: &BranchContext,
            _: &Evidence,
            _: Option<&Evidence>,
        ) -> Result<BranchOutcome, HookError> {
            unreachable!("a scan commits nothing")
        }

        async fn abort(&self, _: &BranchContext, _: Option<&Evidence>) -> Result<BranchOutcome, HookError> {
            unreachable!("a scan aborts nothing")
        }

        async fn recover(&self, _: &Cluster) -> Result<Vec<PreparedBranch>, HookError> {
            Ok(Vec::new())
        }
    }

    fn shared(inputs: mpsc::Sender<Input>) -> Arc<ParticipantState> {
        Arc::new(ParticipantState {
            instance: InstanceId::NIL,
            inputs,
            cluster: watch::Sender::new(Some(Cluster::new("c").unwrap())),
            attached: watch::Sender::new(0),
            owner_wanted: tokio::sync::Notify::new(),
            violations: AtomicU64::new(0),
            registrations: Mutex::default(),
            quarantined: Mutex::default(),
            sessions: watch::Sender::new(BTreeMap::new()),
            told: watch::Sender::new(BTreeMap::new()),
            draining: watch::Sender::new(false),
            last_session: AtomicU64::new(0),
            committed: Mutex::default(),
            last_branches: None,
            calls: crate::participant::state::CallContexts::default(),
            reported: crate::participant::lock_waits::reported::Reported::default(),
            availabilities: crate::participant::health::availability::Availabilities::default(),
            connections: crate::participant::health::reports::ReportConnections::default(),
            observer: Observer::default(),
            failure: std::sync::OnceLock::new(),
            stop: CancellationToken::new(),
        })
    }

    /// The times of its scans after the start, with attaches after one and after ten seconds.
    async fn scans(interval: Duration, until: Duration) -> Vec<Duration> {
        let (inputs, _unread) = mpsc::channel(100);
        let (shared, began) = (shared(inputs), Instant::now());
        let seen = Arc::new(Mutex::new(Vec::new()));
        let at = Arc::clone(&seen);
        let observer = Observer::new(move |_| at.lock().push(began.elapsed()));
        let resource = Arc::new(Empty(ResourceName::new("bank").unwrap()));
        let attaching = Arc::clone(&shared);
        let attaches = async move {
            for pause in [1, 9] {
                sleep(Duration::from_secs(pause)).await;
                attaching.attached.send_modify(|times| *times += 1);
            }
            std::future::pending::<()>().await;
        };
        let running = run(resource, shared, interval, observer);
        assert!(timeout(until, async { tokio::join!(running, attaches) }).await.is_err());
        seen.lock().clone()
    }

    #[tokio::test(start_paused = true)]
    async fn f5_what_is_prepared_is_listed_soon_after_an_attach_and_not_at_once() {
        let hour = Duration::from_hours(1);
        let [first, second] = scans(hour, Duration::from_mins(1)).await.try_into().unwrap();
        let (one, ten) = (Duration::from_secs(1), Duration::from_secs(10));
        for (at, attached) in [(first, one), (second, ten)] {
            let soon = attached + TOLD_WITHIN.get();
            assert!((soon..soon + TOLD_WITHIN.get()).contains(&at), "{at:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn whoever_scans_often_waits_no_longer_than_that_after_an_attach() {
        let interval = Duration::from_millis(50);
        let scans = scans(interval, Duration::from_secs(2)).await;
        let mut before = Duration::from_secs(1);
        for at in [scans[0], scans[1]] {
            assert!((before + interval..before + TOLD_WITHIN.get()).contains(&at), "{scans:?}");
            before = at;
        }
    }
}
