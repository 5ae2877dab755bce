//! Keeps a stream open to one of the participant's addresses.
//!
//! Rules: a new stream is opened only after the old one's messages were handed over or dropped. Resources are
//! checked before each attach. All coordinators must belong to one cluster.
//!
//! # Two addresses, one coordinator
//!
//! An instance has one live session with each coordinator. If it opens a second stream, the coordinator ends
//! the first. If two given addresses lead to the same coordinator, they would end each other's streams
//! forever. So the one whose stream was ended waits until the other's is lost. The incarnation in the Welcome
//! shows that they are the same. A learned address is dropped instead (`members.rs`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use backon::BackoffBuilder as _;
use pactum_core::id::{Incarnation, ResourceName};
use pactum_core::participant::SessionId;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::status::{SessionState, SessionStatus};
use super::stream::{Stream, StreamEnd};
use super::wire::{self, Clock, Welcome};
use crate::observe::Observer;
use crate::participant::erased::DynResource;
use crate::participant::health::checks::{Checked, check_all};
use crate::participant::health::reports::report;
use crate::participant::resource::Registration;
use crate::participant::state::ParticipantState;
use crate::transport::endpoint::Target;

/// Shortest and longest pause before attaching again. Jitter keeps participants from attaching at the same
/// time. A restarted coordinator has its participants back within the longest pause.
const REATTACH_DELAY_MIN: Duration = Duration::from_millis(50);
const REATTACH_DELAY_MAX: Duration = Duration::from_secs(2);

/// How long after a lost stream the pause is at most [`REATTACH_DELAY_EARLY`], so that a short interruption
/// affects few transactions.
const REATTACH_EARLY: Duration = Duration::from_secs(5);
const REATTACH_DELAY_EARLY: Duration = Duration::from_millis(250);

/// Keeps one stream open.
pub(in crate::participant) struct Attachment {
    /// The address's number. It is never used again for another address.
    pub(in crate::participant) place: usize,
    pub(in crate::participant) address: String,
    /// Whether another coordinator named the address.
    pub(in crate::participant) learned: bool,
    pub(in crate::participant) target: Target,
    pub(in crate::participant) connect_timeout: Duration,
    pub(in crate::participant) resources: Arc<[Arc<dyn DynResource>]>,
    pub(in crate::participant) shared: Arc<ParticipantState>,
    pub(in crate::participant) clock: Clock,
    pub(in crate::participant) observer: Observer,
    /// Cancelled when this attachment should end, alone or with the participant.
    pub(in crate::participant) stop: CancellationToken,
}

/// How long to wait between attempts.
struct Delays {
    delays: backon::ExponentialBackoff,
    lost_at: Option<Instant>,
}

impl Delays {
    fn new() -> Self {
        Self { delays: reattach_delays(), lost_at: None }
    }

    /// The pause after a failed attempt, or after a stream that had worked.
    fn next(&mut self) -> Duration {
        let delay = self.delays.next().unwrap_or(REATTACH_DELAY_MAX);
        let lost_at = *self.lost_at.get_or_insert_with(Instant::now);
        if lost_at.elapsed() < REATTACH_EARLY { delay.min(REATTACH_DELAY_EARLY) } else { delay }
    }
}

impl Attachment {
    /// Attaches, serves the stream, and attaches again, until it is stopped.
    pub(in crate::participant) async fn run(self) {
        let mut delays = Delays::new();
        let mut said = None;
        let mut led_to = None;
        let mut just_passed = BTreeMap::new();
        loop {
            let checking = async {
                self.wait_in_reserve(led_to).await;
                self.check(std::mem::take(&mut just_passed)).await
            };
            let Some(checked) = self.stop.run_until_cancelled(checking).await else { return };

            let opened = async { self.open(checked?).await };
            let end = match opened.await {
                Ok((stream, Checked { passed, left_out, .. })) => {
                    let since = Instant::now();
                    said = None;
                    let end = self.serve(stream, left_out, &mut led_to).await;
                    // Do not reset the pause if streams end each other, or end as soon as they are open.
                    if since.elapsed() >= REATTACH_DELAY_MAX && !matches!(end, StreamEnd::Superseded(_)) {
                        delays = Delays::new();
                    }
                    if let StreamEnd::Again(name, registration) = end {
                        info!(address = self.address, resource = %name, "attaching again to add a missing resource");
                        just_passed = passed;
                        just_passed.insert(name, registration);
                        continue;
                    }
                    end
                }
                Err(end) => end,
            };
            let (problem, superseded) = match end {
                StreamEnd::Stopped | StreamEnd::Again(..) => return,
                StreamEnd::Broken(problem) => (problem, false),
                StreamEnd::Superseded(problem) => (problem, true),
            };
            // Warn only once during a long outage, and not at a shutdown.
            if said.as_ref() == Some(&problem) || self.target.is_stopping() {
                debug!(address = self.address, problem, "still not attached to the coordinator");
            } else {
                warn!(address = self.address, problem, "not attached to the coordinator; trying again");
                said = Some(problem.clone());
            }
            self.note(SessionState::Detached { problem });
            let delay = delays.next();
            let wanted =
                futures::future::join(self.shared.owner_wanted.notified(), sleep(REATTACH_DELAY_EARLY));
            tokio::select! {
                () = self.stop.cancelled() => return,
                // Another address of ours may have taken the coordinator. Its Welcome is still on the way.
                () = self.holder_appears(led_to), if superseded => {}
                ((), ()) = wanted, if !superseded => {}
                () = sleep(if superseded { REATTACH_DELAY_MAX } else { delay }) => {}
            }
        }
    }

