//! Follows the coordinators of a cluster: attaches to those that others name, and drops those that are no
//! longer named.
//!
//! An instance has one live session with each coordinator. If it opens a second stream, the coordinator ends
//! the first. So if a given and a learned address lead to the same coordinator, the learned one is dropped,
//! even if its stream is open. If two given ones do, one waits (`attachment.rs`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use pactum_core::id::Incarnation;
use pactum_timers::sdk::{DIAL_AFTER, LET_GO_AFTER};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tracing::info;

use super::attachment::Attachment;
use super::status::SessionStatus;
use super::wire::Clock;
use crate::observe::Observer;
use crate::participant::erased::DynResource;
use crate::participant::state::{Input, ParticipantState};
use crate::participant::tasks::Tasks;
use crate::transport::endpoint::Target;
use crate::transport::members::{Dialer, MEMBERS_MAX, Member};

/// How often to look if no session changes, since learned coordinators can expire.
const LOOK_AGAIN: Duration = Duration::from_secs(5);

/// What every session of a participant needs.
#[derive(Clone)]
pub(crate) struct Sessions {
    pub(crate) connect_timeout: Duration,
    pub(crate) resources: Arc<[Arc<dyn DynResource>]>,
    pub(crate) shared: Arc<ParticipantState>,
    pub(crate) clock: Clock,
    pub(crate) observer: Observer,
    pub(crate) tasks: Tasks,
    /// The number of the next address that was not given.
    pub(crate) next_place: Arc<AtomicUsize>,
}

impl Sessions {
    /// Keeps a stream open to a given address.
    pub(crate) fn start(&self, place: usize, address: String, target: Target) {
        self.attach(place, address, target, false, self.shared.stop.clone());
    }

    /// The same for one that was not given. Returns its number, and what stops it.
    fn add(&self, address: String, target: Target) -> (usize, CancellationToken) {
        let (place, stop) = (self.next_place.fetch_add(1, Ordering::Relaxed), self.shared.stop.child_token());
        self.shared.sessions.send_modify(|sessions| {
            sessions.insert(place, SessionStatus::new(address.clone(), true));
        });
        self.attach(place, address, target, true, stop.clone());
        (place, stop)
    }

    /// The same for a coordinator that no other one names, until it is `gone`.
    pub(crate) fn add_unlisted(
        &self,
        owner: Incarnation,
        address: String,
        target: Target,
        gone: CancellationToken,
    ) {
        let ((place, stop), shared) = (self.add(address, target), Arc::clone(&self.shared));
        self.tasks.spawn(async move {
            if stop.run_until_cancelled(gone.cancelled()).await.is_some() {
                stop.cancel();
                shared.sessions.send_modify(|sessions| drop(sessions.remove(&place)));
                shared.inputs.send(Input::OwnerGone(owner)).await.ok();
            }
        });
    }

    /// Keeps a stream open to an address, until `stop`.
    fn attach(&self, place: usize, address: String, target: Target, learned: bool, stop: CancellationToken) {
        let attachment = Attachment {
            place,
            address,
            learned,
            target,
            connect_timeout: self.connect_timeout,
            resources: Arc::clone(&self.resources),
            shared: Arc::clone(&self.shared),
            clock: self.clock,
            observer: self.observer.clone(),
            stop,
        };
        self.tasks.spawn(attachment.run());
    }
}

/// What is remembered between looks.
pub(crate) struct Follower {
    sessions: Sessions,
    dialer: Dialer,
    learned: BTreeMap<usize, Learned>,
    /// Coordinators that were named but are not attached, and since when.
    unreached: BTreeMap<Incarnation, Instant>,
}

/// A coordinator that another one named.
struct Learned {
    address: String,
    stop: CancellationToken,
    /// When it was named last.
    named_at: Instant,
    /// The coordinator that it led to when it was last attached.
    led_to: Option<Incarnation>,
}

