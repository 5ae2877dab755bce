//! A coordinator with the in-memory log, and scripted peers that send and receive the protocol's messages.

#![allow(
    dead_code,
    unreachable_pub,
    unused_imports,
    unused_macros,
    reason = "each test binary uses its own part of this"
)]
#![allow(clippy::wildcard_enum_match_arm, reason = "an unexpected message fails the test, whatever it is")]

pub mod acts;
pub mod clock;
pub mod database;
pub mod exchange;
mod node;
mod participant;
pub mod pass_on;
pub mod records;
mod stream;

use std::sync::Arc;
use std::time::Duration;

use pactum_coordinator::decision_log::DecisionLog;
use pactum_coordinator::{Config, Coordinator, Listeners};
use pactum_test_kit::wait::{self, Check};
use sha2::{Digest as _, Sha256};
use tempfile::NamedTempFile;
use tokio::task::JoinHandle;
use tonic::Status;

pub use self::node::*;
pub use self::participant::*;
pub use self::records::*;

/// Time limit for everything that a test waits for.
pub const DEADLINE: Duration = Duration::from_secs(30);

/// Waits for something that must happen within the limit.
pub async fn soon<T>(what: &str, future: impl Future<Output = T>) -> T {
    tokio::time::timeout(DEADLINE, future).await.unwrap_or_else(|_| panic!("{what} did not come in time"))
}

/// Waits for the answer to a call that runs in its own task, and that must succeed.
pub async fn answer<T>(call: JoinHandle<Result<T, Status>>) -> T {
    soon("the answer", call).await.unwrap().unwrap()
}

/// Checks that a call was refused with this code, and with a message that contains these words.
#[track_caller]
pub fn assert_status(status: &Status, code: tonic::Code, words: &str) {
    assert_eq!(status.code(), code, "{status:?}");
    assert!(status.message().contains(words), "expected {words:?} in: {status:?}");
}

/// Checks repeatedly until a condition holds.
pub async fn until<C: Check>(what: &str, condition: impl AsyncFnMut() -> C) -> C::Value {
    wait::within(DEADLINE, what, condition).await
}

/// Settings for tests: free ports, and short times where a test waits.
pub fn config() -> Config {
    Config {
        listen: ([127, 0, 0, 1], 0).into(),
        admin_listen: ([127, 0, 0, 1], 0).into(),
        shards: 2,
        heartbeat: Duration::from_millis(50),
        lease: Duration::from_millis(500),
        unknown_bound: Duration::from_millis(300),
        retry_first: Duration::from_millis(20),
        retry_cap: Duration::from_millis(100),
        ..Config::default()
    }
}

/// Starts a coordinator, and waits until it serves.
pub async fn serve(config: Config, log: Arc<dyn DecisionLog>) -> Coordinator {
    let listeners = Listeners::bind(&config).await.unwrap();
    let coordinator = Coordinator::start(listeners, log, config).unwrap();
    soon("an incarnation", coordinator.ready()).await;
    coordinator
}

/// A temporary file with this text.
pub fn file_with(text: &str) -> NamedTempFile {
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, text).unwrap();
    file
}

/// The hash of a token, as files of tokens and identities have it.
pub fn sha256(token: &str) -> String {
    hex::encode(Sha256::digest(token))
}
