//! Reports the state of a coordinator to systemd, or to another service manager with the same protocol: ready, stopping,
//! a status text, and signs of life for the watchdog. The socket is named by `NOTIFY_SOCKET`; without this variable
//! nothing is sent.

use std::time::Duration;

use sd_notify::NotifyState;
use tokio::time::{MissedTickBehavior, interval};

/// Time between two status texts if there is no watchdog.
const PERIOD: Duration = Duration::from_secs(10);

/// Reports that the coordinator accepts transactions.
pub(crate) fn ready() {
    send(&[NotifyState::Ready]);
}

/// Reports that the coordinator is stopping.
pub(crate) fn stopping() {
    send(&[NotifyState::Stopping]);
}

/// Sends a sign of life each time that `status` has returned a text, together with this text. If `status` hangs, the
/// watchdog restarts the process.
pub(crate) async fn keep_reporting(status: impl AsyncFn() -> String) -> ! {
    if std::env::var_os("NOTIFY_SOCKET").is_none() {
        std::future::pending::<!>().await;
    }
    // Three times within the watchdog's limit, so that one late answer does not matter.
    let watchdog = sd_notify::watchdog_enabled().map(|limit| limit / 3).filter(|period| !period.is_zero());
    let mut next = interval(watchdog.unwrap_or(PERIOD));
    next.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        next.tick().await;
        let status = status().await;
        send(&[NotifyState::Status(&status), NotifyState::Watchdog]);
    }
}

fn send(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!(%error, "the service manager cannot be notified");
    }
}
