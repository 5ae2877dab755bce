//! Keeps this coordinator's incarnation alive in the log, ends incarnations that have lapsed, and recovers their
//! unfinished transactions.
//!
//! ```text
//!  start ─▶ heartbeat ─▶ heartbeat ─▶ …   our row in the log; each heartbeat reads all others
//!            │ another one's counter stood still for a lease, by our clock ─▶ end it
//!            │ live incarnations ─▶ shards, streams, and the takeover
//!            │ ours was ended ─▶ tell the shards, start a new one (H10)
//!            └ floor ─▶ shards
//! ```
//!
//! Safety does not depend on clocks (law 6). A lease only chooses whom to end. Ending sets the fence in the log, which
//! is safe at any time, but may abort transactions needlessly. While the log cannot be reached, this coordinator may
//! have been ended without knowing. It then starts no new transactions, and the fence guards those already proposed. A
//! record that cannot be read stops the recovery of its incarnation and is logged as an error; it is never skipped
//! (B10).
//!
//! Participants cannot ask a coordinator without an address, such as an embedded one. So the commits of an ended incarnation are
//! divided among those with an address. The others finish a transaction only if all of its databases are attached to them.

mod forgetting;
pub(crate) mod newcomers;
mod pace;
mod scan;
mod takeover;
mod watch;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use pactum_core::coordinator::Event;
use pactum_core::id::{Gid, Incarnation};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval, timeout};

use crate::decision_log::causes::chain;
use crate::decision_log::{DecisionLogError, LogView};
use crate::lifecycle::{Lifecycle, Member};
use crate::log_clock::LogClock;
use crate::metrics::Metrics;
use crate::observe::{Observer, Step};
use crate::shard::Shards;
use crate::shard::log_client::LogClient;
pub(crate) use forgetting::forget_for_ever;
pub(crate) use takeover::Takeover;
use watch::Watch;

/// Keeps our incarnation alive in the log, and ends those that have lapsed.
pub(crate) struct Keeper {
    pub(crate) log_client: LogClient,
    pub(crate) shards: Arc<Shards>,
    pub(crate) lifecycle: Arc<Lifecycle>,
    pub(crate) observer: Observer,
    pub(crate) metrics: Metrics,
    /// Our address for other coordinators; empty if they cannot reach us.
    pub(crate) address: String,
    /// Whether participants connect from outside this process.
    pub(crate) serves: bool,
    pub(crate) heartbeat: Duration,
    pub(crate) lease: Duration,
    /// Sends changes to the takeover.
    pub(crate) membership: tokio::sync::watch::Sender<Option<Membership>>,
}

/// The live coordinators, which share the work of a recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Membership {
    /// Our incarnation.
    pub(crate) own: Incarnation,
    /// All live incarnations, including ours.
    pub(crate) live: BTreeSet<Incarnation>,
    /// Those with an address, to which every participant can connect. The others run inside services.
    pub(crate) reachable: BTreeSet<Incarnation>,
}

/// After a failed heartbeat the next one follows after this part of the usual time. So service resumes soon, and there
/// are several attempts within a lease.
const RETRY_PART: u32 = 4;

impl Keeper {
    /// Runs as long as the coordinator.
    pub(crate) async fn run(self) {
        let mut watch = Watch::new(self.lease, self.heartbeat);
        loop {
            let incarnation = self.begin().await;
            self.keep(incarnation, &mut watch).await;
            if self.lifecycle.is_draining() {
                return;
            }
        }
    }

