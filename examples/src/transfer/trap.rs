//! Kills a process at an exact step of a commit. A kill from outside would seldom hit those few milliseconds.

use std::sync::OnceLock;

use pactum_process::{Parent, Signal, halt};

use crate::PATIENCE;

/// The step at which this process dies.
static FATAL_STEP: OnceLock<String> = OnceLock::new();

/// Runs a server for as long as its parent lives. The parent can name a fatal step on standard input.
pub(crate) async fn around(server: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    tokio::select! {
        biased;
        ended = server => ended,
        ended = obey_parent() => ended,
    }
}

async fn obey_parent() -> anyhow::Result<()> {
    let mut parent = Parent::listen(PATIENCE);
    while let Some(step) = parent.order::<String>().await? {
        FATAL_STEP.get_or_init(|| step);
        println!("ready");
    }
    Ok(())
}

/// At the fatal step, this is `kill -9` of the process: nothing more is sent, written or cleaned up.
pub(crate) fn pass(step: &str) {
    if FATAL_STEP.get().is_some_and(|fatal| fatal == step) {
        halt(Signal::KILL);
    }
}
