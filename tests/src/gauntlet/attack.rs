//! Draws faults from the seed, and injects them.
//!
//! A run has phases. Each draws how often processes, servers and links fail: in some phases only processes are killed,
//! in others everything fails (Groce et al., *Swarm testing*, ISSTA 2012). Crash points at which the fewest
//! transactions were met so far are preferred, so that kills spread over all of them.
//!
//! Faults wait for commits. By the clock alone they would come faster than a slow machine restarts its processes, and
//! hardly a transaction would get as far as its decision.

mod addresses;
mod log_servers;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use pactum_test_kit::proxy::Weather;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::child::{Child, Deed, Health, Kind};
use super::guard::Guard;
use super::link::Link;
use super::stage::{PROCESSES_PER_BANK, Server, Stage};
use crate::dice::Dice;

/// Crash points of a running coordinator, each named after the step before it.
pub(crate) const COORDINATOR_POINTS: &[&str] = &[
    "prepare-sent",
    "vote-received",
    "decision-handed-over",
    "decision-durable",
    "client-answered",
    "decision-sent",
    "branch-finished",
    "end-recorded",
];
/// Crash points of a coordinator's start and of a takeover.
pub(crate) const COORDINATOR_START_POINTS: &[&str] = &["incarnation-started", "recovery-scanned"];
/// Crash points of a running participant.
pub(crate) const PARTICIPANT_POINTS: &[&str] = &[
    "work-done",
    "prepare-received",
    "prepared",
    "vote-sent",
    "decision-received",
    "branch-ended",
    "ack-sent",
    "inquiry-sent",
];
/// Crash points of a participant's start.
pub(crate) const PARTICIPANT_START_POINTS: &[&str] = &["recovery-scanned"];

/// Long enough for another coordinator to end the incarnation (lease of 3 s), and seldom longer than a transaction.
const PAUSE_MILLISECONDS: std::ops::Range<u64> = 4_200..6_000;
const PHASE_MILLISECONDS: std::ops::Range<u64> = 7_000..12_000;
/// Phases in which only the log's servers fail are longer, because earlier faults have effects at first.
const CALM_MILLISECONDS: std::ops::Range<u64> = 15_000..20_000;
/// How long those last: a pause, or a lease with the takeover after it.
const AFTERMATH: Duration = Duration::from_secs(7);
/// Processes that wait for their crash point at the same time.
const TRAPS_MAX: usize = 4;
/// Over the whole run, at least so many transfers commit for each fault.
const COMMITS_PER_FAULT: u64 = 6;

/// The mean time between faults of each kind, in milliseconds. `None`: there are none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Phase {
    kills: Option<u64>,
    pauses: Option<u64>,
    servers: Option<u64>,
    links: Option<u64>,
}

impl Phase {
    /// Nothing fails, except for the servers of a log that has several.
    const CALM: Self = Self { kills: None, pauses: None, servers: None, links: None };

    /// Draws each of six kinds once before any comes again. In two of them no database and no link fails, so that
    /// recoveries must be fast. If the log has several servers, a calm phase comes before all of them.
    fn draw(kinds: &mut Vec<u64>, has_calm: bool, dice: &mut Dice) -> Self {
        if kinds.is_empty() {
            kinds.extend(0..6);
            if has_calm {
                return Self::CALM;
            }
        }
        let kind = kinds.swap_remove(dice.place(kinds.len()));
        let mut some = |wanted: bool, from: u64, to: u64| wanted.then(|| from + dice.below(to - from));
        Self {
            pauses: some(kind != 0, 2_500, 5_000),
            servers: some(matches!(kind, 2 | 5), 1_500, 3_000),
            links: some(matches!(kind, 3..=5), 400, 1_000),
            kills: Some(350 + dice.below(500)),
        }
    }
}

