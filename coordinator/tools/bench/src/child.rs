//! A child process of `pactum bench`. It reads its orders, does its task, and ends when its stdin ends.

use std::net::SocketAddr;
use std::time::Duration;

use pactum_coordinator::{Config, Coordinator, Listeners, open_log_with};
use pactum_process::{Parent, report};
use pactum_terminal::{Context as _, Exit, Failure};

use crate::harness::delay;
use crate::harness::wire::{CoordinatorOrders, Orders, Report};
use crate::participant::bank;
use crate::{load, participant};

/// A child that has not stopped by then ends at once, even if its parent is gone.
const STOP_WITHIN: Duration = Duration::from_secs(30);

/// Runs until stdin ends.
pub(super) async fn run() -> Result<Exit, Failure> {
    let mut parent = Parent::listen(STOP_WITHIN);
    let Ok(Some(orders)) = parent.order().await else {
        return Err(Failure::usage("this command is internal: `pactum bench` starts it"));
    };
    let result = match orders {
        Orders::Coordinator(orders) => coordinator(orders, &mut parent).await,
        Orders::Idle(orders) => participant::idle(orders, &mut parent).await,
        Orders::Bank(orders) => bank::run(orders, &mut parent).await,
        Orders::Delay(orders) => delay::run(orders, &mut parent).await,
        Orders::Load => load::run(&mut parent).await,
    };
    if let Err(failure) = &result {
        report(&Report::Failed { error: failure.to_string() });
    }
    result.map(|()| Exit::Ok)
}

async fn coordinator(orders: CoordinatorOrders, parent: &mut Parent) -> Result<(), Failure> {
    let usual = Config::default();
    let any_port = SocketAddr::from(([127, 0, 0, 1], 0));
    let config = Config {
        listen: any_port,
        admin_listen: any_port,
        prepare_record_after: orders.prepare_record_after.unwrap_or(usual.prepare_record_after),
        // Twice what `bench open` opens at most, because the limit is divided among the shards and their loads differ.
        transactions_open_max: usual.transactions_open_max * 2,
        ..usual
    };
    let config = match &orders.identity {
        Some(identity) => identity.serving(config),
        None => config,
    };
    let log = open_log_with(&orders.log, &config).await.context("cannot open the log")?;
    let listeners = Listeners::bind(&config).await.context("cannot listen on a port")?;
    let started = Coordinator::start(listeners, log, config);
    let coordinator = started.context("the coordinator could not start")?;
    tokio::select! {
        () = coordinator.ready() => {}
        error = coordinator.failed() => return Err(error).context("the coordinator failed"),
    }
    let (public, admin) = (Some(coordinator.public_addr()), Some(coordinator.admin_addr()));
    report(&Report::Ready { public, admin });
    parent.gone().await;
    coordinator.stop().await.context("the coordinator did not stop cleanly")
}
