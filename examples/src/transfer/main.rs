//! A shop orders goods from two tonic services. Each order changes two databases and a directory of files, or none of them,
//! whichever process is killed meanwhile. Run it with `cargo run -p pactum-examples --bin transfer`. It needs PostgreSQL's
//! server programs, and starts everything itself.
//!
//! ```text
//!  application.rs ── Reserve ──▶ inventory.rs ──▶ PostgreSQL
//!        │        ── Charge ───▶ ledger.rs ─────▶ PostgreSQL, and a directory of invoices
//!        │                           ▲
//!        └─ commit ─▶ coordinator.rs ┘ asks both services to prepare, and then to commit
//! ```
//!
//! You would write `application.rs`, `inventory.rs`, `ledger.rs` and `service.rs`, so read these first. The rest puts them to
//! the test: `story.rs` places the orders, `stage.rs` starts the processes, `trap.rs` kills them, and `books.rs` checks the
//! rows and files.

#![allow(clippy::print_stdout, reason = "the example prints its results")]

mod application;
mod books;
mod coordinator;
mod inventory;
mod ledger;
mod service;
mod stage;
mod story;
mod trap;
mod wire;

use std::time::Duration;

use anyhow::{Context as _, bail};
use tracing_subscriber::EnvFilter;

/// The time limit for each step. Only a fault takes longer.
const PATIENCE: Duration = Duration::from_mins(2);

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    // With RUST_LOG=info, each process tells how it recovers.
    let filter = EnvFilter::from_default_env();
    tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).init();
    match std::env::args().nth(1).as_deref() {
        None => tokio::select! {
            biased;
            // This drops the story, which ends its processes and removes their files.
            _ = tokio::signal::ctrl_c() => bail!("the example was interrupted"),
            told = Box::pin(story::tell()) => told,
        },
        Some("coordinator") => trap::around(Box::pin(coordinator::run())).await,
        Some("inventory") => trap::around(Box::pin(inventory::run())).await,
        Some("ledger") => trap::around(Box::pin(ledger::run())).await,
        Some(other) => bail!("{other:?} is not a service; start the example without arguments"),
    }
}

/// Reads a setting of this process from its environment.
fn setting(name: &str) -> anyhow::Result<String> {
    std::env::var(name).with_context(|| format!("{name} must be set"))
}