/// Injects faults until `stop` is set, and returns when all have ended.
pub(crate) async fn run(stage: &Arc<Stage>, seed: u64, stop: watch::Receiver<bool>) {
    let dice = Dice::new(seed);
    let mut phases = dice.fork(1);
    let mut kinds = Vec::new();
    let has_calm = stage.servers.logs.len() > 1;
    let phase = watch::Sender::new(Phase::draw(&mut kinds, has_calm, &mut phases));
    let attack = Arc::new(Attack {
        stage: Arc::clone(stage),
        guard: Mutex::new(Guard::new(stage.coordinators.len())),
        is_log_late: AtomicBool::new(false),
        phase: phase.subscribe(),
        stop,
    });
    let mut tasks = JoinSet::new();
    tasks.spawn(Arc::clone(&attack).kills(dice.fork(2)));
    tasks.spawn(Arc::clone(&attack).pauses(dice.fork(3)));
    tasks.spawn(Arc::clone(&attack).servers(dice.fork(4)));
    tasks.spawn(Arc::clone(&attack).links(dice.fork(5)));
    tasks.spawn(Arc::clone(&attack).bank_addresses(dice.fork(7)));
    if has_calm {
        tasks.spawn(Arc::clone(&attack).log_servers(dice.fork(6)));
    }
    let mut aftermath = Duration::ZERO;
    loop {
        let is_calm = *phase.borrow() == Phase::CALM;
        let since = Instant::now();
        let go_on =
            attack.rest(phases.time(if is_calm { CALM_MILLISECONDS } else { PHASE_MILLISECONDS })).await;
        if is_calm {
            let calm = since.elapsed().saturating_sub(aftermath);
            stage.tally.calm(calm);
        }
        if !go_on || !attack.until_recovered().await {
            break;
        }
        aftermath = AFTERMATH;
        phase.send_replace(Phase::draw(&mut kinds, has_calm, &mut phases));
    }
    while tasks.join_next().await.is_some() {}
}

#[derive(Debug)]
struct Attack {
    stage: Arc<Stage>,
    guard: Mutex<Guard>,
    /// Whether a server of the log has been without its votes for long. Each killed coordinator delays it further.
    is_log_late: AtomicBool,
    phase: watch::Receiver<Phase>,
    stop: watch::Receiver<bool>,
}

impl Attack {
    /// Waits. Returns false when the run is to stop.
    async fn rest(&self, time: Duration) -> bool {
        let mut stop = self.stop.clone();
        tokio::time::timeout(time, stop.wait_for(|stop| *stop)).await.is_err()
    }

    /// Waits until enough transfers have committed for the faults so far, and no server of the log is late.
    /// Returns false when the run is to stop.
    async fn until_recovered(&self) -> bool {
        let are_behind = || {
            let counts = self.stage.tally.lock();
            let kills = counts.kills + counts.postgres_kills + counts.mariadb_kills;
            counts.committed < (kills + counts.pauses + counts.network_faults) * COMMITS_PER_FAULT
        };
        while are_behind() || self.is_log_late.load(Ordering::Relaxed) {
            if !self.rest(Duration::from_millis(100)).await {
                return false;
            }
        }
        true
    }

    /// Waits until the next fault of a kind is due. Returns false when the run is to stop.
    async fn pace(&self, dice: &mut Dice, of: impl Fn(Phase) -> Option<u64>) -> bool {
        while self.until_recovered().await {
            let phase = *self.phase.borrow();
            if let Some(mean) = of(phase) {
                return self.rest(dice.time(mean / 2..mean * 3 / 2)).await;
            }
            if !self.rest(Duration::from_millis(200)).await {
                return false;
            }
        }
        false
    }

