//! One measurement: a new coordinator with its participants, the load, and what they cost.

use std::collections::BTreeMap;
use std::ops::AddAssign;
use std::path::Path;
use std::time::{Duration, Instant};

use pactum_terminal::Failure;

use super::identity::Identity;
use super::place::Place;
use super::process::Process;
use super::proxy::Wires;
use super::usage;
use super::wire::{CoordinatorOrders, IdleOrders, Orders, Report, Run, SubmitWork, Work};
use crate::participant::NOTHING;
use crate::report::sample::Sample;

/// A coordinator and participants that do nothing.
#[derive(Debug)]
pub struct System {
    pub coordinator: Process,
    /// The coordinator's URL, through a forwarder if traffic is counted.
    pub url: String,
    pub participants: Vec<Process>,
}

impl System {
    /// Starts the coordinator and the participants, and waits until all participants are attached.
    pub async fn start(place: &Place, participants: u16, wires: &mut Wires) -> Result<Self, Failure> {
        Self::start_with(place, participants, wires, None).await
    }

    /// As [`start`](Self::start), with certificates from a directory: `server.pem`, and one for each resource.
    pub async fn start_with(
        place: &Place,
        participants: u16,
        wires: &mut Wires,
        certificates: Option<&Path>,
    ) -> Result<Self, Failure> {
        let identity = |name: &str| certificates.map(|directory| Identity::new(directory, name));
        let log = wires.sql(place.url()).await?;
        let orders = CoordinatorOrders { log, prepare_record_after: None, identity: identity("server") };
        let coordinator = Process::start("coordinator", &Orders::Coordinator(orders)).await?;
        let mut url = wires.grpc(coordinator.url()?).await?;
        if certificates.is_some() {
            url = url.replace("http://", "https://");
        }
        let mut all = Vec::new();
        for number in 1..=participants {
            let resource = format!("idle-{number}");
            let orders = IdleOrders {
                resource: resource.clone(),
                identity: identity(&resource),
                coordinator: url.clone(),
            };
            all.push(Process::start(resource, &Orders::Idle(orders)).await?);
        }
        Ok(Self { coordinator, url, participants: all })
    }

    /// Transactions that have a branch at each participant, and do nothing there.
    pub fn work(&self) -> SubmitWork {
        let resources = self.participants.iter().map(|participant| participant.name().to_owned()).collect();
        SubmitWork { coordinator: self.url.clone(), identity: None, resources, operation: NOTHING.to_owned() }
    }

    /// Stops all processes cleanly.
    pub async fn stop(self) -> Result<(), Failure> {
        for participant in self.participants {
            participant.stop().await?;
        }
        self.coordinator.stop().await
    }
}

/// The processes whose cost is measured, with a name for their role.
#[derive(Debug, Default)]
pub struct Watched {
    /// The role, the process id, and whether its children count.
    all: Vec<(&'static str, u32, bool)>,
    over_time: bool,
}

/// The resident memory is read after each of this many equal steps of the measured time.
const STEPS: u32 = 20;

impl Watched {
    /// Whether the resident memory is read while the load runs.
    pub fn over_time(self, over_time: bool) -> Self {
        Self { over_time, ..self }
    }

    /// Adds a process.
    pub fn process(mut self, role: &'static str, pid: u32) -> Self {
        self.all.push((role, pid, false));
        self
    }

    /// Adds processes with their children.
    pub fn family(mut self, role: &'static str, pids: impl IntoIterator<Item = u32>) -> Self {
        self.all.extend(pids.into_iter().map(|pid| (role, pid, true)));
        self
    }

    /// Adds all processes of a system, and the log's server.
    pub fn system(mut self, system: &System, place: &Place) -> Self {
        self = self.process("coordinator", system.coordinator.pid()).family("log_postgres", place.pids());
        for participant in &system.participants {
            self = self.process("participants", participant.pid());
        }
        self
    }

    /// Reads a figure of each process, and sums it up by role. `read` gets the process id, and whether children count.
    fn by_role<T: Default + AddAssign>(&self, read: fn(u32, bool) -> Option<T>) -> BTreeMap<String, T> {
        let mut all = BTreeMap::<String, T>::new();
        for (role, pid, family) in &self.all {
            if let Some(figure) = read(*pid, *family) {
                *all.entry((*role).to_owned()).or_default() += figure;
            }
        }
        all
    }

    /// Reads the resident memory of every role except PostgreSQL, now and after each step of `time`.
    async fn resident(&self, time: Duration) -> BTreeMap<String, Vec<f64>> {
        let mut all: BTreeMap<String, Vec<f64>> = BTreeMap::new();
        let began = Instant::now();
        for step in (0..=STEPS).filter(|_| self.over_time) {
            tokio::time::sleep_until((began + time * step / STEPS).into()).await;
            let now = self
                .by_role(|pid, is_postgres| (!is_postgres).then(|| usage::resident_memory(pid).unwrap_or(0)));
            for (role, bytes) in now {
                all.entry(role).or_default().push((usage::mib(bytes) * 10.0).round() / 10.0);
            }
        }
        all
    }
}

/// Runs the load, and measures its cost and its traffic.
pub async fn measure(
    load: &mut Process,
    run: &Run,
    watched: &Watched,
    wires: &Wires,
) -> Result<Sample, Failure> {
    let told = Instant::now();
    load.tell(run)?;
    load.expect(Report::Began).await?;
    let before = watched.by_role(usage::cpu_seconds);
    let resident = watched.resident(run.measure).await;
    load.expect(Report::Ending).await?;
    let mut cpu = watched.by_role(usage::cpu_seconds);
    for (role, seconds) in &mut cpu {
        *seconds -= before.get(role).copied().unwrap_or(0.0);
    }
    let said = load.hear().await?;
    let Report::Ended(measured) = said else { return Err(load.unexpected(&said)) };
    let traffic = match &measured.period {
        Some(period) => wires.traffic(period)?,
        None => None,
    };
    let (lasted, memory) = (told.elapsed(), watched.by_role(usage::peak_memory));
    Ok(Sample { measured, lasted, log_syncs_per_tx: None, traffic, cpu, memory, resident })
}

/// The size of one measurement.
#[derive(Clone, Copy, Debug)]
pub struct Size {
    /// Participants that do nothing.
    pub participants: u16,
    /// Transactions, calls or writers at the same time.
    pub in_flight: u32,
    /// The duration, after a warm-up.
    pub measure: Duration,
    /// The measurement goes on until this much is done.
    pub done_min: u64,
}

/// Starts a coordinator, measures a load, and stops the coordinator. The log's forced writes are counted over the
/// coordinator's whole life. `work` makes the load from transactions whose branches do nothing.
pub async fn measure_life(
    place: &Place,
    load: &mut Process,
    size: Size,
    wires: &mut Wires,
    work: impl FnOnce(SubmitWork) -> Work,
) -> Result<Sample, Failure> {
    let before = place.forces().await?;
    let system = System::start(place, size.participants, wires).await?;
    let run = Run::new(work(system.work()), size.in_flight as usize, size.measure, size.done_min);
    let watched = Watched::default().process("load", load.pid()).system(&system, place);
    let mut sample = measure(load, &run, &watched, wires).await?;
    system.stop().await?;
    if let (Some(before), Some(after)) = (before, place.forces().await?) {
        sample.set_log_syncs(after - before);
    }
    Ok(sample)
}
