//! One measurement: a new coordinator with its participants, the load, and what they cost.

use std::collections::BTreeMap;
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
pub(crate) struct System {
    pub(crate) coordinator: Process,
    /// The coordinator's URL, through a forwarder if traffic is counted.
    pub(crate) url: String,
    pub(crate) participants: Vec<Process>,
}

impl System {
    /// Starts them, and waits until all are attached.
    pub(crate) async fn start(place: &Place, participants: u16, wires: &mut Wires) -> Result<Self, Failure> {
        Self::start_with(place, participants, wires, None).await
    }

    /// The same with certificates from this directory: `server.pem`, and one for each resource.
    pub(crate) async fn start_with(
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

    /// The names of the resources.
    pub(crate) fn resources(&self) -> Vec<String> {
        self.participants.iter().map(|participant| participant.name().to_owned()).collect()
    }

    /// Stops them cleanly.
    pub(crate) async fn stop(self) -> Result<(), Failure> {
        for participant in self.participants {
            participant.stop().await?;
        }
        self.coordinator.stop().await
    }
}

/// The processes whose cost is measured, with a name for their role.
#[derive(Debug, Default)]
pub(crate) struct Watched {
    /// The role, the process id, and whether its children count.
    all: Vec<(&'static str, u32, bool)>,
    over_time: bool,
}

/// Into how many steps the measured time is divided for the resident memory.
const STEPS: u32 = 20;

impl Watched {
    /// Whether the resident memory is read while the load runs.
    pub(crate) fn over_time(self, over_time: bool) -> Self {
        Self { over_time, ..self }
    }

    /// Adds a process.
    pub(crate) fn process(mut self, role: &'static str, pid: u32) -> Self {
        self.all.push((role, pid, false));
        self
    }

    /// Adds processes with their children.
    pub(crate) fn family(mut self, role: &'static str, pids: impl IntoIterator<Item = u32>) -> Self {
        self.all.extend(pids.into_iter().map(|pid| (role, pid, true)));
        self
    }

    /// Adds all processes of a system, and the log's server.
    pub(crate) fn system(mut self, system: &System, place: &Place) -> Self {
        self = self.process("coordinator", system.coordinator.pid()).family("log_postgres", place.pids());
        for participant in &system.participants {
            self = self.process("participants", participant.pid());
        }
        self
    }

    fn cpu(&self) -> BTreeMap<String, f64> {
        let mut all = BTreeMap::new();
        for (role, pid, family) in &self.all {
            if let Some(seconds) = usage::cpu_seconds(*pid, *family) {
                *all.entry((*role).to_owned()).or_insert(0.0) += seconds;
            }
        }
        all
    }

    /// The resident memory of all but PostgreSQL, now and after each step of this time.
    async fn resident(&self, time: Duration) -> BTreeMap<String, Vec<f64>> {
        let mut all: BTreeMap<String, Vec<f64>> = BTreeMap::new();
        let began = Instant::now();
        for step in (0..=STEPS).filter(|_| self.over_time) {
            tokio::time::sleep_until((began + time * step / STEPS).into()).await;
            let mut now = BTreeMap::new();
            for (role, pid, _) in self.all.iter().filter(|(_, _, family)| !family) {
                *now.entry(*role).or_insert(0) += usage::resident_memory(*pid).unwrap_or(0);
            }
            for (role, bytes) in now {
                all.entry(role.to_owned()).or_default().push((usage::mib(bytes) * 10.0).round() / 10.0);
            }
        }
        all
    }

    fn memory(&self) -> BTreeMap<String, u64> {
        let mut all = BTreeMap::new();
        for (role, pid, family) in &self.all {
            if let Some(bytes) = usage::peak_memory(*pid, *family) {
                *all.entry((*role).to_owned()).or_insert(0) += bytes;
            }
        }
        all
    }
}

/// Runs the load, and measures its cost and its traffic.
pub(crate) async fn measure(
    load: &mut Process,
    run: &Run,
    watched: &Watched,
    wires: &Wires,
) -> Result<Sample, Failure> {
    let told = Instant::now();
    load.tell(run)?;
    let said = load.hear().await?;
    let Report::Began = said else { return Err(load.unexpected(&said)) };
    let before = watched.cpu();
    let resident = watched.resident(run.measure).await;
    let said = load.hear().await?;
    let Report::Ending = said else { return Err(load.unexpected(&said)) };
    let mut cpu = watched.cpu();
    for (role, seconds) in &mut cpu {
        *seconds -= before.get(role).copied().unwrap_or(0.0);
    }
    let said = load.hear().await?;
    let Report::Ended(measured) = said else { return Err(load.unexpected(&said)) };
    let traffic = match &measured.period {
        Some(period) => wires.traffic(period)?,
        None => None,
    };
    Ok(Sample {
        measured,
        lasted: told.elapsed(),
        log_syncs_per_tx: None,
        traffic,
        cpu,
        memory: watched.memory(),
        resident,
    })
}

/// The size of one measurement.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Size {
    /// Participants that do nothing.
    pub(crate) participants: u16,
    /// Transactions, calls or writers at the same time.
    pub(crate) in_flight: u32,
    /// The duration, after a warm-up.
    pub(crate) measure: Duration,
    /// The measurement goes on until this much is done.
    pub(crate) done_min: u64,
}

/// Measures with a coordinator of its own. The log's forced writes are counted from its start to its end. `work` is
/// derived from that for branches that do nothing.
pub(crate) async fn measure_life(
    place: &Place,
    load: &mut Process,
    size: Size,
    wires: &mut Wires,
    work: impl FnOnce(SubmitWork) -> Work,
) -> Result<Sample, Failure> {
    let before = place.forces().await?;
    let system = System::start(place, size.participants, wires).await?;
    let work = work(SubmitWork {
        coordinator: system.url.clone(),
        identity: None,
        resources: system.resources(),
        operation: NOTHING.to_owned(),
    });
    let in_flight = usize::try_from(size.in_flight).unwrap_or(usize::MAX);
    let run = Run {
        work,
        in_flight,
        warm_up: warm_up(size.measure),
        measure: size.measure,
        done_min: size.done_min,
        statements: None,
    };
    let watched = Watched::default().process("load", load.pid()).system(&system, place);
    let mut sample = measure(load, &run, &watched, wires).await?;
    system.stop().await?;
    if let (Some(before), Some(after)) = (before, place.forces().await?) {
        sample.set_log_syncs(after - before);
    }
    Ok(sample)
}

/// The duration of the warm-up before a measurement.
pub(crate) fn warm_up(measure: Duration) -> Duration {
    measure / 4
}
