//! A coordinator with the default settings.

use std::sync::Arc;
use std::time::Duration;

use pactum_coordinator::observe::{Observer, Step};
use pactum_coordinator::{Config, Coordinator, Listeners, open_log_with};
use pactum_core::outcome::Decision;

use super::{Shared, ready, retried, tell};
use crate::gauntlet::arguments::RoleArguments;

/// How often the status is updated.
const REPORT: Duration = Duration::from_millis(100);

pub(super) async fn run(arguments: RoleArguments, shared: Arc<Shared>) -> anyhow::Result<()> {
    let observer = Arc::clone(&shared);
    let config = Config {
        listen: ([127, 0, 0, 1], 0).into(),
        admin_listen: ([127, 0, 0, 1], 0).into(),
        advertise: Some(arguments.advertise),
        log_standbys_min: arguments.standbys_min.unwrap_or(0),
        observer: Observer::new(move |step| on_step(&observer, step)),
        ..Config::default()
    };
    // Its server may be restarting.
    let log = retried("the log cannot be opened yet", || open_log_with(&arguments.database, &config)).await;
    let listeners = Listeners::bind(&config).await?;
    let coordinator = Coordinator::start(listeners, log, config)?;
    // Before it has an incarnation, it refuses requests and says when to try again. Clients must cope with that.
    ready(coordinator.public_addr());
    let reports = async {
        let mut every = tokio::time::interval(REPORT);
        loop {
            every.tick().await;
            let (open, violations) = (coordinator.transactions_open() as u64, coordinator.violations());
            shared.reporter.update(|status| (status.open, status.violations) = (open, violations));
        }
    };
    tokio::select! {
        error = coordinator.failed() => return Err(error.into()),
        () = reports => {}
        () = shared.end.cancelled() => {}
    }
    Ok(coordinator.stop().await?)
}

/// Counts transactions in flight: from the first Prepare, or from being found unfinished, to the last acknowledgement.
#[expect(clippy::wildcard_enum_match_arm, reason = "the others begin or end nothing, whatever is added")]
pub(super) fn on_step(shared: &Shared, step: &Step) {
    match step {
        Step::IncarnationStarted { incarnation } => tell(&format!("incarnation {incarnation}")),
        Step::PrepareSent { gid, .. } => shared.reporter.began(*gid),
        Step::BranchFinished { gid, .. } => shared.reporter.branch_ended(*gid),
        // Not every branch acknowledges an abort, so the count ends with the first Abort.
        Step::DecisionSent { gid, decision: Decision::Abort, .. } | Step::EndRecorded { gid } => {
            shared.reporter.ended(*gid);
        }
        _ => {}
    }
    if let Step::RecoveryScanned { commits, .. } = step {
        if *commits > 0 {
            shared.passed_having_found(*commits as u64, step.name());
        }
    } else {
        shared.passed(step.name());
    }
}
