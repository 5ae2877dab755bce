//! A connection to NATS that is tried until it works, and logs why it does not.

use std::time::Duration;

use pactum_relay::async_nats::{Client, ConnectError, ConnectOptions, Event, ServerAddr};
use tokio::sync::watch;

/// A lasting problem is logged this often.
const WARN_EVERY: Duration = Duration::from_secs(30);

/// Does not wait for a server.
pub(super) async fn connect(
    options: ConnectOptions,
    servers: Vec<ServerAddr>,
) -> Result<Client, ConnectError> {
    let (failed, failures) = watch::channel(());
    tokio::spawn(explain(failures, options.clone(), servers.clone()));
    let options = options.retry_on_initial_connect().event_callback(move |event| {
        if matches!(event, Event::ClientError(_)) {
            failed.send_replace(());
        }
        std::future::ready(())
    });
    options.connect(servers).await
}

/// A client that tries again reports only "IO error", even for a wrong certificate. One that tries once returns the cause.
async fn explain(mut failures: watch::Receiver<()>, options: ConnectOptions, servers: Vec<ServerAddr>) {
    while failures.changed().await.is_ok() {
        if let Err(error) = options.clone().connect(servers.clone()).await {
            tracing::warn!(problem = error.to_string(), "cannot connect to NATS");
        }
        tokio::time::sleep(WARN_EVERY).await;
    }
}
