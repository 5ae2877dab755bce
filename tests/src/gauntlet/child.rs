//! Supervises one process: starts it, kills or stops it when ordered, and restarts it at once.

use std::fs::OpenOptions;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use pactum::Incarnation;
use pactum_process::Signal;
use tokio::process::Command;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::task::AbortOnDropHandle;

use super::link::Link;
use super::status::Status;
use super::tally::{Death, Tally};
use super::traps::{Effect, Traps};

/// How long a trap may wait for its step.
const TRAP_MAX: Duration = Duration::from_secs(6);
/// How long a process may take to finish its work and end.
const END_MAX: Duration = Duration::from_secs(45);

/// The role of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Coordinator,
    Bank,
    Application,
    /// An application, both banks and a coordinator in one process.
    Service,
}

impl Kind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Coordinator => "coordinator",
            Self::Bank => "participant",
            Self::Application => "application",
            Self::Service => "service",
        }
    }

    /// The name under which kills at this step are counted.
    pub(crate) fn point(self, step: &str) -> String {
        format!("{}@{step}", self.name())
    }
}

/// An order to do something to a process.
#[derive(Clone, Debug)]
pub(crate) enum Deed {
    /// SIGKILL now.
    Kill,
    /// SIGKILL now, and again at this step of the next start.
    KillTwice(&'static str),
    /// The process kills itself when it next reaches this step.
    KillAt(&'static str),
    /// SIGSTOP now, and SIGCONT after this time.
    Pause(Duration),
    /// The process stops itself when it next reaches this step, and is continued after this time.
    PauseAt(&'static str, Duration),
    /// The process finishes its work and ends. It is not restarted.
    End,
}

impl Deed {
    /// The step and the effect, if the deed needs a trap.
    fn trap(&self) -> Option<(&'static str, Effect)> {
        match *self {
            Self::KillAt(step) => Some((step, Effect::Kill)),
            Self::PauseAt(step, time) => Some((step, Effect::Pause(time))),
            Self::Kill | Self::KillTwice(_) | Self::Pause(_) | Self::End => None,
        }
    }
}

/// A deed, and a channel for its end. The value says whether it was done.
type Order = (Deed, oneshot::Sender<bool>);

/// The state of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Health {
    /// It is starting, stopped or dead.
    Away,
    /// It serves.
    Up,
    /// It has ended for good.
    Ended,
}

/// What is needed to start the process.
pub(crate) struct Plan {
    pub(crate) kind: Kind,
    pub(crate) name: String,
    /// The directory for its files.
    pub(crate) directory: PathBuf,
    /// The arguments, except for the directory. Called at each start, with the number of earlier starts.
    pub(crate) arguments: Box<dyn Fn(u64) -> Vec<String> + Send + Sync>,
    /// The link that is directed to the process's current address.
    pub(crate) front: Option<Arc<Link>>,
}

/// A supervised process.
#[derive(Debug)]
pub(crate) struct Child {
    pub(crate) kind: Kind,
    pub(crate) name: String,
    pub(crate) directory: PathBuf,
    health: watch::Receiver<Health>,
    orders: mpsc::Sender<Order>,
    /// The process is killed with the task that holds it.
    _keeper: AbortOnDropHandle<()>,
}

impl Child {
    pub(crate) fn start(plan: Plan, tally: Arc<Tally>) -> anyhow::Result<Self> {
        std::fs::create_dir_all(&plan.directory).context("cannot create the directory of a process")?;
        let (orders, queue) = mpsc::channel(16);
        let (health_told, health) = watch::channel(Health::Away);
        let (kind, name, directory) = (plan.kind, plan.name.clone(), plan.directory.clone());
        // `tests/checks/versions` names this program of a released version. Snapshots need one coordinator of this version.
        let released = std::env::var_os("PACTUM_GAUNTLET_RELEASED")
            .filter(|_| matches!(kind, Kind::Coordinator | Kind::Bank) && name != "coordinator-3");
        let program = released.map_or_else(std::env::current_exe, |path| Ok(path.into()))?;
        let keeper = Keeper { program, plan, tally, health: health_told, queue, lives: 0 };
        let keeper = AbortOnDropHandle::new(tokio::spawn(keeper.run()));
        Ok(Self { kind, name, directory, health, orders, _keeper: keeper })
    }

    pub(crate) fn health(&self) -> Health {
        *self.health.borrow()
    }

    pub(crate) fn status(&self) -> Status {
        Status::read(&self.directory)
    }

    /// Queues the deed and waits until it is over. Returns whether it was done.
    pub(crate) async fn order(&self, deed: Deed) -> bool {
        let (done, over) = oneshot::channel();
        // Errors mean that the process has ended for good, so that the deed is not done.
        self.orders.send((deed, done)).await.is_ok() && over.await.unwrap_or(false)
    }

    /// Waits until it is stopped or dead.
    pub(crate) async fn away(&self) {
        drop(self.health.clone().wait_for(|health| *health != Health::Up).await);
    }

    /// Waits until it serves.
    pub(crate) async fn up(&self) {
        drop(self.health.clone().wait_for(|health| *health == Health::Up).await);
    }
}

/// Supervises one process.
struct Keeper {
    program: PathBuf,
    plan: Plan,
    tally: Arc<Tally>,
    health: watch::Sender<Health>,
    queue: mpsc::Receiver<Order>,
    lives: u64,
}

/// One run of the process, from its start to its end.
struct Life {
    process: pactum_process::Child,
    incarnations: Vec<Incarnation>,
    traps: Traps,
    /// The step at which the process has killed itself, as it reported.
    killed_at: Option<String>,
    /// The step at which it has stopped itself, and how long it must stay so.
    stopped_at: Option<(String, Duration)>,
}

impl Keeper {
    async fn run(mut self) {
        let mut trap = None;
        loop {
            match self.live(trap.take()).await {
                Ok(Next::Again(next)) => trap = next,
                Ok(Next::Over) => break,
                Err(error) => {
                    self.tally.violation(format!("{} cannot be supervised: {error:#}", self.plan.name));
                    break;
                }
            }
        }
        self.lead_to(None);
        self.health.send_replace(Health::Ended);
    }

    fn lead_to(&self, address: Option<SocketAddr>) {
        if let Some(front) = &self.plan.front {
            front.set_target(address);
        }
    }

    fn spawn(&mut self, trap: Option<&'static str>) -> anyhow::Result<Life> {
        let log = OpenOptions::new().create(true).append(true).open(log_path(&self.plan.directory))?;
        let mut command = Command::new(&self.program);
        command
            .args((self.plan.arguments)(self.lives))
            .arg("--directory")
            .arg(&self.plan.directory)
            .args(trap.into_iter().flat_map(|step| ["--trap", step]))
            .stderr(log);
        let process =
            pactum_process::Child::start(&mut command).context("cannot start this program again")?;
        self.lives += 1;
        let mut traps = Traps::default();
        if let Some(step) = trap {
            traps.add(step, Effect::Kill);
        }
        Ok(Life { process, incarnations: Vec::new(), traps, killed_at: None, stopped_at: None })
    }

    /// Runs the process once, from its start to its end.
    async fn live(&mut self, trap: Option<&'static str>) -> anyhow::Result<Next> {
        let mut life = self.spawn(trap)?;
        let mut armed = trap.map(|step| Armed::new(step, None));
        loop {
            let disarm_at = armed.as_ref().map(|armed| armed.until);
            tokio::select! {
                biased;
                told = life.process.hear() => {
                    let Some(told) = told? else {
                        let died = life.process.ended().await?;
                        self.buried(&life, died);
                        if let Some(armed) = armed {
                            let has_sprung = life.killed_at.as_deref() == Some(armed.step);
                            armed.over(has_sprung);
                        }
                        return Ok(Next::Again(None));
                    };
                    self.heard(&mut life, &told);
                    if let Some((step, time)) = life.stopped_at.take() {
                        self.sleep(&mut life, time, Some(&step)).await?;
                        if let Some(armed) = armed.take_if(|armed| armed.step == step) {
                            armed.over(true);
                        }
                    }
                }
                () = passed(disarm_at), if disarm_at.is_some() => {
                    life.tell("disarm");
                    // If it has just sprung, its report still counts.
                    if let Some(armed) = armed.take() {
                        armed.over(false);
                    }
                }
                order = self.queue.recv(), if armed.is_none() => {
                    let Some((deed, done)) = order else { return Ok(Next::Over) };
                    if let Some((step, effect)) = deed.trap() {
                        if life.arm(step, effect) {
                            armed = Some(Armed::new(step, Some(done)));
                        } else {
                            done.send(false).ok();
                        }
                        continue;
                    }
                    let next = self.carry_out(&mut life, deed).await?;
                    done.send(true).ok();
                    if let Some(next) = next {
                        return Ok(next);
                    }
                }
            }
        }
    }

    /// Carries out a deed that needs no trap. If the process has ended, returns what comes next.
    async fn carry_out(&self, life: &mut Life, deed: Deed) -> anyhow::Result<Option<Next>> {
        Ok(match deed {
            Deed::Kill => {
                self.kill(life).await?;
                Some(Next::Again(None))
            }
            Deed::KillTwice(step) => {
                self.kill(life).await?;
                Some(Next::Again(Some(step)))
            }
            Deed::Pause(time) => {
                life.process.signal(Signal::STOP)?;
                self.sleep(life, time, None).await?;
                None
            }
            Deed::End => {
                self.end(life).await?;
                Some(Next::Over)
            }
            Deed::KillAt(_) | Deed::PauseAt(..) => None,
        })
    }

    fn heard(&self, life: &mut Life, told: &str) {
        match told.split_once(' ').unwrap_or((told, "")) {
            ("ready", address) => {
                self.lead_to(address.parse().ok());
                self.health.send_replace(Health::Up);
            }
            ("incarnation", id) => life.incarnations.extend(id.parse::<Incarnation>().ok()),
            ("sprung", step) => match life.traps.effect(step) {
                Some(Effect::Kill) => life.killed_at = Some(step.to_owned()),
                Some(Effect::Pause(time)) => life.stopped_at = Some((step.to_owned(), time)),
                None => self.tally.violation(format!("{} has had no trap at {step}", self.plan.name)),
            },
            _ => self.tally.violation(format!("{} says {told:?}", self.plan.name)),
        }
    }

    /// Waits for this time while the process is stopped, and continues it. `trap` is the step where it stopped itself.
    async fn sleep(&self, life: &mut Life, time: Duration, trap: Option<&str>) -> anyhow::Result<()> {
        self.health.send_replace(Health::Away);
        self.tally.lock().pauses += 1;
        let step = trap.unwrap_or("random");
        self.tally.list(&format!("{} is stopped at {step} for {time:?}", self.plan.name));
        tokio::time::sleep(time).await;
        life.process.signal(Signal::CONT)?;
        if trap.is_some() {
            life.tell("go");
        }
        self.health.send_replace(Health::Up);
        Ok(())
    }

    /// Kills the process, and reads what it had reported before.
    async fn kill(&self, life: &mut Life) -> anyhow::Result<()> {
        life.process.signal(Signal::KILL)?;
        while let Some(line) = life.process.hear().await? {
            self.heard(life, &line);
        }
        life.process.ended().await?;
        self.dead(life);
        Ok(())
    }

    /// The process has ended without our SIGKILL: by a trap, or by an error.
    fn buried(&self, life: &Life, status: std::process::ExitStatus) {
        if life.killed_at.is_none() {
            let tail = crate::process::tail(log_path(&self.plan.directory), 20);
            self.tally.violation(format!("{} ended unexpectedly ({status}):\n{tail}", self.plan.name));
        }
        self.dead(life);
    }

    fn dead(&self, life: &Life) {
        self.lead_to(None);
        self.health.send_replace(Health::Away);
        let at = Instant::now();
        let mid_commit = Status::read(&self.plan.directory).in_flight > 0;
        let step = life.killed_at.as_deref().unwrap_or("random");
        self.tally.killed(&self.plan.name, &self.plan.kind.point(step), mid_commit);
        if matches!(self.plan.kind, Kind::Coordinator | Kind::Service) {
            let (coordinator, incarnations) = (self.plan.name.clone(), life.incarnations.clone());
            self.tally.lock().deaths.push(Death { coordinator, at, incarnations });
        }
    }

    async fn end(&self, life: &mut Life) -> anyhow::Result<()> {
        life.tell("end");
        let ended = tokio::time::timeout(END_MAX, async {
            while let Some(line) = life.process.hear().await? {
                self.heard(life, &line);
            }
            anyhow::Ok(life.process.ended().await?)
        });
        match ended.await {
            Ok(status) if status.as_ref().is_ok_and(std::process::ExitStatus::success) => {}
            Ok(status) => self.tally.violation(format!("{} ended badly: {status:?}", self.plan.name)),
            Err(_late) => {
                self.tally.note(format!("{} did not end in {END_MAX:?}", self.plan.name));
                life.process.kill().await?;
            }
        }
        Ok(())
    }
}

enum Next {
    /// Restart it, with a trap at this step if there is one.
    Again(Option<&'static str>),
    /// Do not restart it.
    Over,
}

/// A trap that has not sprung yet.
struct Armed {
    step: &'static str,
    /// The channel for its end. `None` if the trap was set at the start.
    done: Option<oneshot::Sender<bool>>,
    until: Instant,
}

impl Armed {
    fn new(step: &'static str, done: Option<oneshot::Sender<bool>>) -> Self {
        Self { step, done, until: Instant::now() + TRAP_MAX }
    }

    /// Reports whether the trap has sprung.
    fn over(self, sprung: bool) {
        if let Some(done) = self.done {
            done.send(sprung).ok();
        }
    }
}

async fn passed(moment: Option<Instant>) {
    if let Some(moment) = moment {
        tokio::time::sleep_until(moment.into()).await;
    }
}

impl Life {
    /// Sets a trap inside the process, unless [`Traps`] forbids it. Returns whether it was set.
    fn arm(&mut self, step: &'static str, effect: Effect) -> bool {
        let fits = self.traps.add(step, effect);
        if fits {
            self.tell(&format!("{} {step}", if effect == Effect::Kill { "kill" } else { "stop" }));
        }
        fits
    }

    /// Sends an order. Errors are ignored, because the process may have just died.
    fn tell(&self, order: &str) {
        drop(self.process.tell(order));
    }
}

/// The file with the log of a process, which all its runs share.
pub(crate) fn log_path(directory: &Path) -> PathBuf {
    directory.join("log")
}

#[cfg(test)]
mod tests;