    /// The other given address that is attached to this incarnation.
    fn holder(
        &self,
        sessions: &BTreeMap<usize, SessionStatus>,
        incarnation: Option<Incarnation>,
    ) -> Option<(usize, String)> {
        if self.learned || incarnation.is_none() {
            return None;
        }
        let holds = |(place, status): &(&usize, &SessionStatus)| {
            **place != self.place && !status.learned && status.incarnation() == incarnation
        };
        sessions.iter().find(holds).map(|(place, status)| (*place, status.address.clone()))
    }

    async fn holder_appears(&self, incarnation: Option<Incarnation>) {
        let mut sessions = self.shared.sessions.subscribe();
        if sessions.wait_for(|sessions| self.holder(sessions, incarnation).is_some()).await.is_err() {
            // Cannot happen: `self` holds the sender.
            std::future::pending::<()>().await;
        }
    }

    /// Waits while another given address is attached to the coordinator that this one last led to.
    async fn wait_in_reserve(&self, led_to: Option<Incarnation>) {
        let mut sessions = self.shared.sessions.subscribe();
        loop {
            let holder = self.holder(&sessions.borrow_and_update(), led_to);
            let Some((place, of)) = holder else { return };
            info!(
                address = self.address,
                of, "the address leads to a coordinator that is already attached through another address"
            );
            self.note(SessionState::InReserve { of });
            let lost = |sessions: &BTreeMap<usize, SessionStatus>| {
                !sessions.get(&place).is_some_and(SessionStatus::is_attached)
            };
            if sessions.wait_for(lost).await.is_err() {
                // Cannot happen: `self` holds the sender.
                std::future::pending::<()>().await;
            }
        }
    }

    pub(in crate::participant) fn note(&self, state: SessionState) {
        self.shared.sessions.send_modify(|sessions| {
            if self.shared.failure.get().is_none()
                && let Some(status) = sessions.get_mut(&self.place)
            {
                status.state = state;
            }
        });
    }

    /// Stores the list of the cluster's coordinators that this coordinator has sent.
    pub(in crate::participant) fn record_members(&self, welcome: &Welcome) {
        self.shared.told.send_if_modified(|told| {
            let before = told.insert(self.place, welcome.members.clone());
            before.as_ref() != Some(&welcome.members)
        });
    }

    /// Checks the resources. If none passes, this tells the coordinator why.
    async fn check(&self, just_passed: BTreeMap<ResourceName, Registration>) -> Result<Checked, StreamEnd> {
        let checked = check_all(&self.resources, just_passed).await;
        if checked.passed.is_empty() {
            if let Ok(Ok(connection)) = timeout(self.connect_timeout, self.target.connect()).await {
                report(connection, self.shared.instance, checked.reports).await;
            }
            return Err(StreamEnd::Broken(checked.problem));
        }
        Ok(checked)
    }

    async fn open(&self, checked: Checked) -> Result<(Stream, Checked), StreamEnd> {
        self.shared.lock_registrations().extend(checked.passed.clone());
        let committed = self.shared.lock_committed().clone();
        let hello = wire::hello(self.shared.instance, &checked.passed, self.shared.cluster(), committed);
        let session = SessionId(self.shared.last_session.fetch_add(1, Ordering::Relaxed) + 1);
        let opening = Stream::open(&self.target, hello, session, self.clock, &self.stop);
        let stream = match timeout(self.connect_timeout, opening).await {
            Ok(opened) => opened?,
            Err(_elapsed) => {
                return Err(StreamEnd::Broken(String::from("no answer within the connect timeout")));
            }
        };
        self.check_cluster(&stream.welcome).map_err(StreamEnd::Broken)?;
        Ok((stream, checked))
    }

    /// Checks that the coordinator belongs to the same cluster as the others. The name of a branch contains
    /// the cluster's.
    pub(in crate::participant) fn check_cluster(&self, welcome: &Welcome) -> Result<(), String> {
        let mut other = None;
        self.shared.cluster.send_if_modified(|cluster| {
            let first = cluster.is_none();
            let known = cluster.get_or_insert_with(|| welcome.cluster.clone());
            other = (*known != welcome.cluster).then(|| known.clone());
            first
        });
        match other {
            Some(known) => {
                Err(format!("it belongs to cluster {}, and another coordinator to {known}", welcome.cluster))
            }
            None => Ok(()),
        }
    }
}

fn reattach_delays() -> backon::ExponentialBackoff {
    backon::ExponentialBuilder::default()
        .with_min_delay(REATTACH_DELAY_MIN)
        .with_max_delay(REATTACH_DELAY_MAX)
        .with_jitter()
        .without_max_times()
        .build()
}