    /// Starts a new incarnation, and retries until the log answers.
    async fn begin(&self) -> Incarnation {
        let mut pause = interval(self.heartbeat);
        pause.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            pause.tick().await;
            match self.start().await {
                Ok((incarnation, view)) => {
                    tracing::info!(%incarnation, "incarnation started");
                    self.metrics.incarnation_started();
                    // The shards need the live incarnations before any inquiry, since they close all others.
                    let live = view.incarnations.iter().map(|seen| seen.incarnation).collect();
                    self.shards.tell_all(&Event::FloorRaised { floor: view.floor });
                    self.shards.tell_all(&Event::LiveIncarnationsRead { live });
                    self.observer.report(Step::IncarnationStarted { incarnation });
                    self.shards.tell_all(&Event::IncarnationStarted { incarnation });
                    self.lifecycle.floor_read(view.floor, Gid::NIL, view.clock);
                    warn_of_future(&view);
                    self.lifecycle.begun(incarnation, &view);
                    return incarnation;
                }
                Err(error) => self.log_availability(Some(&chain(&error))),
            }
        }
    }

    /// Starts an incarnation in the log, and reads the others. If only the reading fails, the new one lapses unused.
    async fn start(&self) -> Result<(Incarnation, LogView), DecisionLogError> {
        let incarnation = self.log_client.log.start_incarnation(&self.address).await?;
        let view = self.log_client.log.heartbeat(incarnation).await?;
        Ok((incarnation, view))
    }

    /// Sends heartbeats until our incarnation has ended.
    async fn keep(&self, own: Incarnation, watch: &mut Watch) {
        let mut beats = interval(self.heartbeat);
        beats.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut writer = self.log_client.writer.available();
        let (mut floor, mut problem) = (Gid::NIL, None);
        loop {
            self.next_beat(&mut beats, &mut writer, problem.as_deref()).await;
            let _looking = self.lifecycle.newcomers.looking();
            let view = match self.beat(own).await {
                Ok(view) => view,
                Err(why) => {
                    self.log_availability(Some(&why));
                    problem = Some(why);
                    beats.reset_after(self.heartbeat / RETRY_PART);
                    continue;
                }
            };
            problem = None;
            self.log_availability(None);
            if !view.live {
                // A coordinator that stops ends its incarnation itself.
                if !self.lifecycle.is_draining() {
                    tracing::warn!(incarnation = %own, "our incarnation was ended by another coordinator");
                }
                self.membership.send_replace(None);
                self.lifecycle.ended();
                self.shards.tell_all(&Event::IncarnationEnded);
                return;
            }
            if view.floor > floor {
                floor = view.floor;
                self.shards.tell_all(&Event::FloorRaised { floor });
            }
            self.lifecycle.floor_read(floor, self.shards.start_floor(), view.clock);
            let live = self.end_lapsed(own, &view, watch).await;
            self.members_read(own, &view, live);
        }
    }

    /// Waits for the next heartbeat. Reports at once if the writer notices a change of availability.
    async fn next_beat(
        &self,
        beats: &mut Interval,
        writer: &mut tokio::sync::watch::Receiver<bool>,
        problem: Option<&str>,
    ) {
        loop {
            tokio::select! {
                _ = beats.tick() => return,
                () = self.lifecycle.newcomers.asked() => return,
                Ok(()) = writer.changed() => self.log_availability(problem),
            }
        }
    }

    /// Sends one heartbeat, or returns why it failed. One that takes longer than a lease has failed.
    async fn beat(&self, own: Incarnation) -> Result<LogView, String> {
        self.lifecycle.outages.log_asked();
        match timeout(self.lease, self.log_client.log.heartbeat(own)).await {
            Ok(Ok(view)) => self.check_history(own, &view).await.map(|()| view),
            Ok(Err(error)) => Err(chain(&error)),
            Err(_elapsed) => Err("it did not take our heartbeat in time".to_owned()),
        }
    }

    /// Puts the log in doubt if it had lost our last heartbeat. The new one would hide that loss from the gids that name it.
    async fn check_history(&self, own: Incarnation, view: &LogView) -> Result<(), String> {
        let stored = view.incarnations.iter().find(|seen| seen.incarnation == own);
        if stored.is_none_or(|stored| Some(stored.beats) >= self.lifecycle.heartbeat()) {
            return Ok(());
        }
        let why = "it lacks a heartbeat that it had acknowledged";
        self.log_client.log.doubt_all(why).await.map_err(|error| chain(&error))?;
        Err(why.to_owned())
    }

    /// Publishes which coordinators are live.
    fn members_read(&self, own: Incarnation, view: &LogView, live: BTreeSet<Incarnation>) {
        let mut members = Member::all(view);
        members.retain(|member| live.contains(&member.incarnation));
        let reachable = members.iter().filter(|member| !member.address.is_empty());
        let mut reachable: BTreeSet<Incarnation> = reachable.map(|member| member.incarnation).collect();
        // Participants may know an address of ours that is not in the log.
        if self.serves {
            reachable.insert(own);
        }
        let now = Some(Membership { own, live, reachable });
        self.membership.send_if_modified(|before| {
            if *before == now {
                return false;
            }
            // The shards first: they must not treat an incarnation as live while the takeover drives its transactions.
            if let Some(Membership { live, .. }) = &now {
                self.shards.tell_all(&Event::LiveIncarnationsRead { live: live.clone() });
            }
            *before = now;
            true
        });
        // After the shards, since a question about a member does not wait for them.
        self.lifecycle.log_read(members, view);
    }

    /// Ends incarnations whose heartbeat has stood still for a lease. Returns those that are live afterwards.
    ///
    /// One that maintenance keeps from being fenced is left out too, so that its branches get answers when they ask. To close a
    /// transaction needs no fence (law 4). The takeover does, and reads only incarnations that have ended in the log.
    async fn end_lapsed(&self, own: Incarnation, view: &LogView, watch: &mut Watch) -> BTreeSet<Incarnation> {
        let mut live: BTreeSet<Incarnation> = view.incarnations.iter().map(|seen| seen.incarnation).collect();
        live.insert(own);
        let lapsed: Vec<Incarnation> = match self.log_client.log.kind() {
            // Only one process can use the file, so all other incarnations have ended.
            "sqlite" => live.iter().copied().filter(|other| *other != own).collect(),
            _ => watch.observe(own, view, Instant::now()),
        };
        for incarnation in lapsed.iter().copied() {
            match self.log_client.log.end_incarnation(incarnation).await {
                Ok(()) => {
                    tracing::info!(%incarnation, "incarnation ended: its heartbeat had stopped");
                    self.metrics.took_over();
                    live.remove(&incarnation);
                }
                Err(error) if error.is_blocked() => {
                    live.retain(|other| !lapsed.contains(other));
                    let is_news = self.membership.borrow().as_ref().is_none_or(|before| before.live != live);
                    if is_news {
                        tracing::warn!(%incarnation, error = %chain(&error), "a coordinator has stopped, and cannot be fenced yet; its branches end anyway");
                    }
                    // Each further attempt would delay our own heartbeat.
                    break;
                }
                Err(error) => {
                    tracing::warn!(%incarnation, error = %chain(&error), "a coordinator whose heartbeat has stopped could not be ended yet");
                }
            }
        }
        live
    }

    /// Reports whether the log is available. `problem` is why our heartbeat failed, if it did. The writer must be able
    /// to write, too.
    fn log_availability(&self, problem: Option<&str>) {
        // A writer that is still starting, or was shut down, says nothing about the log.
        let writer = &self.log_client.writer;
        let of_writer = || {
            let is_in_trouble = !*writer.available().borrow() && !writer.is_closed();
            is_in_trouble.then(|| writer.last_error()).flatten()
        };
        let problem = problem.map(str::to_owned).or_else(of_writer);
        if !self.lifecycle.log_availability_changed(problem.as_deref()) {
            return;
        }
        match &problem {
            None => tracing::info!("the log can be written"),
            Some(why) => tracing::warn!(why, "the log cannot be written: new commits are refused"),
        }
        self.shards.tell_all(&Event::LogAvailabilityChanged { available: problem.is_none() });
    }
}

/// A floor in the future can remain from versions that did not compare gids with the log's clock.
fn warn_of_future(view: &LogView) {
    let now = LogClock::shows(view.clock).now_millis();
    if view.floor.millis() > now {
        tracing::error!(
            floor = %view.floor,
            "the log's floor is in the future: new transactions get ids above it, and nothing is forgotten until \
             then; docs/operations/operations.md, \"A floor in the future\", says how to set it right"
        );
    }
}
