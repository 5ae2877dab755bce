//! The child processes that `pactum bench` does not have.

mod flood;
mod keeper;
mod opener;
pub(crate) mod orders;
mod phased;
mod pipeline;

use std::time::Duration;

use pactum_bench::harness::process::Process;
use pactum_bench::harness::wire::Report;
use pactum_process::{Parent, report};
use pactum_terminal::{Exit, Failure};
use serde::Serialize;

use self::orders::Role;

/// The hidden subcommand that calls [`run`].
pub(crate) const SUBCOMMAND: &str = "child";

/// A child that has not stopped by then ends at once, even if its parent is gone.
const STOP_WITHIN: Duration = Duration::from_secs(30);

/// Starts a child, and waits until it is ready.
pub(crate) async fn start(name: impl Into<String>, role: &Role) -> Result<Process, Failure> {
    Process::start_as(SUBCOMMAND, name.into(), role).await
}

/// Plays a role until stdin ends.
pub(crate) async fn run() -> Result<Exit, Failure> {
    let mut parent = Parent::listen(STOP_WITHIN);
    let Ok(Some(role)) = parent.order().await else {
        return Err(Failure::usage("this command is internal: a measurement starts it"));
    };
    let result = match role {
        Role::Keeper(orders) => keeper::run(orders, &mut parent).await,
        Role::Phased(orders) => phased::run(orders, &mut parent).await,
        Role::Opener(orders) => opener::run(orders, &mut parent).await,
        Role::Flood(orders) => flood::run(orders, &mut parent).await,
    };
    result.map(|()| Exit::Ok).inspect_err(|failure| report(&Report::Failed { error: failure.to_string() }))
}

fn report_results(results: &impl Serialize) {
    report(&Report::Results(serde_json::json!(results)));
}