    fn guard(&self) -> parking_lot::MutexGuard<'_, Guard> {
        self.guard.lock()
    }

    /// SIGKILLs of processes, at crash points and at random.
    async fn kills(self: Arc<Self>, mut dice: Dice) {
        let mut going_on: JoinSet<()> = JoinSet::new();
        while self.pace(&mut dice, |phase| phase.kills).await {
            while going_on.try_join_next().is_some() {}
            if going_on.len() >= TRAPS_MAX {
                continue;
            }
            // A coordinator whenever the guard allows it, else a bank's process, an application or a service.
            let coordinator = self.guard().disturb(Instant::now());
            if let Some(place) = coordinator {
                let deed = self.deed(Kind::Coordinator, &mut dice);
                let attack = Arc::clone(&self);
                going_on.spawn(async move { attack.coordinator(place, deed).await });
                continue;
            }
            let stage = &self.stage;
            let child =
                if dice.chance(25) { dice.pick(&stage.applications) } else { dice.pick(&stage.banks) };
            if child.health() == Health::Up {
                let (child, deed) = (Arc::clone(child), self.deed(child.kind, &mut dice));
                going_on.spawn(async move {
                    child.order(deed).await;
                });
            }
        }
        while going_on.join_next().await.is_some() {}
    }

    /// Does it to a coordinator, and tells the guard when it is over.
    async fn coordinator(&self, place: usize, deed: Deed) {
        let child = &self.stage.coordinators[place];
        child.up().await;
        child.order(deed).await;
        self.guard().over(place, Instant::now());
    }

    /// Draws how to kill a process: mostly at a crash point where few transactions were met so far.
    fn deed(&self, kind: Kind, dice: &mut Dice) -> Deed {
        let (running, start): (&[&str], &[&str]) = match kind {
            Kind::Coordinator => (COORDINATOR_POINTS, COORDINATOR_START_POINTS),
            Kind::Application => (&[], &[]),
            // Either half of it is killed at its own points.
            Kind::Service if dice.chance(50) => (COORDINATOR_POINTS, COORDINATOR_START_POINTS),
            Kind::Bank | Kind::Service => (PARTICIPANT_POINTS, PARTICIPANT_START_POINTS),
        };
        if running.is_empty() || dice.chance(10) {
            return Deed::Kill;
        }
        // At a start no transaction is in flight yet, so kills are counted there.
        let counts = self.stage.tally.lock();
        let met = |step: &str| {
            let list = if start.contains(&step) { &counts.kills_at } else { &counts.kills_mid_commit };
            list.get(&kind.point(step)).copied().unwrap_or(0)
        };
        let all: Vec<&'static str> = running.iter().chain(start).copied().collect();
        let fewest = all.iter().map(|step| met(step)).min().unwrap_or(0);
        // With some tolerance, so that a point that is seldom reached does not hold up the others.
        let rare: Vec<&'static str> = all.iter().copied().filter(|step| met(step) <= fewest + 1).collect();
        let among = if dice.chance(70) { &rare } else { &all };
        let step = *dice.pick(among);
        if start.contains(&step) { Deed::KillTwice(step) } else { Deed::KillAt(step) }
    }

    /// SIGSTOPs that are longer than the lease.
    async fn pauses(self: Arc<Self>, mut dice: Dice) {
        while self.pace(&mut dice, |phase| phase.pauses).await {
            let time = dice.time(PAUSE_MILLISECONDS);
            let deed = |dice: &mut Dice, points: &'static [&'static str]| {
                if dice.chance(50) {
                    Deed::PauseAt(points[dice.place(points.len())], time)
                } else {
                    Deed::Pause(time)
                }
            };
            let coordinator = if dice.chance(60) { self.guard().disturb(Instant::now()) } else { None };
            if let Some(place) = coordinator {
                self.coordinator(place, deed(&mut dice, COORDINATOR_POINTS)).await;
                continue;
            }
            let bank = dice.chance(80);
            let child = if bank { dice.pick(&self.stage.banks) } else { dice.pick(&self.stage.applications) };
            let deed = if bank { deed(&mut dice, PARTICIPANT_POINTS) } else { Deed::Pause(time) };
            if child.health() == Health::Up {
                child.order(deed).await;
            }
        }
    }

    /// SIGKILLs of whole servers: those of the banks, and that of the log if it has only one.
    async fn servers(self: Arc<Self>, mut dice: Dice) {
        let servers = &self.stage.servers;
        let log = if let [log] = &servers.logs[..] { Some((log, None)) } else { None };
        let banks = servers.banks.iter().enumerate().map(|(place, server)| (server, Some(place)));
        let all: Vec<_> = log.into_iter().chain(banks).collect();
        let mut going_on: JoinSet<()> = JoinSet::new();
        let mut places = Vec::new();
        while self.pace(&mut dice, |phase| phase.servers).await {
            while going_on.try_join_next().is_some() {}
            // Each of them once before any comes again.
            if places.is_empty() {
                places.extend(0..all.len());
            }
            let (server, bank) = all[places.swap_remove(dice.place(places.len()))];
            if let Some(bank) = bank
                && dice.chance(60)
            {
                let process = bank * PROCESSES_PER_BANK + dice.place(PROCESSES_PER_BANK);
                let (step, time) = (*dice.pick(PARTICIPANT_POINTS), dice.time(PAUSE_MILLISECONDS));
                let (attack, server) = (Arc::clone(&self), server.clone());
                going_on.spawn(async move {
                    attack.crash_at(&server, &attack.stage.banks[process], step, time).await;
                });
                continue;
            }
            let down = if dice.chance(70) { Duration::ZERO } else { dice.time(100..2_000) };
            self.crash(server, "random", down).await;
        }
        while going_on.join_next().await.is_some() {}
    }

    /// Kills a bank's server while a process of the bank is stopped at this step. If the process does not get there, the
    /// server is killed all the same, so that each server has its turn.
    async fn crash_at(&self, server: &Server, process: &Child, step: &'static str, time: Duration) {
        if process.health() != Health::Up {
            return self.crash(server, "random", Duration::ZERO).await;
        }
        let pause = process.order(Deed::PauseAt(step, time));
        tokio::pin!(pause);
        tokio::select! {
            // It has not reached the step.
            _ = &mut pause => return self.crash(server, "random", Duration::ZERO).await,
            () = process.away() => {}
        }
        self.crash(server, step, Duration::ZERO).await;
        pause.await;
    }

    async fn crash(&self, server: &Server, step: &str, down: Duration) {
        let (outage, tally) = (self.stage.outages.begin(), &self.stage.tally);
        tally.server_killed(server.name, server.is_mariadb(), step);
        tally.list(&format!("the server of {} is killed at {step}, and down for {down:?}", server.name));
        if let Err(error) = server.crash(down).await {
            tally.violation(format!("the server of {} does not come back: {error:#}", server.name));
        }
        drop(outage);
    }

    /// Delays, losses and cuts on links.
    async fn links(self: Arc<Self>, mut dice: Dice) {
        let mut going_on: JoinSet<()> = JoinSet::new();
        while self.pace(&mut dice, |phase| phase.links).await {
            while going_on.try_join_next().is_some() {}
            // The coordinators' fronts come first in the list.
            let (stage, coordinators) = (&self.stage, self.stage.coordinators.len());
            // With several servers, a coordinator that loses one while another is down has too few.
            let to_log = if let [links] = &stage.log_links[..] { links } else { &stage.links };
            let link = match dice.below(100) {
                0..45 => dice.pick(&stage.fronts[..coordinators]),
                45..75 => dice.pick(to_log),
                75..90 => dice.pick(&stage.links),
                _ => dice.pick(&stage.fronts[coordinators..]),
            };
            let attack = Arc::clone(&self);
            let (link, fault) = (Arc::clone(link), Fault::draw(&mut dice));
            going_on.spawn(async move { attack.link(&link, fault).await });
        }
        while going_on.join_next().await.is_some() {}
    }

    async fn link(&self, link: &Link, fault: Fault) {
        self.stage.tally.lock().network_faults += 1;
        self.stage.tally.list(&format!("{}: {fault:?}", link.name));
        // A delay is no outage: recoveries must be fast all the same.
        let outage = (!matches!(fault.weather, Weather::Delay(_))).then(|| self.stage.outages.begin());
        link.set_weather(fault.weather, fault.percent);
        self.rest(fault.time).await;
        link.heal(fault.cut);
        drop(outage);
    }
}

