//! The main functions of the demo's child processes. A child reads its orders, serves, reports its steps, kills
//! itself at the ordered step, and ends when its stdin is closed.

use std::path::Path;
use std::time::Duration;

use pactum_coordinator::Config;
use pactum_coordinator::config::LogUrl;
use pactum_core::id::BranchId;
use pactum_process::Parent;
use pactum_terminal::{Context as _, Exit, Failure};
use serde::de::DeserializeOwned;

use super::host::Host;
use super::reporter::Reporter;
use super::wire::{BankOrders, CoordinatorOrders};
use super::{bank, secure};

/// How long a child may take to shut down after its stdin was closed. Then it exits at once.
const STOP_WITHIN: Duration = Duration::from_secs(5);

/// Runs the demo's coordinator.
pub(crate) async fn coordinator(host: &dyn Host) -> Result<Exit, Failure> {
    let (orders, mut parent) = orders::<CoordinatorOrders>().await?;
    let reporter = Reporter::new(orders.reporting);
    let steps = reporter.clone();
    let usual = Config::default();
    let config = Config {
        participant_grace: orders.participant_grace.unwrap_or(usual.participant_grace),
        log: Some(LogUrl::new(orders.log)),
        listen: orders.listen,
        admin_listen: orders.admin_listen,
        // With a short lease, the restarted coordinator soon takes over the transactions of the killed one. There
        // is no other coordinator that could lose its lease by mistake.
        heartbeat: Duration::from_millis(200),
        lease: Duration::from_millis(600),
        drain: Duration::from_secs(1),
        stop_within: Duration::from_secs(2),
        observer: pactum_coordinator::observe::Observer::new(move |step| {
            steps.step(step.name(), step.gid(), coordinator_branch(step));
        }),
        ..usual
    };
    let config = match &orders.secure {
        Some(directory) => secure::serving(directory, config),
        None => config,
    };
    let coordinator = host.serve(config).await.inspect_err(|failure| reporter.failed(failure))?;
    reporter.ready(coordinator.public_addr(), Some(coordinator.admin_addr()));
    parent.gone().await;
    coordinator.stop().await.context("the coordinator did not stop cleanly")?;
    for scratch in orders.scratch {
        // The parent removes it as well, unless it was killed.
        remove(&scratch).await;
    }
    Ok(Exit::Ok)
}

/// Removes a directory. Tries again if another child, which is still ending, has just written into it.
async fn remove(directory: &Path) {
    for _ in 0..30 {
        match tokio::fs::remove_dir_all(directory).await {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            Ok(()) | Err(_) => return,
        }
    }
}

/// Runs one of the demo's banks.
pub(crate) async fn bank() -> Result<Exit, Failure> {
    let (orders, mut parent) = orders::<BankOrders>().await?;
    let reporter = Reporter::new(orders.reporting.clone());
    let serving = bank::Serving::start(orders, reporter.clone())
        .await
        .inspect_err(|failure| reporter.failed(failure))?;
    reporter.ready(serving.address(), None);
    parent.gone().await;
    serving.stop().await;
    Ok(Exit::Ok)
}

fn coordinator_branch(step: &pactum_coordinator::observe::Step) -> Option<BranchId> {
    use pactum_coordinator::observe::Step;
    match step {
        Step::PrepareSent { branch, .. }
        | Step::VoteReceived { branch, .. }
        | Step::DecisionSent { branch, .. }
        | Step::BranchFinished { branch, .. } => Some(*branch),
        // Steps that are added later count as steps without a branch.
        Step::IncarnationStarted { .. }
        | Step::RecoveryScanned { .. }
        | Step::DecisionHandedOver { .. }
        | Step::DecisionDurable { .. }
        | Step::ClientAnswered { .. }
        | Step::EndRecorded { .. }
        | _ => None,
    }
}

/// Reads the orders. Stdin is closed when the parent stops this process, and also when the parent is killed.
async fn orders<T: DeserializeOwned>() -> Result<(T, Parent), Failure> {
    let mut parent = Parent::listen(STOP_WITHIN);
    match parent.order().await {
        Ok(Some(orders)) => Ok((orders, parent)),
        Ok(None) | Err(_) => Err(Failure::usage("this command is internal: it is started by `pactum demo`")),
    }
}