impl Follower {
    pub(crate) fn new(sessions: Sessions, dialer: Dialer) -> Self {
        Self { sessions, dialer, learned: BTreeMap::new(), unreached: BTreeMap::new() }
    }

    /// Runs until the participant stops.
    pub(crate) async fn run(mut self) {
        let shared = Arc::clone(&self.sessions.shared);
        let (mut told, mut statuses) = (shared.told.subscribe(), shared.sessions.subscribe());
        loop {
            told.borrow_and_update();
            statuses.borrow_and_update();
            let look_again = self.look();
            // The senders cannot close: `self` holds them.
            tokio::select! {
                () = shared.stop.cancelled() => return,
                _ = told.changed() => {}
                _ = statuses.changed() => {}
                () = sleep(look_again) => {}
            }
        }
    }

    /// Looks once. Returns how long to wait at most before the next look.
    fn look(&mut self) -> Duration {
        let now = Instant::now();
        let told: BTreeMap<Incarnation, Member> = {
            let told = self.sessions.shared.told.borrow();
            told.values().flatten().map(|member| (member.incarnation, member.clone())).collect()
        };
        let statuses = self.sessions.shared.sessions.borrow().clone();
        self.let_go(&told, &statuses, now);
        self.unreached.retain(|incarnation, _| told.contains_key(incarnation));
        let mut look_again = LOOK_AGAIN;
        for (incarnation, member) in told {
            let address = self.dialer.address(&member);
            let attached = |status: &SessionStatus| {
                status.address == address || status.incarnation() == Some(incarnation)
            };
            if statuses.values().any(attached) {
                self.unreached.remove(&incarnation);
                continue;
            }
            let since = *self.unreached.entry(incarnation).or_insert(now);
            let waited = now.duration_since(since);
            if waited < DIAL_AFTER.get() {
                look_again = look_again.min(DIAL_AFTER.get().saturating_sub(waited));
            } else if statuses.len() < MEMBERS_MAX {
                self.unreached.remove(&incarnation);
                self.dial(incarnation, address, now);
            }
        }
        look_again
    }

    /// Ends learned sessions that are not needed: those to a coordinator with another session, and those that
    /// are not attached and have not been named for long.
    fn let_go(
        &mut self,
        told: &BTreeMap<Incarnation, Member>,
        statuses: &BTreeMap<usize, SessionStatus>,
        now: Instant,
    ) {
        let named: Vec<String> = told.values().map(|member| self.dialer.address(member)).collect();
        for (place, learned) in &mut self.learned {
            let status = statuses.get(place);
            learned.led_to = status.and_then(SessionStatus::incarnation).or(learned.led_to);
            let attached = status.is_some_and(SessionStatus::is_attached);
            if attached || named.contains(&learned.address) {
                learned.named_at = now;
            }
        }
        let earlier_leads_there = |place: usize, learned: &Learned| {
            let mut earlier = statuses.range(..place);
            learned.led_to.is_some() && earlier.any(|(_, status)| status.incarnation() == learned.led_to)
        };
        let shared = &self.sessions.shared;
        self.learned.retain(|place, learned| {
            let double = earlier_leads_there(*place, learned);
            let keep = !double && now.duration_since(learned.named_at) < LET_GO_AFTER.get();
            if !keep {
                info!(
                    address = learned.address,
                    double, "detaching from a coordinator that another one had listed"
                );
                learned.stop.cancel();
                shared.sessions.send_modify(|sessions| drop(sessions.remove(place)));
            }
            keep
        });
    }

    fn dial(&mut self, incarnation: Incarnation, address: String, now: Instant) {
        let Some(target) = self.dialer.learned(&address) else { return };
        info!(address, %incarnation, "attaching to a coordinator that another one listed");
        let (place, stop) = self.sessions.add(address.clone(), target);
        self.learned.insert(place, Learned { address, stop, named_at: now, led_to: None });
    }
}