/// A fault on a link.
#[derive(Clone, Copy, Debug)]
struct Fault {
    weather: Weather,
    percent: u64,
    time: Duration,
    /// Whether its connections are closed at the end of the fault.
    cut: bool,
}

impl Fault {
    fn draw(dice: &mut Dice) -> Self {
        let weather = match dice.below(6) {
            0 => Weather::Delay(dice.time(5..120)),
            1 => Weather::LostUp,
            2 => Weather::LostDown,
            3 => Weather::Lost,
            4 => Weather::HalfOpen,
            _ => Weather::Clear, // only a cut
        };
        let cut = weather == Weather::Clear || dice.chance(40);
        let time = if weather == Weather::Clear { Duration::ZERO } else { dice.time(200..3_500) };
        let percent = if dice.chance(50) { 100 } else { 30 + dice.below(50) };
        Self { weather, percent, time, cut }
    }
}

/// Ends all faults, and waits until all processes serve again.
pub(crate) async fn heal(stage: &Stage) -> anyhow::Result<()> {
    for link in stage.fronts.iter().chain(&stage.links).chain(stage.log_links.iter().flatten()) {
        link.heal(false);
    }
    for server in stage.servers.all() {
        server.revive().await?;
    }
    let up = async {
        for child in stage.coordinators.iter().chain(&stage.banks) {
            Child::up(child).await;
        }
    };
    if tokio::time::timeout(Duration::from_mins(1), up).await.is_err() {
        stage.tally.violation("a process does not serve a minute after the last fault");
    }
    Ok(())
}
